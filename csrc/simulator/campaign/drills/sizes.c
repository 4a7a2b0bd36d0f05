/* Drills with sizes that the workloads lack: long publications, and streams with a backlog. */
#include <stdlib.h>

#include "base/err.h"
#include "campaign/drills/drill.h"
#include "value/stream.h"

#define ADD_4 "XADD $a * f *4096; XADD $a * f *4096; XADD $a * f *4096; XADD $a * f *4096; "
#define LONG_BYTES (3 * DKV_VALUE_MAX + 5)

/* The first stream has a backlog. A read of both streams still gets the entry of the second one. */
static void read_streams(dkv_drill *s) {
    static const dkv_request command = {.op = DKV_OP_COMMAND};
    unsigned n = DKV_STREAM_PORTION_BYTES / (4 * 4096) + 1;
    for (unsigned i = 0; i < n; i++) {
        dkv_drill_prepare(s, dkv_drill_send(s, dkv_drill_member(s), command, ADD_4));
    }
    dkv_drill_prepare(s, dkv_drill_send(s, dkv_drill_member(s), command, "XADD $b * f v"));
    uint64_t read = dkv_drill_read(s, "XREAD STREAMS $a $b 0 0");
    DKV_DRILL_CHECK(s, dkv_drill_answer(s, read, 0).n == 4, NOT_WOKEN, read,
                    "a later stream has got no turn");
}

/* The subscribers, of whom each node has one. */
typedef struct audience {
    dkv_slice payload;
    bool is_torn, has_ended;
    unsigned n_heard;
    int ends_at; /* a node to which the last part was sent; −1: none yet */
} audience;

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    audience *a = user;
    (void)node;
    if (publication->kind) return 0;
    a->is_torn |= !dkv_slice_eq(publication->payload, a->payload);
    a->n_heard++;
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
    (void)reply;
    a->has_ended |= id == 1;
}

/* A node hangs or is cut off for up to six seconds before the last part of a long publication. Its
 * subscriber gets that whole or not at all. */
static void publish(dkv_drill *s) {
    uint8_t *bytes = malloc(LONG_BYTES);
    if (!bytes) return;
    for (size_t i = 0; i < LONG_BYTES; i++) bytes[i] = (uint8_t)(i % 251);
    audience a = {.payload = {bytes, LONG_BYTES}, .ends_at = -1};
    dkv_sim_observer former = dkv_world_observe(
        s->world,
        &(dkv_sim_observer){&a, .message = note_part, .deliver = deliver,
                            .has_subscribers = has_subscribers, .broadcast_ended = note_end});
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_broadcast(s->world, m, 0, NULL);
    dkv_drill_run(s, 1000 * MS);
    if (!dkv_world_broadcast(s->world, dkv_drill_member(s), 1,
                             &(dkv_publication){.payload = a.payload}))
        a.has_ended = true;
    int64_t end_ns = dkv_world_now(s->world) + 60000 * MS;
    while (!a.has_ended && a.ends_at < 0 && dkv_world_now(s->world) < end_ns) {
        if (!dkv_drill_creep(s, DKV_WORLD_NO_OP)) break;
    }
    if (a.ends_at >= 0) {
        uint16_t node = (uint16_t)a.ends_at;
        if (s->c->seed % 2) {
            dkv_world_pause(s->world, node);
            dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 6000) * MS);
        } else { /* until it has dropped the other parts */
            dkv_drill_isolate(s, node);
            dkv_drill_run(s, 5000 * MS);
        }
        dkv_world_heal(s->world);
        dkv_world_resume(s->world, node);
    }
    while (dkv_drill_run(s, 100 * MS) && !a.has_ended && dkv_world_now(s->world) < end_ns) continue;
    dkv_world_observe(s->world, &former);
    free(bytes);
    DKV_DRILL_CHECK(s, !a.is_torn, INVENTED_VALUE, NO_OP, "a publication has arrived torn");
    unsigned n = dkv_world_map(s->world)->n_members;
    DKV_DRILL_CHECK(s, a.has_ended && (a.n_heard + 1 >= n || !s->c->is_calm), WRONG_ANSWERS, NO_OP,
                    "the publication has reached %u of %u nodes", a.n_heard, n);
}

void dkv_drills_sizes(dkv_drill *s) {
    dkv_drill_play(s, read_streams);
    dkv_drill_play(s, publish);
}
