#include "replica/lender.h"

#include "base/hash.h"
#include "model/request.h"

/* A hash, because the own origin has no bits left for a number. */
static uint64_t origin_of(uint64_t own, uint32_t number) {
    uint8_t bytes[4];
    dkv_put_le32(bytes, number);
    return dkv_checksum((dkv_slice){bytes, sizeof bytes}, own) | 1; /* not 0 */
}

uint64_t dkv_lender_origin(uint64_t origin) {
    return origin_of(origin, DKV_LENT_MAX);
}

/* DKV_LENT_MAX if there is none. */
static uint32_t find_origin(const dkv_lender *lender, dkv_hlc now, uint64_t borrower) {
    for (uint32_t i = 0; borrower && i < DKV_LENT_MAX; i++) {
        bool is_later = now + dkv_hlc_of_ms(DKV_LENT_MS) >= lender->until[i];
        if (lender->borrowers[i] == borrower && is_later) return i;
    }
    uint32_t i = 0;
    while (i < DKV_LENT_MAX && lender->until[i] >= now) i++;
    return i;
}

dkv_version dkv_lender_lend(dkv_lender *lender, dkv_hlc now, uint64_t origin, uint64_t borrower) {
    uint32_t i = find_origin(lender, now, borrower);
    if (i == DKV_LENT_MAX) return (dkv_version){0};
    lender->until[i] = now + dkv_hlc_of_ms(DKV_LENT_MS);
    lender->borrowers[i] = borrower;
    return (dkv_version){now, origin_of(origin, i)};
}
