#include "store/meta.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/hash.h"
#include "store/store.h"

#define FACTS_SEED 2u
#define PROMISED_AT 208u
#define FEATURES_AT 224u
#define PUBLISHER_AT 232u
#define CLUSTER_ID_AT 240u
#define CHECKSUM_AT 248u
#define RUNS_AT 256u
#define ANY_VERSION_MAX 65535u /* of any release; a higher number is damage */
#define PAGE_BYTES 4096u
#define SLOT_MAX                                                                       \
    ((DKV_META_HEADER_BYTES + DKV_FACTS_MAX + DKV_META_STRIDE - 1) / DKV_META_STRIDE * \
     DKV_META_STRIDE)
#define SEQUENCE_MAX ((uint64_t)INT64_MAX) /* never reached; leaves room to count on */

static const uint8_t magic[8] = {'d', 'k', 'v', '-', 'm', 'e', 't', 'a'};
static const dkv_disk_file meta_file = {.kind = DKV_FILE_META};

void dkv_meta_free(dkv_meta *meta) {
    dkv_buf_free(&meta->facts);
    free(meta->image);
    free(meta->waiters);
    *meta = (dkv_meta){0};
}

/* ---- bytes of a slot ---- */

static uint64_t slot_checksum(const uint8_t *slot, uint32_t facts_len) {
    dkv_slice rest = {slot + RUNS_AT, DKV_META_HEADER_BYTES - RUNS_AT + facts_len};
    return dkv_checksum((dkv_slice){slot, CHECKSUM_AT}, dkv_checksum(rest, FACTS_SEED));
}

/* The length of a slot with these facts, in pages or in whole parts. */
static uint32_t slot_length(size_t facts_len, bool whole) {
    size_t unit = whole ? DKV_META_STRIDE : PAGE_BYTES;
    return (uint32_t)((DKV_META_HEADER_BYTES + facts_len + unit - 1) / unit * unit);
}

static uint8_t above_first(uint8_t level) {
    return level ? (uint8_t)(level - 1) : 0;
}

static void encode_features(dkv_features features, uint8_t *slot) {
    dkv_put_le32(slot + 8, DKV_META_VERSION + above_first(features.promised));
    slot[FEATURES_AT] = above_first(features.level);
    slot[FEATURES_AT + 1] = above_first(features.used);
    slot[FEATURES_AT + 2] = features.founds;
}

static int decode_features(const uint8_t *slot, dkv_features *out) {
    const uint8_t *at = slot + FEATURES_AT;
    uint32_t promised = dkv_le32(slot + 8) - DKV_META_VERSION;
    if (at[0] > at[1] || at[1] > promised || at[2] > 1) return DKV_ERR_PROTOCOL;
    *out =
        (dkv_features){(uint8_t)(at[0] + 1), (uint8_t)(at[1] + 1), (uint8_t)(promised + 1), at[2]};
    return DKV_OK;
}

/* `slot` has room for `len` bytes. */
static void encode(const dkv_meta *meta, uint8_t *slot, uint32_t len) {
    memset(slot, 0, len);
    memcpy(slot, magic, sizeof magic);
    encode_features(meta->features, slot);
    dkv_put_le32(slot + 12, (uint32_t)meta->facts.len);
    dkv_put_le64(slot + 16, meta->sequence);
    dkv_put_le64(slot + 24, meta->identity.store_id);
    dkv_put_le64(slot + 32, meta->clean_end);
    dkv_log_names_encode(slot + 40, &meta->identity);
    dkv_put_le32(slot + 170, meta->newest_segment);
    dkv_put_le32(slot + 174, meta->damage);
    dkv_put_le32(slot + 178, meta->confirms_unsynced);
    dkv_put_le64(slot + 182, meta->boot_id);
    dkv_put_le64(slot + 190, meta->run);
    dkv_put_le16(slot + 198, (uint16_t)meta->n_past);
    dkv_put_le64(slot + PROMISED_AT, meta->promised[0]);
    dkv_put_le64(slot + PROMISED_AT + 8, meta->promised[1]);
    dkv_put_le64(slot + 200, meta->horizon);
    for (uint32_t i = 0; i < meta->n_past; i++) {
        dkv_put_le64(slot + RUNS_AT + 16 * i, meta->past[i].run);
        dkv_put_le64(slot + RUNS_AT + 16 * i + 8, meta->past[i].end);
    }
    if (dkv_has(meta->features.promised, DKV_FEATURE_NUMBERED_MESSAGES))
        dkv_put_le64(slot + PUBLISHER_AT, meta->publisher);
    dkv_put_le64(slot + CLUSTER_ID_AT, meta->identity.cluster_id);
    if (meta->facts.len) memcpy(slot + DKV_META_HEADER_BYTES, meta->facts.data, meta->facts.len);
    dkv_put_le64(slot + CHECKSUM_AT, slot_checksum(slot, (uint32_t)meta->facts.len));
}

