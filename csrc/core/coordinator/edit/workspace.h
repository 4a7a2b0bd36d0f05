/* A *workspace* has the pages (value/pages.h) of one round, query or attempt, and loads those that
 * its runs lack (replica/loads.h). Rules:
 *
 * 1. A run that has lacked a page only finds further pages. Its owner sends nothing, answers nobody
 *    and locks nothing. It waits for the load, and runs everything again.
 * 2. Such runs have the same time and random numbers, as long as the key has the same version.
 *    Otherwise SPOP would lack another page each time.
 * 3. The work of the runs in which a request has lacked pages adds up, and has a limit.
 * 4. The pages stay until the last run, and count as kept bytes.
 * 5. Readers hold nothing. If a page is gone, the owner or its client reads the key again.
 * 6. A run takes pages from the kernel's cache at once, which saves another run. They replace other
 *    records in the store's cache, so the run must not borrow its root from the store. A pooled
 *    workspace only loads them, because its budget does not count such reads. */
#ifndef DKV_COORDINATOR_WORKSPACE_H
#define DKV_COORDINATOR_WORKSPACE_H

#include "replica/task.h"
#include "value/pages.h"

#define DKV_LOST_WORK_MAX UINT64_C(1500000000) /* rule 3 */

typedef struct dkv_workspace dkv_workspace;

/* The loads have ended, see `err`. Never called from a function of this header. */
typedef void dkv_workspace_ready(dkv_replica *replica, const dkv_moment *at, dkv_workspace *w);

/* All zero is an empty one. It may be moved while it does not load. */
struct dkv_workspace {
    task task; /* first. It has an id while it loads */
    dkv_pages pages;
    unsigned reruns; /* how many runs in a row have lacked pages */
    int err;         /* of the last loads: NOT_FOUND if a page is gone, UNAVAILABLE or BUSY */
    uint16_t source; /* 1 + a member that has the wanted pages, but may be no replica; 0: none */
    bool is_pooled;  /* its owner counts the pages, in place of rule 4 */

    /* Private: */
    dkv_workspace_ready *ready;
    size_t loads; /* in flight */
    size_t counted_bytes;
};

static inline bool dkv_workspace_is_loading(const dkv_workspace *w) {
    return w->loads;
}

/* Frees the pages and cancels the loads. It is empty afterwards. */
void dkv_workspace_clear(dkv_replica *replica, dkv_workspace *w);

/* Drops the new pages of the run before. */
void dkv_workspace_begin_run(dkv_replica *replica, dkv_workspace *w);

/* Counts its pages as kept bytes. Returns false if it has some, and the node has too many. */
bool dkv_workspace_fits(dkv_replica *replica, dkv_workspace *w);

/* Whether the run must be thrown away (rule 1). */
bool dkv_workspace_lacks(const dkv_workspace *w);

/* Loads what the run has lacked. BUSY: `ready` is not called. */
int dkv_workspace_load(dkv_replica *replica, const dkv_moment *at, dkv_workspace *w,
                       dkv_workspace_ready *ready);

/* The reply to a request that has not got its pages because of `err`: BUSY or UNAVAILABLE. */
dkv_reply dkv_workspace_failure(int err);

/* Appends the new pages that a value reaches to a list (model/page_list.h). NO_MEMORY. */
int dkv_workspace_list_new(const dkv_workspace *w, uint32_t type, dkv_slice value, dkv_buf *list);

#endif
