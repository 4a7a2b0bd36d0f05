/* Versions and records: one write of one key, as stores hold it and messages carry it. */
#ifndef DKV_MODEL_RECORD_H
#define DKV_MODEL_RECORD_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/hash.h"

#define DKV_KEY_MAX 16384u                /* bytes; a key has at least 1 */
#define DKV_SHORT_KEY_MAX 1024u           /* a longer one needs DKV_FEATURE_LONG_KEYS */
#define DKV_PATTERN_MAX 1024u             /* of a pattern for keys, after its fixed beginning */
#define DKV_VALUE_MAX 1048576u            /* bytes; a value may be empty */
#define DKV_LONG_MAX (64 * DKV_VALUE_MAX) /* of a Redis client's string, item or message */
#define DKV_DRIFT_MAX_MS 500u             /* how much clocks may differ, see dkv_hlc below */

/* A key is its bytes and the number of its database. Clients have the first DKV_DATABASES. The next
 * one is for the nodes themselves. All but database 0 need feature level 2. */
#define DKV_DATABASES 16u
#define DKV_DATABASE_RESERVED DKV_DATABASES

/* The longest time to live, a hundred years, and the latest end of a key, in the year 10889. */
#define DKV_TTL_MAX_MS UINT64_C(3155760000000)
#define DKV_EXPIRES_MAX_MS ((UINT64_C(1) << 48) - 1)

/* A time of a hybrid logical clock (Kulkarni et al., "Logical physical clocks", OPODIS 2014):
 * wall-clock milliseconds since 1970 in the upper 48 bits, a counter in the lower 16. Adding 1
 * gives the next time. The counter may overflow into the milliseconds, which is harmless. */
typedef uint64_t dkv_hlc;

#define DKV_HLC_COUNTER_BITS 16u

/* The two lowest bits of the time in a version are flags, not part of the counter. */
#define DKV_HLC_FAR ((dkv_hlc)1) /* the time was issued far ahead of the wall clock, see hlc.h */
#define DKV_HLC_WEAK                                                                \
    ((dkv_hlc)2) /* the write needed so few replicas that a later write of a quorum \
                    may have missed it */
#define DKV_HLC_FLAGS ((dkv_hlc)3)

static inline dkv_hlc dkv_hlc_of_ms(uint64_t wall_ms) {
    return wall_ms << DKV_HLC_COUNTER_BITS;
}

static inline uint64_t dkv_hlc_ms(dkv_hlc hlc) {
    return hlc >> DKV_HLC_COUNTER_BITS;
}

/* The version of a write. Versions are totally ordered, and none is issued twice. All zero means
 * "none", which is older than every issued version. */
typedef struct dkv_version {
    dkv_hlc hlc;
    uint64_t origin; /* random id of the coordinator's run, see dkv_position. So a clock that was
                        set back, or a store that was restored from a copy, cannot repeat a version.
                        0 only in "none" */
} dkv_version;

static inline int dkv_version_cmp(dkv_version a, dkv_version b) {
    if (a.hlc != b.hlc) return a.hlc < b.hlc ? -1 : 1;
    if (a.origin != b.origin) return a.origin < b.origin ? -1 : 1;
    return 0;
}

static inline bool dkv_version_is_none(dkv_version v) {
    return v.hlc == 0 && v.origin == 0;
}

/* A version as 16 bytes. */
static inline void dkv_put_version(uint8_t *to, dkv_version version) {
    dkv_put_le64(to, version.hlc);
    dkv_put_le64(to + 8, version.origin);
}

static inline dkv_version dkv_version_at(const uint8_t *from) {
    return (dkv_version){dkv_le64(from), dkv_le64(from + 8)};
}

/* Writes that a majority of the replicas decides on have a *ballot* as their version (see
 * coordinator/round/update.c). Its origin begins with these bits. Another origin can begin with
 * them by chance, which does no harm. */
#define DKV_BALLOT_ORIGIN (UINT64_C(0xFFFF) << 48)

static inline bool dkv_version_is_ballot(dkv_version v) {
    return v.origin >= DKV_BALLOT_ORIGIN;
}

/* How far the durable log of a store has come. A store that was restored from an old copy, or whose
 * last segment was truncated, has not reached the position that its peers remember. */
typedef struct dkv_position {
    uint64_t run; /* random id of one run of the node on the store; 0: no position is known */
    uint64_t end; /* segment number << 32 | offset; grows during a run and from run to run */
} dkv_position;

/* Whether a replica has stored a version, which matters to the coordinator of the write
 * (coordinator/write/write.c). The numbers are those of proto/peer.proto. */
typedef enum dkv_held {
    DKV_HELD = 0,         /* it is stored, or was stored until a newer version replaced it */
    DKV_NOT_HELD = 1,     /* a newer version was there before it came */
    DKV_HELD_UNKNOWN = 2, /* a newer version is there; whether this one was stored is forgotten */
    DKV_NOT_HELD_SINCE_START = 3, /* as DKV_NOT_HELD, but it may have been stored before the replica
                                     was started */
    DKV_FORGOTTEN = 4, /* the key was deleted so long ago that the replica has forgotten it; only in
                          answers to repairs (heal/horizon.h) */
    DKV_PROMISED = 5,  /* it is stored or replaced, but does not count: the replica has promised not
                          to vote for versions before another one, see replica/promises.h */
} dkv_held;

