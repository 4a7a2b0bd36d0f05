#include "model/report.h"

#include <string.h>

int dkv_key_names_add(dkv_buf *names, dkv_key_name name) {
    uint8_t head[DKV_KEY_NAME_HEAD] = {name.database};
    dkv_put_le16(head + 1, (uint16_t)name.key.len);
    int err = dkv_buf_reserve(names, sizeof head + name.key.len);
    if (!err) err = dkv_buf_append(names, (dkv_slice){head, sizeof head});
    return err ? err : dkv_buf_append(names, name.key);
}

bool dkv_key_names_next(dkv_slice *names, dkv_key_name *out) {
    if (names->len < DKV_KEY_NAME_HEAD || names->data[0] >= DKV_DATABASES) return false;
    size_t len = dkv_le16(names->data + 1), left = names->len - DKV_KEY_NAME_HEAD;
    if (len > left || len > DKV_KEY_MAX) return false;
    *out =
        (dkv_key_name){.database = names->data[0], .key = {names->data + DKV_KEY_NAME_HEAD, len}};
    *names = (dkv_slice){out->key.data + len, left - len};
    return true;
}

bool dkv_stem_covers(const dkv_stem *stem, dkv_slice key) {
    return stem->is_set && key.len >= stem->len &&
           dkv_slice_eq((dkv_slice){key.data, stem->len}, dkv_stem_slice(stem));
}

bool dkv_stem_widen(dkv_stem *stem, dkv_slice prefix) {
    if (dkv_stem_covers(stem, prefix)) return false;
    if (!stem->is_set) {
        stem->is_set = true;
        stem->len = (uint8_t)(prefix.len < DKV_STEM_MAX ? prefix.len : DKV_STEM_MAX);
        if (stem->len) memcpy(stem->bytes, prefix.data, stem->len);
    }
    while (!dkv_stem_covers(stem, prefix)) stem->len--;
    return true;
}
