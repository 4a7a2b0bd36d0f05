/* Frees a disk that is full of expired values.
 *
 * Stores forget an expired value when the horizon has passed its end (heal/horizon.h). But the
 * horizon waits until the replicas have compared their records, and a node with a full disk cannot
 * take the values that it has missed. So the disk would stay full, and clients cannot even list the
 * keys that they would have to delete.
 *
 * Therefore a node with a full disk reads its records in a pass, if some of them should have been
 * forgotten by now. It lets a majority delete each such key on the condition that the key is
 * absent. Then merge frees the value's space. The pass goes on when the disk has room again,
 * because healing soon fills it with the missed values.
 *
 * Any replica may have a newer write at level ONE, so the round waits for all (round/update.c).
 * Limit: the deletion replaces that write if its replicas fail, or answer too late. */
#include "base/err.h"
#include "base/plant.h"
#include "coordinator/cleanup/pass.h"
#include "coordinator/internal.h"

/* The horizon has usually passed this time. */
static uint64_t overdue_ms(const dkv_replica *replica, const dkv_moment *at) {
    uint64_t age_ms = 2 * (uint64_t)replica->options.timing.forget_ms;
    return at->wall_ms > age_ms ? at->wall_ms - age_ms : 0;
}

static bool delete_overdue(dkv_replica *replica, const dkv_moment *at, const dkv_record *record) {
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    if (!end_ms || end_ms > overdue_ms(replica, at)) return false;
    dkv_condition condition = DKV_PLANTED(RECLAIM_BLINDLY) ? DKV_IF_ANY : DKV_IF_ABSENT;
    dkv_coordinator_delete_ended(replica, at, record, condition);
    return true;
}

/* The next pass meets the records that this one could not read. */
static void end(dkv_replica *replica, const dkv_moment *at, const dkv_pass *pass) {
    uint32_t rest_ms = pass->was_of_use ? 0 : replica->options.timing.forget_ms;
    replica->coordinator->reclaims_ns = at->now_ns + dkv_ns_of_ms(rest_ms);
}

static const dkv_pass_kind pass_kind = {.pause_ms = 10, .met = delete_overdue, .ended = end};

void dkv_replica_reclaim(dkv_replica *replica, const dkv_moment *at) {
    if (at->now_ns < replica->coordinator->reclaims_ns) return;
    if (dkv_store_admits(replica->options.store, DKV_KIND_VALUE, 0) != DKV_ERR_NO_SPACE) return;
    if (!dkv_store_has_expired(replica->options.store, overdue_ms(replica, at))) return;
    if (DKV_PLANTED(AWAIT_HORIZON)) return;
    if (!dkv_pass_begin(replica, at, &pass_kind)) replica->coordinator->reclaims_ns = INT64_MAX;
}
