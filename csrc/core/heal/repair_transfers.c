/* Fetches and sends the records in which a repair's two nodes differ; see repair.h. */
#include "base/err.h"
#include "base/plant.h"
#include "heal/arrivals.h"
#include "heal/horizon.h"
#include "heal/margin.h"
#include "heal/repair.h"
#include "store/pages.h"

#define PAUSE_MS 50u       /* pause after BUSY */
#define LEFT_OUT_MAX 4096u /* transfers that are left out before other events come first */

/* ---- beginning and ending ---- */

bool dkv_repair_gives_way(const repair *rep, const dkv_moment *at) {
    return !rep->heal->is_urgent && (rep->peer_serves || dkv_heal_gives_way(rep->heal, at));
}

bool dkv_repair_may_transfer(const repair *rep, const dkv_moment *at) {
    bool is_limited = dkv_repair_gives_way(rep, at);
    if (is_limited && !dkv_heal_has_budget(rep->heal, at)) return false;
    uint32_t most = is_limited ? DKV_HEAL_TRANSFERS_BUSY : DKV_HEAL_TRANSFERS_MAX;
    if (rep->transfers_in_flight >= most) return false;
    const transfer *t = &rep->transfers[rep->transfers_len - 1];
    return rep->transfers_in_flight == 0 ||
           rep->bytes_in_flight + t->len_bytes <= DKV_HEAL_BYTES_MAX;
}

/* `changes`: one of the two nodes has a record that it did not have before. */
static void transfer_end(work *w, const dkv_moment *at, bool changes) {
    repair *rep = w->repair;
    uint32_t share = w->transfer.share;
    dkv_hlc closed = DKV_PLANTED(DEFER_CLOSED) ? 0 : trust_of(rep)->closed;
    if (changes && w->transfer.fresh <= closed) {
        rep->marks[share] |= MARK_CHANGED;
    } else if (changes && !DKV_PLANTED(FORGET_FRESH)) {
        dkv_heal_compare_later(rep->heal, at, share, DKV_HEAL_REST_MS);
    }
    rep->transfers_in_flight--;
    rep->bytes_in_flight -= w->transfer.len_bytes;
    dkv_repair_work_del(w);
    dkv_repair_remove_open(rep, at, share);
}

static void transfer_failed(work *w, const dkv_moment *at, int err) {
    repair *rep = w->repair;
    if (err == DKV_ERR_BUSY) { /* try again after a pause */
        rep->resume_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
        dkv_repair_push_transfer(rep, w->transfer);
    } else {
        dkv_repair_fail_share(rep, w->transfer.share);
    }
    transfer_end(w, at, true);
}

/* Whether the peer has probably removed the value because it has expired. Then it needs no room to
 * answer that it has forgotten the key (horizon.h, rule 8). */
static bool may_be_forgotten(const repair *rep, const transfer *t) {
    dkv_store_entry own;
    return !t->fetch && rep->heal->map->move == DKV_MOVE_NONE &&
           dkv_store_peek(store_of(rep), t->hash, &own) == DKV_OK &&
           dkv_horizon_is_old(replica_of(rep), t->hash.token, own.version);
}

/* Whether the value that this node would fetch may need less space than its own record. For a root,
 * rule 7 of arrivals.h decides. */
static bool may_free_space(const repair *rep, const transfer *t) {
    dkv_store_entry own;
    return t->fetch && dkv_store_peek(store_of(rep), t->hash, &own) == DKV_OK &&
           (own.names_pages || t->len_bytes < own.len_bytes) && !DKV_PLANTED(REFUSE_SMALLER);
}

static bool takes_margin(const repair *rep, const transfer *t) {
    return t->fetch && t->is_new && dkv_margin_check(replica_of(rep), t->hash.token, t->len_bytes);
}

/* True if the receiver has no room for the record. The disk space that it has left is for writes
 * that have started, and for deletions: tombstones are transferred nevertheless. A full disk also
 * fetches values that free space, and a full index new keys into its reserve. It is not sent any,
 * because only the node itself knows what it has. */
static bool receiver_is_full(const repair *rep, const transfer *t) {
    const dkv_replica *replica = replica_of(rep);
    int err = t->fetch ? dkv_replica_write_err(replica)
                       : dkv_peers_write_err(replica->options.peers, rep->peer);
    bool takes_keys = t->fetch && !DKV_PLANTED(STARVE_FULL_INDEX)
                          ? dkv_store_has_reserve(store_of(rep), DKV_RESERVE_REPAIR)
                          : err != DKV_ERR_NO_MEMORY;
    if (err == DKV_ERR_NO_SPACE && t->is_value) return !may_free_space(rep, t);
    return !takes_keys && t->is_new && !may_be_forgotten(rep, t);
}

/* Whether a record that was read must not be sent after all. A full peer that has lost records
 * would take old ones, so it only gets those that have expired. It may be in sync again by now:
 * this node hears of that only in a handshake. */
