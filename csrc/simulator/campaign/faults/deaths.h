/* Members that die for good in some step of a change, with their disks, and an operator who gets
 * the cluster going again without a recovery.
 *
 * While a change runs, the operator declares the dead lost one by one, and sometimes cancels the
 * change before or after that. Otherwise one change removes all of them. A member dies only if a
 * majority lives, both of the members before the change and of those after it. */
#ifndef DKV_CAMPAIGN_DEATHS_H
#define DKV_CAMPAIGN_DEATHS_H

#include "base/rand.h"
#include "sim/world.h"

typedef struct dkv_deaths {
    dkv_world *world;
    dkv_rand rand;
    uint64_t dead;   /* a bit for each machine that has died */
    unsigned n_due;  /* so many more members die ... */
    dkv_move step;   /* ... the next one when a change has come so far */
    int64_t next_ns; /* when the operator acts again */
    bool has_ended;
} dkv_deaths;

/* The world has at most 64 machines. */
void dkv_deaths_init(dkv_deaths *deaths, dkv_world *world, uint64_t seed);

/* Asks for a random change, in which one or two members will die. */
void dkv_deaths_plan(dkv_deaths *deaths);

/* Does what is due. */
void dkv_deaths_act(dkv_deaths *deaths);

/* Whether the machine must not be started. */
bool dkv_deaths_has_died(const dkv_deaths *deaths, uint16_t node);

/* Whether a member has died, and is not marked as lost in the map yet. */
bool dkv_deaths_are_pending(const dkv_deaths *deaths);

/* No more members die. If other faults have damaged disks, the living may have lost the votes that
 * a majority needs. Then the dead may start again, with empty disks. */
void dkv_deaths_end(dkv_deaths *deaths);

#endif
