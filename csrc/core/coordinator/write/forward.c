/* Where a request goes: which node coordinates a write (write.c) or a query, and which one next.
 *
 * Updates meet at their home (meeting.h). For an ordinary write, a node that is not a replica of
 * the key is its relay (relay.h), or chooses the first replica in ring order that can be reached
 * and is neither full, suspected nor slow (model/pace.h). If there is none, it takes any.
 *
 * A step with `goes_near` goes to the replica that its sender reads from, so that all members of a
 * team share the work. That replica passes it on to the home if another node uses the key.
 *
 * A coordinator refuses a write if it cannot reach enough replicas. But only a link may be broken,
 * and another replica may reach all. So after such a refusal, also its own one, the node that the
 * client has asked tries the other replicas. Rules:
 *
 * a. Only *not applied* is tried again, so at most one coordinator writes.
 * b. Each replica gets the write once at most. One that a refusal has named as missing does not get
 *    it: if it hangs, the outcome would be unknown. But a coordinator that lacks even a majority is
 *    probably cut off itself. Its word counts only against replicas that this node suspects too.
 * c. A write that another node has forwarded is not tried again, so none goes round in a circle.
 * d. Neither is a write with a chosen version. It comes from dkv's client, which tries the other
 *    replicas itself, and remembers which one has worked.
 * e. Neither is a write that only a restart prevents: all replicas would refuse it (restart.h).
 * f. An update that has come too late for its ticket is tried again, at any replica (doubt.h).
 * g. An update whose coordinator's disk has just filled up is tried once more, at another one. */
#include "coordinator/write/forward.h"

#include "base/err.h"
#include "coordinator/edit/steps.h"
#include "coordinator/lease/leases.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/near.h"
#include "coordinator/request/relay.h"
#include "coordinator/request/restart.h"
#include "coordinator/write/internal.h"
#include "replica/sources.h"

void dkv_forward_kept(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                      uint64_t id, const dkv_way *way) {
    dkv_message message = {.kind = DKV_MSG_FORWARD, .id = id, .forward = kept->asked};
    dkv_request *asked = &message.forward;
    uint32_t left_ms = dkv_kept_ms_until(at, kept->deadline_ns);
    asked->timeout_ms = left_ms ? left_ms - left_ms / 16 : 1;
    if (!asked->begin_by_ms && asked->op != DKV_OP_QUERY) {
        asked->begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    }
    /* The level of a new cluster has fallen. An older node would ignore the fence, so it must
     * refuse. */
    if (dkv_ticket_is_short(asked->ticket) &&
        !dkv_has(dkv_peers_highest_level(replica->options.peers, way->member),
                 DKV_FEATURE_SUSPICION))
        asked->begin_by_ms = 1;
    asked->peer.passes = way->passes;
    asked->peer.avoids = way->avoids;
    asked->borrows = false; /* this node lends the versions */
    asked->any_type &= dkv_has(replica->options.features->level, DKV_FEATURE_TYPES);
    dkv_buf room = {0};
    if (dkv_has(replica->options.features->level, DKV_FEATURE_SCRIPT_HASHES) &&
        dkv_has(dkv_peers_highest_level(replica->options.peers, way->member),
                DKV_FEATURE_SCRIPT_HASHES))
        dkv_sources_abridge((dkv_sources){&replica->sources, replica->options.is_cramped}, asked,
                            &room);
    dkv_peers_send(replica->options.peers, at, way->member, &message);
    dkv_buf_free(&room);
}

/* ---- queries ---- */

dkv_way dkv_forward_find_for_query(dkv_replica *replica, const dkv_moment *at,
                                   const dkv_kept_request *kept, uint64_t token) {
    const dkv_way here = {.kind = DKV_WAY_HERE};
    const dkv_placement *placement = replica->options.placement;
    if (kept->to.link || !dkv_has(replica->options.features->level, DKV_FEATURE_COMMANDS)) {
        return here;
    }
    dkv_replicas replicas;
    dkv_placement_find(placement, token, &replicas);
    for (unsigned i = 0; i < replicas.n; i++) {
        if (replicas.list[i] == placement->self) return here;
    }
    int near = dkv_near_place(replica, at, replicas.list, replicas.reads);
    if (near >= 0) return (dkv_way){DKV_WAY_THERE, (uint8_t)near, .member = replicas.list[near]};
    for (unsigned i = 0; i < replicas.n; i++) {
        uint16_t m = replicas.list[i];
        if (replicas.reads >> i & 1 && dkv_restart_want(replica, at, m) == DKV_REACH_UP &&
            !dkv_reader_is_avoided(replica, at, m)) {
            return (dkv_way){DKV_WAY_THERE, (uint8_t)i, .member = m};
        }
    }
    return here;
}

