/* A *load* gets pages of one token (model/tree.h): from the own store, or else from any replica.
 * Pages never change, so every copy is right, also that of a replica that is not in sync.
 *
 * It asks one replica as long as that has the first page that is still missing. It also asks the
 * next one if a replica is silent. The page is *gone* if all replicas have said that they lack it:
 * they have newer roots by now, or it is lost. */
#ifndef DKV_REPLICA_LOADS_H
#define DKV_REPLICA_LOADS_H

#include "model/tree.h"
#include "replica/task.h"

#define DKV_LOAD_SILENCE_MS 5000u /* a load that gets no page for so long fails */

typedef enum dkv_load_use {
    DKV_LOAD_FOR_RUN,   /* commands wait: the pages enter the cache, and replicas get little time */
    DKV_LOAD_FOR_WALK,  /* heal/walk.h */
    DKV_LOAD_FOR_SWEEP, /* the same, but only from the own store */
} dkv_load_use;

/* The calls come later, never from dkv_load_begin, and only while the owner has the id that it had
 * then. So the owner cancels its loads by ending, or by dkv_replica_task_renew. */
typedef struct dkv_load {
    task *owner;
    uint64_t token;
    dkv_load_use use;
    uint16_t first; /* 1 + the member to ask first; 0: any replica */
    /* Once for each different page, in any order. Borrows the bytes. */
    void (*got)(dkv_replica *replica, const dkv_moment *at, task *owner, dkv_tree_page page);
    /* Once, in the end. 0: all pages have come. NOT_FOUND: one is gone. UNAVAILABLE: nobody that
     * answers has it. */
    void (*ended)(dkv_replica *replica, const dkv_moment *at, task *owner, int err);
} dkv_load;

/* Copies the `n` ids, at least one. NO_MEMORY: no call follows. */
int dkv_load_begin(dkv_replica *replica, const dkv_moment *at, const dkv_load *asked,
                   const uint64_t *ids, size_t n);

/* Answers a peer's FETCH_PAGES. */
void dkv_load_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);

/* For dkv_pages.find (value/pages.h), with the replica as `user`. */
dkv_slice dkv_replica_find_page(void *user, uint64_t token, uint64_t id);

/* The same, but it also asks the kernel's cache. That counts as a change of the store. */
dkv_slice dkv_replica_fetch_page(void *user, uint64_t token, uint64_t id);

#endif
