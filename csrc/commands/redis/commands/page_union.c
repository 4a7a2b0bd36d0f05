#include "redis/commands/page_union.h"

#include <stdlib.h>

#include "base/err.h"

typedef struct listed {
    dkv_key_hash hash;
    dkv_slice key;
    dkv_type type;
} listed;

static bool is_before_end(const dkv_page_union *all, dkv_key_hash hash) {
    return all->end.is_last || dkv_key_hash_cmp(hash, all->end.next) < 0;
}

int dkv_page_union_add(dkv_page_union *all, uint16_t node, const dkv_redis_pages *pages,
                       const dkv_page *page) {
    int err = dkv_buf_append(&all->keys, dkv_buf_slice(&pages->keys));
    if (err) return err;
    if (!all->n_pages || (!page->is_last && is_before_end(all, page->next)))
        all->end = (dkv_page){.next = page->next, .is_last = page->is_last};
    all->n_keys += pages->n;
    all->n_pages++;
    all->has_node[node] = true;
    return DKV_OK;
}

static int compare(const void *a, const void *b) {
    return dkv_key_hash_cmp(((const listed *)a)->hash, ((const listed *)b)->hash);
}

int dkv_page_union_get(const dkv_page_union *all, unsigned majority, dkv_redis_pages *pages) {
    listed *sorted = calloc(all->n_keys + 1, sizeof *sorted);
    if (!sorted) return DKV_ERR_NO_MEMORY;
    const uint8_t *head = all->keys.data;
    size_t n = 0;
    for (size_t i = 0; i < all->n_keys; i++) {
        dkv_slice key = {head + DKV_REDIS_KEY_HEAD, dkv_le16(head)};
        dkv_key_hash hash = dkv_hash_key(pages->request.database, key);
        if (is_before_end(all, hash)) sorted[n++] = (listed){hash, key, head[2]};
        head = key.data + key.len;
    }
    qsort(sorted, n, sizeof *sorted, compare);
    pages->keys.len = pages->n = 0;
    int err = DKV_OK;
    for (size_t first = 0, next = 0; first < n && !err; first = next) {
        while (next < n && compare(&sorted[first], &sorted[next]) == 0) next++;
        if (all->n_pages - (next - first) < majority)
            err = dkv_redis_pages_add(pages, sorted[first].key, sorted[first].type);
    }
    free(sorted);
    return err;
}

void dkv_page_union_free(dkv_page_union *all) {
    dkv_buf_free(&all->keys);
    *all = (dkv_page_union){0};
}
