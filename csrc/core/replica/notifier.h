/* Keyspace notifications (model/notification.h), from a write to the broadcast. They need feature
 * level 4. The *entry node* of a write announces them, because only it knows both the request and
 * its outcome. A replica could not: one record merges several commands, and repairs skip records.
 *
 * The promise: a subscriber gets each notification once, or its connection is closed. A *gap* is a
 * known loss, and closes the subscribers of all nodes (pubsub/broadcast.h).
 *
 * Rules:
 * 1. The entry node says in dkv_request.peer.notifies which classes it wants. No write waits for
 *    the settings: without a fresh copy, the node wants all classes, and *holds* the notifications
 *    until its next read. If that fails, the last copy decides. If there is none, it is a gap.
 * 2. Those of commands are one more answer, before the others. So a run that is thrown away
 *    announces nothing, and a node that traces the answers of a dead coordinator finds them too.
 * 3. They never fail a request. If they do not fit beside the answers, in a reply or a receipt,
 *    their answer is left out. Even an empty list has one, so the entry node sees the gap.
 * 4. For a put, increment or deletion, the entry node makes them from the request. An unknown
 *    outcome is a gap, unless the write has no condition: then it is announced all the same.
 * 5. The node announces them even if the client has gone. No reply waits for that.
 * 6. The first update that changes an expired key announces `expired` before its own notifications.
 *    A majority decides on updates, so only one can be the first. A lock keeps the expired value
 *    for the transaction that changes the key, or for a later update (coordinator/edit/steps.c).
 * 7. The `expired` of a deletion and the `set` of the next ordinary write may leave from different
 *    nodes. Both get a stamp, so that receivers can tell their order (redis/commands/renewals.h).
 */
#ifndef DKV_REPLICA_NOTIFIER_H
#define DKV_REPLICA_NOTIFIER_H

#include "replica/reply.h"

#define DKV_NOTIFIER_BATCH_BYTES 65536u

/* Private. All zero: nothing waits. */
typedef struct dkv_notifier {
    dkv_notifications held; /* rule 1 */
    uint64_t awaited_read;  /* of the settings; 0: nothing is held */
    size_t covered_bytes;   /* of `held`: these were there before that read began */
    bool has_later;         /* something was held or lost since then */
    dkv_notifications ready;
    size_t taken_bytes; /* of `ready` */
} dkv_notifier;

void dkv_notifier_free(dkv_notifier *notifier);

/* The classes that may be on. */
dkv_classes dkv_notifier_classes(const dkv_replica *replica, const dkv_moment *at);

/* The value of `notifies` for a client's request, which need not be valid. */
dkv_classes dkv_notifier_classes_for(const dkv_replica *replica, const dkv_moment *at,
                                     const dkv_request *asked);

/* Rules 2 and 3. `is_kept`: the answers are from dkv_replica_keep, and must fit into a message. */
void dkv_notifier_attach(dkv_replica *replica, const dkv_notifications *noted, dkv_buf *answers,
                         bool is_kept);

/* Takes note of the final reply to a request with `notifies`. */
void dkv_notifier_note_reply(dkv_replica *replica, const dkv_moment *at, reply_to to,
                             const dkv_request *asked, const dkv_reply *reply);

/* Copies a list into the queue. */
void dkv_notifier_announce(dkv_replica *replica, const dkv_moment *at, dkv_slice list);

/* Lets the settings decide on what is held, if they can by now. */
void dkv_notifier_release(dkv_replica *replica, const dkv_moment *at);

/* Whether a batch or a gap is ready. */
static inline bool dkv_notifier_is_ready(const dkv_notifier *notifier) {
    return notifier->ready.list.len || notifier->ready.lost;
}

/* The next batch, which may be empty. Borrows until dkv_notifier_drop_batch, which must follow. */
dkv_slice dkv_notifier_next_batch(const dkv_notifier *notifier, bool *has_gap);
void dkv_notifier_drop_batch(dkv_notifier *notifier, dkv_slice batch);

/* Whether notifications wait, or requests in flight are likely to bring some. */
bool dkv_notifier_is_busy(const dkv_replica *replica);

#endif