/* ---- writes ---- */

static dkv_pace *pace_of(const dkv_replica *replica, const write_request *w, unsigned i) {
    return dkv_peers_pace(replica->options.peers, w->r.list[i]);
}

/* Whether a slow coordinator delays the write more than a slow replica does. */
static bool depends_on_pace(const write_request *w) {
    return !w->update && !w->asked.awaits_all && w->r.quotas[0].needs < w->r.quotas[0].n;
}

/* Whether this node tries other coordinators after a refusal. */
static bool may_repeat(const write_request *w) {
    return !w->r.to.link && dkv_version_is_none(w->asked.version) &&
           dkv_version_is_none(w->version) && !DKV_PLANTED(FORWARD_ONCE);
}

/* Whether the write must not be forwarded to replica `i` any more. */
static bool is_excluded(const write_request *w, unsigned i) {
    return (w->forwarding.tried | w->forwarding.missing) >> i & 1;
}

/* To replica `i`, which is UP, and must not pass the write on. */
static dkv_way way_to(const dkv_replica *replica, const write_request *w, unsigned i) {
    bool is_last = w->update && dkv_has_homes(replica);
    return (dkv_way){DKV_WAY_THERE, (uint8_t)i, w->r.list[i],
                     .passes = is_last ? DKV_PASSES_MAX : 0};
}

/* How good a coordinator a replica would be. */
typedef enum merit { NO_LINK, FULL, SUSPECTED, SLOW, GOOD } merit;

static merit merit_of(const dkv_replica *replica, const dkv_moment *at, const write_request *w,
                      unsigned i) {
    const dkv_peers *peers = replica->options.peers;
    if (!DKV_PLANTED(FORWARD_TO_FULL)) {
        if (dkv_err_is_full(dkv_peers_write_err(peers, w->r.list[i]))) return FULL;
        if (dkv_peers_is_avoided(peers, at, w->r.list[i])) return SUSPECTED;
    }
    return depends_on_pace(w) && dkv_pace_is_avoided(pace_of(replica, w, i), at->now_ns) ? SLOW
                                                                                         : GOOD;
}

/* Whether a link is being opened to a replica that is not suspected. */
static bool expects_link(const dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    const dkv_peers *peers = replica->options.peers;
    for (unsigned i = 0; i < w->r.n; i++) {
        uint16_t m = w->r.list[i];
        if (w->r.progress[i] == CONNECTING && dkv_peers_reach(peers, m) == DKV_REACH_CONNECTING &&
            !dkv_peers_is_suspected(peers, at, m))
            return true;
    }
    return false;
}

/* This node does not coordinate. Unless the way is THERE, w->r.progress says which replicas are
 * FAILED or CONNECTING. */
static dkv_way way_to_replica(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    merit best = NO_LINK;
    unsigned place = 0;
    w->replica_err = DKV_OK; /* `can_relay` may have set it */
    for (unsigned i = 0; i < w->r.n; i++) {
        if (is_excluded(w, i)) {
            w->r.progress[i] = w->forwarding.missing >> i & 1 ? FAILED : NOT_ASKED;
            continue;
        }
        dkv_reach reach = dkv_restart_want(replica, at, w->r.list[i]);
        w->r.progress[i] = reach == DKV_REACH_DOWN ? FAILED : CONNECTING;
        if (reach != DKV_REACH_UP) continue;
        merit found = merit_of(replica, at, w, i);
        if (found == GOOD) return way_to(replica, w, i);
        if (found > best) best = found, place = i;
    }
    if (best == SLOW || (best && !expects_link(replica, at, w))) return way_to(replica, w, place);
    bool waits = dkv_replica_count(&w->r, DKV_SET(CONNECTING));
    return (dkv_way){.kind = waits ? DKV_WAY_WAITS : DKV_WAY_NONE};
}

