/* What a store could remove if the horizon had reached the present: tombstones and expired values,
 * which include the decisions of transactions. The numbers are estimates, see ends.h. */
#ifndef DKV_STORE_BACKLOG_H
#define DKV_STORE_BACKLOG_H

#include "store/store.h"

typedef struct dkv_backlog {
    uint64_t expired; /* the number of values in it */
    bool is_large;    /* it takes a thirty-second of the store's index or disk space ... */
    bool is_threat;   /* ... and there, a third of the room that everything else leaves */
} dkv_backlog;

dkv_backlog dkv_store_backlog(const dkv_store *store, uint64_t now_ms);

#endif
