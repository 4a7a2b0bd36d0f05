/* Takes a snapshot, by rules 1, 3 and 5.
 *
 *   LINKS -> HOLDS      look_at_links: the members that can be reached are known
 *   HOLDS -> RELEASES   release: all have answered, or the time is up
 *   HOLDS -> end        release: the time of the cluster is a guess
 *   RELEASES -> end     conclude: there are enough witnesses, or this was the last try
 *   RELEASES -> LINKS   conclude: there are too few */
#include <stdlib.h>

#include "base/err.h"
#include "snapshot/internal.h"

#define TOO_FEW_WITNESSES \
    "a snapshot needs a majority of the replicas of each key, and too few nodes answer in time"
#define NEEDS_TIME                                                                                \
    "keys expire by the time of a snapshot, and this node cannot be sure what time it is before " \
    "it has reached another node"

typedef enum starter_phase { LINKS, HOLDS, RELEASES } starter_phase;

/* What has become of a member in this try. */
typedef enum role {
    IS_OUT,
    IS_REACHED,
    IS_ASKED, /* it has got HOLD */
    IS_HOLDING,
    IS_RELEASED, /* it has got RELEASE */
    IS_WITNESS,
} role;

typedef struct starter {
    task task; /* first: a task is cast to its starter */
    uint64_t client;
    starter_phase phase;
    int64_t begun_ns;
    uint64_t id, time_ms;
    bool is_admin;
    bool met_busy; /* a member has refused this try because of other snapshots */
    uint32_t databases;
    unsigned awaited; /* answers */
    dkv_placement *placement;
    uint8_t roles[]; /* by member number */
} starter;

static void starter_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    dkv_placement_release(((starter *)t)->placement);
    replica->counts.requests--;
    free(t);
}

static void fail(dkv_replica *replica, const dkv_moment *at, starter *s, int err, const char *why) {
    dkv_snapshot_refuse(at, s->client, err, why);
    starter_del(replica, &s->task);
}

static bool has_majorities_in(const starter *s, const dkv_ring *ring, role wanted) {
    for (uint32_t i = 0; ring && i < dkv_ring_intervals(ring); i++) {
        dkv_replicas replicas;
        unsigned n = 0, have = 0;
        dkv_placement_find(s->placement, dkv_ring_end(ring, i), &replicas);
        for (; replicas.reads >> n & 1; n++) have += s->roles[replicas.list[n]] == wanted;
        if (have <= n / 2) return false;
    }
    return true;
}

/* Whether the members with this role are a majority of each set of replicas. */
static bool has_majorities(const starter *s, role wanted) {
    bool are_all = true;
    DKV_EACH_MEMBER(m, s->placement->map) are_all &= s->roles[m] == wanted;
    return are_all || (has_majorities_in(s, s->placement->ring, wanted) &&
                       has_majorities_in(s, s->placement->former, wanted));
}

static void note_answer(starter *s, uint16_t member, const dkv_cut_body *reply) {
    role from = reply->step == DKV_CUT_HOLD ? IS_ASKED : IS_RELEASED;
    if (s->roles[member] != from) return;
    s->roles[member] = (uint8_t)(reply->err ? IS_OUT : from + 1);
    s->met_busy |= reply->err == DKV_ERR_BUSY;
    s->databases |= reply->databases;
    s->awaited--;
}

/* Only on this node's own link, so that the steps arrive in their order. */
static bool send_step(dkv_replica *replica, const dkv_moment *at, uint16_t member,
                      const dkv_message *message) {
    dkv_peers *peers = replica->options.peers;
    if (message->cut.step != DKV_CUT_DROP) return dkv_peers_send(peers, at, member, message);
    return dkv_peers_reach(peers, member) == DKV_REACH_UP &&
           dkv_peers_tell(peers, at, member, message);
}

