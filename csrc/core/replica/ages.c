#include "replica/ages.h"

#include <stdlib.h>

#include "base/err.h"
#include "model/field_ends.h"

#define TICK_MS 16u  /* the unit of dkv_ages_row.read, which wraps after two years */
#define IS_BUSY 1u   /* its lowest bit: the previous read was shortly before */
#define SHARD_MIN 4u /* places. Every shard can have these, so that no cache starves another */

#define EXPORT_PLACES 8192u                    /* that one call looks at */
#define IDLE_MAX_MS (UINT64_C(365) * 86400000) /* earlier reads are not imported */

typedef dkv_ages_row row;
typedef dkv_ages_shard shard;

static uint32_t capped(uint64_t number) {
    return number < UINT32_MAX ? (uint32_t)number : UINT32_MAX;
}

/* ---- one shard ---- */

static bool is_free(const row *r) {
    return !r->read && !r->end_s;
}

static size_t shard_of(const dkv_ages *ages, uint64_t token) {
    return (size_t)((token * ages->salt >> 32) * DKV_AGES_SHARDS >> 32);
}

static uint32_t home_of(const dkv_ages *ages, const shard *s, uint64_t token) {
    return (uint32_t)((token * ages->salt * DKV_AGES_SHARDS >> 32) * s->cap >> 32);
}

static uint32_t after(const shard *s, uint32_t place) {
    return place + 1 < s->cap ? place + 1 : 0;
}

/* The token's row, or the free place for it. The shard must have a free place. */
static row *probe(const dkv_ages *ages, const shard *s, uint64_t token) {
    uint32_t place = home_of(ages, s, token);
    while (!is_free(&s->rows[place]) && dkv_le64(s->rows[place].token) != token)
        place = after(s, place);
    return &s->rows[place];
}

static row *find(const dkv_ages *ages, uint64_t token) {
    const shard *s = &ages->shards[shard_of(ages, token)];
    row *r = s->len ? probe(ages, s, token) : NULL;
    return r && !is_free(r) ? r : NULL;
}

/* Changes nothing if there is no memory. */
static void resize(dkv_ages *ages, shard *s, uint32_t cap) {
    shard next = {.rows = calloc(cap, sizeof(row)), .len = s->len, .cap = cap};
    if (!next.rows) return;
    for (uint32_t i = 0; i < s->cap; i++) {
        if (!is_free(&s->rows[i])) *probe(ages, &next, dkv_le64(s->rows[i].token)) = s->rows[i];
    }
    ages->cap = ages->cap - s->cap + cap;
    free(s->rows);
    *s = next;
}

static void set_end(dkv_ages *ages, row *r, uint32_t end_s, uint32_t bytes) {
    ages->expiring.entries = ages->expiring.entries - (r->end_s != 0) + (end_s != 0);
    ages->expiring.bytes = ages->expiring.bytes - r->bytes + bytes;
    r->end_s = end_s;
    r->bytes = bytes;
}

/* Later rows move into the gap, as in base/map.c. The shard may shrink. */
static void remove_row(dkv_ages *ages, row *r) {
    shard *s = &ages->shards[shard_of(ages, dkv_le64(r->token))];
    uint32_t gap = (uint32_t)(r - s->rows);
    set_end(ages, r, 0, 0);
    for (uint32_t i = after(s, gap); !is_free(&s->rows[i]); i = after(s, i)) {
        uint32_t home = home_of(ages, s, dkv_le64(s->rows[i].token));
        if (gap < i ? gap < home && home <= i : gap < home || home <= i) continue;
        s->rows[gap] = s->rows[i];
        gap = i;
    }
    s->rows[gap] = (row){0};
    s->len--;
    ages->len--;
    if (s->len + SHARD_MIN < s->cap / 4) resize(ages, s, s->cap / 2);
}

/* ---- room ---- */

