/* The part of value/keyspace.h that commands use themselves. */
#include "value/call.h"
#include "value/keyspace.h"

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

dkv_value *dkv_keyspace_find(dkv_keyspace *keyspace, uint8_t database, dkv_slice key) {
    for (const dkv_copy *copy = keyspace->copies; copy < keyspace->copies + keyspace->n; copy++) {
        keyspace->work += DKV_WORK_VISIT + key.len / 64;
        if (copy->database == database && dkv_slice_eq(copy->key, key)) return copy->value;
    }
    return NULL;
}

bool dkv_keyspace_is_full(const dkv_keyspace *keyspace) {
    size_t bytes = 0;
    for (size_t i = 0; i < keyspace->n; i++) bytes += keyspace->copies[i].value->own.cap;
    return bytes > DKV_KEYSPACE_MEMORY_MAX;
}
