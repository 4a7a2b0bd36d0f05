/* A *post* is one publication in the queues of all members. Its steps with one member:
 *
 *   UNSENT -> SENT      send_more: the member is UP, and has few in flight
 *   SENT -> SENT        dkv_fanout_confirmed: the member asks for the next part
 *   any -> SETTLED      settle: the member has confirmed it, or by rule 2
 *
 * It ends when all members are SETTLED, and its publisher has the reply. */
#include "pubsub/fanout.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"

#define FLYING_MAX 1048576u /* bytes for one member */
#define IDLE_QUEUE_MAX (DKV_FANOUT_BACKLOG_MAX / 2)

typedef enum progress { SETTLED, UNSENT, SENT } progress;

typedef struct dkv_post {
    struct dkv_post *next, *prev;
    struct dkv_post *next_unanswered;
    uint64_t id;
    uint64_t number; /* see dkv_broadcast_body */
    dkv_publisher publisher;
    dkv_publication publication; /* its bytes follow `progress`, unless they are pooled */
    size_t bytes;
    int64_t begun_ns;
    uint32_t receivers;
    bool is_answered;
    bool is_missed;  /* it was given up for an established member (probation.h) */
    bool is_reached; /* such a member has confirmed it */
    uint16_t n_unsettled, n_numbers;
    uint8_t progress[]; /* by member */
} post;

/* The posts that are not SETTLED for one member. */
typedef struct dkv_post_queue {
    post *oldest, *unsent; /* the first one, and the first one that is UNSENT */
    size_t bytes, flying_bytes;
    size_t offset;    /* of the part of `oldest` that is in flight */
    int64_t moved_ns; /* when `oldest` or `offset` last changed */
    bool is_open;     /* it belongs to another member, which is not lost */
    bool is_late;
} queue;

/* ---- posts ---- */

static dkv_slice copy_to(uint8_t *to, dkv_slice from) {
    if (from.len) memcpy(to, from.data, from.len);
    return (dkv_slice){to, from.len};
}

/* NULL if there is no memory, like the next one. */
static dkv_pooled *copy_to_pool(dkv_pool *pool, dkv_slice bytes) {
    dkv_buf copy = {0};
    dkv_pooled *pooled = dkv_buf_append(&copy, bytes) ? NULL : dkv_pooled_new(pool, &copy);
    dkv_buf_free(&copy);
    return pooled;
}

static post *post_new(dkv_fanout *f, uint64_t id, const dkv_publication *asked) {
    bool is_long = asked->payload.len > DKV_VALUE_MAX;
    dkv_pooled *pooled = is_long ? copy_to_pool(f->pool, asked->payload) : NULL;
    post *p =
        malloc(sizeof *p + f->n_numbers + asked->channel.len + (is_long ? 0 : asked->payload.len));
    if (!p || (is_long && !pooled) || dkv_map_set(&f->posts, id, p)) {
        dkv_pooled_release(pooled);
        free(p);
        return NULL;
    }
    *p = (post){.prev = f->last,
                .id = id,
                .publication = *asked,
                .bytes = dkv_outgoing_bytes(asked) + f->n_numbers,
                .n_numbers = f->n_numbers};
    memset(p->progress, SETTLED, p->n_numbers);
    uint8_t *bytes = p->progress + p->n_numbers;
    p->publication.channel = copy_to(bytes, asked->channel);
    p->publication.payload = pooled ? dkv_buf_slice(&pooled->bytes)
                                    : copy_to(bytes + asked->channel.len, asked->payload);
    p->publication.pooled = pooled;
    if (!f->first) f->due_ns = INT64_MAX;
    *(f->last ? &f->last->next : &f->first) = p;
    f->last = p;
    *(f->unanswered ? f->end : &f->unanswered) = p;
    f->end = &p->next_unanswered;
    return p;
}

static void post_del(post *p) {
    dkv_pooled_release(p->publication.pooled);
    free(p);
}

static void end_if_done(dkv_fanout *f, post *p) {
    if (p->n_unsettled || !p->is_answered) return;
    *(p->prev ? &p->prev->next : &f->first) = p->next;
    *(p->next ? &p->next->prev : &f->last) = p->prev;
    dkv_map_remove(&f->posts, p->id);
    f->backlog_bytes -= p->bytes;
    post_del(p);
}

/* ---- queues ---- */

static post *next_for(const post *p, uint16_t peer) {
    post *next = p->next;
    while (next && next->progress[peer] == SETTLED) next = next->next;
    return next;
}

static size_t flying_bytes_of(const post *p) {
    bool shares = dkv_fanout_needs_order(&p->publication) || DKV_PLANTED(PUBLISH_BESIDE_LARGE);
    return shares ? p->bytes : FLYING_MAX;
}

