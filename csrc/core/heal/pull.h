/* A *pull* fetches all records that the other replicas have at its beginning, by ordinary repairs.
 * Unlike catching up (catch_up.c), it leaves the node ready. */
#ifndef DKV_HEAL_PULL_H
#define DKV_HEAL_PULL_H

#include "heal/heal.h"
#include "model/copies.h"

void dkv_pull_begin(dkv_heal *heal);

/* 0 if only replicas that are DOWN are left; these are *skipped. UNAVAILABLE if they are the
 * majority for some share. BUSY while repairs go on. Under a new map, the pull begins again. */
int dkv_pull_result(dkv_heal *heal, dkv_member_bits *skipped);

#endif
