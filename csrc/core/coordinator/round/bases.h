/* Rounds whose record names pages (store/pages.h). The *base* of a round is the record on which it
 * builds. Rules:
 *
 * 1. The APPLY brings the new pages and names the base. A replica that has the base stores both
 *    with one sync. Any other one keeps the pages, and fetches the rest (heal/arrivals.h).
 * 2. Pages that do not fit into the APPLY go ahead of it, and it names them. It still names its
 *    base, or a search for an outcome (journal.h) would end there.
 * 3. A round sends a record that needs pages of its base only if the own store has the base, and a
 *    majority has reported it. Otherwise it sends the base first, and its updates wait. So a
 *    replica that is far behind makes no outcome unknown. New replicas that are still filling
 *    count as having the base (heal/pledge.h).
 * 4. A replica takes the offer of such a record (offer.h) only if it has exactly the base. An offer
 *    has all its new pages with it. The own store gets them together with the root.
 * 5. A round that would write an expired root again writes a tombstone: other replicas may have
 *    forgotten the key, and would never take that base. If `expired` may have to be announced,
 *    the round writes dkv_record_remains instead, and a lock keeps that too.
 * 6. A full index takes pages for further items only from pops and notes (model/use.h). Other
 *    changes use its reserve.
 * 7. When a move has ended, the former replicas forget the key, and later rounds pass them by. So
 *    they may never have the base of a round that began during the move. Instead of waiting for
 *    them, its updates begin a new round under the new map. */
#ifndef DKV_COORDINATOR_BASES_H
#define DKV_COORDINATOR_BASES_H

#include "coordinator/edit/edit.h"

struct dkv_round;

/* Whether the result of the edit needs pages of the base. */
bool dkv_base_is_needed(const struct dkv_round *round, const dkv_edit *edit);

/* Whether the own store has the flat form of the base, as after an import. It would never take the
 * root, which has the same version. So the round must build on the own record instead. */
bool dkv_base_is_flat_here(const dkv_replica *replica, const struct dkv_round *round);

/* Whether rule 7 applies to a round that has to wait for its base. */
bool dkv_base_move_has_ended(const dkv_replica *replica, const struct dkv_round *round);

/* Sends the base to the replicas that have answered without it, unless that was just done. */
void dkv_base_send(dkv_replica *replica, const dkv_moment *at, struct dkv_round *round);

/* Gives the round the new pages of the edit. NO_MEMORY or BUSY; rule 6 sets *why. */
int dkv_base_list_pages(dkv_replica *replica, struct dkv_round *round, const dkv_edit *edit,
                        const char **why);

/* Whether these pages fit into one message with the record. */
bool dkv_base_pages_fit(const dkv_replica *replica, const struct dkv_round *round,
                        const dkv_record *record);

/* Adds these pages to the round's message, and applies rule 5. */
void dkv_base_add_pages(const struct dkv_round *round, const dkv_edit *edit, dkv_message *apply);

/* dkv_replica_apply for a record that this node has made from `base`, with its pages. */
int dkv_base_store_own(dkv_replica *replica, const dkv_moment *at, const dkv_message *apply,
                       dkv_version base, uint64_t cookie, dkv_store_applied *out);

/* The same for the round's message. */
int dkv_base_apply_here(dkv_replica *replica, const dkv_moment *at, struct dkv_round *round,
                        const dkv_message *apply);

/* dkv_peers_send for the round's message, by rule 2. */
bool dkv_base_send_apply(dkv_replica *replica, const dkv_moment *at, const struct dkv_round *round,
                         uint16_t peer, const dkv_message *apply);

/* The receiver's part of rule 4. */
bool dkv_base_fits_offer(const dkv_replica *replica, dkv_key_hash hash, const dkv_message *offer);

#endif
