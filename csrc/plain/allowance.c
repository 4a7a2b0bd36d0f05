#include "plain/allowance.h"

#include <string.h>

#include "base/hash.h"

#define POP_BYTES 16384u
#define SAVED_POPS 4u /* a connection that notes nothing saves no more than this */
#define LASTS_NS 10000000000LL

size_t dkv_allowance_place(const char *address) {
    const char *port = strrchr(address, ':');
    dkv_slice host = {(const uint8_t *)address, port ? (size_t)(port - address) : strlen(address)};
    return dkv_checksum(host, 0) % DKV_ALLOWANCES;
}

static uint64_t price_of(size_t answer_bytes) {
    return POP_BYTES + 2 * (uint64_t)answer_bytes;
}

void dkv_allowance_pay(dkv_allowance *allowance, int64_t now_ns, size_t answer_bytes) {
    if (now_ns >= allowance->until_ns || answer_bytes > allowance->largest_bytes) {
        allowance->largest_bytes = answer_bytes;
    }
    allowance->paid_bytes += price_of(answer_bytes);
    allowance->until_ns = now_ns + LASTS_NS;
}

bool dkv_allowance_spend(const dkv_allowance *allowance, int64_t now_ns, uint64_t *spent_bytes,
                         size_t note_bytes) {
    uint64_t left = allowance->paid_bytes - *spent_bytes;
    uint64_t most = SAVED_POPS * price_of(allowance->largest_bytes);
    if (left > most) left = most;
    if (now_ns >= allowance->until_ns || note_bytes > left) return false;
    *spent_bytes = allowance->paid_bytes - left + note_bytes;
    return true;
}
