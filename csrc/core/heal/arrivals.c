#include "heal/arrivals.h"

#include <stdlib.h>

#include "heal/internal.h"
#include "heal/walk.h"
#include "store/pages.h"

#define LOOK_MS 100u /* between two looks for room */

typedef struct held {
    struct held *next;
    dkv_arrival_resume *resume; /* NULL: it has got its answer, and only shows the newest root */
    dkv_link link;
    uint16_t peer;
    bool is_urgent;
    int64_t until_ns;
    size_t bytes;
    dkv_message message; /* its slices follow */
} held;

/* The messages of one token. */
typedef struct line {
    task task; /* first: a task is cast to its line. It has only a timer */
    dkv_anchor *anchor;
    held *first;
    unsigned n;
    dkv_walk *walk;            /* NULL: none runs */
    dkv_version walked;        /* of its root */
    int64_t walked_ns;         /* when it began */
    bool uses_reserve;         /* rule 7 */
    int64_t full_until_ns;     /* rule 8: the line ends then, unless there is room; 0: there was */
    struct line *next, **link; /* in dkv_arrivals.waiting; `link` is NULL otherwise */
} line;

typedef struct dkv_arrivals {
    dkv_map lines;                /* by token */
    line *waiting, **waiting_end; /* for their turn to walk */
    unsigned n_walks;
    size_t bytes;
} dkv_arrivals;

static const dkv_record *record_of(const dkv_message *message) {
    return message->kind == DKV_MSG_APPLY ? &message->apply : &message->fetch_reply.record;
}

static dkv_version version_of(const held *h) {
    return record_of(&h->message)->version;
}

int dkv_arrivals_bring_pages(dkv_replica *replica, const dkv_message *apply) {
    if (!apply->pages.proof && !apply->pages.list.len) return DKV_OK;
    return dkv_store_bring_pages(replica->options.store, &apply->apply, apply->terms.previous,
                                 apply->pages);
}

void dkv_arrivals_take_pages(dkv_replica *replica, const dkv_page_batch *batch) {
    dkv_slice list = batch->list;
    for (dkv_tree_page page; dkv_page_list_next(&list, &page);) {
        if (dkv_store_add_page(replica->options.store, batch->token, page, false,
                               DKV_RESERVE_STARTED))
            return;
    }
}

/* ---- messages ---- */

static uint8_t *copy_to(uint8_t *to, dkv_slice *slice) {
    if (slice->len) slice->data = memcpy(to, slice->data, slice->len);
    return to + slice->len;
}

/* The store has got the new pages, so the copy only names them. The journal has got the terms. */
static held *held_new(const dkv_message *message) {
    const dkv_record *record = record_of(message);
    dkv_buf names = {0};
    if (dkv_page_list_name(&names, message->pages.list)) {
        dkv_buf_free(&names);
        return NULL;
    }
    size_t bytes = sizeof(held) + record->key.len + record->value.len + names.len;
    held *h = malloc(bytes);
    if (h) {
        *h = (held){.bytes = bytes, .message = *message};
        dkv_message *copy = &h->message;
        dkv_record *kept = copy->kind == DKV_MSG_APPLY ? &copy->apply : &copy->fetch_reply.record;
        copy->terms = (dkv_terms){.previous = message->terms.previous};
        copy->pages.list = dkv_buf_slice(&names);
        uint8_t *to = copy_to((uint8_t *)(h + 1), &kept->key);
        to = copy_to(to, &kept->value);
        copy_to(to, &copy->pages.list);
    }
    dkv_buf_free(&names);
    return h;
}

static void drop(dkv_arrivals *all, line *l, held **at) {
    held *h = *at;
    *at = h->next;
    l->n--;
    all->bytes -= h->bytes;
    free(h);
}

/* The call may add messages to the end of the line. */
static void answer(dkv_replica *replica, const dkv_moment *at, held *h, int err) {
    dkv_arrival_resume *resume = h->resume;
    h->resume = NULL;
    if (!resume || (h->link && !dkv_peers_has_accepted(replica->options.peers, h->link))) return;
    resume(replica, at, h->link, h->peer, &h->message, err);
}

/* The newest message, if there is any. */
static const held *newest_of(const line *l) {
    const held *newest = l->first;
    for (const held *h = l->first; h; h = h->next) {
        if (dkv_version_cmp(version_of(h), version_of(newest)) >= 0) newest = h;
    }
    return newest;
}

/* Answers the messages whose time is over. Keeps the newest root. */
static void expire(dkv_replica *replica, const dkv_moment *at, line *l) {
    const held *newest = newest_of(l);
    for (held **h = &l->first; *h;) {
        if ((*h)->until_ns <= at->now_ns) answer(replica, at, *h, DKV_ERR_BUSY);
        if ((*h)->resume || *h == newest) {
            h = &(*h)->next;
        } else {
            drop(replica->arrivals, l, h);
        }
    }
}

/* ---- lines ---- */

