#include "store/log.h"

#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/plant.h"
#include "store/location.h"

#define RECORD_MAGIC 0x72766B64u /* "dkvr" */
#define FLAG_EXPIRES 1u
#define FLAG_TYPE 2u
#define FLAG_DATABASE 4u
#define FLAGS_KNOWN (FLAG_EXPIRES | FLAG_TYPE | FLAG_DATABASE)
#define CLAIMED_VALUE_MAX (1u << 30) /* the largest segment; keeps lengths within 32 bits */
#define HEADER_SEED 1u
#define HEADER_CLUSTER_ID_AT 240u
#define HEADER_CHECKSUM_AT 248u

static const uint8_t header_magic[8] = {'d', 'k', 'v', '-', 'l', 'o', 'g', '\n'};

static uint64_t seed_of(dkv_log_at at) {
    return at.store_id ^ ((uint64_t)at.number << 32 | at.offset);
}

static uint8_t flags_of(const dkv_record *record) {
    return (uint8_t)((record->expires_ms ? FLAG_EXPIRES : 0) | (record->type ? FLAG_TYPE : 0) |
                     (record->database ? FLAG_DATABASE : 0));
}

static uint32_t extras_len(uint8_t flags) {
    return (flags & FLAG_EXPIRES ? 8u : 0) + (flags & FLAG_TYPE ? 1u : 0) +
           (flags & FLAG_DATABASE ? 1u : 0);
}

static void put_extras(uint8_t *to, const dkv_record *record) {
    if (record->expires_ms) {
        dkv_put_le64(to, record->expires_ms);
        to += 8;
    }
    if (record->type) *to++ = record->type;
    if (record->database) *to = record->database;
}

static void get_extras(const uint8_t *from, uint8_t flags, dkv_record *out) {
    if (flags & FLAG_EXPIRES) {
        out->expires_ms = dkv_le64(from);
        from += 8;
    }
    if (flags & FLAG_TYPE) out->type = *from++;
    if (flags & FLAG_DATABASE) out->database = *from;
}

/* `body_len`: of key, extras and value together. */
static uint32_t padded_length(size_t body_len) {
    return (uint32_t)((DKV_LOG_RECORD_HEADER_BYTES + body_len + 7) & ~(size_t)7);
}

uint32_t dkv_log_length(const dkv_record *record) {
    return padded_length(record->key.len + extras_len(flags_of(record)) + record->value.len);
}

static uint64_t record_checksum(const uint8_t *data, size_t body_len, dkv_log_at at) {
    size_t len = DKV_LOG_RECORD_HEADER_BYTES - 8 + body_len;
    return dkv_checksum((dkv_slice){data + 8, len}, seed_of(at));
}

void dkv_log_encode(uint8_t *to, dkv_log_at at, const dkv_log_record *record) {
    dkv_slice key = record->record.key, value = record->record.value;
    uint8_t flags = flags_of(&record->record);
    size_t extras = extras_len(flags), body_len = key.len + extras + value.len;
    dkv_put_le64(to + 8, record->record.version.hlc);
    dkv_put_le64(to + 16, record->record.version.origin);
    dkv_put_le32(to + 24, (uint32_t)(extras + value.len));
    dkv_put_le32(to + 28, record->synced_upto);
    dkv_put_le16(to + 32, (uint16_t)key.len);
    to[34] = (uint8_t)record->kind;
    to[35] = flags;
    dkv_put_le32(to + 36, RECORD_MAGIC);
    uint8_t *body = to + DKV_LOG_RECORD_HEADER_BYTES;
    if (key.len) memcpy(body, key.data, key.len);
    put_extras(body + key.len, &record->record);
    if (value.len) memcpy(body + key.len + extras, value.data, value.len);
    size_t used = DKV_LOG_RECORD_HEADER_BYTES + body_len;
    memset(to + used, 0, padded_length(body_len) - used);
    dkv_put_le64(to, record_checksum(to, body_len, at));
}

uint32_t dkv_log_claimed_length(const uint8_t *header) {
    uint32_t value_len = dkv_le32(header + 24);
    if (dkv_le32(header + 36) != RECORD_MAGIC || value_len > CLAIMED_VALUE_MAX) return 0;
    return padded_length(dkv_le16(header + 32) + value_len);
}

_Static_assert(DKV_LOG_RECORD_MAX - DKV_VALUE_MAX + DKV_UNFINISHED_MAX <= DKV_LOCATION_LENGTH_MAX,
               "the index can hold the length of every record");