/* Rules 2 and 6. */
static int64_t gives_up_ns(const dkv_fanout *f, const queue *q) {
    bool is_in_the_way = f->is_full && q->oldest->is_answered;
    return q->moved_ns + dkv_ns_of_ms(is_in_the_way ? f->late_ms : DKV_BROADCAST_MS);
}

/* Rule 5. */
static int64_t gets_late_ns(const dkv_fanout *f, const queue *q) {
    return q->is_late ? INT64_MAX : q->oldest->begun_ns + dkv_ns_of_ms(f->late_ms);
}

static void set_timers(dkv_fanout *f, const queue *q) {
    if (!q->oldest) return;
    if (gives_up_ns(f, q) < f->due_ns) f->due_ns = gives_up_ns(f, q);
    if (gets_late_ns(f, q) < f->due_ns) f->due_ns = gets_late_ns(f, q);
}

static bool is_established(const dkv_fanout *f, uint16_t peer) {
    return f->queues[peer].is_open && !dkv_is_on_probation(f->losses->probation.map, peer);
}

/* May free the post. */
static void settle(dkv_fanout *f, const dkv_moment *at, post *p, uint16_t peer, bool is_confirmed) {
    queue *q = &f->queues[peer];
    if (p->progress[peer] == SENT) q->flying_bytes -= flying_bytes_of(p);
    q->bytes -= p->bytes;
    if (p == q->unsent) q->unsent = next_for(p, peer);
    if (p == q->oldest) {
        q->oldest = next_for(p, peer);
        q->offset = 0;
        q->moved_ns = at->now_ns;
    }
    bool is_prompt = is_confirmed && at->now_ns - p->begun_ns < dkv_ns_of_ms(f->late_ms / 2);
    if ((is_prompt || !q->oldest) && !DKV_PLANTED(LATE_FOR_EVER)) q->is_late = false;
    p->progress[peer] = SETTLED;
    p->n_unsettled--;
    p->is_missed |= !is_confirmed && is_established(f, peer);
    p->is_reached |= is_confirmed && (is_established(f, peer) || DKV_PLANTED(ANY_WITNESS));
    dkv_losses_settle(f->losses, peer, p->number, is_confirmed);
    end_if_done(f, p);
}

/* Of the posts before `kept`, which may be NULL. */
static void give_up(dkv_fanout *f, const dkv_moment *at, uint16_t peer, const post *kept) {
    for (post *p = f->queues[peer].oldest, *next; p && p != kept; p = next) {
        next = next_for(p, peer);
        settle(f, at, p, peer, false);
    }
}

static bool send_post(dkv_fanout *f, const dkv_moment *at, const post *p, uint16_t peer) {
    dkv_message message = {
        .kind = DKV_MSG_BROADCAST,
        .id = p->id,
        .broadcast = {.ledger = dkv_losses_tell(f->losses, peer),
                      .has_publication = true,
                      .publication = p->publication,
                      .number = dkv_losses_has_numbers(f->losses) ? p->number : 0}};
    dkv_slice *payload = &message.broadcast.publication.payload;
    if (p->publication.pooled) {
        size_t offset = f->queues[peer].offset, left = payload->len - offset;
        message.broadcast.total = (uint32_t)payload->len;
        message.broadcast.offset = (uint32_t)offset;
        *payload = (dkv_slice){payload->data + offset, left < DKV_VALUE_MAX ? left : DKV_VALUE_MAX};
    }
    return dkv_peers_send(f->peers, at, peer, &message);
}

/* Rule 1. */
static void send_more(dkv_fanout *f, const dkv_moment *at, uint16_t peer) {
    queue *q = &f->queues[peer];
    if (q->oldest && dkv_peers_want(f->peers, at, peer) == DKV_REACH_DOWN) {
        give_up(f, at, peer, NULL);
        return;
    }
    for (post *p; (p = q->unsent); q->unsent = next_for(p, peer)) {
        bool fits = !q->flying_bytes || q->flying_bytes + flying_bytes_of(p) <= FLYING_MAX;
        if (!fits || !send_post(f, at, p, peer)) break;
        p->progress[peer] = SENT;
        q->flying_bytes += flying_bytes_of(p);
    }
    set_timers(f, q);
}

/* Rule 5. A test that raises `late_ms` wants all members counted. */
static bool is_late_at_once(const dkv_fanout *f, const dkv_moment *at, const post *p,
                            uint16_t peer) {
    const dkv_outgoing *outgoing = &p->publisher.outgoing;
    if (dkv_peers_is_suspected(f->peers, at, peer))
        return outgoing->series && at->now_ns - outgoing->asked_ns >= dkv_ns_of_ms(f->late_ms / 2);
    return f->late_ms <= DKV_LATE_MS && dkv_peers_is_avoided(f->peers, at, peer);
}

