/* Sends the publications of this node to all members, and answers their publishers. broadcast.h
 * has the promise.
 *
 * 1. Each member has a queue, so a slow one delays no other. Most publications keep their order on
 *    a link, so many are in flight and share round trips. A large one takes another lane, and
 *    travels alone. Nothing is sent twice.
 * 2. The node gives up on what was in flight when a link breaks, and on the whole queue when its
 *    member is DOWN or has confirmed nothing for DKV_BROADCAST_MS.
 * 3. A publisher waits for the members, because they count the receivers.
 *
 * From feature level 5 on, a queue may go on after its publishers have their replies:
 *
 * 4. Nobody waits for a member that is *idle*: it has said that it does not listen. It still gets
 *    the publications while its queue is short, so nothing is lost if it has just begun to listen.
 * 5. A member is *late* when a publication has been in its queue for `late_ms`, and until it has
 *    caught up. Only long publications wait for it. A slow member (member/suspicion.c) is late at
 *    once. So is a suspected one after a slow MULTI or script, whose client would wait twice.
 * 6. Beyond DKV_FANOUT_BACKLOG_MAX, publishers wait all the same. Otherwise a burst would lose
 *    messages on a healthy cluster. Meanwhile, a member has only `late_ms` in rule 2.
 * 7. The first publishers of a run wait until it is marked in META (broadcast.h, rule 10). If the
 *    disk takes longer than `late_ms`, they go on without rules 4 and 5: a member that has
 *    confirmed a publication needs no mark. So a loss goes unnoticed only if rule 2 applies and
 *    this node crashes, both before the disk recovers.
 *
 * The publishers of a node that is joining may wait longer, see probation.h. */
#ifndef DKV_PUBSUB_FANOUT_H
#define DKV_PUBSUB_FANOUT_H

#include "pubsub/losses.h"
#include "pubsub/outbox.h"
#include "store/store.h"

#define DKV_BROADCAST_MS 2000u /* the time that members have for an answer */
#define DKV_LATE_MS 500u
#define DKV_FANOUT_BACKLOG_MAX 8388608u /* bytes of queued publications that nobody waits for */
#define DKV_FANOUT_IN_ORDER_MAX 262144u /* bytes of a payload */

/* Whether the host must send it on the small lane: by rule 1, or as a batch (broadcast.h). */
static inline bool dkv_fanout_needs_order(const dkv_publication *publication) {
    if (publication->kind == DKV_PUBLICATION_NOTIFIES) return true;
    return !publication->kind && publication->payload.len <= DKV_FANOUT_IN_ORDER_MAX;
}

/* The owner sets the first six fields, whose pointers borrow. The rest begins as zeros. */
typedef struct dkv_fanout {
    dkv_peers *peers;
    dkv_store *store;
    dkv_pool *pool; /* for long payloads */
    dkv_losses *losses;
    dkv_outbox *outbox;
    uint32_t late_ms;
    struct dkv_post_queue *queues; /* by member */
    uint16_t n_numbers;
    dkv_map posts;                      /* by id */
    struct dkv_post *first, *last;      /* all of them */
    struct dkv_post *unanswered, **end; /* those without a reply, and the end of that list */
    size_t backlog_bytes;               /* of the others */
    bool is_full;                       /* a publisher waits because of rule 6 */
    int64_t marks_until_ns;             /* rule 7; 0: nobody waits for the mark */
    int64_t witness_until_ns;           /* so long they wait for a witness; 0: nobody does */
    int64_t due_ns;                     /* with posts: no timer is earlier */
    uint64_t n_published;
} dkv_fanout;

/* Who gets the number of receivers. */
typedef struct dkv_publisher {
    uint64_t handle;       /* of a request, unless ... */
    dkv_outgoing outgoing; /* ... this has a series */
} dkv_publisher;

/* Continues with a map, which may be the first one. NO_MEMORY. */
int dkv_fanout_adopt(dkv_fanout *f, const dkv_cluster_map *map, uint16_t self);

void dkv_fanout_free(dkv_fanout *f);

/* Delivers a publication at this node, and queues a copy for the others. `id` is for its messages.
 * NO_MEMORY: nothing has happened. */
int dkv_fanout_add(dkv_fanout *f, const dkv_moment *at, uint64_t id, const dkv_publication *asked,
                   dkv_publisher publisher);

/* Takes a BROADCAST_REPLY, which may belong to something else. */
void dkv_fanout_confirmed(dkv_fanout *f, const dkv_moment *at, uint16_t peer,
                          const dkv_message *message);

void dkv_fanout_peer_changed(dkv_fanout *f, const dkv_moment *at, uint16_t peer);

/* Replies to the publishers that need not wait any longer. Call it after each event. */
void dkv_fanout_answer(dkv_fanout *f, const dkv_moment *at);

/* Whether the member has yet to confirm a publication whose publisher has its reply. */
bool dkv_fanout_is_behind(const dkv_fanout *f, uint16_t peer);

void dkv_fanout_tick(dkv_fanout *f, const dkv_moment *at);
int64_t dkv_fanout_next_timer(const dkv_fanout *f);

#endif
