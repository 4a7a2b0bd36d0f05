#include "node/barrier.h"

#include <stdlib.h>

#include "node/passage.h"
#include "replica/state.h"

#define SLIP_BYTES 50u
#define STUCK_MS 100u /* so long such an answer counts */

/* A question or an answer. */
typedef struct slip {
    bool is_deep;
    uint8_t state;
    uint64_t run, ticket; /* 0: the asker has no ticket */
    dkv_member_bits skipped;
    dkv_heavy_set left;
} slip;

/* What this node knows about one member's barriers of one depth. */
typedef struct inquiry {
    uint64_t id;             /* of the question in flight; 0: there is none */
    uint64_t run, ticket;    /* for the next one */
    uint64_t covers;         /* the latest write before the ticket was asked for */
    uint64_t passed;         /* the member has the writes up to this one, ... */
    dkv_member_bits skipped; /* ... unless only these members had them */
    dkv_heavy_set left;      /* ... or they are among these */
    int64_t answered_ns;
    bool is_stuck;
} inquiry;

typedef struct dkv_barriers {
    dkv_passage own;
    inquiry (*members)[2]; /* by number, and by `is_deep` */
    size_t n_members;
} dkv_barriers;

/* Makes room for all members. NULL: there is no memory. */
static dkv_barriers *barriers_of(dkv_replica *replica) {
    size_t n = replica->options.placement->map->n_numbers;
    if (!replica->barriers) replica->barriers = calloc(1, sizeof *replica->barriers);
    dkv_barriers *b = replica->barriers;
    if (!b || b->n_members >= n) return b;
    void *members = realloc(b->members, n * sizeof *b->members);
    if (!members) return NULL;
    b->members = members;
    memset(b->members + b->n_members, 0, (n - b->n_members) * sizeof *b->members);
    b->n_members = n;
    return b;
}

void dkv_barriers_free(dkv_replica *replica) {
    if (!replica->barriers) return;
    dkv_passage_free(replica, &replica->barriers->own);
    free(replica->barriers->members);
    free(replica->barriers);
}

/* ---- messages ---- */

/* Borrows `room`. */
static dkv_message message_of(dkv_message_kind kind, uint64_t id, slip s,
                              uint8_t room[SLIP_BYTES]) {
    room[0] = s.is_deep;
    room[1] = s.state;
    dkv_put_le64(room + 2, s.run);
    dkv_put_le64(room + 10, s.ticket);
    dkv_put_le64(room + 18, s.skipped);
    dkv_put_le64(room + 26, s.left.bits);
    dkv_put_le64(room + 34, s.left.first);
    dkv_put_le64(room + 42, s.left.last);
    dkv_publication body = {.payload = {room, SLIP_BYTES}, .kind = DKV_PUBLICATION_BARRIER};
    return (dkv_message){
        .kind = kind, .id = id, .broadcast = {.has_publication = true, .publication = body}};
}

static slip slip_of(const dkv_message *message) {
    dkv_slice payload = message->broadcast.publication.payload;
    const uint8_t *bytes = payload.data;
    if (payload.len != SLIP_BYTES) return (slip){.state = DKV_PASSAGE_STUCK};
    dkv_heavy_set left = {dkv_le64(bytes + 26), dkv_le64(bytes + 34), dkv_le64(bytes + 42)};
    return (slip){bytes[0] != 0,        bytes[1], dkv_le64(bytes + 2), dkv_le64(bytes + 10),
                  dkv_le64(bytes + 18), left};
}

static slip answer(dkv_replica *replica, const dkv_moment *at, slip asked) {
    dkv_barriers *b = barriers_of(replica);
    if (!b) return (slip){asked.is_deep, .state = DKV_PASSAGE_STUCK};
    uint64_t run = dkv_store_position(replica->options.store).run;
    uint64_t ticket = asked.run == run ? asked.ticket : dkv_passage_ticket(&b->own, asked.is_deep);
    dkv_passage_state state = dkv_passage_go_on(replica, at, &b->own, ticket);
    return (slip){asked.is_deep, (uint8_t)state, run, ticket, b->own.skipped, b->own.left};
}

static void take_answer(inquiry *q, const dkv_moment *at, slip got) {
    if (got.state == DKV_PASSAGE_PASSED) {
        *q = (inquiry){.passed = q->covers, .skipped = got.skipped, .left = got.left};
    } else {
        q->id = 0;
        q->run = got.run;
        q->ticket = got.ticket;
        q->is_stuck = got.state != DKV_PASSAGE_PENDING;
    }
    q->answered_ns = at->now_ns;
}

