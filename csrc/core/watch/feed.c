#include "watch/feed.h"

#include <stdlib.h>

#include "model/deadlines.h"
#include "watch/subscriptions.h"

#define PAUSE_MS 5u /* rule 2 */

typedef struct dkv_feed {
    task task; /* first: a task is cast to its feed */
    struct dkv_feed *next;
    uint16_t peer;
    dkv_link link; /* of the latest FOLLOW, like the next three; 0: the feed is this node's own */
    uint64_t id, after;
    int64_t asked_ns;
    bool is_asked; /* that FOLLOW has no answer yet; the own feed always is */
    bool has_gap;
    int64_t pauses_until_ns;
    dkv_buf reports, names;
    dkv_stem stem;
} feed;

static void clear(feed *f) {
    dkv_buf_free(&f->names);
    dkv_buf_free(&f->reports);
}

static void feed_del(dkv_replica *replica, task *t) {
    feed *f = (feed *)t, **link = &replica->feeds;
    while (*link != f) link = &(*link)->next;
    *link = f->next;
    clear(f);
    free(f);
}

static bool has_news(const feed *f) {
    return f->has_gap || f->reports.len || f->names.len;
}

static void schedule(dkv_replica *replica, feed *f) {
    uint32_t ms = f->is_asked && f->link ? DKV_FEED_HOLD_MS : DKV_FEED_UNASKED_MS;
    int64_t due_ns = f->asked_ns + dkv_ns_of_ms(ms);
    dkv_replica_task_wake(replica, &f->task,
                          f->is_asked && has_news(f) ? f->pauses_until_ns : due_ns);
}

static void pass_on(const dkv_moment *at, feed *f) {
    const dkv_effects *effects = at->effects;
    dkv_feed_body body = {.after = f->has_gap ? 0 : f->after,
                          .reports = dkv_buf_slice(&f->reports),
                          .names = dkv_buf_slice(&f->names)};
    if (f->link) {
        effects->send(effects->user, f->link,
                      &(dkv_message){.kind = DKV_MSG_REPORTS, .id = f->id, .feed = body});
        f->is_asked = false;
        f->pauses_until_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
    } else if (f->has_gap) {
        effects->reset(effects->user);
    } else {
        effects->report(effects->user, body.reports);
        if (body.names.len) effects->report_names(effects->user, body.names);
    }
    f->has_gap = false;
    clear(f);
}

static void feed_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    feed *f = (feed *)t;
    if (f->is_asked) pass_on(at, f);
    if (at->now_ns < f->asked_ns + dkv_ns_of_ms(DKV_FEED_UNASKED_MS)) {
        schedule(replica, f);
        return;
    }
    dkv_replica_task_remove(replica, t);
    feed_del(replica, t);
}

/* NULL if there is no memory. */
static feed *feed_for(dkv_replica *replica, uint16_t peer) {
    static const dkv_task_kind kind = {.due = feed_due, .del = feed_del};
    feed *f = replica->feeds;
    while (f && f->peer != peer) f = f->next;
    if (f) return f;
    f = malloc(sizeof *f);
    if (f) *f = (feed){.task.kind = &kind, .next = replica->feeds, .peer = peer};
    if (f && !dkv_replica_task_set_timer(replica, &f->task, INT64_MAX)) return replica->feeds = f;
    free(f);
    return NULL;
}

void dkv_feeds_ask(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                   const dkv_message *message) {
    feed *f = feed_for(replica, peer);
    if (!f || (link == f->link && message->id <= f->id)) return; /* the network has repeated it */
    f->has_gap |= link != f->link || message->feed.after != f->id;
    f->stem = (dkv_stem){0};
    if (message->feed.wants_names) dkv_stem_widen(&f->stem, message->feed.stem);
    f->link = link;
    f->id = message->id;
    f->after = message->feed.after;
    f->asked_ns = at->now_ns;
    f->is_asked = true;
    schedule(replica, f);
}

bool dkv_feeds_keep_own(dkv_replica *replica, const dkv_moment *at, const dkv_stem *stem) {
    feed *f = feed_for(replica, replica->options.placement->self);
    if (!f) return false;
    bool has_existed = f->is_asked;
    f->stem = *stem;
    f->asked_ns = at->now_ns;
    f->is_asked = true;
    schedule(replica, f);
    return has_existed;
}

static bool has_room(const feed *f, size_t len) {
    return f->reports.len + f->names.len + len <= DKV_FEED_BYTES_MAX;
}

void dkv_feeds_stored(dkv_replica *replica, dkv_key_hash hash) {
    dkv_report report = {hash, dkv_subscriptions_version(replica->options.store, hash)};
    for (feed *f = replica->feeds; f; f = f->next) {
        if (f->has_gap) continue;
        bool is_first = !has_news(f);
        f->has_gap = !has_room(f, DKV_REPORT_BYTES) || dkv_reports_add(&f->reports, report);
        if (f->has_gap) clear(f);
        if (is_first) schedule(replica, f);
    }
}

void dkv_feeds_name(dkv_replica *replica, dkv_key_name name) {
    for (feed *f = replica->feeds; f; f = f->next) {
        if (f->has_gap || !dkv_stem_covers(&f->stem, name.key)) continue;
        bool is_first = !has_news(f);
        f->has_gap =
            !has_room(f, DKV_KEY_NAME_HEAD + name.key.len) || dkv_key_names_add(&f->names, name);
        if (f->has_gap) clear(f);
        if (is_first) schedule(replica, f);
    }
}
