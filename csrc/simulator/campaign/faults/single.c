/* Campaigns with one fault at a time, in a cluster that is otherwise healthy. There no client of
 * another node may notice the fault (campaign/checks/outcomes.h). A fault begins when the cluster
 * has recovered from the one before, and mostly hits a node to which a request has just been
 * forwarded. Often a burst of increments (restarts.c) begins before. Meanwhile an operator may
 * change the cluster. */
#include "campaign/campaign_state.h"
#include "sim/operator.h"

#define SALT 0x51D6
#define SINGLE_EACH 3u /* of the campaigns that can have them */
#define PAUSE_MAX_NS (300 * MS)
#define CHANGE_MAX_NS (1500 * MS)
#define AIMS_NS (200 * MS) /* so long a fault waits for a forwarded request */

#define FAULT(name) (1u << DKV_FAULT_##name)
#define KINDS (FAULT(KILL) | FAULT(POWER_CUT) | FAULT(PAUSE) | FAULT(ONE_WAY) | FAULT(WIPE))

static uint64_t draw(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->single.rand, bound);
}

void dkv_single_choose(campaign *c) {
    uint32_t allowed = c->options->faults, possible = KINDS | FAULT(RESTART) | FAULT(CHANGE);
    c->single.rand.state = c->seed ^ SALT; /* so that other campaigns stay the same */
    if (!(allowed & KINDS) || (allowed & ~possible && allowed != DKV_FAULTS_ALL)) return;
    if (draw(c, SINGLE_EACH)) return;
    c->single.is_on = true;
    do {
        c->faults = (uint32_t)dkv_rand_next(&c->single.rand) & allowed & possible;
    } while (!(c->faults & KINDS));
    c->restarts.next_ns = INT64_MAX;
}

static uint16_t choose_member(campaign *c, int except) {
    uint16_t node;
    do {
        node = (uint16_t)draw(c, c->chaos.n_nodes);
    } while (node == except || !dkv_world_is_member(c->world, node));
    return node;
}

static void inject(campaign *c, dkv_forwards latest) {
    dkv_fault kind;
    do {
        kind = (dkv_fault)draw(c, DKV_FAULTS);
    } while (!has_fault(c, kind) || kind == DKV_FAULT_CHANGE);
    bool aims = latest.n && dkv_world_is_member(c->world, latest.to) && draw(c, 4);
    uint16_t node = aims ? latest.to : choose_member(c, -1);
    uint16_t peer = aims && draw(c, 2) ? latest.from : choose_member(c, node);
    if (kind == DKV_FAULT_RESTART) {
        c->restarts.next_ns = dkv_world_now(c->world);
    } else {
        dkv_chaos_inject_one(&c->chaos, kind, node, peer);
    }
}

static void change(campaign *c, int64_t now) {
    single *s = &c->single;
    if (s->change_ns) {
        dkv_operator_act(c->world, &s->rand, false);
        c->chaos.n_faults[DKV_FAULT_CHANGE]++;
    }
    s->change_ns = now + 1 + (int64_t)draw(c, CHANGE_MAX_NS);
}

void dkv_single_act(campaign *c) {
    single *s = &c->single;
    if (!s->is_on) return;
    int64_t now = dkv_world_now(c->world);
    dkv_forwards latest = dkv_check_forwards(c->check);
    bool is_fresh = latest.n > s->n_forwards;
    s->n_forwards = latest.n;
    if (has_fault(c, DKV_FAULT_CHANGE) && now >= s->change_ns) change(c, now);
    bool is_over = now && !dkv_failures_count(&c->outcomes.failures, UINT32_MAX, now) &&
                   c->restarts.phase == RESTART_NONE;
    if (is_over && now < s->next_ns + (is_fresh ? 0 : AIMS_NS)) {
        if (now >= s->next_ns && s->bursts) dkv_restarts_begin_burst(c);
        s->bursts &= now < s->next_ns;
        return;
    }
    if (is_over) inject(c, latest);
    s->next_ns = now + (int64_t)draw(c, PAUSE_MAX_NS);
    s->bursts = draw(c, 2);
}
