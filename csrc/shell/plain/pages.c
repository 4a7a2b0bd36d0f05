/* The keys of the whole cluster, page by page, in the order of their hashes
 * (coordinator/listing.c).
 *
 * Pages of other nodes come through gRPC. All listings share these connections. They stay open for
 * LINGER_MS after the last one, for the next call of a SCAN loop.
 *
 * A node that was away lacks keys until it has caught up, and FLUSHDB would leave these behind. So
 * a listing first asks the live replicas with `if_current`. If none is current, it unites the pages
 * of all that answer (page_union.h). FLUSHDB then keeps doing so: the replicas for which it makes
 * room still lack keys.
 *
 * A listing asks each node once for its gaps, and skips them. In a union, a gap only stands for an
 * empty page of its own node.
 *
 * A node that meets the locks of a heavy request waits for two seconds, and then answers BUSY. The
 * listing asks again then, for as long as other requests wait (model/weight.h). */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "dkv.pb-c.h"
#include "plain/plain.h"
#include "redis/commands/page_union.h"
#include "wire/wire.h"

#define DOUBT_MS 60000u
#define LINGER_MS 1000u
#define GAPS_PER_ROUND 1024u
#define HELD_MS 1000u /* any other BUSY comes at once */

typedef struct gap {
    uint64_t first, last;
} gap;

/* The gaps of a node whose pages are united with others. */
typedef struct own_gaps {
    bool are_known;
    gap *ahead; /* the nearest is the last */
    size_t n;
} own_gaps;

/* See dkv_redis_pages.owners. */
typedef struct listing {
    dkv_plain_connection *c;
    dkv_redis_pages *pages;
    unsigned tried;             /* a bit for each replica that was asked for the next page */
    bool takes_any;             /* no replica that is current has sent it */
    dkv_page_union united;      /* what the others have sent */
    dkv_plain_source *source;   /* the other node that is being asked */
    uint16_t node;              /* the latest one that was asked */
    int64_t begun_ns, asked_ns; /* for the next page: first, and last */
    uint8_t database;           /* of the gaps */
    gap *gaps;                  /* those ahead, disjoint; the nearest is the last */
    size_t n_gaps;
    bool has_told[DKV_MEMBERS_MAX]; /* its gaps. If members change, an error costs only time */
    own_gaps of_node[DKV_MEMBERS_MAX];
} listing;

/* ---- connections to other nodes ---- */

static void close_source(dkv_plain_source *source) {
    dkv_rpc_channel_del(source->channel);
    source->channel = NULL;
}

void dkv_plain_hang_up(dkv_plain *plain) {
    plain->hangs_up_ns = 0;
    for (unsigned i = 0; i < DKV_PLAIN_LISTINGS_MAX; i++) close_source(&plain->sources[i]);
}

/* May return NULL. */
static dkv_plain_source *find_source(dkv_plain *plain, const char *address) {
    for (unsigned i = 0; i < DKV_PLAIN_LISTINGS_MAX; i++) {
        if (strcmp(plain->sources[i].address, address) == 0) return &plain->sources[i];
    }
    return NULL;
}

/* Uses the sources in turn. One of them has no calls, because a listing asks one node at a time. */
static dkv_plain_source *add_source(dkv_plain *plain, const char *address) {
    dkv_plain_source *source;
    do {
        source = &plain->sources[plain->next_source++ % DKV_PLAIN_LISTINGS_MAX];
    } while (source->calls);
    close_source(source);
    source->doubted_until_ns = 0;
    snprintf(source->address, sizeof source->address, "%s", address);
    return source;
}

static int open_source(dkv_plain *plain, const char *address, dkv_plain_source **out) {
    dkv_plain_source *source = find_source(plain, address);
    if (!source) source = add_source(plain, address);
    *out = source;
    if (source->channel && !dkv_rpc_channel_is_outdated(source->channel)) return DKV_OK;
    close_source(source);
    return dkv_rpc_channel_new(plain->host->loop, address, &source->channel);
}

/* ---- listings ---- */

/* NULL if there is no memory. */
static listing *begin(dkv_plain_connection *c, dkv_redis_pages *pages) {
    listing *l = malloc(sizeof *l);
    if (!l) return NULL;
    *l = (listing){.c = c, .pages = pages};
    c->plain->n_listings++;
    c->plain->hangs_up_ns = 0;
    return pages->owners = l;
}

/* Too many listings are running. To the session, the wait looks like a slow page. */
static void enqueue(dkv_plain_connection *c, dkv_redis_pages *pages) {
    pages->is_asking = c->plain->has_queued_pages = true;
    c->queued_pages = pages;
    c->queued_ns = c->plain->host->now_ns;
}