static void enqueue(dkv_fanout *f, const dkv_moment *at, post *p, uint16_t peer) {
    queue *q = &f->queues[peer];
    bool is_needed = dkv_probation_applies(&f->losses->probation) && is_established(f, peer);
    bool is_idle = p->number && dkv_losses_is_idle(f->losses, peer) && !is_needed;
    if (is_idle && q->bytes + p->bytes > IDLE_QUEUE_MAX) {
        if (!DKV_PLANTED(SKIP_WITHOUT_LOSS)) dkv_losses_settle(f->losses, peer, p->number, false);
        return;
    }
    q->is_late |= is_late_at_once(f, at, p, peer);
    p->progress[peer] = UNSENT;
    p->n_unsettled++;
    q->bytes += p->bytes;
    if (!q->unsent) q->unsent = p;
    if (!q->oldest) {
        q->oldest = p;
        q->moved_ns = at->now_ns;
    }
}

/* ---- publishers ---- */

/* Rule 6 of probation.h. */
static bool lacks_confirmation(const dkv_fanout *f, const post *p) {
    return dkv_probation_applies(&f->losses->probation) && !p->is_reached &&
           !DKV_PLANTED(OUTLIVE_PROBATION);
}

/* Rules 3 to 5, and 7. */
static bool awaits_member(const dkv_fanout *f, const post *p) {
    for (uint16_t m = 0; p->n_unsettled && m < p->n_numbers; m++) {
        if (p->progress[m] == SETTLED) continue;
        if (lacks_confirmation(f, p) && is_established(f, m)) return true;
        bool is_idle = dkv_losses_is_idle(f->losses, m) && !DKV_PLANTED(AWAIT_IDLE_MEMBER);
        if (dkv_probation_binds(&f->losses->probation) && is_established(f, m)) is_idle = false;
        bool is_late =
            f->queues[m].is_late && !p->publication.pooled && !DKV_PLANTED(AWAIT_LATE_MEMBER);
        if (!p->number || !(is_idle || is_late) || !dkv_store_is_marked(f->store)) return true;
    }
    return false;
}

/* Whether rule 1 of probation.h forbids a success. */
static bool needs_witness(const dkv_fanout *f, const post *p) {
    if (!dkv_probation_binds(&f->losses->probation)) return false;
    for (uint16_t m = 0; m < p->n_numbers; m++) {
        if (p->progress[m] != SETTLED && is_established(f, m)) return true;
    }
    return p->is_missed;
}

static void answer(dkv_fanout *f, const dkv_moment *at, post *p) {
    dkv_reply reply = {.number = p->receivers};
    if (needs_witness(f, p) || (lacks_confirmation(f, p) && p->is_missed)) {
        reply = (dkv_reply){
            .err = DKV_ERR_UNAVAILABLE,
            .outcome = DKV_OUTCOME_UNKNOWN,
            .detail = dkv_slice_of("this new node is cut off: subscribers may miss the message")};
    }
    if (p->publisher.outgoing.series) {
        if (reply.err) dkv_outbox_fail(p->publisher.outgoing, &reply);
        dkv_outbox_end(f->outbox, at, p->publisher.outgoing, p->receivers);
    } else {
        at->effects->reply(at->effects->user, p->publisher.handle, &reply);
    }
    p->is_answered = true;
    f->backlog_bytes += p->bytes;
    end_if_done(f, p);
}

/* Members confirm in order, so a post that waits holds up the later ones, unless it is long. */
void dkv_fanout_answer(dkv_fanout *f, const dkv_moment *at) {
    if (at->now_ns < f->marks_until_ns && !dkv_store_is_marked(f->store)) return;
    bool was_full = f->is_full;
    int64_t until_ns =
        f->witness_until_ns ? f->witness_until_ns : at->now_ns + dkv_ns_of_ms(DKV_BROADCAST_MS);
    f->marks_until_ns = f->witness_until_ns = 0;
    f->is_full = false;
    for (post **link = &f->unanswered, *p; (p = *link);) {
        if (awaits_member(f, p)) {
            if (!p->publication.pooled) break;
            link = &p->next_unanswered;
            continue;
        }
        if (needs_witness(f, p) && !lacks_confirmation(f, p) && at->now_ns < until_ns) {
            dkv_probation_doubt(&f->losses->probation);
            f->witness_until_ns = until_ns;
            break;
        }
        f->is_full = p->n_unsettled && f->backlog_bytes + p->bytes > DKV_FANOUT_BACKLOG_MAX &&
                     !DKV_PLANTED(ENDLESS_BACKLOG);
        if (f->is_full) break;
        *link = p->next_unanswered;
        if (!*link) f->end = link;
        answer(f, at, p);
    }
    if (f->is_full && !was_full && at->now_ns < f->due_ns) f->due_ns = at->now_ns;
}