void dkv_barriers_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                          const dkv_message *message) {
    const dkv_barriers *b = replica->barriers;
    slip got = slip_of(message);
    if (message->kind == DKV_MSG_BROADCAST) {
        uint8_t room[SLIP_BYTES];
        dkv_message reply =
            message_of(DKV_MSG_BROADCAST_REPLY, message->id, answer(replica, at, got), room);
        at->effects->send(at->effects->user, link, &reply);
    } else if (b && peer < b->n_members && b->members[peer][got.is_deep].id == message->id) {
        take_answer(&b->members[peer][got.is_deep], at, got);
    }
}

void dkv_barriers_peer_changed(dkv_replica *replica, uint16_t peer) {
    const dkv_barriers *b = replica->barriers;
    if (b && peer < b->n_members) b->members[peer][false].id = b->members[peer][true].id = 0;
}

/* ---- asking ---- */

static void ask(dkv_replica *replica, const dkv_moment *at, uint16_t member, bool is_deep,
                uint64_t latest) {
    inquiry *q = &replica->barriers->members[member][is_deep];
    slip question = {is_deep, .run = q->run, .ticket = q->ticket};
    if ((!q->run && !q->id) || DKV_PLANTED(JOIN_BEGUN_BARRIER)) q->covers = latest;
    if (member == replica->options.placement->self) {
        take_answer(q, at, answer(replica, at, question));
    } else if (dkv_peers_want(replica->options.peers, at, member) == DKV_REACH_UP && !q->id) {
        uint8_t room[SLIP_BYTES];
        dkv_message message = message_of(DKV_MSG_BROADCAST, ++replica->last_id, question, room);
        if (dkv_peers_send(replica->options.peers, at, member, &message)) q->id = message.id;
    }
}

static bool is_gone(const dkv_peers *peers, const dkv_moment *at, uint16_t member,
                    bool awaits_silent) {
    if (dkv_peers_is_restarting(peers, at, member)) return false;
    return awaits_silent ? dkv_peers_is_dead(peers, member)
                         : dkv_peers_reach(peers, member) == DKV_REACH_DOWN;
}

static bool covers(const inquiry *q, const dkv_shortfall *owed, uint64_t write) {
    return q->passed >= write && !dkv_heavy_sets_meet(q->left, owed->heavy);
}

static void poll_member(dkv_replica *replica, const dkv_moment *at, dkv_copies_poll *poll,
                        uint16_t member) {
    const dkv_cluster_map *map = replica->options.placement->map;
    const dkv_shortfall *owed = &poll->shortfall;
    const inquiry *both = replica->barriers->members[member], *deep = &both[true];
    dkv_member_bits bit = dkv_member_bit(dkv_slice_of(map->members[member].id));
    bool has_passed = covers(deep, owed, owed->missed);
    bool is_void = has_passed && deep->skipped & owed->sources && !DKV_PLANTED(SKIP_ONLY_COPY);
    bool is_deep = (!has_passed || is_void) && owed->missing & bit;
    bool is_settled = !(owed->pending & bit) || covers(&both[false], owed, owed->unsettled) ||
                      covers(deep, owed, owed->unsettled);
    bool is_lost = map->members[member].lost;
    if (!is_deep && (is_settled || is_lost)) return;
    const inquiry *q = &both[is_deep];
    bool is_stuck = (q->is_stuck || (is_deep && is_void && !q->run)) &&
                    at->now_ns < q->answered_ns + dkv_ns_of_ms(STUCK_MS);
    if (!is_lost && !is_stuck) ask(replica, at, member, is_deep, poll->latest);
    poll->n_lacking++;
    poll->n_hopeless +=
        is_lost || is_stuck || is_gone(replica->options.peers, at, member, poll->awaits_silent);
}

/* Whether the member is new, and the former replicas still hold all copies. */
static bool is_joining(const dkv_cluster_map *map, uint16_t member) {
    return map->former && map->move < DKV_MOVE_LEAVES && member >= map->former->n_numbers;
}

void dkv_barriers_poll(dkv_replica *replica, const dkv_moment *at, dkv_copies_poll *poll) {
    bool is_able =
        dkv_has(replica->options.features->level, DKV_FEATURE_BARRIERS) && barriers_of(replica);
    poll->n_lacking = poll->n_hopeless = is_able ? 0 : poll->shortfall.most;
    if (!is_able) return;
    const dkv_cluster_map *map = replica->options.placement->map;
    DKV_EACH_MEMBER(m, map) {
        if (!is_joining(map, m)) poll_member(replica, at, poll, m);
    }
}
