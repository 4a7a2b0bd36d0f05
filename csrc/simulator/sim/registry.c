/* The registry of a simulated cluster: it stores one map, and replaces it if the comparison
 * succeeds (dkv_effects.ask_registry). All nodes reach it whenever it works. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "sim/state.h"
#include "wire/wire.h"

#define MS 1000000LL
#define REFUSED_NS MS          /* until a node learns that nobody listens */
#define TIMEOUT_NS (2000 * MS) /* until it gives up waiting for an answer */

void dkv_sim_question_free(dkv_world *world, dkv_sim_question *question) {
    if (question->next) question->next->prev = question->prev;
    if (question->prev) question->prev->next = question->next;
    if (world->questions == question) world->questions = question->next;
    dkv_buf_free(&question->map);
    free(question);
}

void dkv_sim_registry_ask(dkv_sim_node *sn, uint64_t known, dkv_slice map) {
    dkv_world *world = sn->world;
    dkv_sim_question *question = calloc(1, sizeof *question);
    if (!question || dkv_buf_append(&question->map, map)) {
        free(question);
        world->err = DKV_ERR_NO_MEMORY;
        return;
    }
    question->incarnation = sn->incarnation;
    question->node = sn->index;
    question->is_foreign = sn->own_disk != NULL;
    question->known = known;
    question->next = world->questions;
    if (question->next) question->next->prev = question;
    world->questions = question;
    dkv_sim_schedule(world, (dkv_sim_event){.time_ns = world->now + dkv_sim_latency(world),
                                            .node = UINT16_MAX,
                                            .kind = DKV_SIM_REGISTRY_ASKED,
                                            .question = question});
}

static uint64_t epoch_of(const dkv_buf *encoded) {
    dkv_cluster_map *map;
    if (!encoded->len || dkv_wire_get_map(dkv_buf_slice(encoded), &map)) return 0;
    uint64_t epoch = map->epoch;
    dkv_cluster_map_del(map);
    return epoch;
}

static void note(dkv_world *world, uint16_t node, const char *what) {
    uint64_t epoch = epoch_of(&world->registry);
    dkv_trace_entry entry = {world->now, node, DKV_TRACE_NOBODY, DKV_TRACE_REGISTRY, epoch,
                             0,          NULL};
    dkv_trace_add(&world->trace, &entry, "%s: epoch %" PRIu64, what, epoch);
}

static int set(dkv_buf *to, dkv_slice from) {
    to->len = 0;
    return dkv_buf_append(to, from);
}

/* Compares and replaces. The question becomes the answer. */
static int decide(dkv_world *world, dkv_sim_question *question) {
    dkv_buf *map = &world->registry;
    uint64_t has = map->len ? dkv_checksum(dkv_buf_slice(map), 0) : 0;
    question->is_known = has == question->known;
    if (!question->is_known) return set(&question->map, dkv_buf_slice(map));
    if (!question->map.len) return DKV_OK;
    int err = set(map, dkv_buf_slice(&question->map));
    note(world, question->node, "the registry has a new map");
    return err;
}

void dkv_sim_registry_asked(dkv_world *world, dkv_sim_question *question) {
    int64_t delay_ns = dkv_sim_latency(world);
    if (world->registry_fault == DKV_REGISTRY_DOWN || question->is_foreign) {
        question->err = DKV_ERR_UNAVAILABLE;
        delay_ns = REFUSED_NS;
    } else {
        if (decide(world, question)) world->err = DKV_ERR_NO_MEMORY;
        if (world->registry_fault == DKV_REGISTRY_MUTE) {
            question->err = DKV_ERR_DEADLINE;
            delay_ns = TIMEOUT_NS;
        }
    }
    dkv_sim_schedule(world, (dkv_sim_event){.time_ns = world->now + delay_ns,
                                            .incarnation = question->incarnation,
                                            .node = question->node,
                                            .kind = DKV_SIM_REGISTRY_ANSWERS,
                                            .question = question});
}

void dkv_sim_registry_free(dkv_world *world) {
    while (world->questions) dkv_sim_question_free(world, world->questions);
    dkv_buf_free(&world->registry);
}

/* ---- faults ---- */

void dkv_world_registry_fail(dkv_world *world, dkv_registry_fault fault) {
    static const char *const what[] = {
        [DKV_REGISTRY_WORKS] = "the registry works",
        [DKV_REGISTRY_DOWN] = "the registry is down",
        [DKV_REGISTRY_MUTE] = "the answers of the registry are lost"};
    if (world->registry_fault != fault) note(world, DKV_TRACE_NOBODY, what[fault]);
    world->registry_fault = fault;
}

dkv_slice dkv_world_registry_map(const dkv_world *world) {
    return dkv_buf_slice(&world->registry);
}

int dkv_world_registry_set(dkv_world *world, dkv_slice map) {
    int err = set(&world->registry, map);
    note(world, DKV_TRACE_NOBODY, "the registry was changed by hand");
    return err;
}

uint64_t dkv_world_registry_epoch(const dkv_world *world) {
    return epoch_of(&world->registry);
}
