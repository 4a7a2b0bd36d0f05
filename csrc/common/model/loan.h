/* The versions that a client has borrowed from a node (see DKV_LENT_MS), from which it chooses one
 * for each of its writes. */
#ifndef DKV_MODEL_LOAN_H
#define DKV_MODEL_LOAN_H

#include "model/record.h"

/* A client ignores a loan that arrives this long after it has asked: the time in it may be too
 * old. */
#define DKV_LOAN_AGE_MAX_NS 250000000LL

/* All zero: the client has no versions yet. Times are those of any monotonic clock. */
typedef struct dkv_loan {
    dkv_version first; /* of the current loan; none: there is none */
    int64_t since_ns;  /* when the client received it */
    int64_t asked_ns;  /* when a write last asked for a loan */
    dkv_hlc last;      /* time of the last version chosen */
    bool has_written;  /* a client that writes only once does not ask */
} dkv_loan;

/* Called for each write that is sent. True if it should ask for a new loan. */
bool dkv_loan_asks(dkv_loan *loan, int64_t now_ns);

/* Begins a new loan with the version `lent` of a reply. */
void dkv_loan_begin(dkv_loan *loan, dkv_version lent, int64_t now_ns);

/* Chooses a version for a write: the current time of the lender's clock, and later than every
 * version chosen before and than `seen`. None if the client has no versions, or if `seen` is far
 * ahead of them: it may have been in flight for long. */
dkv_version dkv_loan_choose(dkv_loan *loan, dkv_hlc seen, int64_t now_ns);

/* The current time of the lender's clock, in ms since 1970. The client must have a loan. */
uint64_t dkv_loan_time(const dkv_loan *loan, int64_t now_ns);

#endif
