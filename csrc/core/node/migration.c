#include "node/migration.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "node/facts.h"

enum { META_VERSION = 1, META_CHECKSUM_AT = 248, META_FACTS_AT = 256, META_FACTS_SEED = 2 };
enum { FACTS_FORMAT = 3, FACTS_HEADER_BYTES = 20, FACTS_MEMBER_BYTES = 16, STATE_BITS = 2 };
enum { INDEX_BLOCK_BYTES = 262144, INDEX_SEGMENTS_AT = 36 };

static int run_op(const dkv_directory *dir, dkv_disk_op op, dkv_disk_file file) {
    dkv_disk_job job = {.op = op, .file = file};
    return dir->run(dir->disk, &job);
}

/* Bytes after the end of the file stay as they are in `to`. */
static int read_at(const dkv_directory *dir, dkv_file_kind kind, uint64_t offset, uint8_t *to,
                   uint32_t len) {
    dkv_disk_job job = {
        .op = DKV_DISK_READ, .file.kind = kind, .offset = offset, .len_bytes = len, .data = to};
    return dir->run(dir->disk, &job);
}

/* ---- the index ---- */

static uint64_t clean_end_in(const uint8_t *block, uint64_t tag) {
    uint64_t len = 12 + (uint64_t)dkv_le32(block + 8), n = dkv_le32(block + 24), end = 0;
    if (len > INDEX_BLOCK_BYTES || INDEX_SEGMENTS_AT + 8 * n > len) return 0;
    if (dkv_le64(block) != dkv_checksum((dkv_slice){block + 8, (size_t)len - 8}, tag)) return 0;
    for (const uint8_t *at = block + INDEX_SEGMENTS_AT; n > 0; n--, at += 8) {
        uint64_t place = (uint64_t)dkv_le32(at) << 32 | dkv_le32(at + 4);
        if (dkv_le32(at + 4) > 0 && place > end) end = place;
    }
    return end + 1;
}

/* With the end of the log, recovery can tell damage of the last records from a torn tail. Without a
 * valid index, the stop counts as a kill, as it did in the first release. */
static int load_clean_end(dkv_meta *meta, const dkv_directory *dir, uint64_t tag) {
    uint8_t *block = calloc(1, INDEX_BLOCK_BYTES);
    if (!block) return DKV_ERR_NO_MEMORY;
    int err = read_at(dir, DKV_FILE_INDEX, 0, block, INDEX_BLOCK_BYTES);
    if (!err) meta->clean_end = clean_end_in(block, tag);
    free(block);
    return err == DKV_ERR_NOT_FOUND || err == DKV_ERR_IO ? DKV_OK : err;
}

/* ---- META ---- */

/* The checksum decides on the version too: a damaged number must not look like a later version. */
static bool is_old_slot(const uint8_t *slot) {
    uint8_t header[META_CHECKSUM_AT];
    uint32_t facts_len = dkv_le32(slot + 12);
    if (facts_len > DKV_META_STRIDE - META_FACTS_AT || dkv_le64(slot + 16) > INT64_MAX) {
        return false;
    }
    memcpy(header, slot, sizeof header);
    dkv_put_le32(header + 8, META_VERSION);
    uint64_t seed = dkv_checksum((dkv_slice){slot + META_FACTS_AT, facts_len}, META_FACTS_SEED);
    uint64_t checksum = dkv_checksum((dkv_slice){header, sizeof header}, seed);
    return dkv_le64(slot + META_CHECKSUM_AT) == checksum;
}

static int decode_old_slot(dkv_meta *meta, const dkv_directory *dir, const uint8_t *slot) {
    uint64_t tag = dkv_le64(slot + 32);
    meta->sequence = meta->durable = dkv_le64(slot + 16);
    meta->identity.store_id = dkv_le64(slot + 24);
    meta->newest_segment = dkv_le32(slot + 170);
    meta->damage = dkv_le32(slot + 174);
    meta->confirms_unsynced = dkv_le32(slot + 178) != 0 && tag == 0; /* a clean stop has synced */
    meta->boot_id = dkv_le64(slot + 182);
    int err = dkv_log_names_decode(slot + 40, &meta->identity);
    if (err) return err;
    err = dkv_buf_append(&meta->facts, (dkv_slice){slot + META_FACTS_AT, dkv_le32(slot + 12)});
    return err || tag == 0 ? err : load_clean_end(meta, dir, tag);
}