/* Gives a free place to the listing that has waited longest. Its session then asks again. */
static void admit_next(dkv_plain *plain) {
    dkv_plain_connection *first = NULL;
    for (dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (!c->queued_pages || c->socket.fd < 0) continue;
        if (!first || c->queued_ns <= first->queued_ns) first = c;
    }
    plain->has_queued_pages = first;
    if (!first) return;
    (void)begin(first, first->queued_pages);
    first->queued_pages->is_asking = false;
    first->queued_pages = NULL;
    dkv_plain_activate(first);
}

static void forget_own_gaps(listing *l) {
    for (unsigned i = 0; i < DKV_MEMBERS_MAX; i++) free(l->of_node[i].ahead);
    memset(l->of_node, 0, sizeof l->of_node);
}

void dkv_plain_end_pages(dkv_redis_session *s, dkv_redis_pages *pages) {
    dkv_plain *plain = dkv_plain_of(s)->plain;
    listing *l = pages->owners;
    free(l->gaps);
    forget_own_gaps(l);
    dkv_page_union_free(&l->united);
    free(l);
    plain->n_listings--;
    if (plain->has_queued_pages) admit_next(plain);
    if (plain->n_listings) return;
    plain->hangs_up_ns = plain->host->now_ns + dkv_ns_of_ms(LINGER_MS);
    /* After a failure, gRPC would wait before it connects again. */
    for (unsigned i = 0; i < DKV_PLAIN_LISTINGS_MAX; i++) {
        if (plain->sources[i].doubted_until_ns) close_source(&plain->sources[i]);
    }
}

/* ---- gaps ---- */

static int compare_gaps(const void *a, const void *b) {
    uint64_t one = ((const gap *)a)->last, other = ((const gap *)b)->last;
    return (one < other) - (one > other);
}

/* Without memory, the listing only skips less. */
static void add_gaps(listing *l, const uint64_t *tokens, size_t n) {
    gap *all = n ? realloc(l->gaps, (l->n_gaps + n) * sizeof *all) : NULL;
    if (!all) return;
    l->gaps = all;
    for (size_t i = 0; i < n; i++) all[l->n_gaps + i] = (gap){tokens[2 * i], tokens[2 * i + 1]};
    n += l->n_gaps;
    qsort(all, n, sizeof *all, compare_gaps);
    l->n_gaps = 1;
    for (size_t i = 1; i < n; i++) {
        gap *later = &all[l->n_gaps - 1];
        if (all[i].last < later->first) {
            all[l->n_gaps++] = all[i];
        } else if (all[i].first < later->first) {
            later->first = all[i].first;
        }
    }
}

/* Without memory, the node is only asked more often. */
static void keep_own_gaps(own_gaps *own, const uint64_t *tokens, size_t n) {
    if (own->are_known) return;
    own->are_known = true;
    own->ahead = n ? calloc(n, sizeof *own->ahead) : NULL;
    if (!own->ahead) return;
    own->n = n;
    for (size_t i = 0; i < n; i++) own->ahead[i] = (gap){tokens[2 * i], tokens[2 * i + 1]};
    qsort(own->ahead, n, sizeof *own->ahead, compare_gaps);
}

/* Whether the token is in a gap. If so, `out` is the empty page up to its end. */
static bool is_in_own_gap(own_gaps *own, uint64_t token, dkv_page *out) {
    while (own->n && own->ahead[own->n - 1].last < token) own->n--;
    if (!own->n || own->ahead[own->n - 1].first > token) return false;
    uint64_t last = own->ahead[own->n - 1].last;
    *out = (dkv_page){.next = {last + 1, 0}, .is_last = last == UINT64_MAX};
    return true;
}

/* Moves behind the page, and behind the gaps that follow it. */
static void move_on(listing *l, const dkv_page *page) {
    dkv_key_hash *from = &l->pages->request.from;
    *from = page->next;
    l->pages->is_last = page->is_last;
    l->pages->has_page = true;
    l->has_told[l->node] |= !l->takes_any;
    l->tried = 0;
    l->takes_any &= l->pages->deletes;
    l->begun_ns = 0;
    add_gaps(l, page->gaps, page->n_gaps);
    while (!l->pages->is_last && l->n_gaps && l->gaps[l->n_gaps - 1].first <= from->token) {
        uint64_t last = l->gaps[--l->n_gaps].last;
        if (last >= from->token) *from = (dkv_key_hash){last + 1, 0};
        l->pages->is_last = last == UINT64_MAX;
    }
}