static bool is_valid(const uint8_t *slot) {
    uint32_t facts_len = dkv_le32(slot + 12);
    if (memcmp(slot, magic, sizeof magic) != 0) return false;
    if (facts_len > DKV_FACTS_MAX) return false;
    if (dkv_le64(slot + 16) > SEQUENCE_MAX) return false;
    if (dkv_le16(slot + 198) > DKV_META_RUNS_MAX) return false;
    return dkv_le64(slot + CHECKSUM_AT) == slot_checksum(slot, facts_len);
}

/* True if the slot has another version than ours, and damage does not explain that. */
static bool has_unknown_version(uint8_t *slot) {
    uint32_t version = dkv_le32(slot + 8);
    if (memcmp(slot, magic, sizeof magic) != 0) return false;
    if (version >= DKV_META_VERSION && version <= DKV_META_VERSION_MAX) return false;
    if (is_valid(slot)) return true;
    bool is_damage = version <= 1 || version > ANY_VERSION_MAX;
    for (uint32_t ours = DKV_META_VERSION; ours <= DKV_META_VERSION_MAX && !is_damage; ours++) {
        dkv_put_le32(slot + 8, ours);
        is_damage = is_valid(slot);
    }
    dkv_put_le32(slot + 8, version);
    return !is_damage;
}

static int decode(dkv_meta *meta, const uint8_t *slot) {
    uint32_t facts_len = dkv_le32(slot + 12);
    int err = dkv_log_names_decode(slot + 40, &meta->identity);
    if (!err) err = decode_features(slot, &meta->features);
    if (err) return err;
    meta->facts.len = 0;
    err = dkv_buf_append(&meta->facts, (dkv_slice){slot + DKV_META_HEADER_BYTES, facts_len});
    if (err) return err;
    meta->sequence = dkv_le64(slot + 16);
    meta->identity.store_id = dkv_le64(slot + 24);
    meta->clean_end = dkv_le64(slot + 32);
    meta->newest_segment = dkv_le32(slot + 170);
    meta->damage = dkv_le32(slot + 174);
    meta->confirms_unsynced = dkv_le32(slot + 178) != 0;
    meta->boot_id = dkv_le64(slot + 182);
    meta->run = dkv_le64(slot + 190);
    meta->n_past = dkv_le16(slot + 198);
    meta->promised[0] = dkv_le64(slot + PROMISED_AT);
    meta->promised[1] = dkv_le64(slot + PROMISED_AT + 8);
    meta->horizon = dkv_le64(slot + 200);
    for (uint32_t i = 0; i < meta->n_past; i++) {
        const uint8_t *at = slot + RUNS_AT + 16 * i;
        meta->past[i] = (dkv_position){dkv_le64(at), dkv_le64(at + 8)};
    }
    meta->publisher = dkv_le64(slot + PUBLISHER_AT);
    meta->identity.cluster_id = dkv_le64(slot + CLUSTER_ID_AT);
    return DKV_OK;
}

/* ---- runs ---- */

static void add_past(dkv_meta *meta, dkv_position position) {
    if (meta->n_past == DKV_META_RUNS_MAX) {
        meta->n_past--;
        memmove(meta->past, meta->past + 1, meta->n_past * sizeof *meta->past);
    }
    meta->past[meta->n_past++] = position;
}

