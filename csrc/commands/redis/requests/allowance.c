#include "redis/requests/allowance.h"

#include <string.h>

#include "base/hash.h"
#include "value/request.h"

#define POP_BYTES 16384u
#define HANDOVER_BYTES 256u
#define SAVED_POPS 4u /* a connection that notes nothing saves no more than this */
#define LASTS_NS 10000000000LL

size_t dkv_allowance_place(const char *address) {
    const char *port = strrchr(address, ':');
    dkv_slice host = {(const uint8_t *)address, port ? (size_t)(port - address) : strlen(address)};
    return dkv_checksum(host, 0) % DKV_ALLOWANCES;
}

static void pay(dkv_payments *payments, int64_t now_ns, uint64_t bytes) {
    if (now_ns >= payments->until_ns || bytes > payments->largest_bytes) {
        payments->largest_bytes = bytes;
    }
    payments->sum_bytes += bytes;
    payments->until_ns = now_ns + LASTS_NS;
}

void dkv_allowance_pay(dkv_allowance *allowance, int64_t now_ns, size_t answer_bytes,
                       bool hands_over) {
    uint64_t twice = 2 * (uint64_t)answer_bytes;
    pay(&allowance->for_notes, now_ns, POP_BYTES + twice);
    if (hands_over) pay(&allowance->for_any, now_ns, HANDOVER_BYTES + twice);
}

static bool spend(const dkv_payments *payments, int64_t now_ns, uint64_t *spent_bytes,
                  size_t bytes) {
    uint64_t left = payments->sum_bytes - *spent_bytes;
    uint64_t most = SAVED_POPS * payments->largest_bytes;
    if (left > most) left = most;
    if (now_ns >= payments->until_ns || bytes > left) return false;
    *spent_bytes = payments->sum_bytes - left + bytes;
    return true;
}

bool dkv_allowance_spend(const dkv_allowance *allowance, int64_t now_ns, dkv_spent *spent,
                         dkv_request *request) {
    dkv_writes writes = dkv_commands_needs(request->commands).room;
    if (request->peer.is_group)
        return writes.effects & 1u << DKV_EFFECT_TAKES; /* it needs no payment */
    dkv_use use = dkv_writes_use(writes, DKV_PAID_NOTHING);
    size_t len = request->commands.len;
    bool may_note = writes.has_script || dkv_writes_use(writes, DKV_PAID_NOTE) != use;
    if (may_note && spend(&allowance->for_notes, now_ns, &spent->on_notes, len)) {
        request->peer.paid = DKV_PAID_NOTE;
    } else if (use < DKV_USE_TAKE && spend(&allowance->for_any, now_ns, &spent->on_any, len)) {
        request->peer.paid = DKV_PAID_ANY;
    }
    return use == DKV_USE_TAKE;
}