/* Sends a step to all members with the role `from`. */
static void tell(dkv_replica *replica, const dkv_moment *at, starter *s, role from,
                 dkv_cut_step step) {
    dkv_message message = {.kind = DKV_MSG_CUT, .id = s->task.id};
    message.cut = (dkv_cut_body){.step = step,
                                 .snapshot = s->id,
                                 .epoch = s->placement->map->epoch,
                                 .hold_ms = DKV_HOLD_MS << s->id % HOLD_TRIES,
                                 .is_admin = s->is_admin};
    DKV_EACH_MEMBER(m, s->placement->map) {
        if (s->roles[m] != from) continue;
        bool is_own = m == s->placement->self;
        bool is_sent = is_own || send_step(replica, at, m, &message);
        bool awaits = is_sent && step != DKV_CUT_DROP;
        s->roles[m] = (uint8_t)(awaits ? from + 1 : IS_OUT);
        s->awaited += awaits;
        if (!is_own) continue;
        dkv_cut_body reply = dkv_witness_answer(replica, at, &message.cut);
        note_answer(s, m, &reply);
    }
}

static int reply_handle(const dkv_moment *at, const starter *s) {
    const dkv_cluster_map *map = s->placement->map;
    size_t len = HANDLE_HEAD + (map->n_numbers + 7u) / 8;
    uint8_t *bytes = calloc(1, len);
    if (!bytes) return DKV_ERR_NO_MEMORY;
    dkv_put_le64(bytes, s->id);
    dkv_put_le64(bytes + DKV_HANDLE_EPOCH, map->epoch);
    dkv_put_le64(bytes + DKV_HANDLE_TIME, s->time_ms);
    dkv_put_le32(bytes + DKV_HANDLE_DATABASES, s->databases);
    DKV_EACH_MEMBER(m, map) {
        if (s->roles[m] == IS_WITNESS) bytes[HANDLE_HEAD + m / 8u] |= (uint8_t)(1u << m % 8);
    }
    dkv_page page = {.snapshot = {bytes, len}};
    at->effects->reply(at->effects->user, s->client, &(dkv_reply){.page = &page});
    free(bytes);
    return DKV_OK;
}

static void conclude(dkv_replica *replica, const dkv_moment *at, starter *s) {
    tell(replica, at, s, IS_RELEASED, DKV_CUT_DROP);
    if (has_majorities(s, IS_WITNESS) && !reply_handle(at, s)) {
        starter_del(replica, &s->task);
        return;
    }
    tell(replica, at, s, IS_WITNESS, DKV_CUT_DROP);
    if (s->met_busy) { /* the client tries again */
        fail(replica, at, s, DKV_ERR_BUSY, SNAPSHOTS_ARE_BUSY);
    } else if (++s->id % HOLD_TRIES == 0) {
        fail(replica, at, s, DKV_ERR_UNAVAILABLE, TOO_FEW_WITNESSES);
    } else { /* the writes that have waited go first */
        s->phase = LINKS;
        s->begun_ns = at->now_ns;
        dkv_replica_task_wake(replica, &s->task, at->now_ns + dkv_ns_of_ms(DKV_HOLD_MS));
    }
}

static void release(dkv_replica *replica, const dkv_moment *at, starter *s) {
    dkv_time now;
    dkv_replica_time(replica, at, at->now_ns, &now);
    if (now.is_guess && !DKV_PLANTED(TIME_BY_GUESS)) {
        tell(replica, at, s, IS_HOLDING, DKV_CUT_DROP);
        tell(replica, at, s, IS_ASKED, DKV_CUT_DROP);
        fail(replica, at, s, DKV_ERR_UNAVAILABLE, NEEDS_TIME);
        return;
    }
    s->time_ms = now.earliest_ms;
    s->phase = RELEASES;
    s->awaited = 0;
    DKV_EACH_MEMBER(m, s->placement->map) {
        if (DKV_PLANTED(COUNT_LATE_CUT) && s->roles[m] == IS_ASKED) s->roles[m] = IS_HOLDING;
    }
    tell(replica, at, s, IS_HOLDING, DKV_CUT_RELEASE);
    tell(replica, at, s, IS_ASKED, DKV_CUT_DROP);
    dkv_replica_task_wake(replica, &s->task,
                          s->awaited ? dkv_replica_patient_until(replica, at->now_ns) : at->now_ns);
}