static uint32_t value_max(uint8_t flags) {
    return flags & FLAG_TYPE ? DKV_UNFINISHED_MAX : DKV_VALUE_MAX;
}

uint32_t dkv_log_plausible_length(const uint8_t *header) {
    bool fits = dkv_le32(header + 24) <= DKV_LOG_EXTRAS_MAX + value_max(header[35]) &&
                dkv_le16(header + 32) <= DKV_KEY_MAX;
    return fits ? dkv_log_claimed_length(header) : 0;
}

/* `value_len` includes the extras. */
static bool is_known_size(dkv_log_kind kind, uint8_t flags, uint32_t value_len) {
    uint32_t extras = extras_len(flags);
    if (value_len < extras) return false;
    if (kind == DKV_LOG_PAGE && (flags || value_len == 0)) return false;
    if (kind == DKV_LOG_REMOVED) return value_len - extras == DKV_LOG_REMOVED_BYTES;
    if (kind == DKV_LOG_DROPPED) return value_len - extras == DKV_LOG_DROPPED_BYTES;
    return value_len - extras <= value_max(flags);
}

/* The rest of the record follows `header`. */
static inline dkv_unknown find_unknown(const uint8_t *header) {
    uint32_t value_len = dkv_le32(header + 24);
    uint16_t key_len = dkv_le16(header + 32);
    uint8_t kind = header[34], flags = header[35];
    if (kind > DKV_LOG_PAGE) return (dkv_unknown){DKV_UNKNOWN_RECORD_KIND, .found = kind};
    if (flags & ~FLAGS_KNOWN) return (dkv_unknown){DKV_UNKNOWN_RECORD_FLAGS, .found = flags};
    if (key_len > DKV_KEY_MAX) return (dkv_unknown){DKV_UNKNOWN_KEY_SIZE, .found = key_len};
    if (!is_known_size(kind, flags, value_len))
        return (dkv_unknown){DKV_UNKNOWN_VALUE_SIZE, .found = value_len};
    if (!(flags & FLAG_DATABASE)) return (dkv_unknown){0};
    dkv_record extras = {0};
    get_extras(header + DKV_LOG_RECORD_HEADER_BYTES + key_len, flags, &extras);
    if (extras.database && extras.database <= DKV_DATABASE_RESERVED) return (dkv_unknown){0};
    return (dkv_unknown){DKV_UNKNOWN_DATABASE, .found = extras.database};
}

dkv_unknown dkv_log_unknown(const uint8_t *header, dkv_log_at at) {
    dkv_unknown unknown = find_unknown(header);
    unknown.number = at.number;
    unknown.offset = at.offset;
    return unknown;
}

/* Reads nothing of the value. */
static inline void decode_fields(const uint8_t *data, uint32_t length, dkv_log_record *out) {
    uint32_t value_len = dkv_le32(data + 24);
    uint16_t key_len = dkv_le16(data + 32);
    uint32_t extras = extras_len(data[35]);
    const uint8_t *extra = data + DKV_LOG_RECORD_HEADER_BYTES + key_len;
    *out = (dkv_log_record){
        .kind = data[34],
        .synced_upto = dkv_le32(data + 28),
        .len_bytes = length,
        .record = {.key = {extra - key_len, key_len},
                   .value = {extra + extras, value_len - extras},
                   .version = {dkv_le64(data + 8), dkv_le64(data + 16)},
                   .kind = data[34] == DKV_LOG_TOMBSTONE ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE},
    };
    get_extras(extra, data[35], &out->record);
}

uint32_t dkv_log_value_offset(const uint8_t *header) {
    return DKV_LOG_RECORD_HEADER_BYTES + dkv_le16(header + 32) + extras_len(header[35]);
}

bool dkv_log_decode_head(const uint8_t *data, dkv_log_record *out) {
    uint32_t length = dkv_log_claimed_length(data);
    if (length == 0 || data[34] != DKV_LOG_VALUE || find_unknown(data).kind) return false;
    dkv_log_record found;
    decode_fields(data, length, &found);
    if (flags_of(&found.record) != data[35]) return false;
    *out = found;
    return true;
}

int dkv_log_decode(const uint8_t *data, dkv_log_at at, dkv_log_record *out) {
    uint32_t length = dkv_log_claimed_length(data);
    if (length == 0) return DKV_ERR_DATA_LOSS;
    size_t body_len = dkv_le16(data + 32) + dkv_le32(data + 24);
    if (dkv_le64(data) != record_checksum(data, body_len, at)) return DKV_ERR_DATA_LOSS;
    if (find_unknown(data).kind) return DKV_ERR_PROTOCOL;
    decode_fields(data, length, out);
    if (out->kind == DKV_LOG_TOMBSTONE && out->record.value.len == DKV_LOG_GUARD_BYTES) {
        out->covers_upto = dkv_le32(out->record.value.data);
        out->record.value.len = 0;
    }
    return DKV_OK;
}

