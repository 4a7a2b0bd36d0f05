/* The part of value/keyspace.h that commands use themselves. */
#include "base/hash.h"
#include "value/call.h"
#include "value/keyspace.h"

#define FEW_COPIES 16u

const char *dkv_database_read(dkv_slice text, uint8_t *database) {
    int64_t number;
    if (!dkv_slice_is_number(text, &number)) return "ERR value is not an integer or out of range";
    if (number < INT32_MIN || number > INT32_MAX) {
        return "ERR value is out of range, value must between -2147483648 and 2147483647";
    }
    if (number < 0 || number >= DKV_DATABASES) return "ERR DB index is out of range";
    *database = (uint8_t)number;
    return NULL;
}

void dkv_copies_index_make(dkv_copies_index *index, const dkv_copy *copies, size_t n) {
    *index = (dkv_copies_index){.first = copies};
    for (size_t i = 0; n > FEW_COPIES && i < n; i++) {
        uint64_t checksum = dkv_checksum(copies[i].key, copies[i].database);
        if (!dkv_map_set(&index->by_checksum, checksum, (void *)&copies[i])) continue;
        dkv_map_free(&index->by_checksum);
        return;
    }
}

static bool is_copy_of(const dkv_copy *copy, uint8_t database, dkv_slice key) {
    return copy->database == database && dkv_slice_eq(copy->key, key);
}

const dkv_copy *dkv_keyspace_copy(dkv_keyspace *keyspace, uint8_t database, dkv_slice key) {
    const dkv_copies_index *index = keyspace->index;
    if (index && index->by_checksum.len) {
        const dkv_copy *found = dkv_map_get(&index->by_checksum, dkv_checksum(key, database));
        keyspace->work += DKV_WORK_ITEM + key.len / DKV_BYTES_PER_WORK;
        if (!found) return NULL;
        if (is_copy_of(found, database, key)) return keyspace->copies + (found - index->first);
    }
    for (const dkv_copy *copy = keyspace->copies; copy < keyspace->copies + keyspace->n; copy++) {
        keyspace->work += DKV_WORK_VISIT + key.len / 64;
        if (is_copy_of(copy, database, key)) return copy;
    }
    return NULL;
}

static void save_original(dkv_keyspace *drafts, const dkv_copy *copy) {
    bool *is_saved = &drafts->has_original[copy - drafts->copies];
    if (*is_saved) return;
    *is_saved = true;
    drafts->originals[drafts->n_originals++] = (dkv_original){copy->value, *copy->value};
    copy->value->own = (dkv_buf){0}; /* so the first change copies the bytes */
}

/* Commands change only the value to which they have turned last. */
static void turn_to(dkv_keyspace *keyspace, const dkv_value *next) {
    size_t bytes = keyspace->latest ? keyspace->latest->own.cap : 0;
    if (bytes > keyspace->latest_bytes) keyspace->grown_bytes += bytes - keyspace->latest_bytes;
    if (keyspace->budget) keyspace->budget->values_bytes += bytes - keyspace->latest_bytes;
    keyspace->latest = next;
    keyspace->latest_bytes = next ? next->own.cap : 0;
}

dkv_value *dkv_keyspace_find(dkv_keyspace *keyspace, uint8_t database, dkv_slice key) {
    const dkv_copy *copy = dkv_keyspace_copy(keyspace, database, key);
    dkv_value *value = copy ? copy->value : NULL;
    if (copy && keyspace->originals) save_original(keyspace, copy);
    if (!copy && keyspace->strays) {
        value = keyspace->strays->find(keyspace->strays, database, key);
        keyspace->work += DKV_WORK_SORT;
    }
    turn_to(keyspace, value);
    return value;
}

bool dkv_keyspace_is_full(dkv_keyspace *keyspace, const dkv_limits *limits) {
    turn_to(keyspace, NULL);
    bool may_be_full = keyspace->grown_bytes > limits->changed_bytes;
    if (!may_be_full || (keyspace->strays && keyspace->strays->n)) return may_be_full;
    keyspace->grown_bytes = 0; /* some of it may be free again */
    for (size_t i = 0; i < keyspace->n; i++) {
        if (keyspace->originals && !keyspace->has_original[i]) continue;
        keyspace->grown_bytes += keyspace->copies[i].value->own.cap;
    }
    keyspace->work += keyspace->n * DKV_WORK_VISIT;
    return keyspace->grown_bytes > limits->changed_bytes;
}
