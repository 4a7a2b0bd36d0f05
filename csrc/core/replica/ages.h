/* When the keys of one cache were last read, and when they expire (coordinator/outcome/caches.h).
 * The index knows neither, and other databases should not pay for them. So each cache has an *age
 * table* in memory, with a row for each key that has a time to live or was read.
 *
 * 1. Rows only guide the choice of victims. They may be missing or outdated.
 * 2. Storing a record updates its row. A store also drops keys by itself, so a table that has
 *    clearly more rows than keys checks them before it grows. It keeps the rows of keys that
 *    may still arrive from other replicas.
 * 3. All tables together may take a quarter of the index's limit, in addition to it. Beyond that,
 *    new keys get no row.
 * 4. A table consists of many hash tables with linear probing, so no resize stalls the node. */
#ifndef DKV_REPLICA_AGES_H
#define DKV_REPLICA_AGES_H

#include "replica/state.h"
#include "store/usage.h"

#define DKV_TOUCH_MS 250u      /* between two batches of reads from one node */
#define DKV_AGES_INDEX_PART 4u /* rule 3 */
#define DKV_AGES_SHARDS 512u
#define DKV_AGES_EXPORTED_BYTES 16u /* of a row, see dkv_ages_export */

/* A free place has neither `read` nor `end_s`. */
typedef struct dkv_ages_row {
    uint8_t token[8]; /* as bytes, to avoid padding */
    uint32_t read;    /* see dkv_ages_read_ms; 0: no read is known */
    uint32_t end_s;   /* since 1970, rounded up; 0: no time to live is known */
    uint32_t bytes;   /* of a key with `end_s`, see dkv_store_usage_of */
} dkv_ages_row;

typedef struct dkv_ages_shard {
    dkv_ages_row *rows;
    uint32_t len, cap;
    uint32_t pause; /* it had no memory, and tries to grow again after so many new keys */
} dkv_ages_shard;

typedef struct dkv_ages {
    uint8_t database;
    bool lacks_ends;                 /* some keys with a time to live may have no row */
    bool is_filling;                 /* a pass adds these (coordinator/cleanup/victims.h) */
    bool awaits_reads;               /* earlier reads are being fetched (node/read_times.h) */
    uint64_t salt;                   /* so that clients cannot choose keys that collide */
    uint64_t len, cap;               /* of all shards */
    dkv_usage expiring;              /* the rows with `end_s`, and their bytes */
    uint32_t next_shard, next_place; /* see dkv_ages_next */
    dkv_ages_shard shards[DKV_AGES_SHARDS];
} dkv_ages;

/* Creates replica->ages[database] unless it exists. NO_MEMORY. */
int dkv_ages_open(dkv_replica *replica, uint8_t database);

/* Frees it if it exists. */
void dkv_ages_close(dkv_replica *replica, uint8_t database);

/* When the record's key expires, in ms since 1970; 0 if it has no time to live. */
uint64_t dkv_ages_end_ms(const dkv_record *record);

/* The own store has got or read this record, of any database. */
void dkv_ages_note_record(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record);

/* A client has read the key with this token, which need not exist. */
void dkv_ages_note_read(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Appends up to DKV_READ_TIMES_MAX bytes about the keys of all caches that were read, and of which
 * `member` is a replica. Each has its token (8 bytes, little-endian), its database (1), and the
 * time of the read in ms since 1970 (7). `cursor` is 0 at first. Returns the next one, or 0 at the
 * end. A table that changes between two calls may hide a few rows. */
uint64_t dkv_ages_export(const dkv_replica *replica, const dkv_moment *at, uint16_t member,
                         uint64_t cursor, dkv_buf *rows);

/* Takes those of these reads that are later than the known ones. Accepts any bytes. */
void dkv_ages_import(dkv_replica *replica, const dkv_moment *at, dkv_slice rows);

/* A copy of the key's row, or a free one. */
dkv_ages_row dkv_ages_get(const dkv_ages *ages, uint64_t token);

/* The wall time of a dkv_ages_row.read that is not 0. Reads arrive in batches (replica/touches.h).
 * A key that was in two batches in a row counts as read until the next one is due, or else a
 * burst of writes in between would displace it. */
uint64_t dkv_ages_read_ms(const dkv_moment *at, uint32_t read);

/* Moves a cursor to the next row of the table, or to the next shard. Returns true if it has found a
 * key with a time to live, and removes the rows of other keys. */
bool dkv_ages_next(dkv_replica *replica, dkv_ages *ages, dkv_key_hash *hash,
                   dkv_store_entry *entry);

/* The part of a database that its policy allows to evict; zero if it is no cache. */
dkv_usage dkv_ages_evictable(const dkv_replica *replica, uint8_t database);

static inline bool dkv_ages_is_volatile(const dkv_replica *replica, uint8_t database) {
    return replica->settings.values.policies[database] == DKV_POLICY_VOLATILE;
}

#endif
