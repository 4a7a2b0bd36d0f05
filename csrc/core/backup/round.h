/* A *round* of a backup makes a ledger (ledger.h) equal to a snapshot, and hands over what it had
 * to fetch for that. The first copy, an ordinary round and the recovery from any fault are the same
 * code. It does no I/O: its caller takes the snapshot, and carries the questions (model/backup.h).
 *
 * 1. Each range of the ring needs a majority of witnesses that count there.
 * 2. If a majority has the same sum for a range, the snapshot has exactly their records (rule 7 of
 *    snapshot/snapshot.h). The range is done if the ledger has this sum too. Otherwise any one of
 *    them answers for all from then on.
 * 3. A range that differs is divided until it has few keys. Then their versions are compared.
 * 4. A version that a majority has comes from one holder. A key for which a majority has no value
 * is deleted, which needs no tombstone. Locks and disputed keys go to RESOLVE. A resolved version
 *    never equals that of its lock, so the next round looks again.
 * 5. A root brings the pages that the ledger lacks. The second sequence of a sorted set is left
 * out, because it follows from the first one.
 * 6. A node that fails is not asked again. The round fails if too few are left for a question.
 * 7. A round may end at any time, and what it has handed over stays valid. But only a complete one
 *    is a *moment*, at which the ledger equals the snapshot.
 *
 * A round advances in *waves*, with at most one question for each node:
 *
 *     while ((action = dkv_backup_round_next(round)) > 0) {
 *         send each dkv_backup_round_question, and wait for the answers
 *     } */
#ifndef DKV_BACKUP_ROUND_H
#define DKV_BACKUP_ROUND_H

#include "backup/ledger.h"

#define DKV_BACKUP_BATCH_BYTES \
    (4u << 20) /* a batch ends with the record or page that passes this */

typedef struct dkv_backup_round dkv_backup_round;

typedef struct dkv_backup_options {
    dkv_backup_ledger *ledger; /* borrows; it gets each batch that `emit` has accepted */
    uint16_t n_nodes;          /* the caller numbers them */
    bool only_compares;        /* no pages are fetched, and the ledger stays as it is */
    uint32_t few;              /* of rule 3; 0: the default. Tests choose less */
    /* An error ends the round. */
    int (*emit)(void *user, const dkv_backup_batch *batch);
    void *user;
} dkv_backup_options;

/* NULL: no memory. */
dkv_backup_round *dkv_backup_round_new(const dkv_backup_options *options);

/* Accepts NULL. */
void dkv_backup_round_del(dkv_backup_round *round);

/* Ends a wave, emits what it has brought, and begins the next one. Nodes without an answer have
 * failed. Returns the dkv_snapshot_action of the new wave, 0 for a moment, or an error, which is
 * final: UNAVAILABLE by rules 1 and 6, PROTOCOL for a malformed answer, or that of the ledger. */
int dkv_backup_round_next(dkv_backup_round *round);

/* Whether the wave awaits an answer from this node. *out borrows until the next wave. */
bool dkv_backup_round_question(const dkv_backup_round *round, uint16_t node, dkv_slice *out);

/* Copies the answer, if it is awaited. NO_MEMORY. */
int dkv_backup_round_answer(dkv_backup_round *round, uint16_t node, dkv_slice answer);

/* Whether rule 1 would still hold if the wave ended now, without the nodes that are late. */
bool dkv_backup_round_may_go_on(const dkv_backup_round *round);

/* The part of the ring that it has compared, from 0 to 1. */
double dkv_backup_round_covered(const dkv_backup_round *round);

#endif
