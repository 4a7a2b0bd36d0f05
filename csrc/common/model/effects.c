#include "model/effects.h"

#include "model/deadlines.h"

static uint32_t or_default(uint32_t value, uint32_t otherwise) {
    return value ? value : otherwise;
}

dkv_timing dkv_timing_or_default(dkv_timing timing) {
    uint32_t forget_ms = or_default(timing.forget_ms, DKV_TIMING_FORGET_MS);
    uint32_t absence_ms = forget_ms < DKV_ABSENCE_NEVER / 2 ? 2 * forget_ms : DKV_ABSENCE_NEVER;
    return (dkv_timing){
        .attempt_ms = or_default(timing.attempt_ms, DKV_TIMING_ATTEMPT_MS),
        .connect_ms = or_default(timing.connect_ms, DKV_TIMING_CONNECT_MS),
        .ping_ms = or_default(timing.ping_ms, DKV_TIMING_PING_MS),
        .silence_ms = or_default(timing.silence_ms, DKV_TIMING_SILENCE_MS),
        .retry_ms = or_default(timing.retry_ms, DKV_TIMING_RETRY_MS),
        .idle_ms = or_default(timing.idle_ms, DKV_TIMING_IDLE_MS),
        .round_ms = or_default(timing.round_ms, DKV_TIMING_ROUND_MS),
        .forget_ms = forget_ms,
        .absence_ms = or_default(timing.absence_ms, absence_ms),
    };
}