static bool would_overfill(const repair *rep, const transfer *t, const dkv_record *record) {
    const dkv_replica *replica = replica_of(rep);
    return t->is_new && dkv_peers_lacks_records(replica->options.peers, rep->peer) &&
           dkv_peers_write_err(replica->options.peers, rep->peer) == DKV_ERR_NO_MEMORY &&
           !dkv_horizon_has_ended(replica, t->hash.token, record->version, record->expires_ms);
}

/* Whether this node learns something by sending the record: if it has lost something, and the peer
 * has forgotten that the key was deleted. */
static bool must_ask(const repair *rep, const transfer *t) {
    dkv_store_entry own;
    return !t->fetch && trust_of(rep)->states[t->share] == DKV_SHARE_LOST && t->is_new &&
           dkv_store_peek(store_of(rep), t->hash, &own) == DKV_OK &&
           dkv_horizon_is_old(replica_of(rep), t->hash.token, own.version);
}

static bool is_needless(const repair *rep, const transfer *t) {
    uint16_t receiver = t->fetch ? replica_of(rep)->options.placement->self : rep->peer;
    return dkv_repair_drops(rep, receiver, t->share) && !must_ask(rep, t);
}

/* The receiver has no room for the record. The peer's lack of room does not matter for what this
 * node has, unless this node soon drops the record. */
static void leave_out(repair *rep, const transfer *t) {
    bool hands_over = dkv_repair_drops(rep, replica_of(rep)->options.placement->self, t->share);
    if (t->fetch || hands_over || must_ask(rep, t)) {
        dkv_repair_fail_share(rep, t->share);
    } else {
        rep->marks[t->share] |= MARK_UNSENT;
        rep->failed = true; /* so that there is a pause before the next attempt */
    }
}

/* Other events of the node come first. */
static void pause_briefly(repair *rep, const dkv_moment *at) {
    rep->resume_ns = at->now_ns + 1;
    rep->heard_ns = at->now_ns; /* not waiting for the peer: not stalled */
}

bool dkv_repair_transfer_begin(repair *rep, const dkv_moment *at) {
    transfer next = rep->transfers[rep->transfers_len - 1];
    bool needless = is_needless(rep, &next);
    if (needless || receiver_is_full(rep, &next) || takes_margin(rep, &next)) {
        rep->transfers_len--;
        if (!needless) leave_out(rep, &next);
        if (needless && next.fetch) rep->marks[next.share] |= MARK_LACKS;
        dkv_repair_remove_open(rep, at, next.share);
        if (++rep->left_out % LEFT_OUT_MAX == 0) pause_briefly(rep, at);
        return true;
    }
    work *w = dkv_repair_work_new(rep, 0);
    if (!w) return false;
    w->is_transfer = true;
    w->transfer = next;
    rep->transfers_len--;
    rep->transfers_in_flight++;
    rep->bytes_in_flight += w->transfer.len_bytes;
    dkv_speed_note_move(&replica_of(rep)->speed, at->now_ns);
    bool is_small = w->transfer.len_bytes < DKV_HEAL_RECORD_MIN;
    if (dkv_repair_gives_way(rep, at)) {
        rep->heal->budget -= is_small ? DKV_HEAL_RECORD_MIN : w->transfer.len_bytes;
    }
    if (w->transfer.fetch) {
        dkv_message message = {.kind = DKV_MSG_FETCH, .id = w->task.id};
        message.fetch.hash = w->transfer.hash;
        dkv_repair_send_to_peer(rep, at, &message);
        return true;
    }
    int err = dkv_store_read(store_of(rep), (dkv_slice){0}, w->transfer.hash, w->task.id);
    if (err) transfer_failed(w, at, err);
    return true;
}

/* ---- answers ---- */

/* The root that was fetched has its pages now, or the repair has waited long enough for them. */
static void walked(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                   const dkv_message *message, int err) {
    (void)link;
    dkv_message again = *message;
    again.fetch_reply.err = err;
    dkv_replica_tasks_answered(replica, at, peer, &again);
}

