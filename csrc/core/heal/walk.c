#include "heal/walk.h"

#include <stdlib.h>

#include "base/grow.h"
#include "heal/internal.h"
#include "heal/margin.h"
#include "replica/loads.h"
#include "store/pages.h"

#define BATCHES 3u       /* in flight */
#define STEP_PAGES 2048u /* then other events come first */
#define REST_MS 1u       /* after such a step, unless a request waits */
#define BUSY_MS 50u      /* pause if the store is busy */
#define TOP UINT32_MAX   /* the parent of the pages that roots name */

/* A page to visit. */
typedef struct visit {
    uint64_t id;
    uint32_t parent; /* its place in dkv_walk.open */
    uint8_t height;
    bool has_come; /* in a batch */
} visit;

/* An inner page whose children are not all marked yet. */
typedef struct open_page {
    uint64_t id;
    uint32_t parent;  /* in a free place: the next free one */
    uint32_t pending; /* children */
} open_page;

typedef struct visits {
    visit *all;
    size_t len, cap;
} visits;

/* Pages that a load brings. */
typedef struct batch {
    task task; /* first: a task is cast to its batch. It has an id while the load runs */
    dkv_walk *walk;
    visits visits; /* by id */
} batch;

struct dkv_walk {
    task task; /* first: a task is cast to its walk. It has only a timer */
    dkv_walk_options options;
    uint64_t mark;
    visits stack;
    visits wanted; /* for the next batch */
    open_page *open;
    size_t n_open, open_cap;
    uint32_t free_place; /* in `open`; TOP: none */
    batch batches[BATCHES];
    unsigned n_batches;
    int err;
    int64_t hurries_until_ns, rests_until_ns;
};

