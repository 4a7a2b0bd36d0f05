/* A node that is cut off sends Sentinel clients away. Otherwise they would stay, read stale values
 * and fail to write, because its client port still answers.
 *
 * Rules:
 * 1. A node is *cut off* when more than half of the members have been DOWN for VERDICT_TICKS.
 *    Only listening time makes a peer DOWN (member/peers.h), so a node's own load or pause does
 *    not. With exactly half, there is no better side for clients. Newcomers do not count.
 * 2. Such a node answers like a Sentinel that knows no master, so clients ask the next one. While
 *    it cannot tell yet, their questions wait.
 * 3. It closes its Redis connections, as a Sentinel does with those of a demoted master: nothing
 *    else makes every library ask again. It first answers all commands that have arrived, because
 *    clients retry unanswered writes. Only a pop that waits gets no answer.
 * 4. A connection does not show how its client has found the node. So only a node that has been
 *    named to Sentinel clients closes any, and it serves those that come back.
 * 5. The others may notice the failure later, and name this node meanwhile. So it closes its
 *    connections again at two later times, and whenever it hears that it is still named.
 * 6. A node that serves as a Sentinel holds a *roll call* each second. It tells the members which
 *    of them it names, and learns which are cut off: it may well reach one of those. */
#include "plain/plain.h"
#include "ring/newcomers.h"

/* A tick is a call of dkv_plain_judge, four times a second. */
#define VERDICT_TICKS 4u
#define SECOND_TICKS (VERDICT_TICKS + 8u)
#define LAST_TICKS (VERDICT_TICKS + 40u)
#define ROLL_CALL_MS 1000
#define WITNESSES_MAX 10u /* clients cannot wait for links to half of a large cluster */

dkv_plain_census dkv_plain_take_census(dkv_plain *plain, bool observes) {
    dkv_host *host = plain->host;
    const dkv_cluster_map *map = dkv_node_map(host->node);
    dkv_plain_census census = {0};
    DKV_EACH_MEMBER(i, map) {
        if (map->members[i].lost || dkv_map_is_newcomer(map, i)) continue;
        bool is_self = i == dkv_node_trust(host->node)->self;
        if (observes && !is_self && census.n - census.n_down <= map->n_members / 2u)
            dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_OBSERVE, .observed = i});
        dkv_reach reach = dkv_node_reach(host->node, i);
        census.n++;
        census.n_down += reach == DKV_REACH_DOWN;
        census.n_heard +=
            is_self || (reach == DKV_REACH_UP &&
                        dkv_node_presence(host->node, host->now_ns, i) != DKV_PRESENCE_UNSURE);
    }
    return census;
}

bool dkv_plain_has_verdict(dkv_plain *plain) {
    dkv_plain_cut_off *self = &plain->cut_off;
    dkv_plain_census census = dkv_plain_take_census(plain, false);
    if (2 * census.n_down > census.n) {
        self->is_confirmed = false;
    } else if (2 * census.n_heard >= census.n || census.n_heard > WITNESSES_MAX) {
        self->is_confirmed = true;
        self->n_ticks = 0;
        plain->redis.sentinel.is_cut_off = false;
    }
    return self->is_confirmed || plain->redis.sentinel.is_cut_off;
}

void dkv_plain_forget_verdict(dkv_plain *plain) {
    plain->cut_off = (dkv_plain_cut_off){0};
    plain->redis.sentinel.is_cut_off = false;
}

bool dkv_plain_may_have_guests(const dkv_plain *plain) {
    const dkv_redis_sentinel *sentinel = &plain->redis.sentinel;
    return (sentinel->was_named || sentinel->n_readers) && plain->redis.n_sessions;
}

/* Rule 3. dkv's own client, which sets levels, fails over by itself. */
static void dismiss_clients(dkv_plain *plain) {
    for (dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (!c->has_begun || c->session.levels.write) continue;
        if (c->awaits_master || dkv_redis_only_follows(&c->session)) continue; /* at the Sentinel */
        c->is_dismissed = true;
        dkv_plain_activate(c);
    }
}

void dkv_plain_judge(dkv_plain *plain) {
    dkv_plain_cut_off *self = &plain->cut_off;
    dkv_redis_sentinel *sentinel = &plain->redis.sentinel;
    dkv_plain_census census = dkv_plain_take_census(plain, true);
    bool is_named = sentinel->is_named;
    sentinel->is_named = false;
    if (2 * census.n_down <= census.n) {
        if (!dkv_plain_has_verdict(plain)) self->n_ticks = 0;
        return;
    }
    self->is_confirmed = false;
    uint64_t n = ++self->n_ticks;
    if (n < VERDICT_TICKS) return;
    sentinel->is_cut_off = true;
    bool is_due = is_named || n == VERDICT_TICKS || n == SECOND_TICKS || n == LAST_TICKS;
    if (is_due && dkv_plain_may_have_guests(plain)) dismiss_clients(plain);
}

/* ---- rule 6 ---- */

static void on_roll_call(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_plain_cut_off *self = &host->plain->cut_off;
    (void)request;
    memset(self->members, 0, sizeof self->members);
    for (size_t at = 0; !reply->err && at + 2 <= reply->value.len; at += 2) {
        uint16_t member = dkv_le16(reply->value.data + at);
        self->members[member / 8] |= (uint8_t)(1u << member % 8);
    }
}

void dkv_plain_call_roll(dkv_plain *plain, uint16_t master) {
    static const dkv_front_end front_end = {.reply = on_roll_call};
    static const dkv_caller nobody;
    dkv_plain_cut_off *self = &plain->cut_off;
    dkv_host *host = plain->host;
    uint8_t question[DKV_REDIS_ROLL_CALL_BYTES];
    if (!self->is_confirmed || plain->master.stops) return;
    if (master == self->named && host->now_ns < self->calls_ns) return;
    if (!dkv_plain_has_verdict(plain)) return;
    self->named = master;
    self->calls_ns = host->now_ns + dkv_ns_of_ms(ROLL_CALL_MS);
    plain->redis.sentinel.was_named |= master == plain->redis.sentinel.self;
    if (!dkv_has(dkv_node_feature_level(host->node), DKV_FEATURE_ROLL_CALLS)) return;
    dkv_redis_question_for_roll_call(master, question);
    plain->requests++;
    dkv_host_broadcast(
        host, (dkv_running){.front_end = &front_end, .client = plain}, &nobody,
        &(dkv_publication){.payload = {question, sizeof question}, .kind = DKV_PUBLICATION_ASKS});
}

bool dkv_plain_says_cut_off(const dkv_plain *plain, uint16_t member) {
    return plain->cut_off.members[member / 8] & 1u << member % 8;
}
