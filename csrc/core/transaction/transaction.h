/* Transactions over several keys (model/transaction.h). A node coordinates them in *attempts*. An
 * attempt locks the keys that it changes, computes, writes one decision, and unlocks. Each of these
 * steps is an ordinary update of one key (coordinator/edit/steps.h), so crashes, lost disks and
 * moves need no further care.
 *
 * Rules:
 * 1. Each attempt has a new version as its *id*. Its *fence* is DKV_FENCE_MS after the id.
 * 2. Read: the attempt locks the keys that its commands always change, and peeks at the others. A
 *    lock is a record without an end that contains the key's state. All keys expire by one time
 *    (one_time.c). A needless lock would cost two writes, and give the key a new version.
 * 3. Run: the commands run on copies. If they touch or change a further key, the attempt reads or
 *    locks that one. With scripts or watches, it first only peeks. If it can, it *guesses* instead:
 *    it runs on the records of the own store. The results count only when steps have read all keys,
 *    and have found the states that the run saw. Otherwise the commands run again. They also do if
 *    a member has conditions, publishes, has failed or has left, or if the guesses are 100 ms old.
 *    A member that joins late costs a run too, so none may if that would repeat a script.
 * 4. Check: after the last read, each key must still have its lock, or be unwritten since then. So
 *    all keys had these states when the check began: the transactions take effect at that moment.
 *    The check is necessary because an ordinary write may replace a lock without knowing of it. If
 *    all keys have the replicas of the decision, its offer makes the check
 *    (coordinator/round/offer.h).
 * 5. Commit: the *decision* is a record of its own, which is written only if there is none. A
 *    commit contains all changes, and needs a ballot before the fence. Then the clients get their
 *    answers. An attempt that changes nothing, or fails before, needs no decision.
 * 6. Unlock: each key gets its new state, or its old one, if it still has the lock.
 * 7. Finish: when all changed keys are unlocked, the commit gets the fence as its end. An abort has
 *    this end at once. Decisions that have expired still count. When the horizon has forgotten one,
 *    every ballot is past the fence. So safety needs no clock.
 * 8. Anybody may *resolve* an attempt at any time: write the decision "aborted" unless there is
 *    one, and go on with rule 6 as the stored decision says. Updates that have waited for a lock do
 *    so (coordinator/edit/blocked.c), and replicas that keep a lock or a commit for long
 *    (leftovers.c).
 * 9. A coordinator that does not know whether its commit has succeeded applies rule 8. If the abort
 *    was written after the fence, and the horizon may have passed the id, a commit may have been
 *    forgotten: the outcome is unknown.
 * 10. An attempt that holds locks waits for younger ones, and yields to older ones. Then it tries
 *    again with the same age, and first waits for its keys without a lock. So there is no deadlock.
 *    One whose checks keep failing locks all its keys. Below feature level 5, a lock would break
 *    a watch in the next attempt (coordinator/round/unchanged.h). So watched keys are locked last,
 *    and a transaction with a watch shares no attempt.
 * 11. Transactions meet at the home of their *meeting key* (coordinator/request/meeting.h): the
 *    shortest of their hottest keys. One stays at its entry node if no other node uses its keys.
 *    With more nodes than copies, that cannot be seen. Then one with a hot key always goes home,
 *    and so does a script that names several keys. Hot keys that transactions use together also get
 *    one meeting key, as far as the node sees them. A script's stem comes first (meeting_key.c).
 * 12. Those that wait in the same *line* share an attempt, in which they run one after the other. A
 *    coordinator has one shared line, or below feature level 6, one for each set of replicas. Its
 *    attempts yield to any lock. Then the members with that key move to a line of their meeting
 *    key, so that other keys notice nothing. So do members whose step has failed. Transactions with
 *    conditions can hold a line up, so they begin in such a line, like all below feature level 3.
 *    From level 6 on, transactions at ALL have a second shared line.
 * 13. The receipt of an id is one more key of the transaction, in the reserved database.
 * 14. An entry node finds out the outcome if the coordinator fails (notices.c).
 * 15. A run that lacks pages of a large collection finds no keys and locks none. The attempt loads
 *    the pages (coordinator/edit/workspace.h). If one is gone, it begins again. If that takes long,
 *    the members with this key leave the shared line, as in rule 12.
 * 16. A decision has no pages. If a key has new ones, its check is a STAGE: it brings them, and
 *    puts the new root into the lock, beside the old one. So the replicas keep the pages of both
 *    until the UNLOCK, which takes the root from the lock. If they have lost the STAGE, the key
 *    keeps its old state, and gets no root without pages. An offer can only check the other keys.
 * 17. A run that touches an unknown key guesses it, if that needs no disk, or else takes it for
 *    absent, and goes on. Only the first such key can fail it, by a right or a limit. So only keys
 *    that depend on each other cost a run each. If it could guess all, it counts like any other
 *    run on guesses, unless a script has stopped or listed keys. A light transaction that keeps
 *    finding keys becomes a heavy one, which has more time and needs fewer runs (lookahead.h).
 *    From level 6 on, later members see the changes of one that took a key for absent, so that
 *    all find their keys in the same run. Such a run locks nothing, and its results never count.
 * 18. Values for which the decision has no room are staged too, and UNLOCK takes them from the
 *    lock. The decision still names their keys. Otherwise a resolver would finish it while locks
 *    remain.
 * 19. An attempt has at most DKV_SHARED_KEYS_MAX steps in flight, because replicas keep few
 *    promises. A transaction with more keys is *large*: it has a line and an attempt of its own,
 *    which counts as the oldest one, and which others resolve later. Otherwise any waiting pop
 *    could abort it.
 * 20. The steps of an attempt have the first use (model/use.h) of its members. If a full store
 *    refuses one, the members with later uses try again alone.
 * 21. An attempt yields at once to a heavy one (heavy.h). Its light members with that key end, and
 *    the others try again after a pause.
 * 22. An attempt with `awaits_all` waits for the slowest replica anyway, so its steps may travel in
 *    bundles (coordinator/gather.h). A retry uses none. If the attempt has its results before it
 *    locks, each LOCK also stages its key's new pages. A transaction with `awaits_all` does not
 *    join late if the LOCKs were sent without it.
 * 23. An atomic bundle that has read or locked all keys is also their check. Another run voids
 * that, and what the LOCKs have staged: it may have other members, another time and other results.
 *
 * From feature level 6 on:
 * 24. An attempt with a hot key or a stem also guesses the keys that this node does not hold
 *    (memos.h). Rule 3 verifies these guesses like any other, so a wrong one costs only a run, and
 *    perhaps a needless lock. If the pages of a guessed root are gone, the attempt reads its keys.
 * 25. After a collision (collisions.c), the transactions of the line choose their coordinator
 *    again. One that goes home leaves the line first, so only one node can commit it. The line of a
 *    meeting key merges into the shared one after a success, once nobody has needed it for 100 ms.
 * 26. A member whose deadline passes costs all others a run, or their attempt. In an overload, each
 *    attempt would have one. So the line refuses a transaction in the last quarter of its time, if
 *    that is too short for two attempts like the latest one. A busy node (member/busy.h) does so
 *    in the last half. It also keeps the results of a run on guesses for longer (rule 3).
 * 27. A step that may travel in a bundle has a flag, and the replica to which it is forwarded then
 *    bundles it (coordinator/gather.h, rule 6). Rule 23 needs one bundle of this node: those of
 *    different sets are atomic at different moments.
 * 28. While their coordinator is busy, scripts with a stem wait at their entry nodes (gate.c).
 * 29. An attempt is *replicated* if each lock and the decision have N copies, even on different
 *    replicas. Any N - 1 nodes may then be lost, so WAIT needs no barrier (model/footprint.h). The
 *    lock must have its new pages, so a STAGE waits for all replicas, like a LOCK. During a move,
 *    no attempt counts as replicated.
 * 30. With several teams, the coordinator draws ids until it is a replica of the decision. Then it
 *    need not forward the COMMIT, and knows of all its copies. No promise depends on this.
 */
