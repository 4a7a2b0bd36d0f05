/* The phases:
 *
 *   CLOSED -> ASKS      dkv_subscriber_step has chosen a node
 *   ASKS -> LISTENS     dkv_subscriber_confirm
 *   any -> CLOSED       dkv_subscriber_close: a gap, a refusal, or the end of the node's process */
#include "campaign/workloads/subscriber.h"

#define SALT 0x5B5C

void dkv_subscriber_init(dkv_subscriber *s, dkv_admin *admin, uint64_t seed) {
    *s = (dkv_subscriber){admin, .rand = {seed ^ SALT}};
    admin->classes = DKV_CLASS_KEYSPACE | DKV_CLASSES_ALL;
}

void dkv_subscriber_free(dkv_subscriber *s) {
    dkv_events_free(&s->events);
    *s = (dkv_subscriber){0};
}

bool dkv_subscriber_is_at(const dkv_subscriber *s, uint16_t node) {
    return s->phase != DKV_SUBSCRIBER_CLOSED && node == s->node &&
           dkv_world_starts(s->admin->world, node) == s->starts;
}

void dkv_subscriber_close(dkv_subscriber *s, uint16_t node) {
    if (node == s->node) s->phase = DKV_SUBSCRIBER_CLOSED;
}

void dkv_subscriber_confirm(dkv_subscriber *s, uint32_t id, const dkv_reply *reply) {
    if (s->phase != DKV_SUBSCRIBER_ASKS || id != s->n_calls) return;
    s->phase = DKV_SUBSCRIBER_LISTENS;
    s->since_ns = dkv_world_now(s->admin->world);
    dkv_events_restart(&s->events);
    if (reply->err) dkv_subscriber_close(s, s->node);
}

uint32_t dkv_subscriber_deliver(dkv_subscriber *s, uint16_t node,
                                const dkv_publication *publication) {
    if (!dkv_subscriber_is_at(s, node) || s->phase != DKV_SUBSCRIBER_LISTENS) return 0;
    if (publication->kind == DKV_PUBLICATION_GAP) dkv_subscriber_close(s, node);
    if (publication->kind == DKV_PUBLICATION_NOTIFIES)
        dkv_events_hear(&s->events, publication->payload);
    return 1;
}

/* A node that cannot read the setting goes by its last copy, if it has one. */
static bool has_old_copy(const dkv_admin *admin) {
    DKV_EACH_MEMBER(m, dkv_world_map(admin->world)) {
        const dkv_node *node = dkv_world_node(admin->world, m);
        if (node && dkv_node_settings(node)->values.classes != admin->classes) return true;
    }
    return false;
}

static bool serves(const dkv_world *world, uint16_t node) {
    return dkv_world_is_running(world, node) && dkv_world_is_member(world, node) &&
           !dkv_world_map(world)->members[node].lost;
}

void dkv_subscriber_step(dkv_subscriber *s) {
    if (!s->admin) return;
    dkv_world *world = s->admin->world;
    if (!s->is_known) {
        s->is_known = s->admin->is_confirmed && !has_old_copy(s->admin);
        s->since_ns = dkv_world_now(world);
        dkv_events_restart(&s->events);
    }
    if (dkv_subscriber_is_at(s, s->node) && serves(world, s->node)) return;
    s->node = (uint16_t)dkv_rand_below(&s->rand, dkv_world_machines(world)->n_numbers);
    s->starts = dkv_world_starts(world, s->node);
    s->phase = DKV_SUBSCRIBER_ASKS;
    if (!serves(world, s->node) || !dkv_world_broadcast(world, s->node, ++s->n_calls, NULL))
        dkv_subscriber_close(s, s->node);
}

bool dkv_subscriber_check(dkv_subscriber *s, const dkv_check *check, uint64_t *n_checked,
                          dkv_violation *out) {
    if (!s->admin) return true;
    bool is_owed = s->phase == DKV_SUBSCRIBER_LISTENS && dkv_admin_has_succeeded(s->admin, check);
    return dkv_events_check(&s->events, s->admin->world, is_owed ? s->since_ns : INT64_MAX,
                            n_checked, out);
}
