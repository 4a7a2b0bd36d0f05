/* Whether a replica can take a write, as far as this node knows before it sends the record. What a
 * full one takes depends on the write's use (model/use.h). */
#include "base/err.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/relay.h"
#include "coordinator/request/restart.h"
#include "model/deadlines.h"

#define ROOM_POLL_MS 10u
#define RESEND_MS 100u
#define FREES_MS 1000u    /* for so long after a pop, REGISTER expects that room will come */
#define DELETES_MS 60000u /* and DELETE after a deletion that a full disk has admitted */

dkv_kind dkv_write_record_kind(const write_request *w) {
    bool has_value = w->update ? w->update->needs_space : w->r.op == DKV_OP_PUT;
    return has_value ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
}

static bool meets_full_disk(const dkv_replica *replica, const write_request *w) {
    for (unsigned i = 0; i < w->r.n; i++) {
        dkv_use first = dkv_replica_is_own(&w->r, i)
                            ? dkv_store_first_use(replica->options.store)
                            : dkv_peers_first_use(replica->options.peers, w->r.list[i]);
        if (first > DKV_USE_ADD) return true;
    }
    return false;
}

/* Such a round writes only if the replicas differ. */
static bool only_reads(const write_request *w) {
    return w->update && (!dkv_op_writes(w->r.op) || w->update->use == DKV_USE_READ) &&
           !DKV_PLANTED(READ_NEEDS_ROOM);
}

static dkv_use use_of(const dkv_replica *replica, const write_request *w) {
    if (dkv_write_record_kind(w) == DKV_KIND_TOMBSTONE)
        return only_reads(w) ? DKV_USE_READ : DKV_USE_DELETE;
    return w->update ? dkv_replica_granted_use(replica, w->update->use) : DKV_USE_ADD;
}

int dkv_write_expected_err(const dkv_replica *replica, const write_request *w, unsigned i) {
    const dkv_store *store = replica->options.store;
    dkv_use use = use_of(replica, w);
    bool is_own = dkv_replica_is_own(&w->r, i);
    int err = is_own ? dkv_store_admits_use(store, use, w->r.key.len + w->asked.value.len)
                     : dkv_peers_write_err(replica->options.peers, w->r.list[i]);
    if (!is_own && err == DKV_ERR_NO_SPACE &&
        use >= dkv_peers_first_use(replica->options.peers, w->r.list[i])) {
        err = DKV_OK;
    }
    /* A pop needs no new key, but the note of its job may. */
    bool is_too_full = use == DKV_USE_TAKE && !dkv_store_has_reserve(store, DKV_RESERVE_TAKE) &&
                       !DKV_PLANTED(POP_WITHOUT_ROOM);
    if (is_too_full && (!err || err == DKV_ERR_NO_MEMORY)) return DKV_ERR_NO_MEMORY;
    if (is_own) return err ? err : dkv_store_admits_key(store, w->r.hash);
    /* A full index has the same keys as this store, and takes changes of them. */
    dkv_store_entry known;
    return err == DKV_ERR_NO_MEMORY && !dkv_store_peek(store, w->r.hash, &known) ? DKV_OK : err;
}

/* A full index must not keep a transaction from being aborted, nor refuse a command that deletes an
 * absent key, which stores nothing. Decisions and receipts may use the reserve; this node's own one
 * stands for those of the other replicas. */
static bool passes_full_index(const dkv_replica *replica, const write_request *w) {
    if (!w->update) return false;
    if (!w->update->needs_space) return w->update->step || w->r.op == DKV_OP_COMMAND;
    dkv_use use = use_of(replica, w);
    if (w->r.database != DKV_DATABASE_RESERVED) {
        return dkv_store_index_admits_use(replica->options.store, use);
    }
    return !DKV_PLANTED(REFUSE_DECISION) &&
           dkv_store_has_reserve(replica->options.store, dkv_reserve_of(use));
}

/* Whether the write does without replica `i`, instead of waiting for its link. */
static bool is_spared(const dkv_replica *replica, const dkv_moment *at, const write_request *w,
                      unsigned i) {
    return (w->update || w->asked.awaits_all || w->asked.peer.awaits_briefly ||
            w->asked.ticket.hlc) &&
           w->r.level != DKV_LEVEL_ALL &&
           dkv_peers_is_suspected(replica->options.peers, at, w->r.list[i]) &&
           dkv_request_can_avoid(replica, at, &w->r);
}

