/* Divides the new pages of a root into *parts*, each of which fits into one STAGE.
 *
 * A store keeps only pages that a record reaches, and takes only records that have all their pages
 * (store/pages.h). So each part but the last one comes with a *scaffold*: a root, and a few inner
 * pages, that reach all pages so far. It is staged in the lock like a new value, and the next part
 * builds on it. So rounds, repairs, moves and sweeps need know nothing of parts.
 *
 * A scaffold is no valid collection. Locks mark it, and no key ever gets it
 * (coordinator/edit/steps.h). */
#ifndef DKV_TRANSACTION_SCAFFOLD_H
#define DKV_TRANSACTION_SCAFFOLD_H

#include "value/pages.h"

typedef struct dkv_parts {
    const dkv_pages *pages;
    size_t part_bytes; /* a part has at most so many, or one page, besides those of its scaffold */
    /* Gets the bytes of a scaffold, or none with the last part, and a list (model/page_list.h).
     * Returns 0 to go on. */
    int (*take)(struct dkv_parts *parts, dkv_slice scaffold, dkv_slice list);
} dkv_parts;

/* The same value always gives the same parts, but for the ids of their scaffolds. One without new
 * pages has one empty part. Returns 0, NO_MEMORY, or the first other result of `take`. */
int dkv_parts_visit(dkv_parts *parts, uint32_t type, dkv_slice value);

#endif
