#include "heal/horizon.h"

#include "base/err.h"
#include "base/plant.h"
#include "heal/internal.h"
#include "replica/ages.h"

dkv_late dkv_horizon_late(const dkv_replica *replica, uint64_t token) {
    const dkv_trust *trust = replica->options.trust;
    if (!trust->closed) return DKV_LATE_NOT;
    return dkv_trust_proves_absence(trust, token) ? DKV_LATE_CONFIRMED : DKV_LATE_UNSURE;
}

bool dkv_horizon_vouches(const dkv_replica *replica, dkv_key_hash hash, const dkv_record *record) {
    dkv_version version = record->version;
    dkv_store_entry entry;
    if (!dkv_trust_proves_absence(replica->options.trust, hash.token)) return false;
    if (!dkv_horizon_is_old(replica, hash.token, version) || record->kind != DKV_KIND_VALUE ||
        dkv_horizon_has_ended(replica, hash.token, version, record->expires_ms) ||
        DKV_PLANTED(VOUCH_FOR_ERASED))
        return true;
    return !dkv_store_peek(replica->options.store, hash, &entry) &&
           dkv_version_cmp(entry.version, dkv_version_of_erasure(version));
}

dkv_verdict dkv_horizon_judge(const dkv_replica *replica, dkv_key_hash hash,
                              const dkv_record *record, dkv_late late) {
    dkv_store_entry entry;
    if (!dkv_horizon_is_old(replica, hash.token, record->version)) return DKV_TAKE;
    if (!dkv_store_peek(replica->options.store, hash, &entry)) return DKV_TAKE;
    if (record->kind == DKV_KIND_TOMBSTONE) return DKV_NEEDLESS;
    if (dkv_horizon_has_ended(replica, hash.token, record->version, record->expires_ms))
        return DKV_FORGET;
    if (late == DKV_LATE_CONFIRMED || DKV_PLANTED(TAKE_FORGOTTEN)) return DKV_TAKE;
    if (DKV_PLANTED(TAKE_LEFT_LOCKS) && dkv_type_is_unfinished(record->type)) return DKV_TAKE;
    const dkv_trust *trust = replica->options.trust;
    if (dkv_trust_proves_absence(trust, hash.token)) return DKV_FORGET;
    int64_t share = dkv_shares_find(trust->shares, hash.token);
    bool may_know = share >= 0 && trust->states[share] == DKV_SHARE_IN_SYNC;
    return may_know ? DKV_ASK_LATER : DKV_TAKE_ALSO;
}

/* Each read of the settings writes them back to a replica that has them without a vote. If that
 * counted as a stored record, it would cause the next read (node/settings.h, rule 1). */
static bool echoes_settings(const dkv_record *record, const dkv_store_applied *applied) {
    return applied->is_same && applied->held == DKV_PROMISED &&
           record->database == DKV_DATABASE_RESERVED &&
           dkv_slice_eq(record->key, dkv_slice_of(DKV_SETTINGS_KEY)) && !DKV_PLANTED(ECHO_SETTINGS);
}

int dkv_horizon_apply(dkv_replica *replica, const dkv_record *record, dkv_late late,
                      uint64_t cookie, dkv_verdict *verdict, dkv_store_applied *out) {
    dkv_key_hash hash = dkv_record_hash(record);
    *verdict = dkv_horizon_judge(replica, hash, record, late);
    *out = (dkv_store_applied){.hash = hash};
    if (*verdict == DKV_FORGET) {
        out->held = DKV_FORGOTTEN;
        out->newer = (dkv_version){dkv_horizon_at(replica, hash.token), 0};
    }
    if (*verdict == DKV_ASK_LATER) return DKV_ERR_BUSY;
    if (!dkv_verdict_takes(*verdict)) return DKV_OK;
    dkv_record ahead;
    if (DKV_PLANTED(DELETE_AHEAD) && record->kind == DKV_KIND_TOMBSTONE) {
        ahead = *record;
        ahead.version.hlc |= dkv_hlc_of_ms(256);
        record = &ahead;
    }
    int err = dkv_store_apply(replica->options.store, record, cookie, out);
    if (!err && replica->expirer && !DKV_PLANTED(NO_TIMER_FOR_REPAIR))
        replica->hooks.set_end_timer(replica, hash, record);
    if (!err && replica->caches) dkv_ages_note_record(replica, hash, record);
    if (!err && replica->promises) dkv_promises_check(replica->promises, record->version, out);
    bool is_silent =
        DKV_PLANTED(SILENT_REPAIR) || (DKV_PLANTED(REPORT_NO_REPAIR) && replica->feeds);
    if (!err && !is_silent && !echoes_settings(record, out))
        dkv_replica_note_stored(replica, hash, out->is_stored ? record : NULL);
    if (!err && *verdict == DKV_TAKE_ALSO) {
        dkv_trust_mark_lost(replica->options.trust, hash.token);
        dkv_heal_doubt(replica->heal, hash.token);
    }
    return err;
}

bool dkv_horizon_is_closed(const dkv_replica *replica, dkv_key_hash hash, dkv_version version) {
    dkv_store_entry entry;
    if (version.hlc > replica->options.trust->closed) return false;
    return dkv_store_peek(replica->options.store, hash, &entry) ||
           dkv_version_cmp(entry.version, version) < 0;
}

dkv_version dkv_horizon_renew(dkv_replica *replica) {
    dkv_hlc closed = replica->options.trust->closed & ~DKV_HLC_FLAGS;
    if (replica->heal->renewed < closed) replica->heal->renewed = closed;
    replica->heal->renewed += DKV_HLC_FLAGS + 1;
    return (dkv_version){replica->heal->renewed,
                         dkv_lender_origin(dkv_store_position(replica->options.store).run)};
}

dkv_record dkv_horizon_tombstone(const dkv_record *forgotten) {
    dkv_version version = dkv_version_of_erasure(forgotten->version);
    return (dkv_record){.database = forgotten->database,
                        .key = forgotten->key,
                        .version = version,
                        .kind = DKV_KIND_TOMBSTONE};
}
