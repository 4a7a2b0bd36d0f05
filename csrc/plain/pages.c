/* The keys of the whole cluster, page by page, in the order of their hashes (replica/listing.c).
 *
 * Pages of other nodes come through gRPC. All listings share these connections, and the last one
 * closes them. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "dkv.pb-c.h"
#include "plain/plain.h"

#define LIST_KEYS "/dkv.v1.KV/ListKeys"
#define DOUBT_MS 60000u

/* ---- the page ---- */

static int add_key(dkv_plain_pages *pages, dkv_slice key) {
    uint32_t *lengths = dkv_grow(pages->lengths, pages->n, &pages->cap, sizeof *lengths);
    if (!lengths) return DKV_ERR_NO_MEMORY;
    pages->lengths = lengths;
    int err = dkv_buf_append(&pages->text, key);
    if (!err) pages->lengths[pages->n++] = (uint32_t)key.len;
    return err;
}

static void clear(dkv_plain_pages *pages) {
    pages->text.len = 0;
    pages->n = 0;
}

/* ---- connections to other nodes ---- */

static void close_source(dkv_plain_source *source) {
    dkv_rpc_channel_del(source->channel);
    source->channel = NULL;
}

void dkv_plain_hang_up(dkv_plain *plain) {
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

bool dkv_plain_pages_begin(dkv_plain_pages *pages, dkv_plain_connection *c) {
    if (c->plain->n_listings == DKV_PLAIN_LISTINGS_MAX) return false;
    c->plain->n_listings++;
    pages->c = c;
    return true;
}

void dkv_plain_pages_free(dkv_plain_pages *pages) {
    if (pages->c && --pages->c->plain->n_listings == 0) dkv_plain_hang_up(pages->c->plain);
    dkv_buf_free(&pages->text);
    free(pages->lengths);
}

/* ---- asking ---- */

/* Call it when a node has answered. If it could not list the page, another node is asked when the
 * connection is handled. */
static void note(dkv_plain_pages *pages, int err, dkv_slice why) {
    dkv_plain_connection *c = pages->c;
    c->requests--;
    pages->is_asking = false;
    if (err) {
        /* The first reason says most: it usually comes from this node. */
        if (__builtin_popcount(pages->tried) == 1) {
            snprintf(pages->why, sizeof pages->why, "%.*s", (int)why.len, (const char *)why.data);
        }
    } else {
        pages->tried = 0;
        pages->has_page = true;
    }
    dkv_plain_activate(c);
}

static void on_own_page(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_plain_pages *pages = request->client;
    int err = reply->err;
    (void)host;
    for (size_t i = 0; !err && i < reply->page->n; i++) {
        err = add_key(pages, reply->page->records[i].key);
    }
    if (!err) {
        pages->next = reply->page->next;
        pages->is_last = reply->page->is_last;
    }
    note(pages, err, reply->detail);
}

static void on_other_page(void *user, int err, const char *detail, dkv_slice bytes) {
    dkv_plain_pages *pages = user;
    Dkv__V1__ListKeysReply *reply = NULL;
    int64_t now_ns = pages->c->plain->host->now_ns;
    pages->source->calls--;
    pages->source->doubted_until_ns = err ? now_ns + dkv_ns_of_ms(DOUBT_MS) : 0;
    if (!err) reply = dkv__v1__list_keys_reply__unpack(NULL, bytes.len, bytes.data);
    if (!err && !reply) err = DKV_ERR_PROTOCOL;
    for (size_t i = 0; !err && i < reply->n_keys; i++) {
        err = add_key(pages, (dkv_slice){reply->keys[i]->key.data, reply->keys[i]->key.len});
    }
    if (!err) {
        pages->next = (dkv_key_hash){reply->token, reply->tag};
        pages->is_last = reply->last;
    }
    if (reply) dkv__v1__list_keys_reply__free_unpacked(reply, NULL);
    note(pages, err, dkv_slice_of(detail));
}

static int ask_other(dkv_plain_pages *pages, const char *address) {
    uint8_t bytes[DKV_KEY_MAX + 64];
    Dkv__V1__ListKeysRequest request;
    dkv__v1__list_keys_request__init(&request);
    request.token = pages->next.token;
    request.tag = pages->next.tag;
    request.prefix = (ProtobufCBinaryData){pages->prefix.len, (uint8_t *)pages->prefix.data};
    int err = open_source(pages->c->plain, address, &pages->source);
    if (err) return err;
    size_t len = dkv__v1__list_keys_request__pack(&request, bytes);
    err = dkv_rpc_unary(pages->source->channel, LIST_KEYS, (dkv_slice){bytes, len},
                        DKV_PLAIN_TIMEOUT_MS, on_other_page, pages);
    if (!err) pages->source->calls++;
    return err;
}

/* Lower is better: this node, then others, then those that probably do not answer. */
static unsigned rank(dkv_plain *plain, uint16_t node) {
    const dkv_host *host = plain->host;
    const dkv_placement *placement = dkv_node_placement(host->node);
    if (node == placement->self) return 0;
    const dkv_plain_source *source = find_source(plain, placement->map->members[node].address);
    bool has_failed = source && host->now_ns < source->doubted_until_ns;
    return has_failed || dkv_node_reach(host->node, node) == DKV_REACH_DOWN ? 2 : 1;
}

/* The next node to ask, of those that reads ask. Returns false if all were asked. */
static bool choose(dkv_plain_pages *pages, const dkv_placement *placement, uint16_t *node) {
    dkv_replicas replicas;
    dkv_placement_find(placement, pages->next.token, &replicas);
    unsigned n = (unsigned)__builtin_popcount(replicas.reads), best = n, best_rank = UINT_MAX;
    for (unsigned i = 0; i < n; i++) {
        unsigned its = pages->tried & 1u << i ? UINT_MAX : rank(pages->c->plain, replicas.list[i]);
        if (its >= best_rank) continue;
        best = i;
        best_rank = its;
    }
    if (best == n) return false;
    pages->tried |= 1u << best;
    *node = replicas.list[best];
    return true;
}

void dkv_plain_pages_ask(dkv_plain_pages *pages) {
    static const dkv_front_end front_end = {.reply = on_own_page};
    dkv_plain_connection *c = pages->c;
    dkv_host *host = c->plain->host;
    const dkv_placement *placement = dkv_node_placement(host->node);
    uint16_t node;
    if (!choose(pages, placement, &node)) {
        pages->err = DKV_ERR_UNAVAILABLE;
        return;
    }
    clear(pages);
    pages->is_asking = true;
    c->requests++;
    c->plain->requests++;
    if (node == placement->self) {
        /* The node may look at thousands of deleted keys, which takes as long as a round. */
        c->plain->round_bytes += DKV_PLAIN_ROUND_BYTES;
        dkv_keys_request request = {.from = pages->next, .prefix = pages->prefix};
        dkv_running running = {.front_end = &front_end, .client = pages};
        dkv_host_list_keys(host, running, &c->caller, &request);
        return;
    }
    int err = ask_other(pages, placement->map->members[node].address);
    if (err) note(pages, err, dkv_slice_of(dkv_err_sentence(err)));
}
