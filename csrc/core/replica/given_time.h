/* The answers to TIME. Scripts use them as names, so a node gives each microsecond only once.
 *
 * The milliseconds are those of the cluster. The microseconds come from the monotonic clock, so
 * that two nodes seldom give the same time. If the cluster's time goes back by more than a second,
 * these times follow it. Otherwise a clock that was far ahead for a moment would stop them. */
#ifndef DKV_REPLICA_GIVEN_TIME_H
#define DKV_REPLICA_GIVEN_TIME_H

#include "replica/state.h"

/* The first time that is free, in microseconds since 1970. `now_ms`: the time of the cluster. */
uint64_t dkv_given_time_next_us(const dkv_replica *replica, int64_t now_ns, uint64_t now_ms);

/* Notes that `n` times were given, from the result of dkv_given_time_next_us on. */
void dkv_given_time_take(dkv_replica *replica, uint64_t first_us, uint64_t n);

#endif
