#include "coordinator/edit/offer_checks.h"

#include "coordinator/request/meeting.h"
#include "heal/horizon.h"

#define CHECK_BYTES 40u

int dkv_checks_add(dkv_buf *checks, dkv_key_hash hash, dkv_version version, dkv_hlc since) {
    uint8_t check[CHECK_BYTES];
    dkv_put_le64(check, hash.token);
    dkv_put_le64(check + 8, hash.tag);
    dkv_put_version(check + 16, version);
    dkv_put_le64(check + 32, since);
    return dkv_buf_append(checks, (dkv_slice){check, sizeof check});
}

bool dkv_checks_hold(const dkv_replica *replica, uint64_t token, dkv_slice checks) {
    uint64_t set = checks.len ? dkv_set_at(replica, token) : 0;
    if (checks.len % CHECK_BYTES) return false;
    for (size_t i = 0; i < checks.len; i += CHECK_BYTES) {
        const uint8_t *check = checks.data + i;
        dkv_key_hash hash = {dkv_le64(check), dkv_le64(check + 8)};
        dkv_store_entry stored = {0};
        dkv_store_peek(replica->options.store, hash, &stored);
        if (dkv_set_at(replica, hash.token) != set ||
            !dkv_trust_proves_absence(replica->options.trust, hash.token) ||
            dkv_version_cmp(stored.version, dkv_version_at(check + 16)) > 0 ||
            dkv_horizon_at(replica, hash.token) > dkv_le64(check + 32)) {
            return false;
        }
    }
    return true;
}
