#include "host/shares.h"

#include <stdlib.h>

#include "admin.pb-c.h"
#include "base/err.h"

#define SHARES_MAX 4096u     /* in one reply: 200 KB, and some milliseconds of the owner thread */
#define SPAN_ENTRIES_MAX 16u /* a span with more records has only its digest */

static void fill_digest(dkv_node *node, uint64_t first, uint64_t last, Dkv__V1__Share *to) {
    dkv_store_range held = dkv_store_digest(dkv_node_store(node), first, last);
    dkv__v1__share__init(to);
    to->first = first;
    to->last = last;
    to->records = held.records;
    to->digest_low = held.digest.lo;
    to->digest_high = held.digest.hi;
}

static void fill_share(dkv_node *node, uint32_t i, Dkv__V1__Share *to) {
    const dkv_trust *trust = dkv_node_trust(node);
    fill_digest(node, trust->shares->all[i].first, trust->shares->all[i].last, to);
    to->in_sync = trust->states[i] == DKV_SHARE_IN_SYNC;
}

static void fill_shares_reply(dkv_node *node, Dkv__V1__SharesReply *to) {
    const dkv_trust *trust = dkv_node_trust(node);
    dkv_node_status status;
    dkv_node_status_get(node, &status);
    dkv__v1__shares_reply__init(to);
    to->node_id = trust->map->members[trust->self].id;
    to->epoch = trust->map->epoch;
    to->map_digest = trust->map_digest;
    to->store_id = trust->store_id;
    to->tombstones = status.store.tombstones;
    to->scrubbed_ms = status.scrub_ms;
}

int dkv_shares_put(dkv_node *node, uint64_t first, dkv_buf *out) {
    const dkv_shares *own = dkv_node_trust(node)->shares;
    uint32_t begin = 0;
    while (begin < own->n && own->all[begin].first < first) begin++;
    uint32_t n = own->n - begin < SHARES_MAX ? own->n - begin : SHARES_MAX;
    int err = DKV_ERR_NO_MEMORY;
    Dkv__V1__SharesReply reply;
    fill_shares_reply(node, &reply);
    Dkv__V1__Share *shares = calloc(n + 1u, sizeof *shares);
    reply.shares = calloc(n + 1u, sizeof *reply.shares);
    if (!shares || !reply.shares) goto done;
    reply.more = begin + n < own->n;
    for (uint32_t i = 0; i < n; i++) {
        fill_share(node, begin + i, &shares[i]);
        reply.shares[reply.n_shares++] = &shares[i];
    }
    err = dkv_buf_reserve(out, dkv__v1__shares_reply__get_packed_size(&reply));
    if (!err) out->len += dkv__v1__shares_reply__pack(&reply, out->data + out->len);
done:
    free(reply.shares);
    free(shares);
    return err;
}

/* The messages of one span, with the array of pointers that protobuf-c needs. */
typedef struct span {
    Dkv__V1__Share share;
    Dkv__V1__Entry entries[SPAN_ENTRIES_MAX], *list[SPAN_ENTRIES_MAX];
} span;

static void fill_span(dkv_node *node, uint64_t first, uint64_t last, span *to) {
    fill_digest(node, first, last, &to->share);
    to->share.entries = to->list;
    dkv_key_hash hash = {first, 0};
    dkv_store_entry held;
    while (to->share.records <= SPAN_ENTRIES_MAX && to->share.n_entries < to->share.records &&
           !dkv_store_next(dkv_node_store(node), hash, &hash, &held)) {
        Dkv__V1__Entry *entry = &to->entries[to->share.n_entries];
        to->list[to->share.n_entries++] = entry;
        dkv__v1__entry__init(entry);
        entry->token = hash.token;
        entry->tag = hash.tag;
        entry->time = held.version.hlc;
        entry->origin = held.version.origin;
        entry->deleted = held.kind == DKV_KIND_TOMBSTONE;
        dkv_key_hash_next(&hash);
    }
}

int dkv_shares_put_spans(dkv_node *node, const uint64_t *bounds, size_t n, dkv_buf *out) {
    int err = DKV_ERR_NO_MEMORY;
    Dkv__V1__SharesReply reply;
    fill_shares_reply(node, &reply);
    span *spans = calloc(n + 1, sizeof *spans);
    reply.spans = calloc(n + 1, sizeof *reply.spans);
    if (!spans || !reply.spans) goto done;
    for (size_t i = 0; i < n; i++) {
        fill_span(node, bounds[2 * i], bounds[2 * i + 1], &spans[i]);
        reply.spans[reply.n_spans++] = &spans[i].share;
    }
    err = dkv_buf_reserve(out, dkv__v1__shares_reply__get_packed_size(&reply));
    if (!err) out->len += dkv__v1__shares_reply__pack(&reply, out->data + out->len);
done:
    free(reply.spans);
    free(spans);
    return err;
}