/* Whether this node, which is not a replica of the key, can be the relay of the write: now, or when
 * its links are open. */
static bool can_relay(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    bool is_crowded = dkv_relay_is_crowded(replica), waits = false;
    if (!dkv_relay_may(replica, w) || (!replica->ready && !is_crowded)) return false;
    if (replica->caches && dkv_caches_need_replica(replica, at, w->r.database)) return false;
    if (w->asked.peer.awaits_briefly && !is_crowded && dkv_grants_any_is_slow(replica, at, &w->r))
        return false;
    /* Forwarding would give the key a ballot, so that its next SETs would need rounds too. The wait
     * ends above, when a replica is suspected. */
    bool may_wait =
        is_crowded || (w->asked.peer.awaits_briefly && dkv_patient_needs_ticket(replica, w));
    if (is_crowded) dkv_peers_hurry(replica->options.peers, at);
    for (unsigned i = 0; i < w->r.n; i++) {
        progress state = dkv_write_check_replica(replica, at, w, i);
        waits |= state == CONNECTING;
        if (state == FAILED || (waits && !may_wait)) return false;
    }
    return replica->ready || waits;
}

/* Rule 5 of meeting.h. Other updates have no ticket, or a client that waits at another node. */
static bool may_stay(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                     const dkv_homes *homes) {
    if (w->r.to.link || w->asked.local.is_plain) return false;
    return dkv_meeting_sees_ballots(replica, at, homes, w->r.hash.token) &&
           !dkv_meeting_is_contended(replica, at, w->r.hash);
}

/* Whether the node that has sent the update, or this one, has chosen this node for good. */
static bool has_met(const dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    if (replica->options.scatters_updates || w->r.to.link == NOBODY) return true;
    if (!w->r.to.link || w->asked.peer.avoids) return false;
    if (!w->asked.peer.passes && dkv_step_goes_near(&w->asked) &&
        dkv_meeting_is_contended(replica, at, w->r.hash))
        return false;
    return !dkv_restart_passes_on(replica, at, &w->r);
}

static void prefer_near(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                        dkv_way *way) {
    if (w->r.to.link || !dkv_step_goes_near(&w->asked)) return;
    int near = dkv_near_place(replica, at, w->r.list, w->r.quotas[0].places);
    if (near >= 0) *way = (dkv_way){DKV_WAY_THERE, (uint8_t)near, .member = w->r.list[near]};
}

/* The coordinator of a large STAGE fetches the pages from its sender, so it needs a link to it. */
static bool leads_away_from_pages(const write_request *w, const dkv_way *way) {
    dkv_step step;
    if (way->kind == DKV_WAY_HERE || way->member + 1 != w->asked.peer.avoids) return false;
    return dkv_step_of(&w->asked, &step) && step.kind == DKV_STEP_STAGE && step.source &&
           !DKV_PLANTED(PASS_LARGE_STAGE);
}

/* Updates of a key should meet at one coordinator, see meeting.h. */
static dkv_way way_to_home(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_homes homes = dkv_homes_of(replica, w->r.list, w->r.quotas[0].places);
    unsigned excluded = w->forwarding.tried | w->forwarding.missing;
    dkv_way way = {.kind = DKV_WAY_HERE};
    if (w->r.own_place >= 0 && has_met(replica, at, w)) {
        bool may_pass = w->r.to.link != NOBODY && !replica->options.scatters_updates;
        if (may_pass && w->asked.peer.passes < DKV_PASSES_MAX) {
            way = dkv_meeting_way_if_unfit(replica, at, &homes, w->r.hash.token, excluded);
        }
    } else if (!may_stay(replica, at, w, &homes)) {
        way = dkv_meeting_way(replica, at, &homes, w->r.hash.token, &w->asked, w->r.to.link != 0,
                              excluded);
    }
    if (w->r.own_place >= 0 && leads_away_from_pages(w, &way))
        return (dkv_way){.kind = DKV_WAY_HERE};
    if (way.kind == DKV_WAY_THERE && !way.avoids && !excluded) prefer_near(replica, at, w, &way);
    if (way.kind == DKV_WAY_WAITS) w->r.progress[way.place] = CONNECTING;
    if (way.kind != DKV_WAY_HERE || w->r.own_place >= 0) return way;
    for (unsigned k = 0; k < homes.n; k++) {
        if (is_excluded(w, homes.places[k])) continue;
        if (dkv_restart_want(replica, at, homes.members[k]) == DKV_REACH_UP &&
            dkv_peers_is_avoided(replica->options.peers, at, homes.members[k]))
            return way_to(replica, w, homes.places[k]); /* the others have refused */
        w->r.progress[homes.places[k]] = FAILED;
    }
    return (dkv_way){.kind = DKV_WAY_NONE};
}