static void look_at_links(dkv_replica *replica, const dkv_moment *at, starter *s) {
    bool is_opening = false;
    DKV_EACH_MEMBER(m, s->placement->map) {
        dkv_reach reach =
            m == s->placement->self ? DKV_REACH_UP : dkv_peers_want(replica->options.peers, at, m);
        s->roles[m] = reach == DKV_REACH_UP ? IS_REACHED : IS_OUT;
        is_opening |= reach != DKV_REACH_UP && reach != DKV_REACH_DOWN;
    }
    bool is_early = at->now_ns < dkv_replica_patient_until(replica, s->begun_ns);
    bool may_wait = at->now_ns < s->begun_ns + dkv_ns_of_ms(ANSWER_MS);
    bool rests = dkv_witness_rests(replica, at, s->id);
    bool is_enough = !(is_opening && is_early) && has_majorities(s, IS_REACHED);
    if (may_wait && (is_enough ? rests : is_opening)) {
        dkv_replica_task_wake(replica, &s->task, at->now_ns + dkv_ns_of_ms(LOOK_MS));
    } else if (!is_enough) {
        fail(replica, at, s, DKV_ERR_UNAVAILABLE, TOO_FEW_WITNESSES);
    } else if (rests || !dkv_witness_has_room(replica, s->is_admin)) {
        fail(replica, at, s, DKV_ERR_BUSY, SNAPSHOTS_ARE_BUSY);
    } else {
        s->phase = HOLDS;
        s->awaited = s->databases = 0;
        tell(replica, at, s, IS_REACHED, DKV_CUT_HOLD);
        uint32_t wait_ms = s->awaited ? DKV_HOLD_WAIT_MS << s->id % HOLD_TRIES : 0;
        dkv_replica_task_wake(replica, &s->task, at->now_ns + dkv_ns_of_ms(wait_ms));
    }
}

static void starter_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    starter *s = (starter *)t;
    if (s->placement != replica->options.placement) {
        fail(replica, at, s, DKV_ERR_BUSY, "the cluster has changed meanwhile: try again");
    } else if (s->phase == LINKS) {
        look_at_links(replica, at, s);
    } else if (s->phase == HOLDS) {
        release(replica, at, s);
    } else {
        conclude(replica, at, s);
    }
}

static void starter_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                             const dkv_message *message) {
    starter *s = (starter *)t;
    if (message->kind != DKV_MSG_CUT_REPLY || message->cut.snapshot != s->id) return;
    if (s->phase == LINKS || peer >= s->placement->map->n_numbers) return;
    note_answer(s, peer, &message->cut);
    if (!s->awaited) starter_due(replica, at, t);
}

static const dkv_task_kind starter_kind = {
    .answered = starter_answered, .due = starter_due, .del = starter_del};

/* Nobody can guess it from another one, and so end the snapshot of somebody else. */
static uint64_t new_id(const dkv_replica *replica, const dkv_moment *at) {
    uint8_t bytes[32], hash[DKV_SHA256_BYTES];
    dkv_put_le64(bytes, replica->options.seed);
    dkv_put_le64(bytes + 8, dkv_store_position(replica->options.store).run);
    dkv_put_le64(bytes + 16, replica->last_id);
    dkv_put_le64(bytes + 24, (uint64_t)at->now_ns);
    dkv_hash_bytes((dkv_slice){bytes, sizeof bytes}, hash);
    return dkv_le64(hash) / HOLD_TRIES * HOLD_TRIES;
}

void dkv_starter_begin(dkv_replica *replica, const dkv_moment *at, uint64_t client, bool is_admin) {
    starter *s = calloc(1, sizeof *s + replica->options.placement->map->n_numbers);
    if (!s) {
        dkv_snapshot_refuse(at, client, DKV_ERR_NO_MEMORY, "the node is out of memory");
        return;
    }
    s->client = client;
    s->begun_ns = at->now_ns;
    s->id = new_id(replica, at);
    s->is_admin = is_admin;
    s->placement = dkv_placement_hold(replica->options.placement);
    replica->counts.requests++;
    if (dkv_replica_task_add(replica, &s->task, &starter_kind) ||
        dkv_replica_task_set_timer(replica, &s->task, at->now_ns)) {
        fail(replica, at, s, DKV_ERR_NO_MEMORY, "the node is out of memory");
        return;
    }
    dkv_peers_hurry(replica->options.peers, at);
}
