/* The pages (model/tree.h) that commands read and make while they run.
 *
 * Commands do no I/O. One that lacks a page notes it, answers nil, and changes nothing more. The
 * run may go on, but only to find further pages: its answers and values are useless. The caller
 * adds the pages, and runs everything again with the same time and random numbers.
 *
 * New pages stay here, so the caller undoes commands by going back to a root that the key had at a
 * call of dkv_pages_keep. In the end it stores those that the final root reaches. */
#ifndef DKV_VALUE_PAGES_H
#define DKV_VALUE_PAGES_H

#include "base/map.h"
#include "model/tree.h"

/* A leaf has at most so many bytes, or one item. An inner page has half as many, or four children.
 * A collection with more than four times as many is cut into pages. */
#define DKV_LEAF_BYTES 1024u

#define DKV_PAGE_OVERHEAD 64u /* in limits, each page counts with so many more bytes */

/* A page that a run has lacked. */
typedef struct dkv_wanted_page {
    uint64_t token; /* of its key */
    uint64_t id;
    uint64_t bytes; /* of a leaf; an estimate for an inner page */
} dkv_wanted_page;

/* The caller sets the first four fields, and zeroes the others. */
typedef struct dkv_pages {
    /* A page that is at hand without waiting, or no bytes. They are copied at once. May be NULL. */
    dkv_slice (*find)(void *user, uint64_t token, uint64_t id);
    void *user;
    uint64_t *next_id;   /* of the node, which begins at a random number. NULL: nothing changes */
    uint32_t leaf_bytes; /* 0: DKV_LEAF_BYTES. Tests choose 8 or more. Nodes need not agree on it */

    size_t bytes;        /* the memory of all pages here */
    size_t wanted_bytes; /* that of those which the run wants */
    size_t lacks;        /* how often the run has lacked a page */

    /* See value/dump.h: */
    bool is_for_query; /* the caller allows handles */
    bool has_handle;   /* a command has used one */

    /* Private: */
    dkv_map by_id;
    dkv_buf wanted;    /* dkv_wanted_page */
    dkv_buf made;      /* ids of new pages, also of some that are gone */
    size_t command_at; /* where those of the running command begin */
    dkv_buf replaced;  /* ids of the new pages that it has replaced */
    uint64_t request, era;
    size_t read_bytes, made_bytes; /* of the request */
    size_t repeats;                /* of lacks, since the run has found a further page to want */
    unsigned ahead;                /* how many runs have lacked a leaf by its place */
    bool lacks_by_place;
    bool borrows; /* only with a planted bug */
} dkv_pages;

/* Frees all pages. The first four fields stay. */
void dkv_pages_free(dkv_pages *pages);

/* Begins the first run of some requests, or another one. Forgets what was lacking. */
void dkv_pages_begin_run(dkv_pages *pages);

/* The commands from now on belong to another request, with limits of its own. Also keeps. */
void dkv_pages_begin_request(dkv_pages *pages);

/* The caller may go back to the roots of this moment. Otherwise, a command frees the new pages that
 * it replaces. */
void dkv_pages_keep(dkv_pages *pages);

/* Whether the run has lacked a page. Accepts NULL. */
static inline bool dkv_pages_lack(const dkv_pages *pages) {
    return pages && pages->lacks;
}

/* Whether the run only lacks the same pages again and again, perhaps in an endless loop. */
static inline bool dkv_pages_is_stuck(const dkv_pages *pages) {
    return pages && pages->repeats > 1000;
}

/* The different pages that the run wants. Borrows until the next run; their order may change. */
dkv_wanted_page *dkv_pages_wanted(const dkv_pages *pages, size_t *n);

/* Copies a page that was read or fetched. Commands check its bytes. NO_MEMORY. */
int dkv_pages_add(dkv_pages *pages, dkv_tree_page page);

/* Appends a dkv_tree_page for each new page that the value of a record reaches, children before
 * their parents. They borrow from `pages`. NO_MEMORY. */
int dkv_pages_list_new(const dkv_pages *pages, uint32_t type, dkv_slice value, dkv_buf *out);

/* Whether that list would have a page. */
bool dkv_pages_has_new(const dkv_pages *pages, uint32_t type, dkv_slice value);

/* The bytes of a page if it is new, or else none. Borrows. */
dkv_slice dkv_pages_find_new(const dkv_pages *pages, uint64_t id);

/* A page that is here counts as new, because the commands of another workspace have made it. Notes
 * a lack if it is not here. NO_MEMORY. */
int dkv_pages_adopt(dkv_pages *pages, uint64_t token, uint64_t id);

/* Frees the new pages, because their run is thrown away. */
void dkv_pages_drop_new(dkv_pages *pages);

/* ---- for sequences ---- */

/* Accepts NULL. */
static inline size_t dkv_pages_leaf_bytes(const dkv_pages *pages) {
    return pages && pages->leaf_bytes ? pages->leaf_bytes : DKV_LEAF_BYTES;
}

/* How many pages the run has made, including those that it has replaced since. */
static inline size_t dkv_pages_count_made(const dkv_pages *pages) {
    return pages->made.len / 8;
}

/* What counts against the limit of the request so far. */
static inline size_t dkv_pages_read_bytes(const dkv_pages *pages) {
    return pages->read_bytes;
}

/* Gets a page, or notes it: NOT_FOUND, or BUSY if it was wanted before. It counts as read only if
 * it is needed. NO_MEMORY. */
int dkv_pages_get(dkv_pages *pages, dkv_wanted_page wanted, bool is_needed, dkv_slice *out);

/* Returns the first of `n` consecutive ids for new pages. */
uint64_t dkv_pages_take_ids(dkv_pages *pages, uint32_t n);

/* Returns the bytes of a new page, or NULL without memory. */
uint8_t *dkv_pages_make(dkv_pages *pages, size_t len, uint64_t id);

/* The next root of the page's key will not reach it. */
void dkv_pages_replace(dkv_pages *pages, uint64_t id);

/* Frees what a command has made if it has changed no value, or else what it has replaced. */
void dkv_pages_end_command(dkv_pages *pages, bool has_changed, bool has_failed);

#endif