static int push(visits *to, visit v) {
    visit *all = dkv_grow(to->all, to->len, &to->cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    to->all = all;
    all[to->len++] = v;
    return DKV_OK;
}

static int by_id(const void *left, const void *right) {
    const visit *a = left, *b = right;
    if (a->id != b->id) return a->id < b->id ? -1 : 1;
    return a->parent < b->parent ? -1 : a->parent > b->parent;
}

/* The first of the sorted visits that has this id or a higher one. */
static visit *find_first(const visits *sorted, uint64_t id) {
    size_t low = 0;
    for (size_t high = sorted->len; low < high;) {
        size_t middle = (low + high) / 2;
        if (sorted->all[middle].id < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return sorted->all + low;
}

static bool has_failed(dkv_walk *walk) {
    if (!walk->err && walk->options.anchor->mark != walk->mark) walk->err = DKV_ERR_CANCELLED;
    return walk->err != DKV_OK;
}

static bool surveys(const dkv_walk *walk) {
    return walk->options.kind == DKV_WALK_SURVEY;
}

/* A walk that a new mark has ended still stores the pages for which it has asked. Otherwise
 * frequent sweeps would let no page arrive from a slow replica. */
static bool takes_late_pages(const dkv_replica *replica, const dkv_walk *walk) {
    return walk->options.kind == DKV_WALK_FETCH && walk->err == DKV_ERR_CANCELLED &&
           !replica->is_stopping && !DKV_PLANTED(DROP_LATE_PAGES);
}

/* ---- marking ---- */

/* A child of the page at this place has been marked. */
static void finish_child(dkv_store *store, dkv_walk *walk, uint32_t place) {
    while (place != TOP && --walk->open[place].pending == 0) {
        open_page *page = &walk->open[place];
        uint32_t parent = page->parent;
        if (!dkv_store_mark_page(store, walk->options.anchor, page->id)) {
            if (!surveys(walk)) walk->err = DKV_ERR_CANCELLED;
            return;
        }
        page->parent = walk->free_place;
        walk->free_place = place;
        place = parent;
    }
}

typedef struct parent_in {
    dkv_walk *walk;
    uint32_t place;
} parent_in;

static int push_child(void *user, const dkv_child *child) {
    const parent_in *in = user;
    if (in->place != TOP) in->walk->open[in->place].pending++;
    return push(&in->walk->stack, (visit){child->id, in->place, child->height, false});
}

/* A malformed page has the children that precede its fault. Commands refuse it. */
static void open_inner(dkv_store *store, dkv_walk *walk, visit v, dkv_slice bytes) {
    uint32_t place = walk->free_place;
    if (place == TOP) {
        open_page *open = dkv_grow(walk->open, walk->n_open, &walk->open_cap, sizeof *open);
        if (!open) {
            walk->err = DKV_ERR_NO_MEMORY;
            return;
        }
        walk->open = open;
        place = (uint32_t)walk->n_open++;
    } else {
        walk->free_place = walk->open[place].parent;
    }
    walk->open[place] = (open_page){v.id, v.parent, 1};
    if (surveys(walk)) dkv_store_spare_page(store, walk->options.anchor, v.id);
    int err = dkv_children_visit(v.height, bytes, push_child, &(parent_in){walk, place});
    if (err == DKV_ERR_NO_MEMORY) {
        walk->err = err;
    } else {
        finish_child(store, walk, place);
    }
}

static void visit_page(dkv_store *store, dkv_walk *walk, visit v) {
    dkv_anchor *anchor = walk->options.anchor;
    if (v.height == 0 ? dkv_store_mark_page(store, anchor, v.id)
                      : dkv_store_peek_page(store, anchor->token, v.id).is_marked) {
        finish_child(store, walk, v.parent);
        return;
    }
    if (v.height == 0 && surveys(walk)) { /* its parent stays open */
        if (DKV_PLANTED(MARK_INCOMPLETE)) finish_child(store, walk, v.parent);
        return;
    }
    dkv_slice bytes = v.height ? dkv_store_find_page(store, anchor->token, v.id) : (dkv_slice){0};
    if (bytes.len) {
        open_inner(store, walk, v, bytes);
    } else {
        walk->err = push(&walk->wanted, v);
    }
}

/* ---- batches ---- */

/* Errors as for dkv_store_add_page. */
static int keep(dkv_replica *replica, const dkv_moment *at, const dkv_walk *walk,
                dkv_tree_page page, bool is_leaf) {
    dkv_store *store = replica->options.store;
    uint64_t token = walk->options.anchor->token;
    bool uses_reserve = (walk->options.uses_reserve && !DKV_PLANTED(WALK_IN_NO_RESERVE)) ||
                        DKV_PLANTED(WALK_IN_RESERVE);
    if (dkv_store_peek_page(store, token, page.id).len_bytes) return DKV_OK;
    /* What is left of a full disk is for writes that have started, and for deletions. */
    if (!uses_reserve && dkv_heal_is_full(replica->heal)) return DKV_ERR_NO_SPACE;
    int err = uses_reserve ? DKV_OK : dkv_margin_check(replica, token, page.bytes.len);
    if (err) return err;
    err = dkv_store_add_page(store, token, page, is_leaf,
                             uses_reserve ? DKV_RESERVE_STARTED : DKV_RESERVE_REPAIR);
    if (err) return err;
    replica->counts.fetched_pages++;
    dkv_speed_note_move(&replica->speed, at->now_ns);
    if (!replica->heal->is_urgent && dkv_heal_gives_way(replica->heal, at)) {
        replica->heal->budget -= (int64_t)page.bytes.len;
    }
    return DKV_OK;
}

static void page_came(dkv_replica *replica, const dkv_moment *at, task *t, dkv_tree_page page) {
    visits *asked = &((batch *)t)->visits;
    dkv_walk *walk = ((batch *)t)->walk;
    const visit *end = asked->all + asked->len;
    for (visit *v = find_first(asked, page.id); v < end && v->id == page.id; v++) {
        if (has_failed(walk) && !takes_late_pages(replica, walk)) return;
        int err = keep(replica, at, walk, page, v->height == 0);
        if (has_failed(walk)) return;
        if (err && !surveys(walk)) {
            if (err == DKV_ERR_BUSY) walk->rests_until_ns = at->now_ns + dkv_ns_of_ms(BUSY_MS);
            if (err != DKV_ERR_BUSY) walk->err = err;
            return;
        }
        v->has_come = true;
        if (v->height) {
            open_inner(replica->options.store, walk, *v, page.bytes);
        } else {
            visit_page(replica->options.store, walk, *v);
        }
    }
}

static void batch_ended(dkv_replica *replica, const dkv_moment *at, task *t, int err) {
    batch *b = (batch *)t;
    dkv_walk *walk = b->walk;
    bool skips = err == DKV_ERR_NOT_FOUND && surveys(walk); /* the first missing page is gone */
    if (!has_failed(walk) && !skips) walk->err = err;
    for (size_t i = 0; i < b->visits.len && !walk->err; i++) {
        if (b->visits.all[i].has_come) continue;
        if (!skips) walk->err = push(&walk->stack, b->visits.all[i]);
        skips = false;
    }
    dkv_replica_task_remove(replica, t);
    t->id = b->visits.len = 0;
    walk->n_batches--;
    dkv_replica_task_wake(replica, &walk->task, at->now_ns);
}

/* A batch gets only the calls of its load. dkv_walk_del frees it. */
static const dkv_task_kind batch_kind = {0};

static void send_batch(dkv_replica *replica, const dkv_moment *at, dkv_walk *walk) {
    uint64_t ids[DKV_FETCH_PAGES_MAX];
    batch *b = walk->batches;
    while (b->task.id) b++;
    visits empty = b->visits;
    b->visits = walk->wanted;
    walk->wanted = empty;
    walk->n_batches++;
    qsort(b->visits.all, b->visits.len, sizeof(visit), by_id);
    for (size_t i = 0; i < b->visits.len; i++) ids[i] = b->visits.all[i].id;
    bool is_local = walk->options.kind == DKV_WALK_LOCAL;
    dkv_load load = {.owner = &b->task,
                     .token = walk->options.anchor->token,
                     .use = is_local ? DKV_LOAD_FOR_SWEEP : DKV_LOAD_FOR_WALK,
                     .first = walk->options.first,
                     .got = page_came,
                     .ended = batch_ended};
    walk->err = dkv_replica_task_add(replica, &b->task, &batch_kind);
    if (!walk->err) walk->err = dkv_load_begin(replica, at, &load, ids, b->visits.len);
}

/* ---- steps ---- */

static bool must_give_way(dkv_heal *heal, const dkv_moment *at, const dkv_walk *walk) {
    if (walk->options.kind != DKV_WALK_FETCH || at->now_ns < walk->hurries_until_ns) return false;
    return !heal->is_urgent && dkv_heal_gives_way(heal, at) && !dkv_heal_has_budget(heal, at);
}

/* Returns when the walk wants to go on; INT64_MAX: when a batch ends. */
static int64_t step(dkv_replica *replica, const dkv_moment *at, dkv_walk *walk) {
    if (at->now_ns < walk->rests_until_ns) return walk->rests_until_ns;
    for (unsigned pages = 0; !has_failed(walk); pages++) {
        if (pages == STEP_PAGES) {
            bool hurries = at->now_ns < walk->hurries_until_ns;
            return at->now_ns + (hurries ? 1 : dkv_ns_of_ms(REST_MS));
        }
        if (walk->stack.len > 0 && walk->wanted.len < DKV_FETCH_PAGES_MAX) {
            visit_page(replica->options.store, walk, walk->stack.all[--walk->stack.len]);
        } else if (walk->wanted.len == 0 || walk->n_batches == BATCHES) {
            break;
        } else if (must_give_way(replica->heal, at, walk)) {
            return replica->heal->window_end_ns;
        } else {
            send_batch(replica, at, walk);
        }
    }
    return INT64_MAX;
}

static void walk_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_walk *walk = (dkv_walk *)t;
    if (replica->is_stopping) walk->err = DKV_ERR_CANCELLED;
    int64_t due_ns = step(replica, at, walk);
    if (has_failed(walk) ? walk->n_batches && takes_late_pages(replica, walk)
                         : walk->stack.len || walk->wanted.len || walk->n_batches) {
        dkv_replica_task_wake(replica, t, due_ns);
        return;
    }
    dkv_walk_options options = walk->options;
    int err = walk->err;
    dkv_walk_del(replica, walk);
    options.ended(replica, at, options.user, err);
}

static const dkv_task_kind walk_kind = {.due = walk_due};

int dkv_walk_new(dkv_replica *replica, const dkv_walk_options *options, dkv_walk **out) {
    dkv_walk *walk = calloc(1, sizeof *walk);
    if (!walk) return DKV_ERR_NO_MEMORY;
    walk->task.kind = &walk_kind;
    if (dkv_replica_task_set_timer(replica, &walk->task, INT64_MAX)) {
        free(walk);
        return DKV_ERR_NO_MEMORY;
    }
    walk->options = *options;
    walk->mark = options->anchor->mark;
    walk->free_place = TOP;
    for (unsigned i = 0; i < BATCHES; i++) walk->batches[i].walk = walk;
    *out = walk;
    return DKV_OK;
}

int dkv_walk_add(dkv_walk *walk, const dkv_record *record) {
    int err = dkv_roots_visit(record->type, record->value, push_child, &(parent_in){walk, TOP});
    return err == DKV_ERR_NO_MEMORY ? err : DKV_OK;
}

void dkv_walk_begin(dkv_replica *replica, const dkv_moment *at, dkv_walk *walk) {
    visits *tops = &walk->stack; /* the two roots of a lock share most of them */
    size_t n = 0;
    if (tops->len) qsort(tops->all, tops->len, sizeof(visit), by_id);
    for (size_t i = 0; i < tops->len; i++) {
        if (n == 0 || tops->all[i].id != tops->all[n - 1].id) tops->all[n++] = tops->all[i];
    }
    tops->len = n;
    dkv_replica_task_wake(replica, &walk->task, at->now_ns);
}

void dkv_walk_hurry(dkv_walk *walk, int64_t until_ns) {
    if (walk->hurries_until_ns < until_ns) walk->hurries_until_ns = until_ns;
}

void dkv_walk_del(dkv_replica *replica, dkv_walk *walk) {
    if (!walk) return;
    dkv_replica_task_remove(replica, &walk->task);
    for (batch *b = walk->batches; b < walk->batches + BATCHES; b++) {
        dkv_replica_task_remove(replica, &b->task);
        free(b->visits.all);
    }
    free(walk->stack.all);
    free(walk->wanted.all);
    free(walk->open);
    free(walk);
}
