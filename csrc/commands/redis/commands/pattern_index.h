/* Finds the subscribed patterns that a channel may match, by their *start*: the bytes before the
 * first wildcard. One request can cause thousands of messages in a single step, so trying a pattern
 * such as "user:42:*" for each user would stall the node. */
#ifndef DKV_REDIS_PATTERN_INDEX_H
#define DKV_REDIS_PATTERN_INDEX_H

#include "model/publication.h"
#include "redis/answers/roster.h"

/* All zero is an empty index. It has no memory while it is empty. */
typedef struct dkv_pattern_index {
    dkv_rosters by_start;
    dkv_map by_number;                      /* the same entries, by the number of the pattern */
    uint32_t n_starts[DKV_CHANNEL_MAX + 1]; /* by their length */
} dkv_pattern_index;

/* Set `channel`, and zero the rest. */
typedef struct dkv_pattern_search {
    dkv_slice channel;
    size_t len; /* of the next start to look up */
    const dkv_roster_entry *next;
} dkv_pattern_search;

/* What a pattern with this name takes in the index, at most. */
size_t dkv_pattern_index_bytes(dkv_slice name);

/* Borrows the roster of a pattern's subscribers. NO_MEMORY. */
int dkv_pattern_index_add(dkv_pattern_index *index, const dkv_roster *pattern, dkv_rand rand);

/* Harmless if the index lacks it. */
void dkv_pattern_index_remove(dkv_pattern_index *index, const dkv_roster *pattern);

/* The next pattern with whose start the channel begins, or NULL. */
const dkv_roster *dkv_pattern_index_next(const dkv_pattern_index *index,
                                         dkv_pattern_search *search);

#endif