/* ---- events ---- */

int dkv_fanout_add(dkv_fanout *f, const dkv_moment *at, uint64_t id, const dkv_publication *asked,
                   dkv_publisher publisher) {
    dkv_store_mark_publisher(f->store);
    post *p = post_new(f, id, asked);
    if (!p) return DKV_ERR_NO_MEMORY;
    p->publisher = publisher;
    p->begun_ns = at->now_ns;
    p->number = dkv_losses_has_numbers(f->losses) ? ++f->losses->last_number : 0;
    if (p->number == 1 && !DKV_PLANTED(PUBLISH_BEFORE_MARK))
        f->marks_until_ns = at->now_ns + dkv_ns_of_ms(f->late_ms);
    p->receivers = dkv_deliver(at, &p->publication);
    f->n_published++;
    for (uint16_t m = 0; m < f->n_numbers; m++) {
        if (f->queues[m].is_open) enqueue(f, at, p, m);
    }
    for (uint16_t m = 0; m < f->n_numbers; m++) send_more(f, at, m);
    return DKV_OK;
}

void dkv_fanout_confirmed(dkv_fanout *f, const dkv_moment *at, uint16_t peer,
                          const dkv_message *message) {
    post *p = dkv_map_get(&f->posts, message->id);
    if (!p || peer >= p->n_numbers || p->progress[peer] != SENT) return;
    queue *q = &f->queues[peer];
    if (q->offset + DKV_VALUE_MAX < p->publication.payload.len && message->broadcast.receivers) {
        q->offset += DKV_VALUE_MAX;
        q->moved_ns = at->now_ns;
        send_post(f, at, p, peer); /* otherwise rule 2 applies */
    } else {
        p->receivers += message->broadcast.receivers;
        settle(f, at, p, peer, true);
    }
    send_more(f, at, peer);
}

void dkv_fanout_peer_changed(dkv_fanout *f, const dkv_moment *at, uint16_t peer) {
    if (peer >= f->n_numbers) return;
    const queue *q = &f->queues[peer];
    if (DKV_PLANTED(PUBLISH_AGAIN) && q->oldest) {
        send_post(f, at, q->oldest, peer);
    } else {
        give_up(f, at, peer, q->unsent);
    }
    send_more(f, at, peer);
}

bool dkv_fanout_is_behind(const dkv_fanout *f, uint16_t peer) {
    return f->queues[peer].oldest && f->queues[peer].oldest->is_answered;
}

void dkv_fanout_tick(dkv_fanout *f, const dkv_moment *at) {
    f->due_ns = INT64_MAX;
    for (uint16_t m = 0; m < f->n_numbers; m++) {
        queue *q = &f->queues[m];
        if (!q->oldest) continue;
        q->is_late |= at->now_ns >= gets_late_ns(f, q);
        if (at->now_ns >= gives_up_ns(f, q)) {
            give_up(f, at, m, NULL);
        } else {
            set_timers(f, q);
        }
    }
}

int64_t dkv_fanout_next_timer(const dkv_fanout *f) {
    if (!f->first) return INT64_MAX;
    return f->marks_until_ns && f->marks_until_ns < f->due_ns ? f->marks_until_ns : f->due_ns;
}

/* ---- life ---- */

int dkv_fanout_adopt(dkv_fanout *f, const dkv_cluster_map *map, uint16_t self) {
    queue *queues = realloc(f->queues, map->n_numbers * sizeof *queues);
    if (!queues) return DKV_ERR_NO_MEMORY;
    for (uint16_t m = 0; m < map->n_numbers; m++) {
        if (m >= f->n_numbers) queues[m] = (queue){0};
        queues[m].is_open = m != self && map->members[m].id && !map->members[m].lost;
    }
    f->queues = queues;
    f->n_numbers = map->n_numbers;
    return DKV_OK;
}

void dkv_fanout_free(dkv_fanout *f) {
    for (post *p = f->first, *next; p; p = next) {
        next = p->next;
        if (!p->is_answered && p->publisher.outgoing.series)
            dkv_outbox_end(f->outbox, NULL, p->publisher.outgoing, 0);
        post_del(p);
    }
    dkv_map_free(&f->posts);
    free(f->queues);
}
