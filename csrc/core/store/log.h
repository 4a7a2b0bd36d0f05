/* The format of the log.
 *
 * A store's log is a series of segment files, numbered from 1 upwards. A number is never reused.
 * All integers are little-endian. A segment consists of
 *
 *     segment header                        256 bytes
 *     record, record, ...                   each padded with zeros to a multiple of 8 bytes
 *     zeros                                 in the segment that grows: space for the next records
 *
 * Segment header:
 *      0  magic "dkv-log\n"      8
 *      8  format version         4   2; version 1 had zeros for the cluster id (node/migration.h)
 *     12  segment number         4
 *     16  store id               8
 *     24  names                130   lengths of cluster and node name, then 64 bytes for each
 *    154  zeros                 86
 *    240  cluster id             8
 *    248  checksum               8   XXH3 of bytes 0..247; magic, version and this rule stay the
 *                                    same in all versions
 *
 * Record:
 *      0  checksum               8   XXH3 of bytes 8 .. 40 + key length + value length, seeded
 *                                    with store id, segment number and offset
 *      8  version: hlc           8
 *     16  version: origin        8   full store id
 *     24  value length           4   with the extras
 *     28  synced up to           4   offset in this segment; everything below it was known to be
 *                                    durable when this record was appended
 *     32  key length             2
 *     34  kind                   1   dkv_kind, or a control record, see below
 *     35  flags                  1   which extras there are
 *     36  magic                  4
 *     40  key, extras, value
 *
 * Extras:
 *     flag 1: expires_ms         8   see dkv_end_ms and dkv_end_in_doubt
 *     flag 2: type               1   a dkv_type other than STRING, or that of a lock or a commit,
 *                                    whose value may be longer; feature level 2
 *     flag 4: database           1   of the key, if it is not 0; feature level 2
 *
 * The value of a tombstone is empty, except in guards that merge has copied (guards.h): 4 bytes,
 * the number of the last segment that may have an older value of the key.
 *
 * A record is valid if its checksum is correct for its location. Because of the seed, bytes from
 * another location, from a reused disk block or from inside a value never pass as a record. A valid
 * record with an unknown kind or flag, or with a size that this version never writes, comes from a
 * later version of the program: PROTOCOL.
 *
 * A PAGE (pages.h, feature level 3) has no key. The token of its collection and its id take the
 * place of the version.
 *
 * Control records have no key. There are three kinds:
 * - PRESENT is the first record of a segment and lists all segments that exist, including its own:
 *   4 bytes number, 4 bytes end. Everything in another segment up to its listed end was durable
 *   before this segment was written, and nothing after that end was confirmed.
 * - REMOVED becomes durable before a segment file is removed (value: 4 bytes number). Together with
 *   PRESENT, it distinguishes a segment that merge has removed from one that was lost.
 * - DROPPED says that the store has dropped a range of keys (value: 8 bytes first token, 8 bytes
 * last token, 4 bytes offset, 4 bytes segment number). All records of these keys before this place
 * in the log are dead.
 *
 * Invariants:
 * 1. A segment is synced up to its end, and so is its directory entry, before the first byte of the
 *    next segment is written.
 * 2. No write is confirmed before its record and the directory entry of its segment are durable.
 * 3. So a place without a valid record is damage if it lies below a "synced up to" of its segment,
 *    or below the end that a later PRESENT lists. Otherwise it is a torn tail. */
#ifndef DKV_STORE_LOG_H
#define DKV_STORE_LOG_H

#include <stdbool.h>
#include <stdint.h>

#include "model/record.h"
#include "store/unknown.h"

#define DKV_LOG_VERSION 2u
#define DKV_LOG_VERSION_FIRST 1u
#define DKV_LOG_HEADER_BYTES 256u
#define DKV_LOG_RECORD_HEADER_BYTES 40u
#define DKV_LOG_EXTRAS_MAX 10u
/* Of a client's value; see DKV_UNFINISHED_MAX. */
#define DKV_LOG_RECORD_MAX \
    (DKV_LOG_RECORD_HEADER_BYTES + DKV_KEY_MAX + DKV_LOG_EXTRAS_MAX + DKV_VALUE_MAX)
#define DKV_LOG_PRESENT_BYTES 8u /* size of one segment's entry in PRESENT */
#define DKV_STORE_NAME_MAX 64u   /* bytes of a cluster name or a node id */

