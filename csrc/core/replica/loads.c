#include "replica/loads.h"

#include <stdlib.h>

#include "replica/state.h"
#include "store/pages.h"

#define READS_MAX 256u       /* of one load in the own store at once */
#define WALK_ANSWER_MS 1000u /* then a walk asks the next replica too */
#define LOOK_MS 10u          /* between two looks at the links to replicas */

typedef enum source_state { UNASKED, IS_ASKED, LACKS, HAS_FAILED } source_state;

/* A member that may have the pages. */
typedef struct source {
    uint16_t member;
    source_state state;
    size_t first;     /* the place of the first page that it was asked for */
    int64_t asked_ns; /* also when this node began to connect */
} source;

typedef struct load {
    task task; /* first: a task is cast to its load */
    dkv_load asked;
    uint64_t owner_id;
    uint64_t *ids; /* ascending */
    bool *has;     /* by place in `ids` */
    size_t n;
    size_t first;   /* place of the first page that has not come; `n`: all have */
    size_t to_read; /* the next one to look for in the own store */
    unsigned reads; /* in flight */
    bool is_unsure; /* the own store may have a page that it could not read */
    bool is_late;   /* the own store has taken so long that replicas are asked too */
    source sources[DKV_REPLICAS_MAX + 1];
    unsigned n_sources;
    int64_t heard_ns; /* when the last page came */
} load;

dkv_slice dkv_replica_find_page(void *user, uint64_t token, uint64_t id) {
    return dkv_store_find_page(((dkv_replica *)user)->options.store, token, id);
}

dkv_slice dkv_replica_fetch_page(void *user, uint64_t token, uint64_t id) {
    return dkv_store_fetch_page(((dkv_replica *)user)->options.store, token, id);
}

static int by_id(const void *left, const void *right) {
    uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;
    return a < b ? -1 : a > b;
}

static void end(dkv_replica *replica, const dkv_moment *at, load *l, int err) {
    task *owner = dkv_replica_task_find(replica, l->owner_id);
    dkv_load asked = l->asked;
    dkv_replica_task_remove(replica, &l->task);
    free(l);
    if (owner) asked.ended(replica, at, owner, err);
}

/* Passes a page on, if it is wanted. */
static void take(dkv_replica *replica, const dkv_moment *at, load *l, dkv_tree_page page) {
    const uint64_t *found = bsearch(&page.id, l->ids, l->n, sizeof *l->ids, by_id);
    if (!found || l->has[found - l->ids] || page.bytes.len == 0) return;
    l->has[found - l->ids] = true;
    l->heard_ns = at->now_ns;
    while (l->first < l->n && l->has[l->first]) l->first++;
    task *owner = dkv_replica_task_find(replica, l->owner_id);
    if (owner) l->asked.got(replica, at, owner, page);
}

static void read_own(dkv_replica *replica, load *l) {
    for (; l->to_read < l->n && l->reads < READS_MAX; l->to_read++) {
        int err = dkv_store_read_page(replica->options.store, l->asked.token, l->ids[l->to_read],
                                      l->asked.use == DKV_LOAD_FOR_RUN, l->task.id);
        l->reads += !err;
        l->is_unsure |= err && err != DKV_ERR_NOT_FOUND;
    }
}

static void ask(dkv_replica *replica, const dkv_moment *at, load *l, source *s) {
    uint64_t ids[DKV_FETCH_PAGES_MAX];
    dkv_message message = {.kind = DKV_MSG_FETCH_PAGES, .id = l->task.id};
    dkv_page_batch *batch = &message.page_batch;
    *batch = (dkv_page_batch){
        .token = l->asked.token, .ids = ids, .is_for_run = l->asked.use == DKV_LOAD_FOR_RUN};
    for (size_t i = l->first; i < l->n && batch->n_ids < DKV_FETCH_PAGES_MAX; i++) {
        if (!l->has[i]) ids[batch->n_ids++] = l->ids[i];
    }
    dkv_peers_send(replica->options.peers, at, s->member, &message);
    *s = (source){s->member, IS_ASKED, l->first, at->now_ns};
}

/* Asks the source if that is possible and has not been done. Returns whether it may answer. */
static bool consult(dkv_replica *replica, const dkv_moment *at, load *l, source *s) {
    if (s->state == LACKS && s->first != l->first) *s = (source){.member = s->member};
    if (s->state == LACKS || s->state == HAS_FAILED) return false;
    dkv_reach reach = dkv_peers_want(replica->options.peers, at, s->member);
    if (reach == DKV_REACH_DOWN) {
        s->state = HAS_FAILED;
        return false;
    }
    if (reach != DKV_REACH_UP) s->state = UNASKED; /* the question was lost with its link */
    if (!s->asked_ns) s->asked_ns = at->now_ns;
    if (reach == DKV_REACH_UP && s->state == UNASKED) ask(replica, at, l, s);
    return true;
}

