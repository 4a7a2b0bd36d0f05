/* Leases, with which a replica answers three kinds of *reads* alone: a fresh get (read_fresh.c), a
 * query (query.c), and a *miss*, which is any get at level ONE of a key that it lacks, or has as a
 * tombstone or an expired value. Without them it may have missed a write at QUORUM or ONE, and must
 * ask the others.
 *
 * A lease is the promise of a *grantor* to a *holder*: "for a while, I confirm no write of your
 * keys that you do not have". Only the replicas of a key coordinate writes that can be confirmed
 * without one of them, because a relay needs all (relay.h, rule 4). So the leases of the other
 * replicas cover future writes, and a comparison of digests covers earlier ones.
 *
 * The holder:
 * 1. It asks a peer for a lease after some reads of keys that both hold, and only further reads
 *    renew the lease. There is no timer, so an idle node sends nothing.
 * 2. A lease lasts DKV_LEASE_MS from the question, however late the answer comes.
 * 3. Each grant names a *term*. With leases from all other replicas of a share, the holder asks
 *    them for their digests of the share. The share is *complete* when each digest was equal to the
 *    own one, and until one of the terms changes. If they differ, it asks again later: the writes
 *    were in flight, or healing brings them.
 * 4. It answers alone only in a share that is complete and in sync, while all these leases last.
 * 5. REVOKE ends the lease, and voids the answers to all earlier questions: they travel on another
 *    link.
 * 6. It uses no lease after it has begun to leave, so its LEAVING ends them (restart.h). A new
 *    cluster map or a restart ends them too, and there are none while a change runs.
 * 7. If it confirms a write that its own store has refused, it compares the share again.
 * 8. The monotonic clock stands still while a machine is suspended. So the leases end if the wall
 *    clock gains on it.
 *
 * The grantor:
 * 9. A write that has reached its level *waits* until each holder among its replicas
 *    has confirmed it too, has answered REVOKE, or DKV_GRANT_MS have passed since its last grant.
 *    That includes deletions, locks and seals.
 * 10. It begins a new term for each replica without which a write goes on.
 * 11. It revokes a lease when the holder has failed, is suspected, or is *slow*: it has delayed
 *     writes by DKV_REVOKE_MS in all, without confirming one in time between them. A confirmation
 *     is in time if the write takes at most three times as long because of it, so a busy cluster
 *     has no slow replica. Then it grants no lease for a *pause*, which doubles if this happens
 *     again soon. A slow replica ends its pause by confirming a write in time.
 * 12. It forgets its grants in a restart. So after a start it acts as if it had just granted a
 *     lease to every member, except those that vouch for the first run of its first store.
 * 13. When a change of the cluster begins, holders may not know the new map, and have no lease from
 *     the new replicas. So until the step has settled (node/steps.c), a replica that reads do not
 *     ask forwards the writes that could be confirmed without a holder.
 * 14. The messages need feature level 2. Fresh gets need level 5, because earlier releases confirm
 *     deletions without holders. None of their leases is left then: the level comes with a new map.
 *
 * Other gets and listings use no leases, and rely on `awaits_all`:
 * 15. Such a write also waits for replicas without a lease, up to DKV_AWAITS_MS, except suspects.
 * 16. With `awaits_briefly`, it waits for each only until rule 11 finds it slow, and not during its
 *     pause. That replica gets REVOKE even without a lease, and then doubts its own copies
 *     (heal/catch_up.c). Unless it is suspected, writes give it DKV_WARN_MS to answer.
 *     The own disk is slow at once if the write's round has already given up waiting for it.
 *
 * A *query* is linearizable (query.c), so it must also see what any other read has returned:
 * 17. What holds for confirming a write also holds for showing it. Rules 7, 9, 10, 12 and 13 apply
 *     to the record that a get at QUORUM returns, that a bundle reads, or on which an update
 *     without a change depends. A holder needs it only in memory. One that still lacks it after
 *     DKV_REVOKE_MS loses its lease. A record that has passed these rules with the votes of a
 *     majority is *settled*.
 * 18. A holder answers a query alone if it has no record of the key, or knows that its newest one
 *     is settled (settled.h). It does if it has returned the record, has confirmed it in a round,
 *     or the horizon has passed it. Confirming an ordinary write is not enough: if that reply is
 *     lost, the write may be repeated unless a majority has shown it to a reader (outcome/shown.h).
 *     A tracked query asks a majority, because reports of newer records may have passed already.
 * 19. A reader that knows no grants takes all replicas for holders. If one of them is late, it lets
 *     a replica settle the record, and the next one if that is silent (read/read_settle.c).
 * 20. Rule 18 needs feature level 7, because earlier releases ignore rule 17. A node follows
 *     rule 17 as soon as it has promised that level: a holder may learn of the level first.
 *
 * Invariant: while a node may answer alone, it has every confirmed write and every settled record
 * of the share, or a newer record. So a query under rule 18 misses nothing that a client has seen,
 * and no later query can miss its result. Proof: look at the moment when the coordinator let the
 * write or read go on (rule 9). Either the node had the record, and rule 4 covers its loss. Or it
 * held no lease from the coordinator, so its present term began later. Then it has compared its
 * digest with those of all replicas since, and one of them had the record on disk.
 *
 * Assumption: no monotonic clock runs a tenth faster than another one. The time of an event must be
 * read after its request or message has arrived.
 *
 * Other records are not covered. Neither is a holder that was declared lost while it runs, for the
 * rest of its leases. */
