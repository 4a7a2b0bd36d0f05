#include "redis/commands/renewals.h"

#include <stdlib.h>

#include "base/hash.h"
#include "base/plant.h"

#define WAYS 8u /* places that a key can take */

typedef struct dkv_renewal {
    uint64_t key_sum, stamp;
} renewal;

/* The entry of the key, or else the oldest one in its places. */
static renewal *place_of(const dkv_renewals *renewals, uint64_t key_sum) {
    renewal *first = &renewals->all[key_sum % (DKV_RENEWALS_MAX / WAYS) * WAYS], *oldest = first;
    for (renewal *r = first; r < first + WAYS; r++) {
        if (r->key_sum == key_sum) return r;
        if (r->stamp < oldest->stamp) oldest = r;
    }
    return oldest;
}

bool dkv_renewals_admit(dkv_renewals *renewals, const dkv_notification *one) {
    if (!one->stamp || DKV_PLANTED(EXPIRED_AFTER_SET)) return true;
    bool is_set = one->kind == DKV_NOTIFY_SET;
    if (is_set && !renewals->all) renewals->all = calloc(DKV_RENEWALS_MAX, sizeof(renewal));
    if (!renewals->all) return true;
    uint64_t key_sum = dkv_checksum(one->key, one->database);
    renewal *r = place_of(renewals, key_sum);
    bool is_later = r->key_sum != key_sum || one->stamp > r->stamp;
    if (is_set && is_later) *r = (renewal){key_sum, one->stamp};
    return is_set || is_later;
}

void dkv_renewals_free(dkv_renewals *renewals) {
    free(renewals->all);
    renewals->all = NULL;
}