static bool find_value(const dkv_replica *replica, uint64_t token, dkv_key_hash *hash,
                       dkv_store_entry *entry) {
    return !dkv_store_next(replica->options.store, (dkv_key_hash){token, 0}, hash, entry) &&
           hash->token == token && entry->kind == DKV_KIND_VALUE;
}

/* Whether the store is still being filled at this token, by a move or after a loss. */
static bool may_arrive(const dkv_replica *replica, uint64_t token) {
    const dkv_trust *trust = replica->options.trust;
    if (dkv_trust_in_sync(trust)) return false;
    int64_t share = dkv_shares_find(trust->shares, token);
    return share >= 0 && trust->states[share] != DKV_SHARE_IN_SYNC;
}

/* Rule 2. */
static void remove_orphans(const dkv_replica *replica, dkv_ages *ages, const shard *s) {
    for (uint32_t i = 0; i < s->cap;) {
        row *r = &s->rows[i];
        if (is_free(r) || (!r->end_s && may_arrive(replica, dkv_le64(r->token))) ||
            find_value(replica, dkv_le64(r->token), &(dkv_key_hash){0}, &(dkv_store_entry){0})) {
            i++;
        } else {
            remove_row(ages, r);
        }
    }
}

/* Rule 3: the most places for a shard of this table. */
static uint64_t cap_max(const dkv_replica *replica, const dkv_ages *ages) {
    uint64_t limit = dkv_store_index_limit(replica->options.store);
    uint64_t left = limit ? limit / DKV_AGES_INDEX_PART / sizeof(row) : UINT64_MAX;
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        const dkv_ages *other = replica->ages[i];
        if (other && other != ages) left -= other->cap < left ? other->cap : left;
    }
    return left / DKV_AGES_SHARDS > SHARD_MIN ? left / DKV_AGES_SHARDS : SHARD_MIN;
}

static bool is_crowded(const shard *s) {
    return s->len >= s->cap - s->cap / 4;
}

static void make_room(const dkv_replica *replica, dkv_ages *ages, shard *s) {
    if (ages->len - ages->len / 8 > dkv_store_values(replica->options.store, ages->database))
        remove_orphans(replica, ages, s);
    uint64_t cap = UINT64_C(2) * s->len + SHARD_MIN, most = cap_max(replica, ages);
    if (cap > most) cap = most;
    if (cap > s->cap) resize(ages, s, capped(cap));
    if (cap == most) s->pause = s->cap / 8;
}

/* Adds a row, which the caller must fill. NULL if there is no room. */
static row *add(const dkv_replica *replica, dkv_ages *ages, uint64_t token) {
    shard *s = &ages->shards[shard_of(ages, token)];
    if (s->pause) {
        s->pause--;
    } else if (is_crowded(s)) {
        make_room(replica, ages, s);
    }
    if (s->len + 1 + s->cap / 8 >= s->cap) return NULL;
    row *r = probe(ages, s, token);
    dkv_put_le64(r->token, token);
    s->len++;
    ages->len++;
    return r;
}

int dkv_ages_open(dkv_replica *replica, uint8_t database) {
    const dkv_store *store = replica->options.store;
    if (replica->ages[database]) return DKV_OK;
    dkv_ages *ages = replica->ages[database] = calloc(1, sizeof *ages);
    if (!ages) return DKV_ERR_NO_MEMORY;
    ages->database = database;
    ages->salt = dkv_rand_next(&replica->rand) | 1;
    ages->lacks_ends = dkv_store_values(store, database) && dkv_store_expires_after(store, 0);
    return DKV_OK;
}

void dkv_ages_close(dkv_replica *replica, uint8_t database) {
    dkv_ages *ages = replica->ages[database];
    for (size_t i = 0; ages && i < DKV_AGES_SHARDS; i++) free(ages->shards[i].rows);
    free(ages);
    replica->ages[database] = NULL;
}

/* ---- writes and reads of keys ---- */