void dkv_meta_end_run(dkv_meta *meta, uint64_t end) {
    if (meta->run) add_past(meta, (dkv_position){meta->run, end});
    meta->run = 0;
}

bool dkv_meta_has_reached(const dkv_meta *meta, dkv_position position) {
    if (!position.run || position.run == meta->run) return true;
    for (uint32_t i = 0; i < meta->n_past; i++) {
        if (meta->past[i].run == position.run) return position.end <= meta->past[i].end;
    }
    return false;
}

void dkv_meta_accept(dkv_meta *meta, dkv_position position) {
    if (dkv_meta_has_reached(meta, position)) return;
    for (uint32_t i = 0; i < meta->n_past; i++) {
        if (meta->past[i].run != position.run) continue;
        meta->past[i].end = position.end;
        dkv_meta_touch(meta);
        return;
    }
    add_past(meta, position);
    dkv_meta_touch(meta);
}

/* ---- while the store runs ---- */

void dkv_meta_touch(dkv_meta *meta) {
    meta->sequence++;
    meta->copies_due = 2;
    meta->stalled = false;
}

void dkv_meta_note_damage(dkv_meta *meta) {
    if (meta->damage < UINT32_MAX) meta->damage++;
    dkv_meta_touch(meta);
    meta->damage_sequence = meta->sequence;
}

static int add_waiter(dkv_meta *meta, dkv_meta_waiter waiter) {
    if (meta->waiters_len == DKV_META_WAITERS_MAX) return DKV_ERR_BUSY;
    dkv_meta_waiter *waiters =
        dkv_grow(meta->waiters, meta->waiters_len, &meta->waiters_cap, sizeof *waiters);
    if (!waiters) return DKV_ERR_NO_MEMORY;
    meta->waiters = waiters;
    meta->waiters[meta->waiters_len++] = waiter;
    return DKV_OK;
}

int dkv_meta_set_facts(dkv_meta *meta, dkv_slice facts, uint64_t cookie) {
    dkv_buf copy = {0};
    int err = dkv_buf_append(&copy, facts);
    if (err) return err;
    err = add_waiter(meta, (dkv_meta_waiter){meta->sequence + 1, cookie});
    if (err) {
        dkv_buf_free(&copy);
        return err;
    }
    dkv_buf_free(&meta->facts);
    meta->facts = copy;
    meta->damage = 0; /* the node knew about the damage when it set these facts */
    dkv_meta_touch(meta);
    return DKV_OK;
}

int dkv_meta_set_promised(dkv_meta *meta, bool is_far, dkv_hlc upto, uint64_t cookie) {
    int err = add_waiter(meta, (dkv_meta_waiter){meta->sequence + 1, cookie});
    if (err) return err;
    if (upto > meta->promised[is_far]) meta->promised[is_far] = upto;
    dkv_meta_touch(meta);
    return DKV_OK;
}

bool dkv_meta_next_result(dkv_meta *meta, uint64_t *cookie, int *err) {
    if (meta->waiters_len == 0) return false;
    bool durable = meta->waiters[0].sequence <= meta->durable;
    if (!durable && !meta->stalled) return false;
    *cookie = meta->waiters[0].cookie;
    *err = durable ? DKV_OK : DKV_ERR_NO_SPACE;
    meta->waiters_len--;
    memmove(meta->waiters, meta->waiters + 1, meta->waiters_len * sizeof meta->waiters[0]);
    return true;
}

/* A job for the next part of a slot, whose bytes are at `slot`. */
static dkv_disk_job part_job(dkv_disk_op op, uint32_t slot, uint8_t *bytes, uint32_t from,
                             uint32_t upto) {
    uint32_t part = from / DKV_META_STRIDE, len = upto - from;
    return (dkv_disk_job){.op = op,
                          .file = meta_file,
                          .offset = (uint64_t)(2 * part + slot) * DKV_META_STRIDE,
                          .len_bytes = len < DKV_META_STRIDE ? len : DKV_META_STRIDE,
                          .data = bytes + from};
}

