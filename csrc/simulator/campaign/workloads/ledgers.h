/* The snapshots of a campaign (snapshot/snapshot.h).
 *
 * A *ledger* has a few accounts. Its transaction number i adds 2^i to two of them, so a balance
 * says which transactions it contains. The last account is a hash of many pages instead, which gets
 * a field i. Some transactions also create a *stub*: a key that expires, or that a later one
 * deletes.
 *
 * Meanwhile two clients take snapshots at any node. One reads at once, and the other one waits for
 * seconds, while stores sweep and merge. They get each key through any node, or list the ledger.
 * With three copies or more, they then end the snapshot at one node, as a restart would, and must
 * read the same again. Only the loss of that witness, or a fault, may make a read fail.
 *
 * A snapshot must have each transaction in both accounts or in none, all that were confirmed before
 * it was asked for, and none that began after its answer. It must have the stubs that these
 * transactions leave at its time. No node may keep it after a new map. */
#ifndef DKV_CAMPAIGN_LEDGERS_H
#define DKV_CAMPAIGN_LEDGERS_H

#include "campaign/workloads/bank.h"

typedef struct dkv_ledgers dkv_ledgers;

/* Whether all running members have the feature level for snapshots. */
bool dkv_has_snapshots(const dkv_world *world);

/* NULL if there is no memory. */
dkv_ledgers *dkv_ledgers_new(dkv_world *world, const dkv_bank_options *options);

/* All further functions accept NULL. */
void dkv_ledgers_del(dkv_ledgers *ledgers);

/* As dkv_bank_step. */
int dkv_ledgers_step(dkv_ledgers *ledgers, bool begins);

/* Checks WRONG_SNAPSHOT and KEEPS_SNAPSHOT. */
bool dkv_ledgers_check(dkv_ledgers *ledgers, const dkv_check *check, dkv_violation *out);

/* How many snapshots it has checked. */
uint64_t dkv_ledgers_checked(const dkv_ledgers *ledgers);

#endif