static void stop_waiting(dkv_arrivals *all, line *l) {
    if (!l->link) return;
    *l->link = l->next;
    if (l->next) l->next->link = l->link;
    if (!l->next) all->waiting_end = l->link;
    l->link = NULL;
}

static void line_del(dkv_replica *replica, line *l) {
    dkv_arrivals *all = replica->arrivals;
    while (l->first) drop(all, l, &l->first);
    stop_waiting(all, l);
    dkv_walk_del(replica, l->walk);
    dkv_replica_task_remove(replica, &l->task);
    l->anchor->walks--;
    dkv_anchors_touch(dkv_store_anchors(replica->options.store), l->anchor);
    free(l);
}

/* Ends the messages up to the version `upto`. */
static void fail(dkv_replica *replica, const dkv_moment *at, line *l, dkv_version upto, int err) {
    for (held **h = &l->first; *h;) {
        if (dkv_version_cmp(version_of(*h), upto) > 0) {
            h = &(*h)->next;
            continue;
        }
        answer(replica, at, *h, err);
        drop(replica->arrivals, l, h);
    }
}

static void go_on(dkv_replica *replica, const dkv_moment *at, line *l);

static void walk_ended(dkv_replica *replica, const dkv_moment *at, void *user, int err) {
    line *l = user;
    l->walk = NULL;
    replica->arrivals->n_walks--;
    bool has_newer = l->first && dkv_version_cmp(version_of(newest_of(l)), l->walked) > 0;
    if (err == DKV_ERR_NOT_FOUND) err = has_newer ? DKV_ERR_BUSY : DKV_ERR_UNAVAILABLE;
    bool is_full = dkv_err_is_full(err) && !dkv_heal_has_room(replica->heal);
    if (is_full && !l->uses_reserve && !DKV_PLANTED(FORGET_WHEN_FULL)) {
        if (!l->full_until_ns) l->full_until_ns = at->now_ns + dkv_ns_of_ms(DKV_ROOM_MS);
        for (held *h = l->first; h; h = h->next) {
            if (dkv_version_cmp(version_of(h), l->walked) <= 0) answer(replica, at, h, err);
        }
    } else if (err && err != DKV_ERR_CANCELLED) {
        fail(replica, at, l, l->walked, err);
    }
    go_on(replica, at, l);
}

/* Rule 7. */
static bool may_use_reserve(const line *l, const held *h) {
    const dkv_record *root = record_of(&h->message);
    return (h->resume && h->message.is_awaited) ||
           dkv_roots_items(root->type, root->value) <= l->anchor->items;
}

static int begin_walk(dkv_replica *replica, const dkv_moment *at, line *l, const held *h) {
    dkv_walk *walk;
    dkv_walk_options options = {.anchor = l->anchor,
                                .kind = DKV_WALK_FETCH,
                                .uses_reserve = may_use_reserve(l, h),
                                .first = (uint16_t)(h->peer + 1),
                                .ended = walk_ended,
                                .user = l};
    if (replica->is_stopping) return DKV_ERR_BUSY;
    int err = dkv_walk_new(replica, &options, &walk);
    if (err) return err;
    err = dkv_walk_add(walk, record_of(&h->message));
    if (err) {
        dkv_walk_del(replica, walk);
        return err;
    }
    dkv_walk_begin(replica, at, walk);
    stop_waiting(replica->arrivals, l);
    replica->arrivals->n_walks++;
    l->walk = walk;
    l->uses_reserve = options.uses_reserve;
    l->walked = version_of(h);
    l->walked_ns = at->now_ns;
    return DKV_OK;
}

/* Until when a request waits for the line; 0: none does. */
static int64_t urgent_until(const line *l) {
    int64_t until_ns = 0;
    for (const held *h = l->first; h; h = h->next) {
        if (h->resume && h->is_urgent && h->until_ns > until_ns) until_ns = h->until_ns;
    }
    return until_ns;
}

/* Hands back the messages at the front whose records the store would take. */
static void resume_whole(dkv_replica *replica, const dkv_moment *at, line *l) {
    while (l->first) {
        const dkv_message *message = &l->first->message;
        (void)dkv_arrivals_bring_pages(replica, message); /* the store may have its base by now */
        if (dkv_store_lacks_pages(replica->options.store, record_of(message))) return;
        answer(replica, at, l->first, DKV_OK);
        drop(replica->arrivals, l, &l->first);
    }
}

/* Rule 8. A root that has not been tried gets its walk all the same. */
static bool awaits_room(dkv_replica *replica, const dkv_moment *at, line *l) {
    if (l->full_until_ns && dkv_heal_has_room(replica->heal)) l->full_until_ns = 0;
    if (!l->full_until_ns || l->walk || !l->first || l->first->resume ||
        dkv_version_cmp(version_of(l->first), l->walked) > 0)
        return false;
    if (at->now_ns < l->full_until_ns && !l->first->next) return true;
    drop(replica->arrivals, l, &l->first);
    return false;
}