typedef enum dkv_log_kind {
    DKV_LOG_VALUE = DKV_KIND_VALUE,
    DKV_LOG_TOMBSTONE = DKV_KIND_TOMBSTONE,
    DKV_LOG_PRESENT = 2,
    DKV_LOG_REMOVED = 3,
    DKV_LOG_DROPPED = 4,
    DKV_LOG_PAGE = 5,
} dkv_log_kind;

/* The content of a DROPPED record. */
typedef struct dkv_log_dropped {
    uint64_t first; /* tokens */
    uint64_t last;
    uint64_t before; /* place in the log: number of the segment (upper 32 bits) and offset */
} dkv_log_dropped;

#define DKV_LOG_DROPPED_BYTES 24u
#define DKV_LOG_REMOVED_BYTES 4u

/* The store to which a directory belongs. Every file contains it. */
typedef struct dkv_store_identity {
    uint64_t store_id;
    uint64_t cluster_id; /* see dkv_cluster_map */
    char cluster[DKV_STORE_NAME_MAX + 1];
    char node_id[DKV_STORE_NAME_MAX + 1];
} dkv_store_identity;

/* True if both belong to the same node of the same cluster. */
bool dkv_store_identity_matches(const dkv_store_identity *identity, const char *cluster,
                                uint64_t cluster_id, const char *node_id);

/* A place in the log; part of the seed of a record's checksum. */
typedef struct dkv_log_at {
    uint64_t store_id;
    uint32_t number; /* of the segment */
    uint32_t offset;
} dkv_log_at;

typedef struct dkv_log_record {
    dkv_log_kind kind;
    uint32_t synced_upto;
    uint32_t len_bytes;   /* in the log, including padding; ignored by dkv_log_encode */
    uint32_t covers_upto; /* the segment in a copied guard, else 0; likewise */
    dkv_record record;    /* a control record has no key or version; record.kind is not set */
} dkv_log_record;

#define DKV_LOG_GUARD_BYTES 4u /* size of the value of a copied guard */

/* The length of a record in the log, including padding. */
uint32_t dkv_log_length(const dkv_record *record);

/* Encodes the record to `to`, which has room for dkv_log_length bytes. */
void dkv_log_encode(uint8_t *to, dkv_log_at at, const dkv_log_record *record);

/* If these 40 bytes look like a record's header, returns the length of the record, else 0. */
uint32_t dkv_log_plausible_length(const uint8_t *header);

/* The same without this version's limits for keys and values. */
uint32_t dkv_log_claimed_length(const uint8_t *header);

/* Decodes the record at `data`, where dkv_log_claimed_length bytes are available. The slices borrow
 * from `data`. DATA_LOSS: not valid; PROTOCOL: valid, but unknown. */
int dkv_log_decode(const uint8_t *data, dkv_log_at at, dkv_log_record *out);

/* The bytes before the value of the record with this header. */
uint32_t dkv_log_value_offset(const uint8_t *header);

/* Decodes a record of which only dkv_log_value_offset bytes need to be available, without testing
 * its checksum. The value has its full length. False: this version never writes such a value. */
bool dkv_log_decode_head(const uint8_t *data, dkv_log_record *out);

/* Why dkv_log_decode has returned PROTOCOL for the record that begins with this header. */
dkv_unknown dkv_log_unknown(const uint8_t *header, dkv_log_at at);

void dkv_log_dropped_encode(uint8_t to[DKV_LOG_DROPPED_BYTES], const dkv_log_dropped *dropped);

/* False if `value` has another length, which no version of the program writes. */
bool dkv_log_dropped_decode(dkv_slice value, dkv_log_dropped *out);

typedef struct dkv_log_header {
    dkv_store_identity identity;
    uint32_t number;
} dkv_log_header;

void dkv_log_header_encode(uint8_t to[DKV_LOG_HEADER_BYTES], const dkv_log_header *header);

/* The format version of a segment, known or not; 0: its header is damaged. */
uint32_t dkv_log_header_version(const uint8_t from[DKV_LOG_HEADER_BYTES]);

/* Also decodes DKV_LOG_VERSION_FIRST. DATA_LOSS: damaged; PROTOCOL: of an unknown version. */
int dkv_log_header_decode(const uint8_t from[DKV_LOG_HEADER_BYTES], dkv_log_header *out);

/* The 130 bytes of names, which the store's other files use too. */
#define DKV_LOG_NAMES_BYTES (2u + 2u * DKV_STORE_NAME_MAX)
void dkv_log_names_encode(uint8_t *to, const dkv_store_identity *identity);
int dkv_log_names_decode(const uint8_t *from, dkv_store_identity *identity);

#endif