/* Prepares the request for this node. FLUSHALL lists one database after the other. */
static void turn_to(listing *l, uint16_t node) {
    if (l->database != l->pages->request.database) {
        l->database = l->pages->request.database;
        l->n_gaps = 0;
        memset(l->has_told, 0, sizeof l->has_told);
        forget_own_gaps(l);
    }
    l->node = node;
    l->asked_ns = l->c->plain->host->now_ns;
    if (!l->begun_ns) l->begun_ns = l->asked_ns;
    l->pages->request.with_gaps = l->takes_any ? !l->of_node[node].are_known : !l->has_told[node];
    l->pages->request.if_current = !l->takes_any;
}

/* ---- asking ---- */

/* Its keys are in l->pages. NO_MEMORY. */
static int take_page(listing *l, const dkv_page *page) {
    if (l->takes_any) {
        keep_own_gaps(&l->of_node[l->node], page->gaps, page->n_gaps);
        return dkv_page_union_add(&l->united, l->node, l->pages, page);
    }
    move_on(l, page);
    return DKV_OK;
}

/* No replica is left to ask. */
static int unite_pages(listing *l, const dkv_placement *placement) {
    if (!l->united.n_pages) return DKV_ERR_UNAVAILABLE;
    dkv_replicas replicas;
    dkv_placement_find(placement, l->pages->request.from.token, &replicas);
    unsigned majority = (unsigned)__builtin_popcount(replicas.reads) / 2 + 1;
    int err = dkv_page_union_get(&l->united, l->pages->deletes ? UINT_MAX : majority, l->pages);
    if (!err) move_on(l, &l->united.end);
    dkv_page_union_free(&l->united);
    return err;
}

/* Call it when a node has answered. If it could not list the page, another node is asked when the
 * connection is handled. */
static void note(listing *l, int err, dkv_slice why) {
    dkv_plain_connection *c = l->c;
    c->requests--;
    l->pages->is_asking = false;
    int64_t now_ns = c->plain->host->now_ns;
    bool is_held = err == DKV_ERR_BUSY && now_ns >= l->asked_ns + dkv_ns_of_ms(HELD_MS);
    if (is_held && now_ns < l->begun_ns + dkv_ns_of_ms(DKV_HEAVY_MS) && !c->plain->is_finishing) {
        l->tried = 0;
    } else if (err) {
        /* The first reason says most: it usually comes from this node. */
        if (__builtin_popcount(l->tried) == 1) {
            snprintf(l->pages->why, sizeof l->pages->why, "%.*s", (int)why.len,
                     (const char *)why.data);
        }
    }
    dkv_plain_activate(c);
}

static void on_own_page(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    listing *l = request->client;
    int err = reply->err;
    (void)host;
    for (size_t i = 0; !err && i < reply->page->n; i++) {
        const dkv_record *record = &reply->page->records[i];
        err = dkv_redis_pages_add(l->pages, record->key, record->type);
    }
    if (!err) err = take_page(l, reply->page);
    note(l, err, reply->detail);
}

static void on_other_page(void *user, int err, const char *detail, dkv_slice bytes) {
    listing *l = user;
    Dkv__V1__ListKeysReply *reply = NULL;
    int64_t now_ns = l->c->plain->host->now_ns;
    l->source->calls--;
    l->source->doubted_until_ns = err ? now_ns + dkv_ns_of_ms(DOUBT_MS) : 0;
    l->source->has_timed_out = err == DKV_ERR_DEADLINE;
    if (!err) reply = dkv__v1__list_keys_reply__unpack(NULL, bytes.len, bytes.data);
    if (!err && !reply) err = DKV_ERR_PROTOCOL;
    for (size_t i = 0; !err && i < reply->n_keys; i++) {
        const Dkv__V1__ListedKey *one = reply->keys[i];
        err = dkv_redis_pages_add(l->pages, (dkv_slice){one->key.data, one->key.len},
                                  (dkv_type)one->type);
    }
    if (!err) {
        err = take_page(l, &(dkv_page){.next = {reply->token, reply->tag},
                                       .is_last = reply->last,
                                       .gaps = reply->gaps,
                                       .n_gaps = reply->n_gaps / 2});
    }
    if (reply) dkv__v1__list_keys_reply__free_unpacked(reply, NULL);
    note(l, err, dkv_slice_of(detail));
}

