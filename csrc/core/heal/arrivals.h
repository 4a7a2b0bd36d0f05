/* Roots that arrive without their pages.
 *
 * A replica stores a root only when it is whole (store/pages.h). Until then it keeps and reports
 * its former record. So "confirmed on N disks" means N whole copies, and votes, levels, digests,
 * hints, moves and the horizon need not know of pages. Rules:
 *
 * 1. A message whose record the store refuses with DKV_LACKS_PAGES is *held*, while a walk (walk.h)
 *    fetches the pages. Then it is handled as if it had just come: a promise or the horizon may
 *    forbid it by now. It is dropped if its link has closed, like a message in flight.
 * 2. A token has one such walk at a time. The messages take turns in the order of their arrival.
 * 3. A round does not need a replica that lacks its base (coordinator/round/bases.h). So its
 *    message gets BUSY when the running walk has taken `attempt_ms`. Others get BUSY after
 *    DKV_HELD_MS, and a repair then fetches the latest root. The walk goes on, and turns to the
 *    newest root afterwards, or when a page is gone. The rounds since then have brought their
 *    pages, so it catches up with a busy key.
 * 4. Meanwhile the replica counts as behind for this token (catch_up.c), so it leaves the
 *    key's updates to another one.
 * 5. At most DKV_WALKS_MAX walks run for which no request waits.
 * 6. Most pages that those rounds bring die before the walk ends. So sweeps go on (sweeps.h), and
 *    keep what the newest root reaches. Each one interrupts the walk, which then begins again.
 * 7. On a full store, a walk may use the reserve if a request needs its root, or if that root has
 *    no more items than the stored one: only the root frees the pages of its predecessor.
 * 8. If any other walk finds no room, its messages fail. But the newest root stays for up to
 *    DKV_ROOM_MS, so that sweeps make room without removing what the walk has fetched. */
#ifndef DKV_HEAL_ARRIVALS_H
#define DKV_HEAL_ARRIVALS_H

#include "replica/replica.h"

#define DKV_HELD_MS 5000u
#define DKV_ROOM_MS 15000u
#define DKV_HELD_MAX 256u              /* messages for one token */
#define DKV_HELD_BYTES_MAX (16u << 20) /* of all messages */
#define DKV_WALKS_MAX 32u

/* Gets a held message back. With `err` 0 the store takes its record now, or has a newer one. */
typedef void dkv_arrival_resume(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                                uint16_t peer, const dkv_message *message, int err);

/* Holds a copy of an APPLY or a FETCH_REPLY. `link`: on which the APPLY has come, or 0. `resume` is
 * called later, at most once. BUSY and NO_MEMORY: it is not called. */
int dkv_arrivals_hold(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                      const dkv_message *message, dkv_arrival_resume *resume);

/* Gives the store the new pages in an APPLY. Errors as for dkv_store_bring_pages. */
int dkv_arrivals_bring_pages(dkv_replica *replica, const dkv_message *apply);

/* Stores the pages in a PAGES, as far as there is room. A walk would fetch the others. */
void dkv_arrivals_take_pages(dkv_replica *replica, const dkv_page_batch *batch);

/* The newest root of the token that waits for pages, or NULL. Borrows until the next event. */
const dkv_record *dkv_arrivals_newest(const dkv_replica *replica, uint64_t token);

/* The number of tokens whose roots wait for pages. */
uint32_t dkv_arrivals_count(const dkv_replica *replica);

void dkv_arrivals_free(dkv_replica *replica);

#endif
