#include "replica/expiry.h"

#include "base/plant.h"
#include "replica/state.h"

/* The replicas end their countdowns in ring order, so that their rounds do not compete. */
#define TURN_MS 100u

bool dkv_replica_time(dkv_replica *replica, const dkv_moment *at, int64_t until_ns, dkv_time *out) {
    bool is_known = dkv_peers_time(replica->options.peers, at, out);
    if (DKV_PLANTED(EXPIRE_ALONE)) out->earliest_ms = out->latest_ms = dkv_moment_machine_ms(at);
    return is_known || at->now_ns >= until_ns;
}

uint64_t dkv_replica_time_when(const dkv_moment *at, dkv_time now, int64_t asked_ns) {
    uint64_t since_ms = (uint64_t)((at->now_ns - asked_ns) / DKV_NS_PER_MS);
    if (DKV_PLANTED(JUDGE_LATE)) since_ms = 0;
    return now.earliest_ms > since_ms ? now.earliest_ms - since_ms : 0;
}

uint64_t dkv_replica_end_to_judge(uint64_t end, bool has_field_ends) {
    return !end && has_field_ends && !DKV_PLANTED(FIELDS_BY_OWN_CLOCK) ? DKV_EXPIRES_MAX_MS : end;
}

bool dkv_replica_has_guessed(dkv_time now, const dkv_field_clock *clock) {
    return now.is_guess && clock->is_used && !DKV_PLANTED(FIELDS_BY_GUESS);
}

life dkv_replica_life(dkv_replica *replica, const dkv_moment *at, int64_t asked_ns,
                      int64_t until_ns, uint64_t expires_ms) {
    dkv_time now;
    if (!expires_ms) return LIVES;
    if (!dkv_replica_time(replica, at, until_ns, &now)) return UNDECIDED;
    bool lives = dkv_replica_time_when(at, now, asked_ns) < dkv_end_ms(expires_ms);
    if (now.is_guess && !(lives && DKV_PLANTED(TRUST_SLOW_CLOCK))) return MAY_HAVE_EXPIRED;
    return lives ? LIVES : EXPIRED;
}

void dkv_replica_tell_end(dkv_replica *replica, const dkv_moment *at, uint64_t end,
                          dkv_reply *reply) {
    dkv_time now;
    if (!end) return;
    dkv_replica_time(replica, at, at->now_ns, &now);
    reply->expires_ms = dkv_end_ms(end);
    reply->ttl_ms = reply->expires_ms > now.earliest_ms ? reply->expires_ms - now.earliest_ms : 1;
    uint64_t whole_ms = dkv_end_ttl_ms(end);
    if (whole_ms && whole_ms < reply->ttl_ms) reply->ttl_ms = whole_ms;
}

uint64_t dkv_replica_end_after(dkv_time now, uint64_t ttl_ms) {
    uint64_t end_ms = now.latest_ms + ttl_ms;
    if (DKV_PLANTED(ROUND_END_DOWN)) end_ms -= end_ms % 1000;
    bool is_sure = now.earliest_ms == now.latest_ms || DKV_PLANTED(NO_COUNTDOWN);
    return is_sure ? end_ms : dkv_end_in_doubt(end_ms, ttl_ms);
}

uint64_t dkv_replica_end_to_keep(const dkv_replica *replica, const dkv_moment *at,
                                 dkv_version version, uint64_t end) {
    if (!end || dkv_end_ttl_ms(end) || DKV_PLANTED(WAIT_FOR_SLOW_CLOCK)) return end;
    bool is_ahead = dkv_hlc_is_ahead(version.hlc, at->wall_ms) && !(version.hlc & DKV_HLC_FAR);
    if (!is_ahead || dkv_peers_has_verdict(replica->options.peers, at)) return end;
    uint64_t written_ms = dkv_hlc_ms(version.hlc);
    uint64_t left_ms = (end > written_ms ? end - written_ms : 0) + 2 * DKV_DRIFT_MAX_MS;
    return left_ms > DKV_TTL_MAX_MS ? end : dkv_end_in_doubt(end, left_ms);
}

void dkv_replica_note_end(dkv_replica *replica, const dkv_moment *at, const dkv_record *record) {
    uint64_t ms =
        dkv_end_ttl_ms(dkv_replica_end_to_keep(replica, at, record->version, record->expires_ms));
    if (!ms || record->database == DKV_DATABASE_RESERVED) return; /* these may live longer */
    if (DKV_PLANTED(SHORT_COUNTDOWN) && ms > 1000) ms = 1000;
    dkv_key_hash hash = dkv_record_hash(record);
    ms += TURN_MS * dkv_placement_own_place(replica->options.placement, hash.token);
    dkv_countdowns_note(&replica->countdowns, hash, record, at->now_ns + dkv_ns_of_ms(ms));
}
