#include "coordinator/request/lanes.h"

#include <assert.h>
#include <stdlib.h>

#include "base/grow.h"
#include "base/hash.h"
#include "base/plant.h"

#define MARK UINT64_C(0xFFFE500000000000) /* the first 20 bits of the origin of a lane */
#define REST UINT64_C(0x00000FFFFFFFFFFF)

typedef struct dkv_lane {
    uint32_t users;
    uint32_t next_free;
} dkv_lane;

/* The lane that was freed last, so that few of them have receipts. */
static uint32_t take(dkv_lanes *lanes) {
    uint32_t lane = lanes->first_free;
    if (lane) {
        lanes->first_free = lanes->all[lane - 1].next_free;
    } else {
        dkv_lane *grown = dkv_grow(lanes->all, lanes->n, &lanes->cap, sizeof *grown);
        if (!grown) return 0;
        lanes->all = grown;
        lane = (uint32_t)++lanes->n;
    }
    lanes->all[lane - 1] = (dkv_lane){.users = 1};
    return lane;
}

dkv_version dkv_lanes_ticket(dkv_lanes *lanes, uint32_t *lane, dkv_version id) {
    if (!*lane) *lane = take(lanes);
    if (!*lane || !id.hlc || DKV_PLANTED(TICKET_WITHOUT_LANE)) return id;
    if (id.hlc <= lanes->latest) lanes->retired += lanes->n;
    lanes->latest = id.hlc;
    uint64_t first = dkv_checksum(dkv_slice_of("lanes"), id.origin);
    return (dkv_version){id.hlc, MARK | ((first + lanes->retired + *lane) & REST)};
}

void dkv_lanes_hold(dkv_lanes *lanes, uint32_t lane) {
    if (lane) lanes->all[lane - 1].users++;
}

void dkv_lanes_release(dkv_lanes *lanes, uint32_t lane) {
    if (!lane) return;
    dkv_lane *released = &lanes->all[lane - 1];
    assert(released->users);
    if (--released->users) return;
    released->next_free = lanes->first_free;
    lanes->first_free = lane;
}

bool dkv_ticket_has_lane(dkv_version ticket) {
    return (ticket.origin & ~REST) == MARK;
}

void dkv_lanes_free(dkv_lanes *lanes) {
    free(lanes->all);
}
