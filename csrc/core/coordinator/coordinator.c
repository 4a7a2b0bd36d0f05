#include "coordinator/coordinator.h"

#include <stdlib.h>

#include "base/err.h"
#include "coordinator/lease/leases.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/bundle.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/parking.h"
#include "coordinator/write/internal.h"

/* ---- life ---- */

int dkv_coordinator_new(dkv_replica *replica) {
    replica->coordinator = calloc(1, sizeof *replica->coordinator);
    if (!replica->coordinator) return DKV_ERR_NO_MEMORY;
    dkv_hidden_init(replica);
    return dkv_coordinator_adopt(replica);
}

void dkv_coordinator_del(dkv_replica *replica) {
    dkv_coordinator *self = replica->coordinator;
    if (!self) return;
    dkv_leases_drop(replica);
    dkv_map_free(&self->current_rounds);
    dkv_map_free(&self->bundled);
    dkv_map_free(&self->batches);
    dkv_map_free(&self->gathered);
    dkv_map_free(&self->blocked);
    dkv_map_free(&self->parked);
    dkv_map_free(&self->leaders);
    dkv_map_free(&self->vigils);
    dkv_origins_free(&self->relayed);
    dkv_journal_free(&self->journal);
    dkv_hidden_free(&self->recall);
    dkv_shown_free(&self->shown);
    dkv_lanes_free(&self->lanes);
    dkv_unchanged_free(&self->unchanged);
    free(self->settled);
    free(self->grants.to);
    free(self->restart.peers);
    free(self);
    replica->coordinator = NULL;
}

void dkv_replica_ready(dkv_replica *replica, const dkv_moment *at) {
    if (!replica->ready) dkv_grants_begin(replica, at);
    if (!replica->ready) dkv_hidden_begin(replica, at);
    replica->ready = true;
    for (request *r = replica->coordinator->requests, *next; r; r = next) {
        next = r->next;
        if (r->is_write && r->phase == WRITE_STARTING) {
            dkv_write_begin(replica, at, (write_request *)r);
        }
    }
}

void dkv_coordinator_stop(dkv_replica *replica, const dkv_moment *at) {
    for (request *r = replica->coordinator->requests, *next; r; r = next) {
        next = r->next;
        if (r->is_write) dkv_write_stop(replica, at, (write_request *)r);
    }
}

dkv_leave_phase dkv_replica_leave_phase(const dkv_replica *replica) {
    return replica->coordinator->restart.phase;
}

/* ---- changes of the cluster ---- */

int dkv_coordinator_adopt(dkv_replica *replica) {
    dkv_leases_drop(replica);
    int err = dkv_restart_grow(replica);
    return err ? err : dkv_grants_adopt(replica);
}

void dkv_coordinator_settle(dkv_replica *replica) {
    replica->coordinator->grants.has_settled = true;
}

/* Whether all requests of the list began with the current placement. */
static bool are_current(const dkv_replica *replica, const request *r) {
    while (r && r->placement == replica->options.placement) r = r->next;
    return !r;
}

bool dkv_replica_is_drained(const dkv_replica *replica) {
    if (replica->coordinator->recall.panel.earlier_holds && !DKV_PLANTED(SETTLE_IN_DOUBT))
        return false;
    return are_current(replica, replica->coordinator->requests) &&
           are_current(replica, replica->coordinator->rounds) &&
           (are_current(replica, replica->coordinator->bundles) || DKV_PLANTED(BUNDLE_PAST_MAP));
}

/* ---- peers ---- */

/* Goes on with the updates that have waited for this peer's rounds to end (restart.h, rule 6). */
static void resume_updates(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    for (request *r = replica->coordinator->requests, *next; r; r = next) {
        next = r->next; /* the call may end this request, but no other one */
        bool waits = r->is_write && r->phase == WRITE_STARTING;
        if (waits && ((write_request *)r)->update && dkv_replica_place(r, peer) >= 0) {
            dkv_write_begin(replica, at, (write_request *)r);
        }
    }
}

bool dkv_coordinator_message(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                             uint16_t peer, const dkv_message *message) {
    switch (message->kind) {
    case DKV_MSG_APPLY: dkv_serve_apply(replica, at, link, peer, message); break;
    case DKV_MSG_BUNDLE: dkv_bundle_serve(replica, at, link, peer, message); break;
    case DKV_MSG_FETCH: dkv_serve_fetch(replica, at, link, peer, message); break;
    case DKV_MSG_SUMS: dkv_serve_sums(replica, at, link, message); break;
    case DKV_MSG_LIST: dkv_serve_list(replica, at, link, message); break;
    case DKV_MSG_CANCEL:
        if (message->cancel.is_pop) {
            dkv_parked_cancel(replica, at, (reply_to){.link = link, .id = message->id});
        } else {
            dkv_serve_cancel(replica, link, message);
        }
        break;
    case DKV_MSG_TRACE: dkv_doubt_serve(replica, at, link, message); break;
    case DKV_MSG_LEASE:
    case DKV_MSG_REVOKE_REPLY: dkv_grants_message(replica, at, link, peer, message); break;
    case DKV_MSG_LEASE_REPLY:
    case DKV_MSG_REVOKE: dkv_leases_message(replica, at, link, peer, message); break;
    case DKV_MSG_LEAVING:
        dkv_grants_message(replica, at, link, peer, message);
        dkv_restart_message(replica, at, link, peer, message);
        break;
    case DKV_MSG_LEAVING_REPLY:
    case DKV_MSG_RETURNED: dkv_restart_message(replica, at, link, peer, message); break;
    case DKV_MSG_RETURNED_REPLY:
        dkv_restart_message(replica, at, link, peer, message);
        resume_updates(replica, at, peer);
        break;
    default: return false;
    }
    return true;
}

void dkv_coordinator_peer_avoided(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    for (request *r = replica->coordinator->requests; r; r = r->next) {
        int i = dkv_replica_place(r, peer);
        if (i < 0 || !r->is_write) continue;
        if (r->phase == WRITE_FORWARDED)
            dkv_leave_note_avoided(replica, at, (write_request *)r, peer);
        if (r->phase == WRITE_STARTING && r->progress[i] == CONNECTING)
            dkv_replica_set_timer(replica, r, at->now_ns);
    }
}

void dkv_coordinator_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_hidden_peer_changed(replica, at, peer);
    dkv_restart_peer_changed(replica, peer);
    dkv_grants_peer_changed(replica, at, peer);
    for (request *r = replica->coordinator->requests, *next; r; r = next) {
        next = r->next; /* the call may end this request, but no other one */
        if (dkv_replica_place(r, peer) < 0) continue;
        if (r->is_write) {
            dkv_write_peer_changed(replica, at, (write_request *)r, peer);
        } else {
            dkv_read_peer_changed(replica, at, (read_request *)r, peer);
        }
    }
    dkv_rounds_peer_changed(replica, at, peer);
    dkv_bundles_peer_changed(replica, at, peer);
}
