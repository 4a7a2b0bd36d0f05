/* A simulated cluster that people play with: the world behind the web page, and behind
 * dkv.sim.replay.
 *
 * A *link* repeats a run exactly, in any browser and natively. It names the cluster and each
 * *step*, which is everything that was done to the cluster. It is the part of an address after '#':
 *
 *   v=0.1.0&nodes=5&copies=3&net=world&seed=7&at=9000000&trace=…&do=5000000,kill,2;6000000,start,2
 *
 *   v       the version of dkv that has made the link; another one may behave differently
 *   nodes   3 to 100
 *   copies  1 to 5, at most `nodes`
 *   teams   1: the keys are placed on teams (ring/teams.h); 0 by default
 *   net     world: messages take 60 to 120 ms; room: 0.05 to 0.5 ms
 *   seed    decides everything that is random
 *   at      the moment that the link leads to, in microseconds since the beginning
 *   trace   the hash of the trace at this moment
 *   do      the steps in order of time, separated by ';'
 *
 * All of them may be left out, and other names are ignored. A step is a time in microseconds, a
 * verb and its arguments, separated by ','. In them, '%' and two hexadecimal digits stand for a
 * byte. Nodes are numbered from 1. A level is one, quorum or all.
 *
 *   load,<per second>,<write level>,<read level>
 *                               other clients write and read from now on, but they only read the
 *                               keys that a step has written
 *   put,<key>,<value>,<level>   the visitor writes; these three may end with a node to ask
 *   get,<key>,<level>
 *   delete,<key>,<level>
 *   transfer,<key>,<key>,<amount>,<node>
 *                               the node coordinates a transaction that moves 0 to 1,000 from the
 *                               number in the first key to that in the second
 *   kill,<node>
 *   power,<node>                the machine of the node loses power
 *   start,<node>
 *   pause,<node>
 *   resume,<node>
 *   wipe,<node>                 the node restarts with an empty disk
 *   disk,<node>,<ok|slow|full>
 *   clock,<node>,<ms>           the clock is wrong by so much
 *   cut,<node>,<node>           cuts the path between two nodes in both directions
 *   split,<letters>             a letter for each node; cuts all paths between different letters
 *   heal                        restores all paths
 *   add                         a new node joins. It gets the next number, here and in the world
 *   remove,<node>               the node leaves, running or dead
 *   replace,<node>              a new node joins and gets exactly the keys of this one, which
 *                               leaves
 *   cancel                      the change that is running turns around
 *
 * Changes of the cluster begin one after the other, as soon as the one before is over. One that is
 * impossible, because not enough nodes would be left, is skipped.
 */
#ifndef DKV_PAGE_PLAY_H
#define DKV_PAGE_PLAY_H

#include "sim/world.h"

#define DKV_PLAY_KEYS 120u /* keys that exist from the beginning; the first one is "visits" */

typedef struct dkv_play dkv_play;

/* Creates the cluster of a link, at its beginning: the steps are still to come. `keep`: the world
 * keeps its trace and all operations. INVALID if the link breaks a rule above, with the reason in
 * `why` (DKV_DETAIL_MAX bytes); NO_MEMORY. *out is owned by the caller. */
int dkv_play_new(const char *link, bool keep, dkv_play **out, char *why);

/* Accepts NULL. */
void dkv_play_del(dkv_play *play);

/* Runs up to a moment, steps included, but processes only about `max_events` events. Returns 0 when
 * it is there, 1 if events remain, and NO_MEMORY as dkv_world_run_for does. */
int dkv_play_run(dkv_play *play, int64_t until_us, uint32_t max_events);

/* Does a step, given without its time, now. Steps that were still to come are dropped. INVALID if
 * it breaks a rule above, with the reason in `why`; then nothing changes. */
int dkv_play_do(dkv_play *play, const char *step, char *why);

int64_t dkv_play_now_us(const dkv_play *play);

/* The moment that the link leads to. */
int64_t dkv_play_moment_us(const dkv_play *play);

/* False if the link has the hash of another trace than that of the world now. Ask at its moment. */
bool dkv_play_agrees(const dkv_play *play);

/* A link to this moment. `all`: with the steps that are still to come. Borrows until the next call;
 * NULL without memory. */
const char *dkv_play_link(dkv_play *play, bool all);

/* Borrows from the play. */
dkv_world *dkv_play_world(const dkv_play *play);

/* The beginning of the play, as a time of its world. */
int64_t dkv_play_start_ns(const dkv_play *play);

/* Takes the world out of the play, which it frees. The caller owns the world. */
dkv_world *dkv_play_release(dkv_play *play);

#endif