/* Stores the record that was fetched. */
static void fetched(work *w, const dkv_moment *at, const dkv_message *message) {
    repair *rep = w->repair;
    const dkv_record *record = &message->fetch_reply.record;
    dkv_verdict verdict = DKV_TAKE;
    dkv_store_applied applied;
    int err = message->fetch_reply.err;
    dkv_repair_note_serves(rep, at, message->fetch_reply.serves);
    dkv_speed_note_told(&replica_of(rep)->speed, at->now_ns, rep->peer, message->speed);
    if (!err && dkv_key_hash_cmp(dkv_record_hash(record), w->transfer.hash)) {
        err = DKV_ERR_PROTOCOL;
    }
    bool has_reserve = dkv_store_has_reserve(store_of(rep), DKV_RESERVE_REPAIR);
    if (!err && w->transfer.is_new && (!has_reserve || takes_margin(rep, &w->transfer))) {
        leave_out(rep, &w->transfer); /* the records before it have used up the room */
        transfer_end(w, at, false);
        return;
    }
    if (!err) {
        dkv_clock_observe(&replica_of(rep)->clock, at->wall_ms, record->version.hlc);
        dkv_late late = DKV_LATE_UNSURE;
        if (message->fetch_reply.in_sync && message->horizon >= trust_of(rep)->horizons.least) {
            late = DKV_LATE_CONFIRMED;
        }
        dkv_store_let_wait(store_of(rep), dkv_repair_gives_way(rep, at));
        err = dkv_horizon_apply(replica_of(rep), record, late, w->task.id, &verdict, &applied);
        dkv_store_let_wait(store_of(rep), false);
        if (err == DKV_LACKS_PAGES) {
            err = dkv_arrivals_hold(replica_of(rep), at, 0, rep->peer, message, walked);
            if (!err) return;
        }
    }
    if (err) {
        transfer_failed(w, at, err);
    } else if (verdict == DKV_FORGET && message->fetch_reply.in_sync &&
               !dkv_horizon_has_ended(replica_of(rep), w->transfer.hash.token, record->version,
                                      record->expires_ms)) {
        transfer_failed(w, at, DKV_ERR_BUSY); /* the peer did not know the horizon yet */
    } else if (!dkv_verdict_takes(verdict)) {
        transfer_end(w, at, false);
    }
}

/* The peer has forgotten the key: reads the record, to see what that means. */
static void forgotten(work *w, const dkv_moment *at) {
    repair *rep = w->repair;
    w->erases = true;
    int err = dkv_store_read(store_of(rep), (dkv_slice){0}, w->transfer.hash, w->task.id);
    if (err) transfer_failed(w, at, err);
}

/* The record that the peer has forgotten was read. If it has expired, or if this node is not in
 * sync and has missed the deletion, deletes the key too. Otherwise the peer takes the record when
 * this node knows the horizon. */
static void erase(work *w, const dkv_moment *at, const dkv_record *record) {
    repair *rep = w->repair;
    const dkv_replica *replica = replica_of(rep);
    uint64_t token = w->transfer.hash.token;
    int err = DKV_ERR_BUSY; /* there is a newer record by now, or the peer will take this one */
    bool may = trust_of(rep)->states[w->transfer.share] == DKV_SHARE_LOST ||
               dkv_horizon_has_ended(replica, token, record->version, record->expires_ms);
    bool is_old = dkv_horizon_is_old(replica, token, record->version);
    if (may && is_old && record->kind == DKV_KIND_VALUE) {
        dkv_record tombstone = dkv_horizon_tombstone(record);
        dkv_store_applied applied;
        err = dkv_store_apply(store_of(rep), &tombstone, w->task.id, &applied);
        if (!err)
            dkv_replica_note_stored(replica_of(rep), w->transfer.hash,
                                    applied.is_stored ? &tombstone : NULL);
    }
    if (err) transfer_failed(w, at, err);
}

void dkv_repair_transfer_answered(work *w, const dkv_moment *at, const dkv_message *message) {
    repair *rep = w->repair;
    if (w->transfer.fetch && message->kind == DKV_MSG_FETCH_REPLY) {
        fetched(w, at, message);
    } else if (!w->transfer.fetch && message->kind == DKV_MSG_APPLY_REPLY) {
        int err = message->apply_reply.err;
        bool is_gone = !err && message->apply_reply.held == DKV_FORGOTTEN;
        rep->peer_serves = false; /* this kind of answer has no such field */
        rep->heal->sent += !err && !is_gone;
        if (dkv_err_is_full(err)) {
            leave_out(rep, &w->transfer);
            transfer_end(w, at, false);
        } else if (err) {
            transfer_failed(w, at, err);
        } else if (is_gone) {
            forgotten(w, at);
        } else {
            transfer_end(w, at, true);
        }
    }
}

void dkv_repair_stored(task *t, const dkv_moment *at, const dkv_store_event *event) {
    work *w = (work *)t;
    repair *rep = w->repair;
    if (!w->is_transfer) return;
    rep->heard_ns = at->now_ns;
    if (event->err) {
        transfer_failed(w, at, event->err);
    } else if (event->kind == DKV_STORE_DURABLE) {
        rep->heal->fetched++;
        dkv_heal_note_repaired(rep->heal, at, w->transfer.hash.token);
        transfer_end(w, at, true);
    } else if (w->erases) {
        erase(w, at, &event->record);
    } else if (would_overfill(rep, &w->transfer, &event->record)) {
        leave_out(rep, &w->transfer);
        transfer_end(w, at, false);
    } else {
        dkv_message message = {.kind = DKV_MSG_APPLY, .id = w->task.id, .apply = event->record};
        message.late = dkv_horizon_late(replica_of(rep), w->transfer.hash.token);
        if (message.late && !dkv_horizon_vouches(replica_of(rep), w->transfer.hash, &event->record))
            message.late = DKV_LATE_UNSURE;
        dkv_repair_send_to_peer(rep, at, &message);
    }
}
