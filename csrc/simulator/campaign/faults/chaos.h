/* Injects random faults into a world and ends each after a random time. */
#ifndef DKV_CAMPAIGN_CHAOS_H
#define DKV_CAMPAIGN_CHAOS_H

#include "base/rand.h"
#include "campaign/campaign.h"
#include "campaign/faults/deaths.h"

#define DKV_CHAOS_ACTIVE_MAX 64u

typedef struct dkv_chaos_active {
    int64_t end_ns;
    dkv_fault fault;
    uint16_t node;
    uint16_t peer; /* ONE_WAY, SLOW_LINK: the other end */
} dkv_chaos_active;

typedef struct dkv_chaos {
    dkv_world *world;
    uint16_t n_nodes;
    dkv_rand rand;
    dkv_rand plans; /* chooses what happens around the loss of a disk; other faults stay the same */
    uint32_t faults;     /* a bit 1 << dkv_fault for each kind that may occur */
    int64_t pause_ns;    /* mean time between faults */
    int64_t next_ns;     /* time of the next fault; INT64_MAX: no more faults */
    int64_t *restart_at; /* [node]: when to start its process again; 0: not scheduled */
    dkv_chaos_active active[DKV_CHAOS_ACTIVE_MAX];
    unsigned n_active;
    dkv_deaths deaths;
    bool has_one_clock; /* only the clock of the first node is ever wrong, so most of them agree */
    uint32_t n_faults[DKV_FAULTS]; /* of each kind, that this module injects */
} dkv_chaos;

/* Prepares the injection of the `chosen` kinds of faults. The first one comes within
 * `length_ns`. NO_MEMORY. */
int dkv_chaos_init(dkv_chaos *chaos, dkv_world *world, uint32_t chosen, int64_t length_ns,
                   uint64_t seed);

/* Lets the clock of the first node be off by `ms` from now on, for `ns`. */
void dkv_chaos_skew_first(dkv_chaos *chaos, int64_t ms, int64_t ns);

/* Chooses some of the `allowed` kinds of faults at random. If these are not all kinds, and chance
 * picks none of them, chooses all of them. */
uint32_t dkv_chaos_choose(dkv_rand *rand, uint32_t allowed);

/* Chooses `n` of all kinds of faults. Those that damage disks are half as likely as the
 * others, because they excuse losses. */
uint32_t dkv_chaos_choose_few(dkv_rand *rand, uint64_t n);

/* Starts and ends the faults that are due and restarts dead processes. Returns false if a process
 * does not start although its disk was never damaged. */
bool dkv_chaos_act(dkv_chaos *chaos, dkv_violation *out);

/* Injects a fault that concerns only this node, or for ONE_WAY its link to `peer`. The other kinds
 * are KILL, POWER_CUT, PAUSE and WIPE. */
void dkv_chaos_inject_one(dkv_chaos *chaos, dkv_fault kind, uint16_t node, uint16_t peer);

/* Ends all faults and injects no more. dkv_chaos_act still restarts dead processes. */
void dkv_chaos_end(dkv_chaos *chaos);

void dkv_chaos_free(dkv_chaos *chaos);

#endif
