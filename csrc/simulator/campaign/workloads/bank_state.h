/* Shared by bank.c (the clients) and bank_check.c. */
#ifndef DKV_CAMPAIGN_BANK_STATE_H
#define DKV_CAMPAIGN_BANK_STATE_H

#include "campaign/checks/serial.h"
#include "campaign/workloads/bank.h"

#define BANK_ACCOUNTS DKV_SERIAL_KEYS
#define BANK_BRANCHES_MAX 12u
#define BANK_CLIENTS 5u
#define BANK_OPS_MAX 28u /* a branch is replaced when it has had so many */
#define BANK_ROOM 48u    /* with repetitions and audits. Each may be two operations of serial.h */

/* One request. */
typedef struct bank_entry {
    uint64_t number; /* of the operation in the world */
    dkv_serial_part parts[BANK_ACCOUNTS];
    bool reads[BANK_ACCOUNTS]; /* a command reads the account, before all that write */
    bool watches;              /* the first condition is `watch` */
    dkv_watch watch;
    unsigned id; /* equal for the repetitions of a transaction; 0: it has none */
} bank_entry;

typedef struct bank_branch {
    char names[BANK_ACCOUNTS][32];
    dkv_excused excused;
    unsigned n_doubts; /* writes whose outcome is unknown */
    unsigned n;
    bank_entry entries[BANK_ROOM];
} bank_branch;

typedef struct bank_client {
    bank_branch *branch; /* of its latest request */
    bank_entry *entry;   /* in flight; NULL: none */
    bank_entry *repeats; /* it sends this one again next; NULL: a new one */
    int64_t next_ns;
    int64_t known[BANK_ACCOUNTS]; /* the values that it has seen last */
    bool is_watching;             /* its next transaction follows a query of `watched` */
    unsigned watched;
    dkv_watch watch;
    uint32_t conflicts;
} bank_client;

struct dkv_bank {
    dkv_world *world;
    dkv_bank_options options;
    dkv_rand rand;
    bank_client clients[BANK_CLIENTS];
    int victim; /* a node to kill at `kills_ns`; -1: none */
    int64_t kills_ns;
    unsigned n_ids;
    unsigned n_branches;
    bank_branch branches[BANK_BRANCHES_MAX];
};

/* The number in an answer or a value; DKV_LINEAR_ABSENT for nil. */
static inline int64_t bank_number_of(dkv_answer answer) {
    int64_t number = answer.kind == DKV_ANSWER_INTEGER ? answer.number : DKV_LINEAR_ABSENT;
    if (answer.kind == DKV_ANSWER_BYTES && !dkv_slice_is_number(answer.bytes, &number))
        return DKV_LINEAR_ABSENT + 1; /* which no history explains */
    return number;
}

/* Adds what the answer of a request that has succeeded says to the parts. */
void dkv_bank_note_answer(const bank_entry *entry, const dkv_sim_op *op, dkv_serial_part *parts);

/* The same for the values in a CONDITION. Returns false if there are none. */
bool dkv_bank_note_values(const bank_entry *entry, const dkv_sim_op *op, dkv_serial_part *parts);

#endif
