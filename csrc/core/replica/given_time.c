#include "replica/given_time.h"

#include "base/plant.h"

#define AHEAD_MAX_US 1000000u

uint64_t dkv_given_time_next_us(const dkv_replica *replica, int64_t now_ns, uint64_t now_ms) {
    uint64_t now_us = now_ms * 1000 + (uint64_t)now_ns / 1000 % 1000;
    uint64_t free_us = replica->free_time_us;
    return free_us > now_us && free_us - now_us <= AHEAD_MAX_US ? free_us : now_us;
}

void dkv_given_time_take(dkv_replica *replica, uint64_t first_us, uint64_t n) {
    if (n && !DKV_PLANTED(SHARE_TIME)) replica->free_time_us = first_us + n;
}