typedef enum dkv_kind {
    DKV_KIND_VALUE = 0,
    DKV_KIND_TOMBSTONE = 1, /* a deletion; its value is empty */
} dkv_kind;

/* How the bytes of a value are to be read; see value/. The numbers are stored and sent. */
typedef enum dkv_type {
    DKV_TYPE_STRING = 0,
    DKV_TYPE_HASH = 1,
    DKV_TYPE_SET = 2,
    DKV_TYPE_SORTED_SET = 3,
    DKV_TYPE_LIST = 4,
    DKV_TYPE_STREAM = 5, /* always stored as a root */
} dkv_type;

#define DKV_TYPE_LAST DKV_TYPE_STREAM

/* A record with the root of a large collection (model/tree.h) has this type plus that of the
 * collection. Clients never see it, except for a long string (coordinator/flat.h). */
#define DKV_TYPE_ROOT 64u
#define DKV_TYPE_LONG_STRING (DKV_TYPE_ROOT + DKV_TYPE_STRING) /* see value/long.h */

static inline bool dkv_type_is_root(uint32_t type) {
    return type >= DKV_TYPE_ROOT && type <= DKV_TYPE_ROOT + DKV_TYPE_LAST;
}

/* The type that clients see. */
static inline dkv_type dkv_type_plain(uint32_t type) {
    return (dkv_type)(dkv_type_is_root(type) ? type - DKV_TYPE_ROOT : type);
}

/* The same for clients that ask for the value, but do not get that of a root. */
static inline uint8_t dkv_type_without_value(uint32_t type) {
    return (uint8_t)(type == DKV_TYPE_LONG_STRING ? type : dkv_type_plain(type));
}

/* Records of transactions that have not ended (coordinator/edit/steps.h). Clients never see them.
 * Their values may be longer than those of clients. */
#define DKV_TYPE_ROOT_LOCK 125u /* a lock that contains a root */
#define DKV_TYPE_LOCK 126u
#define DKV_TYPE_COMMIT 127u
#define DKV_UNFINISHED_MAX (2 * DKV_VALUE_MAX - 2 * DKV_KEY_MAX) /* a record is below 2 MiB */
#define DKV_UNFINISHED_FORMER (DKV_VALUE_MAX / 4 * 7) /* without DKV_FEATURE_WIDE_LOCKS */

static inline bool dkv_type_is_lock(uint32_t type) {
    return type == DKV_TYPE_LOCK || type == DKV_TYPE_ROOT_LOCK;
}

static inline bool dkv_type_is_unfinished(uint32_t type) {
    return dkv_type_is_lock(type) || type == DKV_TYPE_COMMIT;
}

/* Whether a record of this type may name pages. */
static inline bool dkv_type_has_roots(uint32_t type) {
    return dkv_type_is_root(type) || type == DKV_TYPE_ROOT_LOCK;
}

/* Whether a record can have this type, and a value of this length. */
static inline bool dkv_type_fits(uint32_t type, size_t len) {
    if (dkv_type_plain(type) <= DKV_TYPE_LAST) return len <= DKV_VALUE_MAX;
    return dkv_type_is_unfinished(type) && len <= DKV_UNFINISHED_MAX;
}

/* One write of one key. The slices borrow; copy a record to keep it longer. */
typedef struct dkv_record {
    dkv_slice key;
    dkv_slice value;
    dkv_version version;
    dkv_kind kind;
    uint8_t type;        /* VALUE: a dkv_type. Tombstones have 0, like strings */
    uint8_t database;    /* of the key */
    uint64_t expires_ms; /* VALUE: the end of the key, see below; 0: never */
} dkv_record;

static inline dkv_key_hash dkv_record_hash(const dkv_record *record) {
    return dkv_hash_key(record->database, record->key);
}

/* The time from which a key with this end counts as absent, in ms since 1970. */
static inline uint64_t dkv_end_ms(uint64_t end) {
    return end & DKV_EXPIRES_MAX_MS;
}

/* An end whose time may be too late (replica/countdown.h). Its upper 16 bits contain the time to
 * live, rounded up by at most a thousandth: an exponent of 5 bits, and a mantissa of 11. Clients
 * see only the time. */
static inline uint64_t dkv_end_in_doubt(uint64_t end_ms, uint64_t ttl_ms) {
    uint64_t exponent = 0;
    for (; ttl_ms >> 11; exponent++) ttl_ms = (ttl_ms + 1) / 2;
    return exponent << 59 | ttl_ms << 48 | end_ms;
}

/* The time to live in such an end; 0 for all other ends. */
static inline uint64_t dkv_end_ttl_ms(uint64_t end) {
    return (end >> 48 & 0x7FF) << (end >> 59);
}

/* The version of the tombstone that erases the record with this version, because other nodes have
 * forgotten its key (heal/horizon.h). All nodes make the same one. */
static inline dkv_version dkv_version_of_erasure(dkv_version erased) {
    return (dkv_version){erased.hlc, erased.origin + 1};
}

#endif
