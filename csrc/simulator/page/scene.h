/* The picture of a simulated cluster as JSON. dkv/_views/scene.py describes real clusters in the
 * same format, for the same web page. Nothing here changes the course of events.
 *
 * The page keeps no state of its own about the cluster. It sends steps (play.h) and draws scenes,
 * which come from a simulated cluster in the page or in a notebook (dkv/_views/widget.py), from a
 * campaign (film.h), or from a running cluster. To go back in time, it repeats the run up to that
 * moment.
 *
 * dkv_scene_ring, which changes only with the cluster map:
 *
 *   {"epoch": 1, "copies": 3, "nodes": ["n1", …], "shares": [0.21, …], "owners": [4, 0, …],
 *    "aim": null, "teams": [[0, 1, 2], [3, 4]]}
 *
 *   epoch       of the cluster map
 *   nodes       all that were ever there; each of them keeps its number
 *   shares      the part of all positions that each node owns
 *   owners      the owner of the position in the middle of each of some equal parts of the circle
 *   aim         while keys move, the owners after that; otherwise null
 *   teams       the nodes of each team, after any running change; empty without teams
 *
 * dkv_scene_look: the state now. Nodes are numbered from 0 here.
 *
 *   "us"        microseconds since the beginning
 *   "epoch"     of the cluster map: if it is new, so is dkv_scene_ring
 *   "change"    of the cluster that is running, or null: {"step": 1 to 4, as in
 *               ring/cluster_map.h, "done": which part of the copies that move is there, from 0 to
 *               1, "adds": the nodes that join, "removes": those that leave, "waits": those that do
 *               not answer, and for which the change waits}
 *   "nodes"     [{"state": "running", "paused", "ended", "new" (it waits to join) or "out" (it is
 *                 not in the cluster), "fatal": whether it stopped itself, "in_sync": …,
 *                 "clock_off": it knows that its clock is wrong, "clock_ms": …, "disk": "ok",
 *                 "slow" or "full", "full": it refuses values, "keys": how many it should hold,
 *                 "held": how many it holds, "behind": how many of its keys are not the newest
 *                 there, "dead": the nodes that it takes for dead}, …]
 *   "cuts"      pairs of nodes between which the path is cut
 *   "differing" keys whose replicas differ although nobody has written them for a second
 *   "writing"   other keys whose replicas differ
 *   "counts"    since the beginning: reads, writes, failed_reads, failed_writes, read_us, write_us
 *               (of those that succeeded)
 *   "key"       {"name": …, "position": on the circle, from 0 to 1, "settled": nobody has written
 *               it for a second, "replicas": [{"node": …, "value": null if there is none, "newest":
 *               no replica has a newer version, "locked": by a transaction}, …]}
 *   "answer"    to the last request of client 0, null before it: {"op": …, "key": …,
 *               "level": …, "err": "" or the name of an error, "outcome": as dkv_outcome, "value":
 *               …, "detail": …, "nodes": those that hold it, "us": how long it took}
 *   "notices"   since the last call: [{"us": …, "node": null for a client, "text": …,
 *               "fatal": …}, …]
 *
 * dkv_scene_messages: what was sent since the last call.
 *
 *   [[from, to, kind, flags, count, departure, arrival], …]
 *
 *   from, to    nodes; clients are numbered from 1000
 *   kind        see dkv_scene_kind
 *   flags       1: about the selected key, 2: blocked
 *   count       messages of this kind that travel together
 *   departure, arrival    in microseconds */
#ifndef DKV_PAGE_SCENE_H
#define DKV_PAGE_SCENE_H

#include "sim/world.h"

typedef enum dkv_scene_kind {
    DKV_SCENE_ASK,     /* client to node */
    DKV_SCENE_ANSWER,  /* node to client */
    DKV_SCENE_FAILURE, /* the same, but the answer is an error */
    DKV_SCENE_COPY,    /* a request between nodes, such as a record to store */
    DKV_SCENE_CONFIRM, /* the reply */
    DKV_SCENE_HEAL,    /* makes replicas identical again; in both directions */
    DKV_SCENE_PING,    /* handshakes and signs of life */
    DKV_SCENE_HIDDEN,  /* questions about the progress of a change. They are left out, because there
                          are many of them */
} dkv_scene_kind;

typedef struct dkv_scene dkv_scene;

/* Observes `world`, which it borrows. A former observer still learns of messages. `start_ns`: the
 * time of the world that counts as the beginning. *out is owned by the caller. NO_MEMORY. */
int dkv_scene_new(dkv_world *world, int64_t start_ns, dkv_scene **out);

/* Must come before the world is freed. Accepts NULL. */
void dkv_scene_del(dkv_scene *scene);

/* Selects a key. */
int dkv_scene_select(dkv_scene *scene, const char *key);

/* These return JSON, or NULL without memory. It borrows until the next call. */
const char *dkv_scene_ring(dkv_scene *scene, uint32_t parts);
const char *dkv_scene_look(dkv_scene *scene);
const char *dkv_scene_messages(dkv_scene *scene);

#endif