/* `bytes` are the two slots. */
static int load_slots(dkv_migration *migration, const dkv_directory *dir, const uint8_t *bytes) {
    const uint8_t *slots[2] = {bytes, bytes + DKV_META_STRIDE};
    bool is_old[2] = {is_old_slot(slots[0]), is_old_slot(slots[1])};
    dkv_meta *meta = &migration->meta;
    migration->has_old_slot = is_old[0] || is_old[1];
    int err = is_old[0] && is_old[1] ? DKV_ERR_NOT_FOUND : dkv_meta_load(meta, dir->run, dir->disk);
    if (err != DKV_ERR_NOT_FOUND || !migration->has_old_slot) return err;
    bool is_second = !is_old[0] || (is_old[1] && dkv_le64(slots[1] + 16) > dkv_le64(slots[0] + 16));
    meta->slot = !is_second;
    migration->is_old = true;
    return decode_old_slot(meta, dir, slots[is_second]);
}

int dkv_migration_load(dkv_migration *migration, const dkv_directory *dir) {
    if (!dir->has_meta) return DKV_OK;
    uint8_t *bytes = calloc(2, DKV_META_STRIDE);
    if (!bytes) return DKV_ERR_NO_MEMORY;
    int err = read_at(dir, DKV_FILE_META, 0, bytes, 2 * DKV_META_STRIDE);
    if (!err) err = load_slots(migration, dir, bytes);
    free(bytes);
    migration->has_state = !err;
    return err == DKV_ERR_NOT_FOUND ? DKV_OK : err;
}

/* ---- facts ---- */

static uint64_t mix_text(uint64_t hash, const char *text) {
    return dkv_checksum(dkv_slice_of(text), hash);
}

static uint64_t mix_number(uint64_t hash, uint64_t number) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, number);
    return dkv_checksum((dkv_slice){bytes, sizeof bytes}, hash);
}

static uint64_t old_digest(const dkv_cluster_map *map) {
    uint64_t hash = mix_number(mix_text(0, map->cluster), map->epoch);
    hash = mix_number(mix_number(hash, map->replication), map->n_members);
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        hash = mix_text(mix_text(hash, member->id), member->host);
        hash = mix_text(mix_text(hash, member->zone), member->token_name);
        hash = mix_number(mix_number(hash, member->weight), member->n_token_indices);
        for (uint32_t k = 0; k < member->n_token_indices; k++) {
            hash = mix_number(hash, member->token_indices[k]);
        }
    }
    return hash;
}

/* Fills the tables of a new trust. dkv_trust_init tests the states when it reads the result. */
static int decode_old_facts(dkv_trust *trust, dkv_slice facts) {
    if (facts.len < FACTS_HEADER_BYTES || facts.data[0] != FACTS_FORMAT || facts.data[1] > 1) {
        return DKV_ERR_PROTOCOL;
    }
    if (dkv_le64(facts.data + 8) != old_digest(trust->map)) return DKV_ERR_EPOCH;
    trust->replacement = facts.data[1];
    const uint8_t *at = facts.data + FACTS_HEADER_BYTES, *end = facts.data + facts.len;
    for (unsigned count = dkv_le16(facts.data + 6); count > 0; count--) {
        char id[UINT8_MAX + 1] = {0};
        if (at == end || end - at < 1 + at[0] + FACTS_MEMBER_BYTES) return DKV_ERR_PROTOCOL;
        memcpy(id, at + 1, at[0]);
        at += 1 + at[0];
        int member = dkv_cluster_map_find(trust->map, id);
        if (member < 0) return DKV_ERR_PROTOCOL;
        trust->remembered[member] = dkv_le64(at);
        trust->lost_ms[member] = dkv_le64(at + 8);
        at += FACTS_MEMBER_BYTES;
    }
    uint32_t n = trust->shares->n;
    if (dkv_le32(facts.data + 16) != n || (size_t)(end - at) != n) return DKV_ERR_PROTOCOL;
    for (uint32_t i = 0; i < n; i++) {
        trust->states[i] = at[i] & ((1u << STATE_BITS) - 1);
        trust->waived[i] = at[i] >> STATE_BITS;
    }
    return DKV_OK;
}

