/* An operator who upgrades a cluster at random, and the check of its feature levels.
 *
 * The machines begin with an earlier release, or with a mixture. The operator installs the later
 * one, puts the earlier one back, and finishes and cancels the upgrade, all without asking whether
 * that is possible now. Often a node dies during `finish`, and gets the earlier release. */
#ifndef DKV_CAMPAIGN_UPGRADES_H
#define DKV_CAMPAIGN_UPGRADES_H

#include "base/rand.h"
#include "campaign/checks/check.h"

typedef struct dkv_upgrades {
    dkv_world *world; /* NULL: this campaign has no upgrade */
    dkv_rand rand;
    uint8_t old_level;    /* the highest feature level of the earlier release */
    uint32_t began_new;   /* a bit for each machine that began with the later release */
    uint16_t n_first;     /* members of the first cluster map */
    int64_t next_ns;      /* of the operator's next action; INT64_MAX: there is none */
    bool may_wipe;        /* the operator may set a machine up again */
    bool kills;           /* this action interrupts `finish` */
    uint64_t asked_epoch; /* of the latest map at the last `finish` of the later release, or 0 */
    uint8_t level;        /* the highest one that a map has had */
    uint64_t level_epoch; /* of the first map with that level */
    uint32_t n_actions;
} dkv_upgrades;

/* Chooses the machines that begin with the earlier release, for dkv_world_options.old_machines. */
uint32_t dkv_upgrades_choose(uint64_t seed);

/* Chooses the earlier release among all, for dkv_world_options.old_level. */
uint8_t dkv_upgrades_old_level(uint64_t seed);

void dkv_upgrades_init(dkv_upgrades *upgrades, dkv_world *world, uint64_t seed, bool may_wipe);

/* Lets the operator act if that is due, and checks ABOVE_LEVEL and WRONG_LEVEL. Returns false at a
 * violation. */
bool dkv_upgrades_act(dkv_upgrades *upgrades, dkv_violation *out);

/* Installs the later release everywhere, and ends the random actions. */
void dkv_upgrades_end(dkv_upgrades *upgrades);

/* Asks some member to finish the upgrade. Returns false if all have the highest level already. */
bool dkv_upgrades_finish(dkv_upgrades *upgrades);

#endif