#ifndef DKV_TRANSACTION_TRANSACTION_H
#define DKV_TRANSACTION_TRANSACTION_H

#include "replica/reply.h"

/* Creates replica->transactions. NO_MEMORY. */
int dkv_transactions_new(dkv_replica *replica);

/* Call it after dkv_replica_tasks_free. Accepts a replica without this state. */
void dkv_transactions_del(dkv_replica *replica);

/* Takes a valid TRANSACTION. */
void dkv_transaction_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                           const dkv_request *asked);

/* Whether this node has forwarded a transaction to the peer, and waits for the answer. */
bool dkv_transactions_await(const dkv_replica *replica, uint16_t peer);

/* Takes CONFIRM. */
void dkv_transactions_confirmed(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                                const dkv_message *message);

void dkv_transactions_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* Rule 5 of notices.c. */
void dkv_transactions_peer_avoided(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* Resolves the attempt with this id soon (rule 8), unless the node is busy. `key` is one that it
 * has locked, or empty. */
void dkv_attempt_resolve(dkv_replica *replica, const dkv_moment *at, dkv_version id,
                         uint8_t database, dkv_slice key);

/* Begins a pass over the locks and commits of the own store (leftovers.c), if one is due. */
void dkv_leftovers_tick(dkv_replica *replica, const dkv_moment *at);
bool dkv_leftovers_are_due(const dkv_replica *replica);

/* Appends a dkv_unfinished for each lock in the own store, among others. NO_MEMORY. */
int dkv_leftovers_list_locks(dkv_replica *replica, dkv_buf *list);

/* Shortens that list until a key still has the last lock in it, and returns that one, or NULL. */
const dkv_unfinished *dkv_leftovers_last_lock(const dkv_replica *replica, dkv_buf *list);

/* Whether scripts are passing a gate at this node (gate.c). */
bool dkv_gates_exist(const dkv_replica *replica);

#endif