#ifndef DKV_COORDINATOR_LEASES_H
#define DKV_COORDINATOR_LEASES_H

#include "replica/replica.h"

#define DKV_LEASE_MS 300u
#define DKV_GRANT_MS 330u
_Static_assert(11 * DKV_LEASE_MS <= 10 * DKV_GRANT_MS,
               "rules 2 and 9: a lease must end before its grant, even on a clock a tenth slower");
#define DKV_GRANT_FORMER_MS 550u /* below feature level 5: earlier releases hold leases longer */
#define DKV_GRACE_MS 5u /* a confirmation that follows the level so soon is always in time */
#define DKV_REVOKE_MS 200u
#define DKV_WARN_MS 100u
#define DKV_OVERSLEPT_MS 25u /* a timer that is so late shows a stall of this node */

struct request;
struct write_request;

/* ---- leases.c: the holder ---- */

/* Ends all leases of this node. It needs no memory for them until the next read. */
void dkv_leases_drop(dkv_replica *replica);

/* Whether this node may answer a read of `token` alone. If so, the read counts for rule 1. */
bool dkv_leases_cover(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Whether this node may answer a query of the key alone (rule 18). It counts for rule 1. */
bool dkv_leases_cover_query(dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash);

/* This node is the only replica that a read has asked, and has this answer. Returns true if the
 * answer needs no other replica. Every miss and every fresh get counts for rule 1. */
bool dkv_leases_prove(dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash,
                      const dkv_fetched *answer, bool is_fresh);

/* The own store lacks a write at `token` that is about to be confirmed (rule 7). */
void dkv_leases_note_lack(dkv_replica *replica, uint64_t token);

/* LEASE_REPLY or REVOKE. */
void dkv_leases_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                        const dkv_message *message);

/* ---- grants.c: the grantor ---- */

/* Makes room for the members of the current placement, whose step has not settled. NO_MEMORY. */
int dkv_grants_adopt(dkv_replica *replica);

/* The node begins to coordinate writes (rule 12). */
void dkv_grants_begin(dkv_replica *replica, const dkv_moment *at);

/* The own replica is slow (rule 16). */
void dkv_grants_leave_own_disk(dkv_replica *replica, const dkv_moment *at);

/* The write has reached its level, or would have if its round were no offer (offer.h). The
 * remaining replicas are measured from now on (rule 11). Otherwise dkv_grants_hold_up calls it. */
void dkv_grants_measure(dkv_replica *replica, const dkv_moment *at, struct write_request *w,
                        const struct request *sent);

/* The write `w` has reached its level, with the progress in `sent`: its own request, or its round.
 * Returns true if it has to wait (rules 9, 15 and 16). Then its timer is set, and `w->held_ns` is
 * not 0; call this again at the timer, and after each answer. After its deadline, only leases hold
 * it up. */
bool dkv_grants_hold_up(dkv_replica *replica, const dkv_moment *at, struct write_request *w,
                        const struct request *sent);

/* Whether this node knows who holds leases for the key of `r`: they all need one from it. */
bool dkv_grants_are_known(const dkv_replica *replica, const struct request *r);

/* Rules 17 and 19: the places of the other replicas that must have the record before `r` shows it.
 */
unsigned dkv_grants_holders(const dkv_replica *replica, const dkv_moment *at,
                            const struct request *r, dkv_version version);

/* `r` has waited for the holders at these places since `since_ns`. Revokes their leases if it is
 * time. Returns when `r` has to look at them again. Set r->awaits_holders to be woken earlier. */
int64_t dkv_grants_urge(dkv_replica *replica, const dkv_moment *at, const struct request *r,
                        unsigned places, int64_t since_ns);

/* `r` goes on although only the replicas at the places `having` are known to have the record (rules
 * 7 and 10). No holder lacks it. */
void dkv_grants_pass_over(dkv_replica *replica, const struct request *r, dkv_version version,
                          unsigned having);

/* The parts of rule 11, which bundles use too. A write that began at `begun_ns` has just reached
 * its level. Returns until when further confirmations are in time. */
int64_t dkv_grants_in_time_until(const dkv_moment *at, int64_t begun_ns);

/* `is_brief`: the write has `awaits_briefly`. */
void dkv_grants_note_confirmed(dkv_replica *replica, const dkv_moment *at, uint16_t member,
                               int64_t in_time_ns, bool is_brief);

/* When this node's patience with a member ends. 0: it has, and the member counts as slow. */
int64_t dkv_grants_patient_until(dkv_replica *replica, const dkv_moment *at, uint16_t member,
                                 int64_t in_time_ns);

/* Whether the member is in the pause of a slow replica, or suspected (rule 11). */
bool dkv_grants_is_slow(const dkv_replica *replica, const dkv_moment *at, uint16_t member);

/* The same for any other replica of the request. */
bool dkv_grants_any_is_slow(const dkv_replica *replica, const dkv_moment *at,
                            const struct request *r);

/* Whether this node is a replica of the write, but must not coordinate it (rule 13). */
bool dkv_grants_are_elsewhere(const dkv_replica *replica, const struct write_request *w);

/* LEASE, REVOKE_REPLY or LEAVING. */
void dkv_grants_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                        const dkv_message *message);

void dkv_grants_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

#endif