dkv_way dkv_forward_find_way(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (dkv_grants_are_elsewhere(replica, w)) {
        w->forwarding.tried |= (uint16_t)~w->r.quotas[0].places;
        return way_to_replica(replica, at, w);
    }
    if (w->update) return way_to_home(replica, at, w);
    if (w->r.own_place < 0 && !can_relay(replica, at, w)) return way_to_replica(replica, at, w);
    return (dkv_way){.kind = DKV_WAY_HERE};
}

dkv_way dkv_forward_find_other(const dkv_replica *replica, const dkv_moment *at,
                               const write_request *w, bool may_wait) {
    dkv_way way = {.kind = DKV_WAY_NONE};
    if (w->replica_err || !may_repeat(w) || dkv_restart_prevents(replica, at, &w->r)) return way;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (dkv_replica_is_own(&w->r, i) || is_excluded(w, i)) continue;
        if (w->r.progress[i] == NOT_ASKED) return way_to(replica, w, i);
        if (w->r.progress[i] == CONNECTING && may_wait) way.kind = DKV_WAY_WAITS;
    }
    return way;
}

void dkv_forward_write(dkv_replica *replica, const dkv_moment *at, write_request *w,
                       const dkv_way *way) {
    unsigned i = way->place;
    w->forwarding.may_leave = false;
    w->forwarding.place = way->place;
    if (w->update) dkv_write_begin_try(replica, at, w, true);
    dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
    w->r.phase = WRITE_FORWARDED;
    w->r.progress[i] = ASKED;
    w->forwarding.tried |= (uint16_t)(1u << i);
    w->forwarding.sent_ns = at->now_ns;
    dkv_forward_kept(replica, at, &kept, w->r.task.id, way);
    if (may_repeat(w) || w->r.waits_until_ns || w->update) {
        w->value_lost = dkv_write_keep_value(w) != DKV_OK;
    } else {
        dkv_buf_free(&w->value_copy);
    }
    dkv_replica_set_timer(replica, &w->r, w->r.deadline_ns);
}

/* The same replica may get the next try, so no reply to this one may reach the write. */
bool dkv_forward_take_back(dkv_replica *replica, write_request *w) {
    if (dkv_replica_task_renew(replica, &w->r.task)) return false;
    w->forwarding.tried &= (uint16_t) ~(1u << w->forwarding.place);
    w->r.phase = WRITE_STARTING;
    w->r.progress[w->forwarding.place] = NOT_ASKED;
    return true;
}

/* ---- the answer to a write ---- */

static bool is_down(const dkv_replica *replica, const write_request *w, unsigned i) {
    return dkv_peers_reach(replica->options.peers, w->r.list[i]) == DKV_REACH_DOWN;
}

static void note_pace(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i) {
    dkv_pace_sample sample = {w->forwarding.sent_ns, at->now_ns,
                              dkv_ns_of_ms(replica->options.timing.attempt_ms), INT64_MAX};
    for (unsigned k = 0; k < w->r.n; k++) {
        if (k != i && !is_down(replica, w, k)) dkv_pace_compare(&sample, pace_of(replica, w, k));
    }
    dkv_pace_note(pace_of(replica, w, i), &sample);
}

static bool needs_all(const write_request *w) {
    return w->r.quotas[0].needs == w->r.quotas[0].n;
}