/* Does what is due. May free the line. */
static void go_on(dkv_replica *replica, const dkv_moment *at, line *l) {
    dkv_arrivals *all = replica->arrivals;
    resume_whole(replica, at, l);
    expire(replica, at, l);
    bool rests = awaits_room(replica, at, l);
    while (!rests && l->first && !l->walk && (all->n_walks < DKV_WALKS_MAX || urgent_until(l))) {
        int err = begin_walk(replica, at, l, l->first);
        if (err) fail(replica, at, l, version_of(l->first), err);
    }
    int64_t due_ns = rests ? at->now_ns + dkv_ns_of_ms(LOOK_MS) : INT64_MAX;
    for (const held *h = l->first; h; h = h->next) {
        if (h->resume && h->until_ns < due_ns) due_ns = h->until_ns;
    }
    dkv_replica_task_wake(replica, &l->task, due_ns);
    if (!l->first) { /* the store has these roots or newer ones, so a walk is useless */
        all->n_walks -= l->walk != NULL;
        line_del(replica, dkv_map_remove(&all->lines, l->anchor->token));
    } else if (l->walk) {
        dkv_walk_hurry(l->walk, urgent_until(l));
    } else if (rests) {
        stop_waiting(all, l);
    } else if (!l->link) {
        l->next = NULL;
        l->link = all->waiting_end;
        *l->link = l;
        all->waiting_end = &l->next;
    }
    if (all->waiting && all->n_walks < DKV_WALKS_MAX) {
        dkv_replica_task_wake(replica, &all->waiting->task, at->now_ns);
    }
}

static void line_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    go_on(replica, at, (line *)t);
}

/* dkv_arrivals_free frees the lines. */
static const dkv_task_kind line_kind = {.due = line_due};

/* NULL: there is no memory. */
static line *line_of(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    if (!replica->arrivals) {
        replica->arrivals = calloc(1, sizeof *replica->arrivals);
        if (!replica->arrivals) return NULL;
        replica->arrivals->waiting_end = &replica->arrivals->waiting;
    }
    line *l = dkv_map_get(&replica->arrivals->lines, token);
    if (l) return l;
    dkv_anchor *anchor = dkv_anchors_get(dkv_store_anchors(replica->options.store), token);
    l = anchor ? malloc(sizeof *l) : NULL;
    if (!l) return NULL;
    *l = (line){.task.kind = &line_kind, .anchor = anchor};
    anchor->walks++;
    if (!dkv_replica_task_set_timer(replica, &l->task, at->now_ns) &&
        !dkv_map_set(&replica->arrivals->lines, token, l))
        return l;
    line_del(replica, l);
    return NULL;
}

int dkv_arrivals_hold(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                      const dkv_message *message, dkv_arrival_resume *resume) {
    dkv_key_hash hash = dkv_record_hash(record_of(message));
    line *l = line_of(replica, at, hash.token);
    held *h = l ? held_new(message) : NULL;
    if (!h) return DKV_ERR_NO_MEMORY;
    h->is_urgent = message->is_awaited || message->pages.proof;
    size_t most = h->is_urgent ? DKV_HELD_BYTES_MAX : DKV_HELD_BYTES_MAX / 4 * 3;
    if (l->n >= DKV_HELD_MAX || replica->arrivals->bytes + h->bytes > most) {
        free(h);
        return DKV_ERR_BUSY;
    }
    h->resume = resume;
    h->link = link;
    h->peer = peer;
    h->until_ns = at->now_ns + dkv_ns_of_ms(DKV_HELD_MS);
    if (message->pages.proof == DKV_PAGES_AND_BASE && !message->is_awaited &&
        !dkv_store_has_base(replica->options.store, hash, message->terms.previous)) {
        int64_t from_ns = l->walk ? l->walked_ns : at->now_ns;
        h->until_ns = from_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms);
    }
    held **end = &l->first;
    while (*end) end = &(*end)->next;
    *end = h;
    l->n++;
    replica->arrivals->bytes += h->bytes;
    dkv_replica_task_wake(replica, &l->task, at->now_ns);
    return DKV_OK;
}

const dkv_record *dkv_arrivals_newest(const dkv_replica *replica, uint64_t token) {
    const line *l = replica->arrivals ? dkv_map_get(&replica->arrivals->lines, token) : NULL;
    return l && l->first ? record_of(&newest_of(l)->message) : NULL;
}

uint32_t dkv_arrivals_count(const dkv_replica *replica) {
    return replica->arrivals ? (uint32_t)replica->arrivals->lines.len : 0;
}

void dkv_arrivals_free(dkv_replica *replica) {
    dkv_arrivals *all = replica->arrivals;
    if (!all) return;
    for (size_t i = 0; i < all->lines.cap; i++) {
        if (all->lines.slots[i].value) line_del(replica, all->lines.slots[i].value);
    }
    dkv_map_free(&all->lines);
    free(all);
    replica->arrivals = NULL;
}