int dkv_migration_convert_facts(dkv_migration *migration, const dkv_cluster_map *map,
                                uint16_t self) {
    dkv_meta *meta = &migration->meta;
    if (meta->facts.len == 0) return DKV_OK;
    dkv_rings rings = {0};
    dkv_placement *placement = NULL;
    dkv_trust trust = {0};
    int err = dkv_placement_new(&rings, map, self, &placement);
    if (!err) err = dkv_trust_init(&trust, placement, meta->identity.store_id, (dkv_slice){0});
    if (!err) err = decode_old_facts(&trust, dkv_buf_slice(&meta->facts));
    if (!err) {
        meta->facts.len = 0;
        err = dkv_facts_put(&(dkv_facts){0}, &trust, &meta->facts);
    }
    dkv_trust_free(&trust);
    dkv_placement_release(placement);
    return err;
}

/* ---- the steps ---- */

/* Also writes headers that look converted: they may be only in the page cache. */
static int convert_header(const dkv_directory *dir, dkv_disk_file file,
                          const dkv_store_identity *identity) {
    uint8_t bytes[DKV_LOG_HEADER_BYTES];
    dkv_log_header header;
    int err = dkv_recover_header_bytes(file.number, dir->run, dir->disk, bytes);
    if (!err) err = dkv_log_header_decode(bytes, &header);
    if (err) return err == DKV_ERR_DATA_LOSS ? DKV_OK : err;
    header.identity.cluster_id = identity->cluster_id;
    dkv_log_header_encode(bytes, &header);
    dkv_disk_job job = {
        .op = DKV_DISK_WRITE, .file = file, .len_bytes = sizeof bytes, .data = bytes};
    err = dir->run(dir->disk, &job);
    return err ? err : run_op(dir, DKV_DISK_SYNC, file);
}

static int convert_headers(const dkv_directory *dir, const dkv_store_identity *identity) {
    uint64_t done_bytes = 0, all_bytes = 0;
    for (uint32_t i = 0; i < dir->n_files; i++) all_bytes += dir->files[i].size_bytes;
    for (uint32_t i = 0; i < dir->n_files; i++) {
        const dkv_disk_file *file = &dir->files[i];
        int err = file->kind == DKV_FILE_SEGMENT ? convert_header(dir, *file, identity) : DKV_OK;
        if (err) return err;
        done_bytes += file->size_bytes;
        if (dir->progress) dir->progress(dir->progress_user, done_bytes, all_bytes);
    }
    return DKV_OK;
}

static int write_one_slot(dkv_meta *meta, const dkv_directory *dir) {
    dkv_meta_touch(meta);
    while (meta->durable < meta->sequence) {
        dkv_disk_job *job = dkv_meta_next_job(meta);
        if (!job) return DKV_ERR_NO_MEMORY;
        int err = dir->run(dir->disk, job);
        dkv_meta_job_done(meta);
        if (err) return err;
    }
    return DKV_OK;
}

static int remove_index(const dkv_directory *dir) {
    dkv_disk_file file = {.kind = DKV_FILE_INDEX};
    int err = run_op(dir, DKV_DISK_REMOVE, file);
    return err && err != DKV_ERR_NOT_FOUND ? err : run_op(dir, DKV_DISK_SYNC_DIR, file);
}

int dkv_migration_run(dkv_migration *migration, const dkv_directory *dir) {
    dkv_meta *meta = &migration->meta;
    /* Without META the index is useless, and after step 1 nothing would remind of it. */
    int err = migration->has_state ? DKV_OK : remove_index(dir);
    if (!err) err = convert_headers(dir, &meta->identity);
    if (err || !migration->has_old_slot) return err;
    /* The state that was read may be only in the page cache. */
    err = run_op(dir, DKV_DISK_SYNC, (dkv_disk_file){.kind = DKV_FILE_META});
    if (!err && migration->is_old) err = write_one_slot(meta, dir);
    if (!err) err = remove_index(dir);
    return err ? err : dkv_meta_store(meta, dir->run, dir->disk);
}
