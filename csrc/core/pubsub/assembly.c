#include "pubsub/assembly.h"

#include <stdlib.h>

#include "base/plant.h"

typedef struct dkv_assembly {
    struct dkv_assembly *next;
    uint64_t run, id; /* of the sender */
    uint32_t total;
    int64_t until_ns;
    dkv_buf payload;
} assembly;

static void drop(dkv_assemblies *all, assembly **link) {
    assembly *one = *link;
    *link = one->next;
    all->pool->used_bytes -= one->total;
    dkv_buf_free(&one->payload);
    free(one);
}

/* NULL if there is no room. */
static assembly *begin(dkv_assemblies *all, uint64_t id, const dkv_broadcast_body *part) {
    if (!dkv_pool_fits(all->pool, all->pool->used_bytes, part->total)) return NULL;
    assembly *one = malloc(sizeof *one);
    if (one) *one = (assembly){.run = part->ledger.run, .id = id, .total = part->total};
    if (!one || dkv_buf_enlarge(&one->payload, part->total)) {
        free(one);
        return NULL;
    }
    all->pool->used_bytes += one->total;
    return one;
}

dkv_part_result dkv_assemblies_add(dkv_assemblies *all, uint64_t id, const dkv_broadcast_body *part,
                                   int64_t until_ns, dkv_pooled **whole) {
    assembly **link = &all->first;
    while (*link && ((*link)->run != part->ledger.run || (*link)->id != id)) link = &(*link)->next;
    if (!*link && (!part->offset || DKV_PLANTED(DELIVER_WITH_GAP))) *link = begin(all, id, part);
    assembly *one = *link;
    if (!one) return DKV_PART_LOST;
    if (part->offset < one->payload.len) return DKV_PART_KEPT; /* the network has repeated it */
    bool follows = part->offset == one->payload.len || DKV_PLANTED(DELIVER_WITH_GAP);
    if (!follows || part->total != one->total ||
        dkv_buf_append(&one->payload, part->publication.payload)) {
        drop(all, link);
        return DKV_PART_LOST;
    }
    one->until_ns = until_ns;
    if (part->offset + part->publication.payload.len < one->total) return DKV_PART_KEPT;
    *whole = dkv_pooled_new(all->pool, &one->payload);
    drop(all, link);
    return *whole ? DKV_PART_COMPLETES : DKV_PART_LOST;
}

void dkv_assemblies_drop(dkv_assemblies *all, int64_t now_ns) {
    for (assembly **link = &all->first; *link;) {
        if ((*link)->until_ns <= now_ns) {
            drop(all, link);
        } else {
            link = &(*link)->next;
        }
    }
}

int64_t dkv_assemblies_next_timer(const dkv_assemblies *all) {
    int64_t next_ns = INT64_MAX;
    for (const assembly *one = all->first; one; one = one->next) {
        if (one->until_ns < next_ns) next_ns = one->until_ns;
    }
    return next_ns;
}