static dkv_ages *table_of(const dkv_replica *replica, uint8_t database) {
    return database < DKV_DATABASES ? replica->ages[database] : NULL;
}

uint64_t dkv_ages_end_ms(const dkv_record *record) {
    return dkv_record_own_end(record) ? dkv_end_ms(record->expires_ms) : 0;
}

void dkv_ages_note_record(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record) {
    const dkv_store *store = replica->options.store;
    dkv_ages *ages = table_of(replica, record->database);
    if (!ages) return;
    row *r = find(ages, hash.token);
    uint32_t end_s = capped((dkv_ages_end_ms(record) + 999) / 1000);
    dkv_store_entry entry;
    if (!r && !end_s) return;
    if (dkv_store_peek(store, hash, &entry) || dkv_version_cmp(entry.version, record->version))
        return;
    if (dkv_type_is_unfinished(record->type)) {
        if (r && r->end_s) r->end_s = UINT32_MAX; /* the UNLOCK brings its end back */
    } else if (end_s) {
        if (!r) r = add(replica, ages, hash.token);
        /* After a start, the store may not have measured the pages yet. */
        uint64_t paged_bytes = dkv_roots_size(record->type, record->value).paged_bytes;
        if (r) set_end(ages, r, end_s, capped(entry.len_bytes + paged_bytes));
        ages->lacks_ends |= !r;
    } else if (record->kind == DKV_KIND_VALUE && r->read) {
        set_end(ages, r, 0, 0);
    } else if (!DKV_PLANTED(EVICT_AFTER_PERSIST)) {
        remove_row(ages, r);
    }
}

static uint32_t tick_of(const dkv_moment *at) {
    uint32_t tick = (uint32_t)(at->now_ns / dkv_ns_of_ms(TICK_MS));
    return tick > IS_BUSY ? tick & ~IS_BUSY : IS_BUSY + 1; /* never 0 */
}

static uint64_t idle_ms(const dkv_moment *at, uint32_t read) {
    return (uint64_t)(tick_of(at) - (read & ~IS_BUSY)) * TICK_MS;
}

uint64_t dkv_ages_read_ms(const dkv_moment *at, uint32_t read) {
    return at->wall_ms - idle_ms(at, read) + (read & IS_BUSY ? DKV_TOUCH_MS : 0);
}

/* Whether a key without a known time to live may be evicted, or may turn out to have one. */
static bool needs_all_reads(const dkv_replica *replica, const dkv_ages *ages) {
    return ages->is_filling || !dkv_ages_is_volatile(replica, ages->database);
}

/* Finds or adds the row for a read, which the caller must note. NULL if the table needs none. */
static row *row_for_read(const dkv_replica *replica, dkv_ages *ages, uint64_t token) {
    row *r = find(ages, token);
    if (r) return r;
    dkv_store_entry entry;
    bool is_needed = find_value(replica, token, &(dkv_key_hash){0}, &entry)
                         ? entry.database == ages->database && needs_all_reads(replica, ages)
                         : may_arrive(replica, token);
    return is_needed ? add(replica, ages, token) : NULL;
}

void dkv_ages_note_read(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    for (uint8_t i = 0; replica->caches >> i; i++) {
        row *r = replica->ages[i] ? row_for_read(replica, replica->ages[i], token) : NULL;
        if (!r) continue;
        bool is_busy = r->read && idle_ms(at, r->read) / 2 <= DKV_TOUCH_MS;
        r->read = tick_of(at) | (is_busy ? IS_BUSY : 0);
    }
}

/* ---- for other nodes, and later runs ---- */

static bool is_replica(const dkv_placement *placement, uint16_t member, uint64_t token) {
    dkv_replicas replicas;
    dkv_placement_find(placement, token, &replicas);
    for (unsigned k = 0; k < replicas.n; k++) {
        if (replicas.list[k] == member) return true;
    }
    return false;
}

