#include "redis/requests/replication.h"

#include "base/units.h"
#include "model/footprint.h"
#include "redis/answers/internal.h"

/* Between two polls, a command pauses for this part of the time that it has waited. */
#define PAUSE_DIVISOR 8
#define PAUSE_MAX_MS 20

typedef dkv_redis_session session;

static unsigned fewer(unsigned a, unsigned b) {
    return a < b ? a : b;
}

/* ---- writes ---- */

static dkv_member_bits bits_of(const dkv_node_names *names) {
    dkv_member_bits bits = 0;
    for (unsigned i = 0; i < names->n; i++) bits |= dkv_member_bit(names->ids[i]);
    return bits;
}

/* Whether each replica that the reply does not call missing has the write or its lock, at least in
 * memory. A full list may have been cut off. */
static bool names_all_missing(const dkv_reply *reply, dkv_redis_now now) {
    if (reply->holding.n && reply->holding.n + reply->missing.n >= now.replicas) return true;
    return now.copies == now.replicas && reply->missing.n < DKV_REPLICAS_MAX &&
           dkv_has(now.feature_level, DKV_FEATURE_OWN_WRITES);
}

/* A reply that names no holders, like that of a transaction, stands for a majority of syncs. A
 * coordinator that has the write in memory is neither holding nor missing. */
static void add_write(dkv_shortfall *to, dkv_copies_kind kind, const dkv_reply *reply,
                      dkv_redis_now now, uint64_t number) {
    unsigned majority = now.replicas / 2 + 1, n_holding = reply->holding.n;
    unsigned least = reply->has_answers ? majority : fewer(majority, now.copies);
    unsigned synced = n_holding ? n_holding : least;
    if (synced >= now.replicas) return;
    dkv_footprint footprint = dkv_footprint_of(reply);
    unsigned lacking = now.replicas - synced;
    bool is_named = names_all_missing(reply, now);
    if (is_named && kind == DKV_COPIES_HELD && footprint.is_replicated) return;
    bool may_be_locked = !n_holding && dkv_has(now.feature_level, DKV_FEATURE_BARRIERS);
    if (is_named && kind == DKV_COPIES_HELD && !may_be_locked)
        lacking = fewer(lacking, reply->missing.n);
    /* Transactions that share an attempt also share its list. */
    dkv_member_bits missing = footprint.members;
    if (is_named) missing &= bits_of(&reply->missing);
    if (missing) {
        to->missed = number;
        to->missing |= missing;
    }
    if (may_be_locked || lacking > reply->missing.n) {
        to->unsettled = number;
        to->pending |= footprint.members;
    }
    if (footprint.heavy.hlc) dkv_heavy_set_add(&to->heavy, footprint.heavy.hlc);
    if (reply->is_repeated) to->heavy = DKV_ALL_HEAVY;
    if (synced < majority) to->sources |= n_holding ? bits_of(&reply->holding) : DKV_ALL_MEMBERS;
    if (lacking > to->most) to->most = (uint8_t)lacking;
}

void dkv_replication_note_write(session *s, const dkv_reply *reply) {
    if (!dkv_footprint_of(reply).members) return;
    dkv_redis_replication *r = &s->replication;
    dkv_redis_now now = dkv_redis_now_of(s);
    uint64_t number = ++s->redis->last_write;
    for (dkv_copies_kind kind = DKV_COPIES_HELD; kind <= DKV_COPIES_SYNCED; kind++) {
        if (r->is_told[kind]) r->shortfalls[kind] = (dkv_shortfall){0};
        r->is_told[kind] = false;
        add_write(&r->shortfalls[kind], kind, reply, now, number);
    }
}

/* ---- waiting ---- */

/* Updates the shortfall. Returns whether it is above `allowed`, and may still shrink. */
static bool poll_node(session *s, dkv_shortfall *owed, unsigned allowed, bool has_timeout) {
    dkv_copies_poll poll = {*owed, s->redis->last_write, .awaits_silent = has_timeout};
    s->redis->port->poll_copies(s, &poll);
    owed->most = (uint8_t)fewer(owed->most, poll.n_lacking);
    if (!owed->most) *owed = (dkv_shortfall){0};
    return owed->most > allowed && owed->most > poll.n_hopeless;
}

/* Sets the alarm for the next poll. Returns false if the command must reply now. */
static bool pause_wait(session *s, int64_t timeout_ms) {
    const dkv_redis_port *port = s->redis->port;
    dkv_copies_wait *w = &s->replication.wait;
    int64_t now_ns = port->clock_ns(s);
    if (!w->is_active) *w = (dkv_copies_wait){.is_active = true, .begun_ns = now_ns};
    int64_t waited_ms = (now_ns - w->begun_ns) / DKV_NS_PER_MS;
    int64_t pause_ms = 1 + waited_ms / PAUSE_DIVISOR;
    if (pause_ms > PAUSE_MAX_MS) pause_ms = PAUSE_MAX_MS;
    if (timeout_ms && pause_ms > timeout_ms - waited_ms) pause_ms = timeout_ms - waited_ms;
    if (pause_ms <= 0 || w->is_unblocked || (port->is_ending && port->is_ending(s))) return false;
    port->set_alarm(s, (uint64_t)pause_ms);
    return true;
}

unsigned dkv_replication_await(session *s, dkv_copies_kind kind, uint64_t goal,
                               int64_t timeout_ms) {
    dkv_shortfall *owed = &s->replication.shortfalls[kind];
    dkv_redis_now now = dkv_redis_now_of(s);
    unsigned allowed = goal < now.replicas ? now.replicas - (unsigned)goal : 0;
    bool may_poll = s->redis->port->poll_copies && dkv_has(now.feature_level, DKV_FEATURE_BARRIERS);
    if (may_poll && owed->most > allowed && poll_node(s, owed, allowed, timeout_ms != 0) &&
        !s->exec && pause_wait(s, timeout_ms))
        return 0;
    dkv_replication_end(s);
    s->replication.is_told[kind] = !may_poll;
    return now.replicas - fewer(owed->most, now.replicas - 1);
}

bool dkv_replication_unblock(session *s, bool with_error) {
    dkv_copies_wait *w = &s->replication.wait;
    if (!w->is_active || w->is_unblocked) return false;
    w->is_unblocked = true;
    w->fails = with_error;
    dkv_redis_wake(s);
    return true;
}

void dkv_replication_end(session *s) {
    if (s->replication.wait.is_active) s->redis->port->set_alarm(s, 0);
    s->replication.wait.is_active = false;
}