/* Commands wait only briefly for the own disk, because other replicas have the pages too. */
static int64_t own_patience_ns(const dkv_replica *replica, const load *l) {
    if (l->asked.use != DKV_LOAD_FOR_RUN || !l->n_sources ||
        !dkv_has(replica->options.features->level, DKV_FEATURE_SUSPICION))
        return dkv_ns_of_ms(DKV_LOAD_SILENCE_MS);
    return dkv_peers_patience_ns(replica->options.peers) / 2;
}

/* Does the next step. May end the load. */
static void go_on(dkv_replica *replica, const dkv_moment *at, load *l) {
    if (l->first == l->n || !dkv_replica_task_find(replica, l->owner_id)) {
        end(replica, at, l, DKV_OK);
        return;
    }
    int64_t until_ns = l->heard_ns + dkv_ns_of_ms(DKV_LOAD_SILENCE_MS);
    uint32_t patience_ms =
        l->asked.use == DKV_LOAD_FOR_RUN ? replica->options.timing.attempt_ms : WALK_ANSWER_MS;
    read_own(replica, l);
    int64_t late_ns = l->heard_ns + own_patience_ns(replica, l);
    l->is_late |= at->now_ns >= late_ns && at->now_ns < until_ns;
    bool asks = !l->reads || l->is_late;
    bool waits = l->reads > 0, is_gone = !l->is_unsure;
    for (source *s = l->sources; asks && s < l->sources + l->n_sources; s++) {
        bool may_answer = consult(replica, at, l, s);
        waits |= may_answer;
        is_gone &= s->state == LACKS;
        if (dkv_peers_is_avoided(replica->options.peers, at, s->member)) continue;
        if (may_answer && at->now_ns < s->asked_ns + dkv_ns_of_ms(patience_ms)) break;
    }
    if (!waits || at->now_ns >= until_ns) {
        end(replica, at, l, !waits && is_gone ? DKV_ERR_NOT_FOUND : DKV_ERR_UNAVAILABLE);
        return;
    }
    dkv_replica_task_wake(replica, &l->task, asks ? at->now_ns + dkv_ns_of_ms(LOOK_MS) : late_ns);
}

static void load_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    load *l = (load *)t;
    l->reads--;
    if (!event->err) take(replica, at, l, dkv_store_page_of(event));
    l->is_unsure |= event->err && event->err != DKV_ERR_DATA_LOSS;
    if (l->reads % (READS_MAX / 2) == 0) go_on(replica, at, l);
}

static void load_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                          const dkv_message *message) {
    load *l = (load *)t;
    source *s = l->sources;
    while (s < l->sources + l->n_sources && s->member != peer) s++;
    if (s == l->sources + l->n_sources || message->kind != DKV_MSG_PAGES_REPLY) return;
    const dkv_page_batch *batch = &message->page_batch;
    dkv_speed_note_told(&replica->speed, at->now_ns, peer, message->speed);
    dkv_slice list = batch->list;
    for (dkv_tree_page page; dkv_page_list_next(&list, &page);) take(replica, at, l, page);
    /* A reply may belong to a question on a former link. */
    bool is_current = s->state == IS_ASKED && batch->n_ids && batch->ids[0] == l->ids[s->first];
    if (is_current && l->has[s->first]) { /* it is asked first from now on */
        *s = l->sources[0];
        l->sources[0] = (source){.member = peer};
    } else if (is_current) {
        s->state = batch->err ? HAS_FAILED : LACKS;
    }
    go_on(replica, at, l);
}

static void load_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    go_on(replica, at, (load *)t);
}

static const dkv_task_kind load_kind = {
    .answered = load_answered, .stored = load_stored, .due = load_due};

static void add_source(const dkv_replica *replica, load *l, uint16_t member) {
    const dkv_placement *placement = replica->options.placement;
    if (member == placement->self || placement->map->members[member].lost) return;
    for (unsigned i = 0; i < l->n_sources; i++) {
        if (l->sources[i].member == member) return;
    }
    /* Nobody waits for the store of a member that was declared lost. */
    bool is_given_up = replica->options.trust->lost_ms[member] &&
                       dkv_peers_reach(replica->options.peers, member) == DKV_REACH_DOWN;
    if (!is_given_up) l->sources[l->n_sources++].member = member;
}

static void find_sources(const dkv_replica *replica, load *l) {
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, l->asked.token, &replicas);
    const dkv_cluster_map *map = replica->options.placement->map;
    if (l->asked.first && map->members[l->asked.first - 1].id) {
        add_source(replica, l, (uint16_t)(l->asked.first - 1));
    }
    for (unsigned i = 0; i < replicas.n; i++) add_source(replica, l, replicas.list[i]);
}

