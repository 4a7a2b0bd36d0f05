/* *Memos* are what this node's attempts have last seen of keys that it does not hold. They take the
 * place of the own store in guesses (transaction.h, rule 24).
 *
 * 1. Nobody tells this node when such a key changes, and the attempt that left a state may have
 *    aborted. So a state is only ever a guess, which a step must confirm.
 * 2. A key without a memo is taken for absent, as those of a new job are. So absent keys need none.
 *    A value that is too long leaves a memo without bytes, and is not guessed.
 * 3. Pages never change, so a remembered page is as good as a loaded one (replica/loads.h).
 * 4. All memos together have a limit, and count as kept bytes. The least recently used go first. */
#ifndef DKV_TRANSACTION_MEMOS_H
#define DKV_TRANSACTION_MEMOS_H

#include "coordinator/edit/steps.h"

struct dkv_attempt;

#define DKV_MEMOS_BYTES_MAX (4u << 20)

/* Whether this token belongs to other nodes, and the cluster's level has memos. */
bool dkv_memos_cover(const dkv_replica *replica, uint64_t token);

/* After the last run: remembers the new states of the attempt's keys, and their new pages. */
void dkv_memos_note_results(dkv_replica *replica, const struct dkv_attempt *a);

/* Remembers the pages that the attempt has just loaded without an error. */
void dkv_memos_note_loaded(dkv_replica *replica, struct dkv_attempt *a);

/* Returns false if the value is too long to guess. The state borrows until the next note. */
bool dkv_memos_find_state(dkv_replica *replica, dkv_key_hash hash, dkv_state *out);

/* No bytes if the page is unknown. Borrows likewise. */
dkv_slice dkv_memos_find_page(dkv_replica *replica, uint64_t token, uint64_t id);

#endif
