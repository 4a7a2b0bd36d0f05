#include "redis/commands/pattern_index.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/glob.h"

typedef struct indexed {
    dkv_roster_entry entry; /* first: it is cast to this struct. It has no session */
    const dkv_roster *pattern;
} indexed;

size_t dkv_pattern_index_bytes(dkv_slice name) {
    return DKV_ROSTER_ENTRY_BYTES + dkv_glob_prefix(name);
}

int dkv_pattern_index_add(dkv_pattern_index *index, const dkv_roster *pattern, dkv_rand rand) {
    dkv_slice start = {pattern->name.data, dkv_glob_prefix(pattern->name)};
    indexed *one = malloc(sizeof *one);
    if (!one) return DKV_ERR_NO_MEMORY;
    *one = (indexed){.pattern = pattern};
    if (dkv_rosters_add(&index->by_start, start, &one->entry, rand) ||
        dkv_map_set(&index->by_number, pattern->number, one)) {
        dkv_rosters_remove(&index->by_start, &one->entry);
        free(one);
        return DKV_ERR_NO_MEMORY;
    }
    index->n_starts[start.len]++;
    return DKV_OK;
}

void dkv_pattern_index_remove(dkv_pattern_index *index, const dkv_roster *pattern) {
    indexed *one = dkv_map_remove(&index->by_number, pattern->number);
    if (!one) return;
    if (!index->by_number.len) dkv_map_free(&index->by_number);
    index->n_starts[one->entry.roster->name.len]--;
    dkv_rosters_remove(&index->by_start, &one->entry);
    free(one);
}

const dkv_roster *dkv_pattern_index_next(const dkv_pattern_index *index,
                                         dkv_pattern_search *search) {
    if (!index->by_number.len) return NULL;
    while (!search->next) {
        dkv_slice start = {search->channel.data, search->len++};
        if (start.len > search->channel.len || start.len > DKV_CHANNEL_MAX) return NULL;
        if (!index->n_starts[start.len]) continue;
        const dkv_roster *found = dkv_rosters_find(&index->by_start, start);
        if (found) search->next = found->first;
    }
    const indexed *one = (const indexed *)search->next;
    search->next = one->entry.next;
    return one->pattern;
}
