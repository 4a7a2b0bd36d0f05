/* Shared by the files of csrc/core/snapshot. The rules are those of snapshot.h. */
#ifndef DKV_SNAPSHOT_INTERNAL_H
#define DKV_SNAPSHOT_INTERNAL_H

#include "model/backup.h"
#include "replica/state.h"
#include "snapshot/snapshot.h"
#include "store/cuts.h"
#include "store/search.h"

#define HANDLE_HEAD 28u
#define HOLD_TRIES 4u   /* their ids differ only in the lowest two bits */
#define LOOK_MS 2u      /* between two looks at links that are being opened */
#define ANSWER_MS 2000u /* then a peer counts as gone */
#define SNAPSHOTS_ARE_BUSY "too many snapshots are in use, or are being taken: try again"
#define HAS_NO_SNAPSHOT "this node has no such snapshot"

typedef struct dkv_handle {
    uint64_t id, epoch, time_ms;
    dkv_slice witnesses; /* borrows */
} dkv_handle;

static inline bool dkv_handle_names(const dkv_handle *handle, uint16_t member) {
    return member / 8u < handle->witnesses.len &&
           handle->witnesses.data[member / 8] >> member % 8 & 1;
}

static inline void dkv_snapshot_refuse(const dkv_moment *at, uint64_t client, int err,
                                       const char *why) {
    at->effects->reply(at->effects->user, client,
                       &(dkv_reply){.err = err, .detail = dkv_slice_of(why)});
}

/* ---- witness.c ---- */

/* Performs any step but RECORD. The result borrows until the next call. */
dkv_cut_body dkv_witness_answer(dkv_replica *replica, const dkv_moment *at,
                                const dkv_cut_body *asked);

/* As dkv_store_read, in the cut of this snapshot. */
int dkv_witness_read(dkv_replica *replica, uint64_t id, dkv_key_hash hash, uint64_t cookie);

/* Borrows the cut for this step. NULL: this node has no such snapshot. */
const dkv_cut *dkv_witness_cut(const dkv_replica *replica, uint64_t id);

/* Appends the answer to SHARES, for a snapshot that this node has. NO_MEMORY. */
int dkv_witness_shares(const dkv_replica *replica, uint64_t id, dkv_buf *out);

/* Returns false if this node has no such snapshot. */
bool dkv_witness_renew(dkv_replica *replica, const dkv_moment *at, uint64_t id);

/* Rule 5: whether this node would refuse to hold now, but not for long. */
bool dkv_witness_rests(const dkv_replica *replica, const dkv_moment *at, uint64_t id);

/* Rule 6. */
bool dkv_witness_has_room(const dkv_replica *replica, bool is_admin);

/* ---- starter.c ---- */

void dkv_starter_begin(dkv_replica *replica, const dkv_moment *at, uint64_t client, bool is_admin);

/* ---- comparing.c, fetching.c: valid questions about a snapshot that this node has ---- */

/* Sends the answer or the error, and frees the answer. */
void dkv_comparing_reply(const dkv_moment *at, uint64_t client, int err, dkv_buf *answer);

/* SHARES, SUMS and VERSIONS. */
void dkv_comparing_answer(dkv_replica *replica, const dkv_moment *at, uint64_t client,
                          const dkv_snapshot_request *asked);

/* RECORDS and PAGES. */
void dkv_fetching_begin(dkv_replica *replica, const dkv_moment *at, uint64_t client,
                        const dkv_snapshot_request *asked);

/* ---- span.c ---- */

#define SPAN_BYTES_MAX (1u << 20) /* of its records; a larger one comes alone */

/* Gets the values of some databases in a range of hashes with the same replicas, by rules 7 and 8.
 * The calls come later, never from dkv_span_begin. The owner must wait for `ended`. */
typedef struct dkv_span {
    void *owner;
    const dkv_handle *handle; /* borrows, like the next one */
    const dkv_search *search; /* of the own store: other keys may be left out. May be NULL */
    uint32_t databases;       /* a bit for each */
    dkv_key_hash from, upto;
    bool is_decision;
    /* Once for each record, in any order. An error ends the span. */
    int (*got)(void *owner, dkv_key_hash hash, const dkv_record *record);
    /* `upto`: how far it has come. PRECONDITION: the snapshot can never be read there. */
    void (*ended)(dkv_replica *replica, const dkv_moment *at, void *owner, int err,
                  dkv_key_hash upto);
    bool *may_vary; /* is set if rule 8 has chosen a record */
} dkv_span;

/* NO_MEMORY: no call follows. */
int dkv_span_begin(dkv_replica *replica, const dkv_moment *at, const dkv_span *asked);

#endif
