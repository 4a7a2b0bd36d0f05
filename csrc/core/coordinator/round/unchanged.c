#include "coordinator/round/unchanged.h"

#include <stdlib.h>

#include "base/plant.h"

typedef struct dkv_unchanged_key {
    uint64_t token;
    dkv_version version, last_write;
    struct dkv_unchanged_key *older, *newer;
} entry;

static void forget(dkv_unchanged *all, uint64_t token) {
    entry *e = dkv_map_remove(&all->by_token, token);
    *(e->older ? &e->older->newer : &all->oldest) = e->newer;
    *(e->newer ? &e->newer->older : &all->newest) = e->older;
    free(e);
}

void dkv_unchanged_note(dkv_unchanged *all, uint64_t token, dkv_version version,
                        const dkv_terms *terms) {
    if (!terms->kind) return;
    const entry *known = dkv_map_get(&all->by_token, token);
    if (known && dkv_version_cmp(known->version, version) >= 0) return;
    if (known) forget(all, token);
    if (dkv_version_is_none(terms->last_write)) return;
    if (all->by_token.len == DKV_UNCHANGED_MAX) forget(all, all->oldest->token);
    entry *e = malloc(sizeof *e);
    if (!e || dkv_map_set(&all->by_token, token, e)) {
        free(e);
        return;
    }
    *e = (entry){token, version, terms->last_write, .older = all->newest};
    *(e->older ? &e->older->newer : &all->oldest) = e;
    all->newest = e;
}

dkv_version dkv_unchanged_since(const dkv_unchanged *all, uint64_t token, dkv_version version) {
    const entry *e = dkv_map_get(&all->by_token, token);
    bool fits = e && (!dkv_version_cmp(e->version, version) || DKV_PLANTED(WATCH_PAST_PUT));
    return fits ? e->last_write : (dkv_version){0};
}

void dkv_unchanged_free(dkv_unchanged *all) {
    for (entry *e = all->oldest, *next; e; e = next) {
        next = e->newer;
        free(e);
    }
    dkv_map_free(&all->by_token);
    *all = (dkv_unchanged){0};
}
