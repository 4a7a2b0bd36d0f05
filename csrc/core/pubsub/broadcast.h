/* Publish and subscribe between nodes. It needs feature level 2.
 *
 * The promise: a publication that begins after a subscription was confirmed, and that succeeds,
 * reaches the subscriber once and in the order of its publisher. Otherwise the subscriber's
 * connection is closed: before it gets a later publication of this publisher, and at the latest
 * soon after the two nodes can talk again, or one of them has left the cluster.
 *
 * Only the node of a subscriber knows the subscription (redis/commands/channels.c). So each
 * publication goes to all members, as in Redis Cluster. A node *listens* while it has subscribers,
 * and for a while after that.
 *
 * Rules:
 * 1. Each member gets the publications of a node in order, and confirms them (fanout.h).
 * 2. The publisher's node counts for each member what that one has not confirmed. Each message and
 *    each reply carries this count, in a dkv_ledger.
 * 3. A node that finds a higher count closes all its subscribers. It ignores a publication with a
 *    lower count, which a later one has overtaken.
 * 4. A node that listens asks all members for their ledgers regularly. So it also notices a loss
 *    after which nothing is published.
 * 5. A run may have ended with losses that nobody has heard of. So a node closes its subscribers
 *    when it meets an unknown run, and when a member leaves the map.
 * 6. Exception: a node that stops in order sends a final ledger to those that have asked it. Then
 *    the run that directly follows counts as known. So does the first run of a new member. A node
 *    that is removed sends one too (node/departure.h), and then its removal closes nobody. The new
 *    members of a cancelled change usually need none (probation.h).
 * 7. A node that begins to listen confirms no subscription until each member has told its ledger
 * and reaches this node, or is DOWN, or has had its time. Otherwise earlier losses would close the
 *    new subscribers.
 * 8. From feature level 4 on, a payload above DKV_VALUE_MAX travels in parts. A member asks for
 * each further one, unless it has no subscribers, and has its whole time for each. If one is
 * missing, or if its pool has no room for the payload, it closes its subscribers.
 *
 * From feature level 5 on, fewer subscribers are closed:
 *
 * 9. Publications have numbers. In place of rule 2's count, the ledger has the highest number that
 *    was confirmed or given up. A node closes its subscribers only if a number has not arrived, so
 * a lost confirmation closes nobody.
 * 10. A run marks itself in META when it first publishes, and ledgers name the latest earlier run
 *    with that mark. Rule 5 ignores the *silent* runs after that one, and all that have certainly
 *    ended before this node began to listen. The crash of a silent run is still a gap.
 *
 * Two other things travel the same way, from feature level 3 on. Their loss is not counted. A
 * *question* collects the answers of all members that reply in time (redis/commands/pubsub.c). A
 * *warning* tells the members with a link to this node to send no more clients here
 * (plain/master.c).
 *
 * Keyspace notifications (replica/notifier.h) travel in *batches*, from feature level 4 on. The
 * next one leaves when all members have confirmed, except suspected and slow ones. Those may have
 * several in flight, which their links keep in order. Rules 1 to 7 hold for batches with a second
 * count, of *gaps*, which closes only the subscribers of notifications.
 *
 * The alternative is to register each subscription with the replicas of the channel's name. A
 * publication then costs N messages in a cluster of any size, but takes two hops, each SUBSCRIBE
 * costs a round trip, nodes keep the subscriptions of others, and these must move with the keys.
 * Patterns would need all nodes anyway. */
#ifndef DKV_PUBSUB_BROADCAST_H
#define DKV_PUBSUB_BROADCAST_H

#include "member/peers.h"
#include "replica/task.h"
#include "store/store.h"

#define DKV_BROADCAST_ANSWERS_MAX 8388608u /* bytes that all questions in flight have collected */

typedef struct dkv_broadcast dkv_broadcast;

typedef struct dkv_broadcast_options {
    const dkv_cluster_map *map; /* borrows until dkv_broadcast_adopt */
    uint16_t self;
    dkv_peers *peers;       /* borrows */
    dkv_store *store;       /* borrows */
    const dkv_trust *trust; /* borrows */
    uint32_t late_ms;       /* see fanout.h; 0: DKV_LATE_MS */
    dkv_pool *pool;         /* borrows; for long payloads */
} dkv_broadcast_options;

/* *out is owned by the caller. NO_MEMORY. */
int dkv_broadcast_new(const dkv_broadcast_options *options, dkv_broadcast **out);

/* Accepts NULL. */
void dkv_broadcast_del(dkv_broadcast *b);

/* Continues with a later map. NO_MEMORY. */
int dkv_broadcast_adopt(dkv_broadcast *b, const dkv_moment *at, const dkv_cluster_map *map);

/* See DKV_EVENT_BROADCAST. */
void dkv_broadcast_request(dkv_broadcast *b, const dkv_moment *at, uint64_t handle,
                           const dkv_publication *publication);

/* See dkv_replica_hooks.ask_members. */
int dkv_broadcast_ask(dkv_replica *replica, const dkv_moment *at, const task *asker,
                      dkv_slice question);

/* Keeps track of a request that has publications or scripts, until dkv_broadcast_series gets its
 * reply. It declines if the node stops, or has no memory. The request need not be valid. */
void dkv_broadcast_attach(dkv_broadcast *b, const dkv_moment *at, uint64_t handle,
                          const dkv_request *asked);
bool dkv_broadcast_is_attached(const dkv_broadcast *b, uint64_t handle);

/* Publishes a list (model/publication.h) and the attached one, also while the node stops, because
 * their request has committed. Then it gives the client the reply, unless that is NULL. After an
 * error, it only does the latter. */
void dkv_broadcast_series(dkv_broadcast *b, const dkv_moment *at, dkv_slice list, uint64_t handle,
                          const dkv_reply *reply);

/* Whether the next batch may leave. */
bool dkv_broadcast_takes_batch(const dkv_broadcast *b);

/* Sends a list of notifications, which may be empty. `has_gap`: this node has lost others. */
void dkv_broadcast_batch(dkv_broadcast *b, const dkv_moment *at, dkv_slice list, bool has_gap);

/* Says whether further batches may come. The final ledgers wait for them. */
void dkv_broadcast_expect_batches(dkv_broadcast *b, const dkv_moment *at, bool expects);

/* BROADCAST, or the reply to it. */
void dkv_broadcast_message(dkv_broadcast *b, const dkv_moment *at, dkv_link link, uint16_t peer,
                           const dkv_message *message);

void dkv_broadcast_peer_changed(dkv_broadcast *b, const dkv_moment *at, uint16_t peer);

/* A job of the disk has ended. */
void dkv_broadcast_stored(dkv_broadcast *b, const dkv_moment *at);

/* Whether the latest run of the peer has sent a warning. */
bool dkv_broadcast_has_warned(const dkv_broadcast *b, uint16_t peer);

/* The node stops: it refuses further requests, and sends its final ledgers. */
void dkv_broadcast_stop(dkv_broadcast *b, const dkv_moment *at);

/* Whether no client waits for an answer, and no publication or final ledger is in flight. */
bool dkv_broadcast_is_idle(const dkv_broadcast *b);

void dkv_broadcast_tick(dkv_broadcast *b, const dkv_moment *at);
int64_t dkv_broadcast_next_timer(const dkv_broadcast *b);

/* The publications of this run. */
uint64_t dkv_broadcast_published(const dkv_broadcast *b);

#endif
