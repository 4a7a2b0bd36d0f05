/* The continuous backup of a campaign (backup/round.h). It saves the keys of all other workloads,
 * round after round. Some rounds end early, some get tiny answers, and sometimes the process starts
 * again from its archive. After each moment, it lists the same snapshot as an export would, and the
 * two must be equal. */
#ifndef DKV_CAMPAIGN_WORKLOADS_BACKUPS_H
#define DKV_CAMPAIGN_WORKLOADS_BACKUPS_H

#include "campaign/checks/check.h"

typedef struct dkv_backups dkv_backups;

/* NULL: no memory. The other functions accept NULL. */
dkv_backups *dkv_backups_new(dkv_world *world, uint64_t seed);
void dkv_backups_del(dkv_backups *backups);

/* Without `begins`, it only finishes its round. */
int dkv_backups_step(dkv_backups *backups, bool begins);

/* Lets it go on until it has checked one more moment, if the feature level allows any. */
void dkv_backups_demand_moment(dkv_backups *backups);
bool dkv_backups_owe_moment(const dkv_backups *backups);

/* Checks WRONG_BACKUP. */
bool dkv_backups_check(const dkv_backups *backups, dkv_violation *out);

/* How many moments it has compared with their snapshots. */
uint64_t dkv_backups_checked(const dkv_backups *backups);

#endif
