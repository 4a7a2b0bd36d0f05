#include "coordinator/outcome/receipts.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/plant.h"
#include "coordinator/request/lanes.h"

#define OVERHEAD_BYTES (sizeof(dkv_receipt) + 64u) /* with the allocator and the map */

/* Tickets whose keys collide behave like those of one lane, which is safe. */
static uint64_t key_of(dkv_version ticket) {
    uint8_t bytes[16];
    if (dkv_ticket_has_lane(ticket)) ticket.hlc = 0;
    dkv_put_version(bytes, ticket);
    return dkv_checksum((dkv_slice){bytes, sizeof bytes}, 0);
}

static void take_out(dkv_receipts *receipts, const dkv_receipt *r) {
    *(r == receipts->oldest ? &receipts->oldest : &r->older->newer) = r->newer;
    *(r == receipts->newest ? &receipts->newest : &r->newer->older) = r->older;
}

static void put_last(dkv_receipts *receipts, dkv_receipt *r, uint64_t round) {
    r->round = round;
    r->older = receipts->newest;
    r->newer = NULL;
    *(r->older ? &r->older->newer : &receipts->oldest) = r;
    receipts->newest = r;
}

static void free_with_earlier(dkv_receipts *receipts, dkv_receipt *r) {
    for (dkv_receipt *earlier; r; r = earlier) {
        earlier = r->earlier;
        receipts->bytes -= OVERHEAD_BYTES + r->len;
        free(r);
    }
}

int dkv_receipts_add(dkv_receipts *receipts, uint64_t round, uint64_t round_id, dkv_version ticket,
                     dkv_slice result) {
    uint64_t key = key_of(ticket);
    dkv_receipt *known = dkv_map_get(&receipts->latest, key);
    int order = known ? dkv_version_cmp(ticket, known->ticket) : 1;
    if (order < 0) { /* overtaken. For rule 3, the later ticket stays as long as this one would */
        take_out(receipts, known);
        put_last(receipts, known, round);
        return DKV_OK;
    }
    dkv_receipt *r = malloc(sizeof *r + result.len);
    if (!r || dkv_map_set(&receipts->latest, key, r)) {
        free(r);
        return DKV_ERR_NO_MEMORY;
    }
    *r = (dkv_receipt){
        .earlier = order ? NULL : known, .round_id = round_id, .ticket = ticket, .len = result.len};
    if (result.len) memcpy(r->result, result.data, result.len);
    receipts->bytes += OVERHEAD_BYTES + r->len;
    if (known) take_out(receipts, known);
    put_last(receipts, r, round);
    if (order) free_with_earlier(receipts, known);
    return DKV_OK;
}

void dkv_receipts_trim(dkv_receipts *receipts, size_t max_bytes, uint64_t first_round) {
    for (dkv_receipt *r; (r = receipts->oldest);) {
        if (receipts->bytes <= max_bytes && r->round >= first_round) return;
        if (!DKV_PLANTED(FORGOTTEN_IS_ABSENT)) receipts->complete_from = r->round + 1;
        dkv_map_remove(&receipts->latest, key_of(r->ticket));
        take_out(receipts, r);
        free_with_earlier(receipts, r);
    }
}

const dkv_receipt *dkv_receipts_find(const dkv_receipts *receipts, dkv_version ticket,
                                     uint64_t *complete_from) {
    const dkv_receipt *r = dkv_map_get(&receipts->latest, key_of(ticket));
    int order = r ? dkv_version_cmp(ticket, r->ticket) : 1;
    *complete_from = order < 0 ? UINT64_MAX : receipts->complete_from;
    return order ? NULL : r;
}

void dkv_receipts_free(dkv_receipts *receipts) {
    dkv_receipts_trim(receipts, 0, UINT64_MAX);
    dkv_map_free(&receipts->latest);
}