/* The upper half of a cursor counts the shards of all databases. The lower one is a place. */
uint64_t dkv_ages_export(const dkv_replica *replica, const dkv_moment *at, uint16_t member,
                         uint64_t cursor, dkv_buf *rows) {
    size_t end = rows->len + DKV_READ_TIMES_MAX, left = EXPORT_PLACES;
    uint32_t place = (uint32_t)cursor;
    for (uint64_t i = cursor >> 32; i / DKV_AGES_SHARDS < DKV_DATABASES; i++, place = 0) {
        const dkv_ages *ages = replica->ages[i / DKV_AGES_SHARDS];
        if (!ages) continue;
        for (const shard *s = &ages->shards[i % DKV_AGES_SHARDS]; place < s->cap; place++, left--) {
            if (!left || rows->len == end) return i << 32 | place;
            const row *r = &s->rows[place];
            uint64_t token = dkv_le64(r->token);
            if (!r->read || !is_replica(replica->options.placement, member, token)) continue;
            uint8_t bytes[DKV_AGES_EXPORTED_BYTES];
            dkv_put_le64(bytes, token);
            dkv_put_le64(bytes + 8, dkv_ages_read_ms(at, r->read) << 8 | ages->database);
            if (dkv_buf_append(rows, (dkv_slice){bytes, sizeof bytes})) return 0;
        }
    }
    return 0;
}

void dkv_ages_import(dkv_replica *replica, const dkv_moment *at, dkv_slice rows) {
    for (size_t i = 0; i + DKV_AGES_EXPORTED_BYTES <= rows.len; i += DKV_AGES_EXPORTED_BYTES) {
        dkv_ages *ages = table_of(replica, rows.data[i + 8]);
        uint64_t read_ms = dkv_le64(rows.data + i + 8) >> 8;
        uint64_t ago_ms = read_ms < at->wall_ms ? at->wall_ms - read_ms : 0;
        if (!ages || ago_ms > IDLE_MAX_MS) continue;
        row *r = row_for_read(replica, ages, dkv_le64(rows.data + i));
        if (!r || (r->read && idle_ms(at, r->read) <= ago_ms)) continue;
        uint32_t read = tick_of(at) - ((uint32_t)(ago_ms / TICK_MS) & ~IS_BUSY);
        r->read = read ? read : IS_BUSY + 1;
    }
}

/* ---- for evictions ---- */

dkv_ages_row dkv_ages_get(const dkv_ages *ages, uint64_t token) {
    const row *r = find(ages, token);
    return r ? *r : (row){0};
}

bool dkv_ages_next(dkv_replica *replica, dkv_ages *ages, dkv_key_hash *hash,
                   dkv_store_entry *entry) {
    const shard *s = &ages->shards[ages->next_shard];
    while (ages->next_place < s->cap && is_free(&s->rows[ages->next_place])) ages->next_place++;
    if (ages->next_place >= s->cap) {
        ages->next_shard = (ages->next_shard + 1) % DKV_AGES_SHARDS;
        ages->next_place = 0;
        return false;
    }
    row *r = &s->rows[ages->next_place];
    bool exists =
        find_value(replica, dkv_le64(r->token), hash, entry) && entry->database == ages->database;
    bool stays = exists ? r->end_s || needs_all_reads(replica, ages)
                        : !r->end_s && may_arrive(replica, dkv_le64(r->token));
    if (!stays) {
        remove_row(ages, r);
        return false;
    }
    ages->next_place++;
    return r->end_s;
}

dkv_usage dkv_ages_evictable(const dkv_replica *replica, uint8_t database) {
    const dkv_ages *ages = replica->ages[database];
    if (!ages) return (dkv_usage){0};
    dkv_usage used = dkv_store_usage(replica->options.store, database);
    if (!dkv_ages_is_volatile(replica, database)) return used;
    if (used.bytes > ages->expiring.bytes) used.bytes = ages->expiring.bytes;
    if (used.entries > ages->expiring.entries) used.entries = ages->expiring.entries;
    return used;
}