progress dkv_write_check_replica(dkv_replica *replica, const dkv_moment *at, write_request *w,
                                 unsigned i) {
    if (!dkv_replica_is_own(&w->r, i)) {
        dkv_reach reach = dkv_restart_want(replica, at, w->r.list[i]);
        if (reach == DKV_REACH_DOWN) return FAILED;
        if (reach != DKV_REACH_UP) return is_spared(replica, at, w, i) ? FAILED : CONNECTING;
    }
    int err = dkv_write_expected_err(replica, w, i);
    if (err == DKV_ERR_NO_MEMORY && passes_full_index(replica, w)) err = DKV_OK;
    if (err) w->replica_err = err;
    return err ? FAILED : NOT_ASKED;
}

bool dkv_write_meets_full_store(const dkv_replica *replica, const write_request *w) {
    for (unsigned i = 0; i < w->r.n; i++) {
        int err = dkv_replica_is_own(&w->r, i)
                      ? dkv_replica_write_err(replica)
                      : dkv_peers_write_err(replica->options.peers, w->r.list[i]);
        if (err) return true; /* BUSY may hide a full index */
    }
    return false;
}

/* Whether merge or sweeps will probably make the room that the write lacks. */
static bool expects_room(const dkv_coordinator *self, const dkv_moment *at, const write_request *w,
                         dkv_use use) {
    if (use == DKV_USE_REGISTER) return at->now_ns < self->frees_until_ns;
    if (use != DKV_USE_DELETE) return use != DKV_USE_READ;
    if (w->replica_err != DKV_ERR_NO_SPACE || w->asked.peer.is_step || DKV_PLANTED(DELETE_AT_ONCE))
        return false;
    /* One disk that other programs have filled must not delay each error at level ALL. */
    return w->r.level != DKV_LEVEL_ALL || at->now_ns < self->deletes_until_ns;
}

/* When a pause of the write's wait for room ends; 0: there is no time for it. */
static int64_t end_of_pause(const dkv_moment *at, const write_request *w, uint32_t pause_ms) {
    int64_t next_ns = at->now_ns + dkv_ns_of_ms(pause_ms);
    bool is_late = next_ns >= w->begun_ns + dkv_ns_of_ms(DKV_ROOM_WAIT_MS);
    return is_late || next_ns >= w->r.deadline_ns ? 0 : next_ns;
}

/* Rule 4 of model/use.h. A round needs the own store. */
int64_t dkv_write_awaits_room(dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    dkv_coordinator *self = replica->coordinator;
    dkv_use use = use_of(replica, w);
    if (use == DKV_USE_TAKE) self->frees_until_ns = at->now_ns + dkv_ns_of_ms(FREES_MS);
    if (use == DKV_USE_ADD) return 0;
    bool is_own_full = w->update && w->r.own_place >= 0 && w->r.progress[w->r.own_place] == FAILED;
    if (!is_own_full && dkv_replica_reaches(&w->r, DKV_SET(NOT_ASKED))) {
        if (use == DKV_USE_DELETE && meets_full_disk(replica, w))
            self->deletes_until_ns = at->now_ns + dkv_ns_of_ms(DELETES_MS);
        return 0;
    }
    if (!dkv_err_is_full(w->replica_err) || !expects_room(self, at, w, use)) return 0;
    return end_of_pause(at, w, ROOM_POLL_MS);
}

/* Rule 4 of model/use.h. A burst of deletions can use up a peer's room before this node hears of
 * it. The same record is safe to send again, like one that the network has delayed. */
bool dkv_write_asks_again(dkv_replica *replica, const dkv_moment *at, write_request *w,
                          unsigned i) {
    if (w->update || dkv_write_record_kind(w) != DKV_KIND_TOMBSTONE || dkv_relay_awaits(w))
        return false;
    request without = w->r;
    without.progress[i] = FAILED;
    if (dkv_replica_reaches(&without, CONFIRMED | DKV_SET(ASKED))) return false;
    int64_t next_ns = end_of_pause(at, w, RESEND_MS);
    if (!next_ns || DKV_PLANTED(SEND_DELETION_ONCE)) return false;
    w->crowded |= (uint16_t)(1u << i);
    dkv_replica_set_timer(replica, &w->r, next_ns);
    return true;
}
