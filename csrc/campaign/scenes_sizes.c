/* Scenes with sizes that the workloads lack: long publications, and streams with a backlog. */
#include <stdlib.h>

#include "base/err.h"
#include "campaign/scene.h"
#include "value/stream.h"

#define ADD_4 "XADD $a * f *4096; XADD $a * f *4096; XADD $a * f *4096; XADD $a * f *4096; "
#define LONG_BYTES (3 * DKV_VALUE_MAX + 5)

/* The first stream has a backlog. A read of both streams still gets the entry of the second one. */
static void read_streams(dkv_scene *s) {
    static const dkv_request command = {.op = DKV_OP_COMMAND};
    unsigned n = DKV_STREAM_PORTION_BYTES / (4 * 4096) + 1;
    for (unsigned i = 0; i < n; i++) {
        dkv_scene_prepare(s, dkv_scene_send(s, dkv_scene_member(s), command, ADD_4));
    }
    dkv_scene_prepare(s, dkv_scene_send(s, dkv_scene_member(s), command, "XADD $b * f v"));
    uint64_t read = dkv_scene_read(s, "XREAD STREAMS $a $b 0 0");
    DKV_SCENE_CHECK(s, dkv_scene_answer(s, read, 0).n == 4, NOT_WOKEN, read,
                    "a later stream has got no turn");
}

/* The subscribers, of whom each node has one. */
typedef struct audience {
    dkv_slice payload;
    bool is_torn, has_ended;
    int ends_at; /* a node to which the last part was sent; −1: none yet */
} audience;

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    audience *a = user;
    (void)node;
    a->is_torn |= !dkv_slice_eq(publication->payload, a->payload);
    return 1;
}

static void note_part(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    audience *a = user;
    const dkv_broadcast_body *body = &message->broadcast;
    (void)from;
    if (message->kind != DKV_MSG_BROADCAST || !body->total) return;
    if (body->offset + body->publication.payload.len == body->total) a->ends_at = to;
}

static bool has_subscribers(void *user, uint16_t node) {
    (void)user;
    (void)node;
    return true;
}

static void note_end(void *user, uint32_t id, const dkv_reply *reply) {
    audience *a = user;
    (void)id;
    (void)reply;
    a->has_ended = true;
}

/* A node hangs for up to six seconds before the last part of a long publication. Its subscriber
 * gets that whole or not at all. */
static void publish(dkv_scene *s) {
    uint8_t *bytes = malloc(LONG_BYTES);
    if (!bytes) return;
    for (size_t i = 0; i < LONG_BYTES; i++) bytes[i] = (uint8_t)(i % 251);
    audience a = {.payload = {bytes, LONG_BYTES}, .ends_at = -1};
    dkv_sim_observer former = dkv_world_observe(
        s->world,
        &(dkv_sim_observer){&a, .message = note_part, .deliver = deliver,
                            .has_subscribers = has_subscribers, .broadcast_ended = note_end});
    a.has_ended = !dkv_world_broadcast(s->world, dkv_scene_member(s), 1,
                                       &(dkv_publication){.payload = a.payload});
    while (!a.has_ended && a.ends_at < 0 && dkv_scene_creep(s, DKV_WORLD_NO_OP)) continue;
    if (a.ends_at >= 0) {
        uint16_t node = (uint16_t)a.ends_at;
        dkv_world_pause(s->world, node);
        dkv_scene_run(s, (int64_t)dkv_scene_roll(s, 6000) * MS);
        dkv_world_resume(s->world, node);
    }
    while (dkv_scene_run(s, 100 * MS) && !a.has_ended) continue;
    dkv_world_observe(s->world, &former);
    free(bytes);
    DKV_SCENE_CHECK(s, !a.is_torn, INVENTED_VALUE, NO_OP, "a publication has arrived torn");
}

void dkv_scenes_sizes(dkv_scene *s) {
    dkv_scene_play(s, read_streams);
    dkv_scene_play(s, publish);
}
