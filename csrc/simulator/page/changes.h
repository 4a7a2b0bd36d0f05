/* The changes of the cluster that the visitor of a play asks for. They are planned as `dkv plan`
 * does it, and begin one after the other. */
#ifndef DKV_PAGE_CHANGES_H
#define DKV_PAGE_CHANGES_H

#include "sim/world.h"

#define DKV_CHANGE_NOBODY UINT16_MAX

/* Nodes are named by their index in the world. */
typedef struct dkv_wanted_change {
    uint16_t adds;    /* a machine that was added to the world for this, or NOBODY */
    uint16_t removes; /* a member, or NOBODY. With both, the new node gets exactly its keys */
} dkv_wanted_change;

/* Zeros are an empty list, except that `next_ns` must be INT64_MAX. */
typedef struct dkv_changes {
    dkv_wanted_change *all; /* that have not begun; the first one may have been asked for */
    size_t n, cap;
    uint64_t asked_epoch; /* with which the first one begins; 0: not asked for yet */
    int64_t asked_ns;
    uint16_t via; /* the node that was asked */
    uint32_t attempts;
    int64_t next_ns; /* when dkv_changes_act is due */
} dkv_changes;

/* Adds a change to the end of the list. NO_MEMORY. */
int dkv_changes_add(dkv_changes *changes, const dkv_world *world, dkv_wanted_change wanted);

/* Asks for the next change, again if nobody has begun it, and starts new members. NO_MEMORY. */
int dkv_changes_act(dkv_changes *changes, dkv_world *world);

/* Asks a node to cancel the change that is running. */
void dkv_changes_cancel(dkv_world *world);

void dkv_changes_free(dkv_changes *changes);

#endif
