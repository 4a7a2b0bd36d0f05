#include "node/absence.h"

#include <stdio.h>

#include "base/hash.h"
#include "base/plant.h"
#include "store/backlog.h"

#define PATIENCE_PART 3u /* of forget_ms: for so long the driver repeats one question */

/* The members that the driver cannot reach. */
typedef struct absentees {
    uint32_t n;
    uint32_t members[DKV_ABSENTEES_MAX];
} absentees;

static dkv_hlc time_of(dkv_hlc mark) {
    return mark & ~(dkv_hlc)DKV_LEFT_HEARD;
}

/* ---- every member ---- */

void dkv_absence_init(dkv_node *node, uint32_t after_ms) {
    node->absences = (dkv_absences){.after_ms = after_ms,
                                    .own_mark = node->trust.left[node->trust.self],
                                    .passed = node->trust.horizons.least};
}

static void log_left(const dkv_node *node, const dkv_moment *at, uint16_t member) {
    char text[DKV_DETAIL_MAX];
    const char *id = dkv_map_of(node)->members[member].id;
    snprintf(text, sizeof text,
             "node %s is left behind: the others purge deleted and expired keys without it; it "
             "can return with its data, but writes at level one that only it has may be lost",
             id);
    dkv_notice_field field = {.key = "peer", .text = id};
    at->effects->log(at->effects->user, &(dkv_notice){DKV_LOG_WARN, "peer_left_behind", text,
                                                      .fields = &field, .n_fields = 1});
}

/* Rule 5. The log tells only of a pass that leaves more members behind than the one before. */
static void follow_horizon(dkv_node *node, const dkv_moment *at) {
    const dkv_trust *trust = &node->trust;
    dkv_absences *own = &node->absences;
    uint16_t n_left = 0;
    DKV_EACH_MEMBER(m, trust->map) n_left += dkv_trust_is_left(trust, m);
    if (own->n_logged > n_left) own->n_logged = n_left;
    if (own->passed == trust->horizons.least) return;
    bool is_news = n_left > own->n_logged;
    DKV_EACH_MEMBER(m, trust->map) {
        if (m == trust->self || time_of(trust->left[m]) != trust->horizons.least) continue;
        own->passed = trust->horizons.least;
        own->passed_ns = at->now_ns;
        own->n_logged = n_left;
        if (is_news && dkv_trust_is_left(trust, m)) log_left(node, at, m);
        if (!DKV_PLANTED(KEEP_LEFT_LINKS)) dkv_peers_meet_anew(node->peers, at, m);
    }
}

void dkv_absence_follow(dkv_node *node, const dkv_moment *at) {
    dkv_absences *own = &node->absences;
    own->seen_changes = node->trust.changes;
    if (own->own_mark != node->trust.left[node->trust.self]) {
        own->own_mark = node->trust.left[node->trust.self];
        dkv_notice_log(at, DKV_LOG_WARN, "left_behind",
                       "the other nodes have purged deleted keys while this one was away: it "
                       "cannot vote until it has been compared with all other replicas, and "
                       "writes at level one that only it has may be lost");
        if (!DKV_PLANTED(IGNORE_OWN_MARK)) dkv_heal_all_lost(node->replica->heal);
    }
    follow_horizon(node, at);
}

void dkv_absence_tick(dkv_node *node) {
    if ((node->absences.expired || *node->replica->purge_awaits) &&
        !dkv_store_awaits_horizon(node->store)) {
        node->absences.expired = 0;
        *node->replica->purge_awaits = 0;
    }
    if (!node->trust.has_waived || dkv_map_of(node)->move != DKV_MOVE_NONE) return;
    dkv_heal_status heal;
    dkv_heal_status_get(node->replica->heal, &heal);
    if (heal.round_ns && !heal.dirty && dkv_trust_in_sync(&node->trust))
        dkv_trust_compared_all(&node->trust);
}

void dkv_absence_note_backlog(dkv_node *node, const dkv_moment *at) {
    const dkv_trust *trust = &node->trust;
    dkv_backlog backlog = dkv_store_backlog(node->store, at->wall_ms);
    bool passes = node->absences.passed_ns &&
                  at->now_ns - node->absences.passed_ns < dkv_ns_of_ms(node->horizon.forget_ms);
    node->absences.expired = backlog.expired;
    *node->replica->purge_awaits = 0;
    DKV_EACH_MEMBER(m, trust->map) {
        if (!backlog.is_large || trust->needed[m] != DKV_NEED_REPLICA) continue;
        if (dkv_peers_reach(node->peers, m) != DKV_REACH_DOWN) continue;
        if (passes && dkv_trust_is_left(trust, m)) continue;
        snprintf(node->replica->purge_awaits, sizeof node->replica->purge_awaits, "%s",
                 trust->map->members[m].id);
    }
}

/* Rules 1 and 2, as far as they concern this store. */
static bool is_whole(const dkv_node *node) {
    const dkv_trust *trust = &node->trust;
    if (!dkv_has(node->feature.kept.level, DKV_FEATURE_ABSENCES)) return false;
    if (trust->map->move != DKV_MOVE_NONE && !DKV_PLANTED(PASS_WHILE_MOVING)) return false;
    if (trust->has_waived && !DKV_PLANTED(PASS_WAIVED)) return false;
    return (dkv_trust_in_sync(trust) && !trust->n_unconsulted) || DKV_PLANTED(PASS_UNSYNCED);
}

