/* A *scene* is a short story at the end of a campaign: a few requests for new keys, with a fault or
 * a rival at a random moment, and its own check. The random workloads seldom hit such moments. The
 * cluster, its network and its disks are those of the campaign, and all other faults have ended.
 *
 * A request that only prepares a scene must succeed in a calm campaign. In others, its failure
 * drops the scene.
 *
 * Commands are written as text, with ';' between commands and ' ' between words. "$x" is the
 * scene's key x, "*9" is a word of nine bytes, and "@9" stands for nine short words. */
#ifndef DKV_CAMPAIGN_SCENE_H
#define DKV_CAMPAIGN_SCENE_H

#include <stddef.h>

#include "campaign/campaign_state.h"
#include "model/commands.h"

#define DKV_SCENE_KEY_BYTES 32u

typedef struct dkv_scene {
    campaign *c;
    dkv_world *world;
    dkv_rand rand;
    unsigned number; /* is part of its keys */
    bool is_over;    /* it was dropped, or has failed: the functions below do nothing */
    bool has_failed; /* *out or *err say why */
    int *err;
    dkv_violation *out;
} dkv_scene;

typedef void dkv_scene_story(dkv_scene *s);

/* Plays the story with new keys, and ends its faults. Does nothing after a failure. */
void dkv_scene_play(dkv_scene *s, dkv_scene_story *story);

static inline uint64_t dkv_scene_roll(dkv_scene *s, uint64_t bound) {
    return dkv_rand_below(&s->rand, bound ? bound : 1);
}

uint16_t dkv_scene_member(dkv_scene *s);

/* The key "$name", written to `text`. */
dkv_slice dkv_scene_key(const dkv_scene *s, const char *name, char text[DKV_SCENE_KEY_BYTES]);

/* Its replicas. Borrows until the world runs. */
const uint16_t *dkv_scene_replicas(const dkv_scene *s, const char *name);

/* A member that is no replica of the key, or DKV_SIM_ANY. */
int dkv_scene_outsider(const dkv_scene *s, const char *name);

/* Submits `form` with these commands, as a Redis client with much patience would. For a get, put
 * or delete, the text is its key. Returns the number of the operation, or NO_OP. */
uint64_t dkv_scene_send(dkv_scene *s, int via, dkv_request form, const char *text);

/* The sum of a uint64_t of dkv_node_status over all members, which must run. */
uint64_t dkv_scene_sum(const dkv_scene *s, size_t offset);

#define DKV_SCENE_SUM(s, field) dkv_scene_sum((s), offsetof(dkv_node_status, field))

/* These return whether the scene goes on. */
bool dkv_scene_run(dkv_scene *s, int64_t ns);
bool dkv_scene_await(dkv_scene *s, uint64_t op);
bool dkv_scene_prepare(dkv_scene *s, uint64_t op); /* awaits it; see above */

/* Processes one event. Returns false if the operation has ended, or the scene. */
bool dkv_scene_creep(dkv_scene *s, uint64_t op);

/* Runs these queries as one transaction, which must succeed after some tries. */
uint64_t dkv_scene_read(dkv_scene *s, const char *text);

/* Borrows until the next request. */
const dkv_sim_op *dkv_scene_op(const dkv_scene *s, uint64_t op);

/* The answer at this place, if items count too. A nil if there is none. */
dkv_answer dkv_scene_answer(const dkv_scene *s, uint64_t op, unsigned place);

/* The same as a number, also if it is a string. A nil is 0. */
int64_t dkv_scene_number(const dkv_scene *s, uint64_t op, unsigned place);

/* Fails the campaign unless the condition holds, or the scene is over. */
#define DKV_SCENE_CHECK(s, holds, rule, op, ...)                                  \
    do {                                                                          \
        if ((s)->is_over || (holds)) break;                                       \
        (s)->is_over = (s)->has_failed =                                          \
            !dkv_check_fail((s)->out, DKV_RULE_##rule, (op), NO_OP, __VA_ARGS__); \
    } while (0)

/* The stories, each with the file of its name. */
void dkv_scenes_heavy(dkv_scene *s);
void dkv_scenes_parking(dkv_scene *s);
void dkv_scenes_sets(dkv_scene *s);
void dkv_scenes_sizes(dkv_scene *s);

#endif
