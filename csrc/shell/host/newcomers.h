/* The nodes that wait to join, and how much room they have. Plans need that, but cannot ask them: a
 * new node learns its address from the cluster map, so it does not listen yet. Instead it keeps
 * reporting to one member (node/newcomer.h), which repeats the report in Admin.Status. */
#ifndef DKV_HOST_NEWCOMERS_H
#define DKV_HOST_NEWCOMERS_H

#include "ring/ring.h"

#define DKV_NEWCOMERS_MAX 128u /* another one replaces the oldest report */

/* See Newcomer in proto/admin.proto. */
typedef struct dkv_newcomer {
    char id[DKV_NAME_MAX + 1]; /* "": this entry is unused */
    int64_t heard_ns;
    uint64_t disk_used_bytes, disk_free_bytes, segment_bytes, index_bytes;
    bool shares_index;
} dkv_newcomer;

#endif
