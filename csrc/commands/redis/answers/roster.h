/* Sessions that wait for something with a name, the longest waiter first: the subscribers of a
 * channel, or the clients that want to pop from a key. A roster exists while it has entries. */
#ifndef DKV_REDIS_ROSTER_H
#define DKV_REDIS_ROSTER_H

#include "base/bytes.h"
#include "base/map.h"
#include "base/rand.h"

/* At most so many bytes belong to an entry with a roster of its own, without the name. */
#define DKV_ROSTER_ENTRY_BYTES 256u

/* It must not move in memory while it is in a roster. */
typedef struct dkv_roster_entry {
    struct dkv_roster_entry *next, *prev;
    struct dkv_roster *roster; /* NULL: it is in none */
    struct dkv_redis_session *session;
} dkv_roster_entry;

typedef struct dkv_roster {
    struct dkv_roster *next; /* with the same checksum */
    uint64_t number;         /* no other roster of its table has had it */
    dkv_roster_entry *first, *last;
    size_t n;
    dkv_slice name; /* its bytes follow the struct */
} dkv_roster;

/* All zero is an empty table. It has no memory while it is empty. */
typedef struct dkv_rosters {
    dkv_map by_sum;
    uint64_t secret; /* for the checksums, because clients choose the names */
    uint64_t last_number;
} dkv_rosters;

/* NULL if there is none. */
dkv_roster *dkv_rosters_find(const dkv_rosters *table, dkv_slice name);

/* The roster after `one`, in any order; the first one if `one` is NULL. *at is 0 at first. */
dkv_roster *dkv_rosters_next(const dkv_rosters *table, const dkv_roster *one, size_t *at);

/* Puts the entry at the end of the roster with this name. NO_MEMORY. */
int dkv_rosters_add(dkv_rosters *table, dkv_slice name, dkv_roster_entry *entry, dkv_rand rand);

/* Moves the entry before an earlier one of its roster, which is not the first. */
void dkv_roster_move_before(dkv_roster_entry *entry, dkv_roster_entry *earlier);

/* Harmless if the entry is in no roster. */
void dkv_rosters_remove(dkv_rosters *table, dkv_roster_entry *entry);

#endif