/* Returns false if there is no memory. The next call tries again. */
static bool begin_image(dkv_meta *meta) {
    uint32_t len = slot_length(meta->facts.len, meta->whole);
    uint8_t *image = realloc(meta->image, len);
    if (!image) return false;
    encode(meta, image, len);
    meta->image = image;
    meta->image_len = len;
    meta->image_written = 0;
    meta->image_sequence = meta->sequence;
    return true;
}

dkv_disk_job *dkv_meta_next_job(dkv_meta *meta) {
    if (meta->in_flight || meta->failed || meta->stalled) return NULL;
    if (meta->image_sequence == 0 && (meta->copies_due == 0 || !begin_image(meta))) return NULL;
    if (meta->image_written < meta->image_len) {
        meta->job =
            part_job(DKV_DISK_WRITE, meta->slot, meta->image, meta->image_written, meta->image_len);
    } else {
        meta->job = (dkv_disk_job){.op = DKV_DISK_SYNC, .file = meta_file};
    }
    meta->in_flight = true;
    return &meta->job;
}

void dkv_meta_job_done(dkv_meta *meta) {
    meta->in_flight = false;
    if (meta->job.err == DKV_ERR_NO_SPACE && meta->job.op == DKV_DISK_WRITE) {
        meta->stalled = true;
        meta->image_sequence = 0;
    } else if (meta->job.err) {
        meta->failed = true;
    } else if (meta->job.op == DKV_DISK_WRITE) {
        meta->image_written += meta->job.len_bytes;
    } else {
        meta->durable = meta->image_sequence;
        if (meta->image_sequence == meta->sequence) meta->copies_due--;
        meta->image_sequence = 0;
        meta->slot ^= 1;
        if (meta->copies_due == 0 && meta->image_len > DKV_META_STRIDE) {
            free(meta->image);
            meta->image = NULL;
        }
    }
}

void dkv_meta_retry(dkv_meta *meta) {
    meta->stalled = false;
}

/* ---- opening and closing ---- */

/* `to` has room for SLOT_MAX bytes. */
static int read_slot(uint8_t *to, uint32_t slot, dkv_disk_run run, void *disk) {
    uint32_t len = DKV_META_STRIDE;
    for (uint32_t from = 0; from < len; from += DKV_META_STRIDE) {
        memset(to + from, 0, DKV_META_STRIDE);
        dkv_disk_job job = part_job(DKV_DISK_READ, slot, to, from, len);
        int err = run(disk, &job);
        if (err) return err;
        uint32_t facts_len = dkv_le32(to + 12);
        if (facts_len <= DKV_FACTS_MAX) len = slot_length(facts_len, true);
    }
    return DKV_OK;
}

int dkv_meta_load(dkv_meta *meta, dkv_disk_run run, void *disk) {
    uint8_t *bytes = malloc(SLOT_MAX);
    if (!bytes) return DKV_ERR_NO_MEMORY;
    bool found = false;
    int err = DKV_OK;
    for (uint32_t slot = 0; slot < 2 && !err; slot++) {
        err = read_slot(bytes, slot, run, disk);
        if (err) break;
        if (has_unknown_version(bytes)) {
            meta->unknown = (dkv_unknown){DKV_UNKNOWN_META_VERSION, .found = dkv_le32(bytes + 8)};
            err = DKV_ERR_PROTOCOL;
        } else if (is_valid(bytes) && (!found || dkv_le64(bytes + 16) > meta->sequence)) {
            err = decode(meta, bytes);
            if (err == DKV_ERR_PROTOCOL) meta->unknown.kind = DKV_UNKNOWN_META_FIELD;
            meta->slot = slot ^ 1;
            found = true;
        }
    }
    free(bytes);
    if (err) return err;
    meta->durable = meta->sequence;
    return found ? DKV_OK : DKV_ERR_NOT_FOUND;
}

int dkv_meta_store(dkv_meta *meta, dkv_disk_run run, void *disk) {
    int err = DKV_OK;
    meta->whole = true;
    dkv_meta_touch(meta);
    while (meta->copies_due > 0 && !err) {
        dkv_disk_job *job = dkv_meta_next_job(meta);
        err = job ? run(disk, job) : DKV_ERR_NO_MEMORY;
        if (job) dkv_meta_job_done(meta);
    }
    meta->whole = false;
    return err;
}