static bool allows(const dkv_node *node) {
    if (dkv_store_durability(node->store) == DKV_DURABILITY_INTERVAL) return false;
    return node->absences.after_ms != DKV_ABSENCE_NEVER || DKV_PLANTED(PASS_FORBIDDEN);
}

/* The absentees may have been back since this node reported its comparisons. */
static bool is_like_the_others(const dkv_node *node, const dkv_closing *asked) {
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        bool counts = m != node->placement->self;
        for (uint32_t i = 0; i < asked->n_missing; i++) counts &= asked->missing[i] != m;
        if (counts && !dkv_heal_round_ended(node->replica->heal, m)) return false;
    }
    return true;
}

uint32_t dkv_absence_stance(dkv_node *node, const dkv_moment *at, const dkv_closing *asked) {
    const dkv_trust *trust = &node->trust;
    uint32_t stance = DKV_STANCE_DECLARED;
    if (is_whole(node) && is_like_the_others(node, asked)) stance |= DKV_STANCE_SOUND;
    if (allows(node)) stance |= DKV_STANCE_ALLOWS;
    if (dkv_store_backlog(node->store, at->wall_ms).is_threat) stance |= DKV_STANCE_PRESSED;
    if (node->durable_changes >= trust->changes) stance |= DKV_STANCE_STORED;
    for (uint32_t i = 0; i < asked->n_missing; i++) {
        uint16_t m = dkv_cluster_map_next(trust->map, asked->missing[i]);
        if (m != asked->missing[i] || m == trust->map->n_numbers || m == trust->self) return 0;
        if (dkv_peers_want(node->peers, at, m) != DKV_REACH_DOWN && !DKV_PLANTED(PASS_REACHED))
            stance &= ~(uint32_t)DKV_STANCE_SOUND;
        if (!trust->is_gone[m]) stance &= ~(uint32_t)DKV_STANCE_DECLARED;
        if (time_of(trust->left[m]) != asked->closed) stance &= ~(uint32_t)DKV_STANCE_STORED;
    }
    return stance;
}

/* ---- the driver ---- */

void dkv_absence_note_away(dkv_node *node, const dkv_moment *at) {
    dkv_horizon *horizon = &node->horizon;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        int64_t *away_ns = &horizon->members[m].away_ns;
        if (m == node->placement->self) continue;
        dkv_reach reach = dkv_peers_reach(node->peers, m);
        if (reach == DKV_REACH_UP || *away_ns < horizon->begun_ns) *away_ns = 0;
        if (reach == DKV_REACH_DOWN && !*away_ns) *away_ns = at->now_ns;
    }
}

static bool is_absent(const absentees *absent, uint32_t member) {
    for (uint32_t i = 0; i < absent->n; i++) {
        if (absent->members[i] == member) return true;
    }
    return false;
}

/* Returns false if there are none, or too many. */
static bool find_absentees(const dkv_node *node, absentees *out) {
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (m == node->placement->self || dkv_peers_reach(node->peers, m) != DKV_REACH_DOWN)
            continue;
        if (out->n == DKV_ABSENTEES_MAX) return false;
        out->members[out->n++] = m;
    }
    return out->n > 0;
}

/* Whether the remaining members are a majority, also of the replicas of each key. */
static bool leaves_majorities(const dkv_node *node, const absentees *absent) {
    const dkv_ring *ring = node->placement->ring;
    unsigned copies = dkv_ring_replication(ring);
    if (DKV_PLANTED(PASS_IN_MINORITY)) return true;
    if (2 * absent->n >= dkv_map_of(node)->n_members) return false;
    for (uint32_t i = 0; i < dkv_ring_intervals(ring) && !DKV_PLANTED(PASS_MOST_REPLICAS); i++) {
        unsigned n = 0;
        for (unsigned k = 0; k < copies; k++) n += is_absent(absent, dkv_ring_list(ring, i)[k]);
        if (2 * n >= copies) return false;
    }
    return true;
}

/* Whether the remaining members have missed none but the absentees in their comparisons. */
static bool have_met(const dkv_node *node, const absentees *absent) {
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        const dkv_member_closing *member = &node->horizon.members[m];
        for (uint32_t i = 0; !is_absent(absent, m) && i < member->n_missing; i++) {
            if (!is_absent(absent, member->missing[i])) return false;
        }
    }
    return true;
}

/* What rule 6 needs to know about the absentees: whether each ... */
typedef struct history {
    bool are_gone;   /* was declared lost here */
    bool are_left;   /* was left behind, and has not been back */
    bool are_late;   /* has been away for long enough, or is one of the two above */
    bool are_marked; /* has the proposed time as its mark */
} history;