/* Whether another coordinator may succeed where this one has done nothing. */
static bool is_refusal(const write_request *w, const dkv_reply *reply) {
    if (needs_all(w)) return dkv_reply_names_missing(reply);
    return reply->err == DKV_ERR_UNAVAILABLE &&
           reply->outcome == (dkv_op_writes(w->r.op) ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE);
}

/* Rule b. */
static void note_missing(const dkv_replica *replica, const dkv_moment *at, write_request *w,
                         const dkv_node_names *missing) {
    bool is_believed = needs_all(w) || DKV_PLANTED(BELIEVE_CUT_OFF);
    for (unsigned i = 0; i < w->r.n; i++) {
        if (!is_believed && !dkv_peers_is_suspected(replica->options.peers, at, w->r.list[i]))
            continue;
        dkv_slice id = dkv_slice_of(w->r.placement->map->members[w->r.list[i]].id);
        if (dkv_node_names_contain(missing, id)) w->forwarding.missing |= (uint16_t)(1u << i);
    }
}

/* Rule f. Counts the refusal, and returns whether another try follows. */
static bool note_stale(const dkv_moment *at, write_request *w, const dkv_reply *reply) {
    dkv_update *u = w->update;
    if (!u || !reply->stale || reply->outcome == DKV_OUTCOME_UNKNOWN || w->value_lost) return false;
    if (!dkv_op_writes(w->r.op)) return !u->refusals++;
    if (!u->gives_tickets || !w->asked.ticket.hlc) return false;
    if (!dkv_ticket_is_short(w->asked.ticket)) u->refusals++;
    return u->is_on_time || !w->asked.begin_by_ms || at->wall_ms <= w->asked.begin_by_ms;
}

/* Rule g. */
static bool is_full_alone(const dkv_replica *replica, const dkv_moment *at, const write_request *w,
                          const dkv_reply *reply) {
    if (reply->err != DKV_ERR_NO_SPACE || reply->outcome == DKV_OUTCOME_UNKNOWN) return false;
    if (!w->update || w->value_lost || w->r.level == DKV_LEVEL_ALL || w->r.n < 3) return false;
    bool is_first = w->forwarding.tried == 1u << w->forwarding.place;
    return is_first && !w->r.to.link && dkv_has_suspicion(replica) &&
           dkv_meeting_can_avoid(replica, at, w->r.list,
                                 w->r.quotas[0].places & ~(unsigned)w->forwarding.tried);
}

bool dkv_forward_goes_on(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                         const dkv_reply *reply) {
    if (w->update && !w->value_lost && dkv_sources_take_refusal(&w->asked, reply)) {
        if (w->update->short_tickets) w->update->short_tickets--; /* that try did no work */
        return dkv_forward_take_back(replica, w);
    }
    if (!reply->err && depends_on_pace(w) && w->asked.value.len <= DKV_PACE_VALUE_MAX) {
        note_pace(replica, at, w, i);
    }
    if (dkv_ticket_is_short(w->asked.ticket))
        dkv_ticket_note_reply(replica, at, reply, w->forwarding.sent_ns);
    if (reply->err && note_stale(at, w, reply) && dkv_forward_take_back(replica, w)) return true;
    if (is_full_alone(replica, at, w, reply)) {
        w->r.phase = WRITE_STARTING;
        w->r.progress[i] = NOT_ASKED;
        return true;
    }
    bool repeats = is_refusal(w, reply) && !reply->restarting;
    if (DKV_PLANTED(FORWARD_UNKNOWN)) repeats |= reply->outcome == DKV_OUTCOME_UNKNOWN;
    if (!repeats || !may_repeat(w) || w->value_lost) return false;
    if (reply->outcome != DKV_OUTCOME_UNKNOWN) note_missing(replica, at, w, &reply->missing);
    bool has_next = w->r.own_place >= 0;
    for (unsigned k = 0; k < w->r.n; k++) {
        has_next |= !is_excluded(w, k) && !is_down(replica, w, k);
    }
    if (!has_next) return false;
    w->r.phase = WRITE_STARTING;
    w->r.progress[i] = NOT_ASKED;
    return true;
}
