#include "stats/hot_keys.h"

#include "base/hash.h"
#include "base/units.h"

void dkv_hot_keys_age(dkv_hot_keys *hot, int64_t now_ns) {
    int64_t half_life_ns = dkv_ns_of_ms(DKV_HOT_HALF_LIFE_MS);
    if (now_ns < hot->halves_ns) return;
    int64_t times = 1 + (now_ns - hot->halves_ns) / half_life_ns;
    if (times > 63) times = 63;
    hot->halves_ns = now_ns + half_life_ns;
    for (dkv_hot_key *each = hot->all; each < hot->all + DKV_HOT_KEYS; each++) {
        each->rank >>= times;
        each->recent >>= times;
    }
}

void dkv_hot_keys_begin_sample(dkv_hot_keys *hot, int64_t now_ns) {
    hot->weight = hot->gap;
    if (now_ns >= hot->second_ns) {
        hot->second_ns = now_ns + dkv_ns_of_ms(1000);
        hot->in_second = 0;
        hot->weight = 1; /* the skipped requests may be old, and have nothing to do with this one */
        dkv_hot_keys_age(hot, now_ns);
    }
    hot->n_samples++;
    hot->in_second += hot->weight;
    uint32_t stride = 1 + hot->in_second / DKV_HOT_EXACT;
    if (stride > DKV_HOT_STRIDE_MAX) stride = DKV_HOT_STRIDE_MAX;
    hot->skips = (uint32_t)dkv_rand_below(&hot->rand, 2 * stride - 1);
    hot->gap = hot->skips + 1;
}

void dkv_hot_keys_add(dkv_hot_keys *hot, uint8_t database, dkv_slice key, bool writes) {
    if (!key.len || key.len > DKV_SHORT_KEY_MAX || database >= DKV_DATABASES) return;
    uint64_t sum = dkv_checksum(key, hot->secret + database);
    dkv_hot_key *set = &hot->all[sum % (DKV_HOT_KEYS / DKV_HOT_WAYS) * DKV_HOT_WAYS];
    dkv_hot_key *coldest = set;
    for (dkv_hot_key *each = set; each < set + DKV_HOT_WAYS; each++) {
        if (each->sum == sum && each->database == database &&
            dkv_slice_eq(dkv_hot_keys_key(hot, each), key)) {
            if (each->sample == hot->n_samples) return;
            each->sample = hot->n_samples;
            each->rank += hot->weight;
            each->recent += hot->weight;
            each->requests += hot->weight;
            if (writes) each->writes += hot->weight;
            return;
        }
        if (each->rank < coldest->rank) coldest = each;
    }
    /* One sample proves one request. With the weight, each key of an even load would look warm. */
    *coldest = (dkv_hot_key){.number = ++hot->n_admitted,
                             .sum = sum,
                             .rank = coldest->rank + hot->weight,
                             .recent = 1,
                             .requests = 1,
                             .writes = writes,
                             .sample = hot->n_samples,
                             .len = (uint16_t)key.len,
                             .database = database};
    memcpy(hot->bytes[coldest - hot->all], key.data, key.len);
}
