#include "model/settings.h"

static bool names_cache(dkv_slice field, int64_t *database) {
    const size_t len = sizeof DKV_SETTING_CACHE - 1;
    return field.len > len && memcmp(field.data, DKV_SETTING_CACHE, len) == 0 &&
           dkv_slice_is_number((dkv_slice){field.data + len, field.len - len}, database) &&
           *database >= 0 && *database < DKV_DATABASES;
}

const char *dkv_settings_set(dkv_cluster_settings *settings, dkv_slice field, dkv_slice value) {
    int64_t database, bytes;
    if (dkv_slice_eq(field, dkv_slice_of(DKV_SETTING_EVENTS)))
        return dkv_classes_parse(value, &settings->classes);
    if (!names_cache(field, &database)) return "the cluster has no such setting";
    if (!dkv_slice_is_number(value, &bytes) || bytes < 0)
        return "the budget of a cache must be a number of bytes, or 0";
    settings->budget_bytes[database] = (uint64_t)bytes;
    return NULL;
}
