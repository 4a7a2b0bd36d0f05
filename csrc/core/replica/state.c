#include "replica/state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "replica/ages.h"
#include "store/log.h"

void dkv_replica_give_up(dkv_replica *replica) {
    replica->is_given_up = true;
}

/* ---- memory ---- */

int dkv_replica_keep(dkv_replica *replica, dkv_buf *buf, dkv_slice value) {
    replica->kept_bytes -= buf->len;
    buf->len = 0;
    if (replica->kept_bytes + value.len > KEPT_BYTES_MAX) return DKV_ERR_BUSY;
    int err = dkv_buf_append(buf, value);
    replica->kept_bytes += buf->len;
    return err;
}

void dkv_replica_drop(dkv_replica *replica, dkv_buf *buf) {
    replica->kept_bytes -= buf->len;
    dkv_buf_free(buf);
}

/* ---- the own store ---- */

int dkv_replica_write_err(const dkv_replica *replica) {
    if (replica->counts.serves >= DKV_SERVES_MAX) return DKV_ERR_BUSY;
    const dkv_store *store = replica->options.store;
    int err = dkv_store_admits(store, DKV_KIND_VALUE, 0);
    return !err && dkv_store_index_is_full(store) ? DKV_ERR_NO_MEMORY : err;
}

uint8_t dkv_replica_stated_use(const dkv_replica *replica) {
    uint8_t level = replica->options.features->level;
    dkv_use use = dkv_store_first_use(replica->options.store);
    if (use == DKV_USE_READ && !dkv_has(level, DKV_FEATURE_READ_USE)) use = DKV_USE_DELETE;
    return dkv_has(level, DKV_FEATURE_USES) ? (uint8_t)use : 0;
}

void dkv_replica_log_conflict(const dkv_moment *at, dkv_version version) {
    char line[DKV_DETAIL_MAX];
    snprintf(line, sizeof line,
             "two different records have the version %" PRIu64 ".%016" PRIx64
             ": a replica's data is corrupt, or a node has issued the version twice; dkv prefers "
             "neither record, so compare the replicas",
             version.hlc, version.origin);
    dkv_notice_log(at, DKV_LOG_ERROR, "records_contradict", line);
}

dkv_fetched dkv_replica_fetched_entry(const dkv_replica *replica, dkv_key_hash hash,
                                      const dkv_store_entry *entry) {
    return (dkv_fetched){
        .durable = entry->durable && dkv_replica_votes_for(replica, hash.token, entry->version),
        .version_only = entry->kind == DKV_KIND_VALUE,
        .len_bytes = entry->len_bytes,
        .record = {.version = entry->version, .kind = entry->kind},
    };
}

dkv_fetched dkv_replica_fetched_record(const dkv_replica *replica, dkv_key_hash hash,
                                       const dkv_record *record) {
    dkv_store_entry entry = {0};
    bool newest = dkv_store_peek(replica->options.store, hash, &entry) == DKV_OK &&
                  dkv_version_cmp(entry.version, record->version) == 0;
    return (dkv_fetched){
        .durable =
            newest && entry.durable && dkv_replica_votes_for(replica, hash.token, record->version),
        .is_behind = !newest, /* the node may have caught up while its disk was reading */
        .len_bytes = dkv_log_length(record),
        .record = *record,
    };
}

int dkv_replica_apply(dkv_replica *replica, const dkv_moment *at, const dkv_record *record,
                      uint64_t cookie, dkv_store_applied *out) {
    /* The first call follows the start. Until then, clocks within the allowed drift have issued no
     * later version than this. */
    if (!replica->forgotten) {
        replica->forgotten = dkv_hlc_of_ms(at->wall_ms + 2 * DKV_DRIFT_MAX_MS);
    }
    int err = dkv_store_apply(replica->options.store, record, cookie, out);
    bool was_before = record->version.hlc <= replica->forgotten;
    if (!err && out->held == DKV_NOT_HELD && was_before) out->held = DKV_NOT_HELD_SINCE_START;
    if (!err && replica->promises) dkv_promises_check(replica->promises, record->version, out);
    if (!err && replica->expirer) replica->hooks.set_end_timer(replica, out->hash, record);
    if (!err && replica->caches) dkv_ages_note_record(replica, out->hash, record);
    if (!err) dkv_replica_note_end(replica, at, record);
    if (!err) dkv_replica_note_stored(replica, out->hash, out->is_stored ? record : NULL);
    return err;
}

/* ---- versions ---- */

/* The wall clock for a new version. While the time is a guess, versions go on from the newest
 * record of the store, so none comes from a fast clock. This loses nothing, because only keys
 * without other replicas are written then. */
static uint64_t time_to_issue(dkv_replica *replica, const dkv_moment *at, dkv_hlc after) {
    dkv_time now;
    if (dkv_peers_has_verdict(replica->options.peers, at)) return at->wall_ms;
    dkv_peers_time(replica->options.peers, at, &now);
    if (!now.is_guess || DKV_PLANTED(WRITE_BY_OWN_CLOCK)) return at->wall_ms;
    dkv_hlc newest = dkv_store_newest(replica->options.store);
    uint64_t known_ms = dkv_hlc_ms(newest > after ? newest : after);
    return known_ms < at->wall_ms ? known_ms : at->wall_ms;
}

dkv_hlc dkv_replica_issue(dkv_replica *replica, const dkv_moment *at, dkv_hlc after) {
    if (after < replica->options.trust->closed) after = replica->options.trust->closed;
    /* This node may have promised earlier versions before it was started with a slow clock. */
    if (replica->promises && after < replica->promises->before[0]) {
        after = replica->promises->before[0];
    }
    return dkv_clock_issue(&replica->clock, time_to_issue(replica, at, after), after);
}

dkv_version dkv_replica_issue_id(dkv_replica *replica, const dkv_moment *at) {
    return (dkv_version){dkv_replica_issue(replica, at, 0),
                         dkv_store_position(replica->options.store).run};
}

dkv_version dkv_replica_lend(dkv_replica *replica, const dkv_moment *at) {
    return dkv_replica_lend_to(replica, at, 0);
}

dkv_version dkv_replica_lend_to(dkv_replica *replica, const dkv_moment *at, uint64_t borrower) {
    dkv_time time;
    bool is_known = dkv_peers_time(replica->options.peers, at, &time) && !time.is_guess &&
                    time.earliest_ms == time.latest_ms;
    int64_t off_ms = (int64_t)(at->wall_ms - time.earliest_ms);
    if (!is_known || llabs(off_ms) > DKV_DRIFT_MAX_MS) return (dkv_version){0};
    dkv_hlc now = dkv_hlc_bounded(dkv_clock_issue(&replica->clock, at->wall_ms, 0), at->wall_ms);
    return dkv_lender_lend(&replica->lender, now, dkv_store_position(replica->options.store).run,
                           borrower);
}

/* ---- the speed of repairs ---- */

uint64_t dkv_replica_repair_speed(const dkv_replica *replica, int64_t now_ns) {
    uint64_t fixed = replica->options.repair_bytes_per_s;
    return fixed ? fixed : dkv_speed_permitted(&replica->speed, now_ns);
}

uint64_t dkv_replica_stated_speed(const dkv_replica *replica, const dkv_moment *at) {
    return dkv_has(replica->options.features->level, DKV_FEATURE_SPEED)
               ? dkv_speed_own(&replica->speed, at->now_ns)
               : 0;
}