void dkv_log_dropped_encode(uint8_t to[DKV_LOG_DROPPED_BYTES], const dkv_log_dropped *dropped) {
    dkv_put_le64(to, dropped->first);
    dkv_put_le64(to + 8, dropped->last);
    dkv_put_le64(to + 16, dropped->before);
}

bool dkv_log_dropped_decode(dkv_slice value, dkv_log_dropped *out) {
    if (value.len != DKV_LOG_DROPPED_BYTES) return false;
    *out = (dkv_log_dropped){dkv_le64(value.data), dkv_le64(value.data + 8),
                             dkv_le64(value.data + 16)};
    return true;
}

bool dkv_store_identity_matches(const dkv_store_identity *identity, const char *cluster,
                                uint64_t cluster_id, const char *node_id) {
    if (strcmp(identity->cluster, cluster) != 0 || strcmp(identity->node_id, node_id) != 0) {
        return false;
    }
    return identity->cluster_id == cluster_id || DKV_PLANTED(USE_ANY_DISK);
}

void dkv_log_names_encode(uint8_t *to, const dkv_store_identity *identity) {
    size_t cluster_len = strlen(identity->cluster), node_len = strlen(identity->node_id);
    memset(to, 0, DKV_LOG_NAMES_BYTES);
    to[0] = (uint8_t)cluster_len;
    to[1] = (uint8_t)node_len;
    memcpy(to + 2, identity->cluster, cluster_len);
    memcpy(to + 2 + DKV_STORE_NAME_MAX, identity->node_id, node_len);
}

int dkv_log_names_decode(const uint8_t *from, dkv_store_identity *identity) {
    if (from[0] > DKV_STORE_NAME_MAX || from[1] > DKV_STORE_NAME_MAX) return DKV_ERR_PROTOCOL;
    memset(identity->cluster, 0, sizeof identity->cluster);
    memset(identity->node_id, 0, sizeof identity->node_id);
    memcpy(identity->cluster, from + 2, from[0]);
    memcpy(identity->node_id, from + 2 + DKV_STORE_NAME_MAX, from[1]);
    return DKV_OK;
}

static uint64_t header_checksum(const uint8_t *header) {
    return dkv_checksum((dkv_slice){header, HEADER_CHECKSUM_AT}, HEADER_SEED);
}

void dkv_log_header_encode(uint8_t to[DKV_LOG_HEADER_BYTES], const dkv_log_header *header) {
    memset(to, 0, DKV_LOG_HEADER_BYTES);
    memcpy(to, header_magic, sizeof header_magic);
    dkv_put_le32(to + 8, DKV_LOG_VERSION);
    dkv_put_le32(to + 12, header->number);
    dkv_put_le64(to + 16, header->identity.store_id);
    dkv_log_names_encode(to + 24, &header->identity);
    dkv_put_le64(to + HEADER_CLUSTER_ID_AT, header->identity.cluster_id);
    dkv_put_le64(to + HEADER_CHECKSUM_AT, header_checksum(to));
}

/* Two flipped bits can look like a later version with another checksum rule. So a header with a
 * wrong checksum is damaged: a later version announces itself in META first (model/features.h). */
uint32_t dkv_log_header_version(const uint8_t from[DKV_LOG_HEADER_BYTES]) {
    if (memcmp(from, header_magic, sizeof header_magic) != 0) return 0;
    return dkv_le64(from + HEADER_CHECKSUM_AT) == header_checksum(from) ? dkv_le32(from + 8) : 0;
}

int dkv_log_header_decode(const uint8_t from[DKV_LOG_HEADER_BYTES], dkv_log_header *out) {
    uint32_t version = dkv_log_header_version(from);
    if (version == 0) return DKV_ERR_DATA_LOSS;
    if (version > DKV_LOG_VERSION) return DKV_ERR_PROTOCOL;
    dkv_log_header header = {.number = dkv_le32(from + 12)};
    header.identity.store_id = dkv_le64(from + 16);
    header.identity.cluster_id = dkv_le64(from + HEADER_CLUSTER_ID_AT);
    int err = dkv_log_names_decode(from + 24, &header.identity);
    if (err) return err;
    *out = header;
    return DKV_OK;
}
