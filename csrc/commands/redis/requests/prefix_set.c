#include "redis/requests/prefix_set.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "value/items.h"

static int compare(const void *a, const void *b) {
    return dkv_name_cmp(*(const dkv_slice *)a, *(const dkv_slice *)b);
}

/* 0 if the key begins with the prefix. */
static int compare_start(const void *key, const void *prefix) {
    dkv_slice start = *(const dkv_slice *)key, other = *(const dkv_slice *)prefix;
    if (start.len > other.len) start.len = other.len;
    return dkv_name_cmp(start, other);
}

int dkv_prefix_set_join(const dkv_prefix_set *set, const dkv_slice *more, size_t n,
                        dkv_prefix_set *out) {
    dkv_prefix_set both = {.n = set->n + n, .bytes = set->bytes + n * sizeof *more};
    for (size_t i = 0; i < n; i++) both.bytes += more[i].len;
    both.all = malloc(both.bytes);
    if (!both.all) return DKV_ERR_NO_MEMORY;
    uint8_t *to = (uint8_t *)(both.all + both.n);
    for (size_t i = 0; i < both.n; i++) {
        dkv_slice one = i < set->n ? set->all[i] : more[i - set->n];
        if (one.len) memcpy(to, one.data, one.len);
        both.all[i] = (dkv_slice){to, one.len};
        to += one.len;
    }
    qsort(both.all, both.n, sizeof *both.all, compare);
    for (size_t i = 1; i < both.n; i++) {
        if (compare_start(&both.all[i], &both.all[i - 1]) != 0) continue;
        free(both.all);
        return DKV_ERR_INVALID;
    }
    *out = both;
    return DKV_OK;
}

bool dkv_prefix_set_covers(const dkv_prefix_set *set, dkv_slice key) {
    return set->n && bsearch(&key, set->all, set->n, sizeof *set->all, compare_start);
}

dkv_slice dkv_prefix_set_stem(const dkv_prefix_set *set) {
    dkv_slice first = set->all[0], last = set->all[set->n - 1];
    size_t len = 0;
    while (len < first.len && len < last.len && first.data[len] == last.data[len]) len++;
    return (dkv_slice){first.data, len};
}

void dkv_prefix_set_free(dkv_prefix_set *set) {
    free(set->all);
    *set = (dkv_prefix_set){0};
}