int dkv_load_begin(dkv_replica *replica, const dkv_moment *at, const dkv_load *asked,
                   const uint64_t *ids, size_t n) {
    load *l = calloc(1, sizeof *l + n * (sizeof *l->ids + sizeof *l->has));
    if (!l) return DKV_ERR_NO_MEMORY;
    if (dkv_replica_task_add(replica, &l->task, &load_kind) ||
        dkv_replica_task_set_timer(replica, &l->task, at->now_ns)) {
        dkv_replica_task_remove(replica, &l->task);
        free(l);
        return DKV_ERR_NO_MEMORY;
    }
    l->asked = *asked;
    l->owner_id = asked->owner->id;
    l->heard_ns = at->now_ns;
    l->ids = memcpy(l + 1, ids, n * sizeof *ids);
    l->has = (bool *)(l->ids + n);
    qsort(l->ids, n, sizeof *ids, by_id);
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || l->ids[i] != l->ids[l->n - 1]) l->ids[l->n++] = l->ids[i];
    }
    if (asked->use != DKV_LOAD_FOR_SWEEP) find_sources(replica, l);
    read_own(replica, l);
    return DKV_OK;
}

/* ---- the other end ---- */

typedef struct page_serve {
    task task; /* first: a task is cast to its serve */
    dkv_link link;
    uint64_t message_id;
    uint64_t first_id;
    bool is_for_run;
    int err;
    unsigned reads; /* in flight */
    size_t kept_bytes;
    dkv_buf list;
} page_serve;

static void serve_del(dkv_replica *replica, task *t) {
    page_serve *s = (page_serve *)t;
    dkv_replica_task_remove(replica, t);
    replica->counts.serves--;
    replica->kept_bytes -= s->kept_bytes;
    dkv_buf_free(&s->list);
    free(s);
}

static void reply(dkv_replica *replica, const dkv_moment *at, const page_serve *s) {
    dkv_message message = {.kind = DKV_MSG_PAGES_REPLY, .id = s->message_id};
    message.page_batch = (dkv_page_batch){
        .err = s->err, .n_ids = 1, .ids = &s->first_id, .list = dkv_buf_slice(&s->list)};
    if (!s->is_for_run) {
        dkv_speed_note_move(&replica->speed, at->now_ns);
        message.speed = dkv_replica_stated_speed(replica, at);
    }
    at->effects->send(at->effects->user, s->link, &message);
}

static void serve_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                         const dkv_store_event *event) {
    page_serve *s = (page_serve *)t;
    int err = event->err ? event->err : dkv_page_list_add(&s->list, dkv_store_page_of(event));
    if (err && err != DKV_ERR_DATA_LOSS) s->err = err; /* a damaged page is gone */
    if (--s->reads > 0) return;
    reply(replica, at, s);
    serve_del(replica, t);
}

static const dkv_task_kind serve_kind = {.stored = serve_stored, .del = serve_del};

static void read_for_peer(dkv_replica *replica, page_serve *s, const dkv_page_batch *asked) {
    dkv_store *store = replica->options.store;
    size_t most = dkv_replica_page_batch_bytes(replica) / 2;
    for (uint32_t i = 0; i < asked->n_ids && s->kept_bytes < most && !s->err; i++) {
        uint32_t len = dkv_store_page_bytes(store, asked->token, asked->ids[i], asked->is_for_run);
        if (len == 0) continue;
        s->err = replica->kept_bytes + len > KEPT_BYTES_MAX
                     ? DKV_ERR_BUSY
                     : dkv_store_read_page(store, asked->token, asked->ids[i], asked->is_for_run,
                                           s->task.id);
        if (s->err) return;
        s->reads++;
        s->kept_bytes += len;
        replica->kept_bytes += len;
    }
}

void dkv_load_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message) {
    const dkv_page_batch *asked = &message->page_batch;
    page_serve refusal = {.link = link,
                          .message_id = message->id,
                          .first_id = asked->ids[0],
                          .is_for_run = asked->is_for_run};
    if (asked->is_for_run) replica->served_ns = at->now_ns;
    page_serve *s = replica->counts.serves < DKV_SERVES_MAX ? malloc(sizeof *s) : NULL;
    if (s) *s = refusal;
    if (!s || dkv_replica_task_add(replica, &s->task, &serve_kind)) {
        free(s);
        refusal.err = DKV_ERR_BUSY;
        reply(replica, at, &refusal);
        return;
    }
    replica->counts.serves++;
    read_for_peer(replica, s, asked);
    if (s->reads > 0) return;
    reply(replica, at, s);
    serve_del(replica, &s->task);
}
