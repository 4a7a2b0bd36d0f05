/* A *walk* gives all pages below some roots the current mark of their token (store/pages.h).
 *
 * It skips marked pages with all that is below them, and marks a page after its children. So the
 * work of a walk that fails is kept. It reads only inner pages. If it may fetch, it stores the
 * pages that the store lacks, at the speed of repairs. It goes depth first, in batches, so its
 * memory does not grow with the tree.
 *
 * A *survey* is a walk that only finds out which pages of the store the roots reach. It fetches
 * missing inner pages, and needs no room for them. It spares the pages that it cannot mark, because
 * a leaf below is missing or a page is gone, and keeps 16 bytes for each of them. */
#ifndef DKV_HEAL_WALK_H
#define DKV_HEAL_WALK_H

#include "replica/task.h"
#include "store/anchors.h"

typedef struct dkv_walk dkv_walk;

typedef enum dkv_walk_kind {
    DKV_WALK_LOCAL, /* fetches nothing */
    DKV_WALK_SURVEY,
    DKV_WALK_FETCH,
} dkv_walk_kind;

typedef struct dkv_walk_options {
    dkv_anchor *anchor; /* must outlive the walk */
    dkv_walk_kind kind;
    bool uses_reserve; /* on a full store: that for writes that have started */
    uint16_t first;    /* see dkv_load */
    /* Called once, when the walk has been freed, and never from a function below. 0: all pages are
     * marked, or the survey is complete. NOT_FOUND: a page is gone, or a local walk lacks it.
     * CANCELLED: the token has another mark by now, or the node stops. UNAVAILABLE, and the errors
     * of dkv_store_add_page but BUSY. */
    void (*ended)(dkv_replica *replica, const dkv_moment *at, void *user, int err);
    void *user;
} dkv_walk_options;

/* The walk begins with dkv_walk_begin, and ends by itself. NO_MEMORY. */
int dkv_walk_new(dkv_replica *replica, const dkv_walk_options *options, dkv_walk **out);

/* Adds the pages that the record names. NO_MEMORY. */
int dkv_walk_add(dkv_walk *walk, const dkv_record *record);

void dkv_walk_begin(dkv_replica *replica, const dkv_moment *at, dkv_walk *walk);

/* A request waits, so the walk ignores the speed of repairs until this time. */
void dkv_walk_hurry(dkv_walk *walk, int64_t until_ns);

/* Ends a walk without a call. Accepts NULL. */
void dkv_walk_del(dkv_replica *replica, dkv_walk *walk);

#endif
