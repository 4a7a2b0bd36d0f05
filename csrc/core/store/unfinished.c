/* The list of locks and commits, see dkv_store_take_unfinished. */
#include "store/store_impl.h"

#define UNFINISHED_MAX 262144u /* entries; scrub finds those for which there was no room */

void dkv_store_list_unfinished(dkv_store *store, dkv_unfinished record) {
    if (store->unfinished.len >= UNFINISHED_MAX * sizeof record) return;
    (void)dkv_buf_append(&store->unfinished, (dkv_slice){(const uint8_t *)&record, sizeof record});
}

bool dkv_store_note_unfinished(dkv_store *store, dkv_unfinished record) {
    dkv_index_entry entry;
    if (!dkv_index_get(&store->index, record.hash, &entry)) return false;
    if (dkv_version_cmp(entry.version, record.version)) return false;
    dkv_store_list_unfinished(store, record);
    return true;
}

bool dkv_store_has_unfinished(const dkv_store *store) {
    return store->unfinished.len > 0;
}

dkv_buf dkv_store_take_unfinished(dkv_store *store) {
    dkv_buf list = store->unfinished;
    store->unfinished = (dkv_buf){0};
    return list;
}