static int ask_other(listing *l, const char *address) {
    uint8_t bytes[DKV_KEY_MAX + 96];
    Dkv__V1__ListKeysRequest request;
    dkv__v1__list_keys_request__init(&request);
    const dkv_cluster_map *map = dkv_node_map(l->c->plain->host->node);
    request.cluster_id = map->cluster_id;
    request.map_epoch = map->epoch;
    request.map_members = map->n_members;
    request.database = l->pages->request.database;
    request.token = l->pages->request.from.token;
    request.any_type = l->pages->request.any_type;
    request.with_gaps = l->pages->request.with_gaps;
    request.if_current = l->pages->request.if_current;
    request.tag = l->pages->request.from.tag;
    request.prefix = (ProtobufCBinaryData){l->pages->request.prefix.len,
                                           (uint8_t *)l->pages->request.prefix.data};
    int err = open_source(l->c->plain, address, &l->source);
    if (err) return err;
    size_t len = dkv__v1__list_keys_request__pack(&request, bytes);
    err = dkv_rpc_unary(l->source->channel, dkv_wire_list_method(l->pages->request.database),
                        (dkv_slice){bytes, len}, DKV_REDIS_TIMEOUT_MS, on_other_page, l);
    if (!err) l->source->calls++;
    return err;
}

/* Lower is better. */
enum { IS_SELF, IS_OTHER, HAS_FAILED, LAGS, MAY_HANG, IS_DOWN };

static unsigned rank(dkv_plain *plain, uint16_t node) {
    const dkv_host *host = plain->host;
    const dkv_placement *placement = dkv_node_placement(host->node);
    if (node == placement->self) return IS_SELF;
    const dkv_plain_source *source = find_source(plain, placement->map->members[node].address);
    if (dkv_node_reach(host->node, node) == DKV_REACH_DOWN) return IS_DOWN;
    bool is_doubted = source && host->now_ns < source->doubted_until_ns;
    if (is_doubted && source->has_timed_out) return MAY_HANG;
    if (dkv_node_peer_lags(host->node, host->now_ns, node)) return LAGS;
    return is_doubted ? HAS_FAILED : IS_OTHER;
}

/* The next node to ask, of those that reads ask. Returns false if all were asked. */
static bool choose(listing *l, const dkv_placement *placement, uint16_t *node) {
    dkv_replicas replicas;
    dkv_placement_find(placement, l->pages->request.from.token, &replicas);
    unsigned n = (unsigned)__builtin_popcount(replicas.reads), best = n, best_rank = UINT_MAX;
    for (unsigned i = 0; i < n; i++) {
        unsigned its = l->tried & 1u << i ? UINT_MAX : rank(l->c->plain, replicas.list[i]);
        if (its >= best_rank || l->united.has_node[replicas.list[i]]) continue;
        best = i;
        best_rank = its;
    }
    if (best == n || (best_rank >= LAGS && !l->takes_any)) return false;
    if (best_rank >= MAY_HANG && l->united.n_pages) return false;
    l->tried |= 1u << best;
    *node = replicas.list[best];
    return true;
}

void dkv_plain_next_page(dkv_redis_session *s, dkv_redis_pages *pages) {
    static const dkv_front_end front_end = {.reply = on_own_page, .is_paced = true};
    static const dkv_caller node_itself;
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_host *host = c->plain->host;
    if (!pages->owners && c->plain->n_listings == DKV_PLAIN_LISTINGS_MAX) {
        enqueue(c, pages);
        return;
    }
    listing *l = pages->owners ? pages->owners : begin(c, pages);
    if (!l) {
        pages->err = DKV_ERR_NO_MEMORY;
        return;
    }
    const dkv_placement *placement = dkv_node_placement(host->node);
    uint16_t node;
    while (!choose(l, placement, &node)) {
        if (l->takes_any) {
            l->pages->err = unite_pages(l, placement);
            return;
        }
        l->takes_any = true;
        l->tried = 0;
    }
    turn_to(l, node);
    dkv_page empty;
    if (l->takes_any && is_in_own_gap(&l->of_node[node], pages->request.from.token, &empty)) {
        c->plain->redis.work_bytes += DKV_REDIS_ROUND_BYTES / GAPS_PER_ROUND;
        pages->err = take_page(l, &empty); /* the session calls again */
        return;
    }
    l->pages->is_asking = true;
    c->requests++;
    c->plain->requests++;
    if (node == placement->self) {
        /* The node may look at thousands of deleted keys, which takes as long as a round. */
        c->plain->redis.work_bytes += DKV_REDIS_ROUND_BYTES;
        dkv_running running = {.front_end = &front_end, .client = l};
        dkv_host_list_keys(host, running, pages->only_counts ? &node_itself : &c->caller,
                           &pages->request);
        return;
    }
    int err = ask_other(l, placement->map->members[node].address);
    if (err) note(l, err, dkv_slice_of(dkv_err_sentence(err)));
}