static history history_of(const dkv_node *node, const dkv_moment *at, const absentees *absent) {
    const dkv_trust *trust = &node->trust;
    history all = {true, true, true, true};
    for (uint32_t i = 0; i < absent->n; i++) {
        uint16_t m = (uint16_t)absent->members[i];
        int64_t away_ns = node->horizon.members[m].away_ns;
        bool is_left = dkv_trust_is_left(trust, m) || (DKV_PLANTED(STAY_LEFT) && trust->left[m]);
        bool is_late = away_ns && at->now_ns - away_ns >= dkv_ns_of_ms(node->absences.after_ms);
        all.are_gone &= trust->is_gone[m];
        all.are_left &= is_left;
        all.are_late &= is_late || is_left || trust->is_gone[m] || DKV_PLANTED(PASS_AT_ONCE) ||
                        DKV_PLANTED(PASS_FORBIDDEN);
        all.are_marked &= time_of(trust->left[m]) == node->horizon.proposed;
    }
    return all;
}

/* The stances of the remaining members. */
typedef struct tally {
    bool is_complete;
    uint32_t of_all, of_any;
} tally;

/* Makes this question the current one, and asks those who have not said `awaited` yet. */
static tally ask(dkv_node *node, const dkv_moment *at, const absentees *absent, uint32_t awaited) {
    dkv_horizon *horizon = &node->horizon;
    dkv_message message = {.kind = DKV_MSG_CLOSE,
                           .close = {.epoch = horizon->epoch,
                                     .closed = horizon->proposed,
                                     .n_missing = absent->n,
                                     .missing = absent->members,
                                     .left = dkv_trust_left(&node->trust)}};
    dkv_slice named = {(const uint8_t *)absent->members, absent->n * sizeof *absent->members};
    message.id = dkv_checksum(named, horizon->proposed + awaited) | 1;
    bool is_new = horizon->question != message.id;
    if (is_new) horizon->asked_ns = at->now_ns;
    horizon->question = message.id;
    tally sum = {.is_complete = true, .of_all = DKV_STANCE_ALL};
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        dkv_member_closing *member = &horizon->members[m];
        if (is_new) member->answered = 0;
        if (is_absent(absent, m)) {
            member->answered = message.id;
            continue;
        }
        if (m == node->placement->self) {
            member->answered = message.id;
            member->stance = dkv_absence_stance(node, at, &message.close);
        } else if (!member->answered || (member->stance & awaited) != awaited) {
            if (dkv_peers_want(node->peers, at, m) == DKV_REACH_UP)
                dkv_peers_send(node->peers, at, m, &message);
        }
        sum.is_complete &= member->answered != 0;
        sum.of_all &= member->answered ? member->stance : DKV_STANCE_ALL;
        sum.of_any |= member->answered ? member->stance : 0;
    }
    return sum;
}

/* Rule 6. */
static bool has_cause(history past, tally sum) {
    if (sum.of_all & DKV_STANCE_DECLARED) return true;
    bool is_pressed = sum.of_any & DKV_STANCE_PRESSED || DKV_PLANTED(PASS_UNPRESSED);
    return sum.of_all & DKV_STANCE_ALLOWS && (past.are_left || is_pressed);
}

dkv_pass dkv_absence_drive(dkv_node *node, const dkv_moment *at) {
    dkv_horizon *horizon = &node->horizon;
    absentees absent = {0};
    if (!is_whole(node) || !find_absentees(node, &absent)) return DKV_PASS_NO;
    history past = history_of(node, at, &absent);
    if (!past.are_gone && !(past.are_late && allows(node))) return DKV_PASS_NO;
    if (!have_met(node, &absent) || !leaves_majorities(node, &absent)) return DKV_PASS_NO;
    uint32_t awaited = DKV_STANCE_SOUND | (past.are_marked ? DKV_STANCE_STORED : 0);
    tally sum = ask(node, at, &absent, awaited);
    if (sum.is_complete && !has_cause(past, sum)) return DKV_PASS_NO;
    if (!sum.is_complete || (sum.of_all & awaited) != awaited) {
        int64_t patience_ns = dkv_ns_of_ms(horizon->forget_ms) / PATIENCE_PART;
        bool gives_up = sum.is_complete && !(sum.of_all & DKV_STANCE_SOUND) &&
                        at->now_ns - horizon->asked_ns > patience_ns;
        return gives_up ? DKV_PASS_NO : DKV_PASS_ASKS;
    }
    if (past.are_marked || DKV_PLANTED(PASS_UNMARKED)) return DKV_PASS_MOVES;
    for (uint32_t i = 0; i < absent.n; i++)
        dkv_trust_learn_mark(&node->trust, (uint16_t)absent.members[i], horizon->proposed);
    ask(node, at, &absent, DKV_STANCE_SOUND | DKV_STANCE_STORED);
    return DKV_PASS_ASKS;
}

bool dkv_absence_answered(dkv_node *node, uint16_t member, const dkv_message *reply) {
    dkv_horizon *horizon = &node->horizon;
    dkv_member_closing *from = &horizon->members[member];
    from->away_ns = 0;
    if (!reply->id || reply->id != horizon->question) return false;
    bool is_first = !from->answered;
    from->answered = reply->id;
    from->stance = reply->close.stance;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) is_first &= horizon->members[m].answered != 0;
    return is_first;
}
