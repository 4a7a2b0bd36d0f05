/* Faults that lose data on disks, and the record of what was lost, which the check of a campaign
 * needs. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "sim/state.h"
#include "store/meta.h"
#include "store/scan.h"

#define PAGE_BYTES 4096u /* what a kernel reads at a time */

int dkv_world_wipe(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_world_end_foreign(world, node);
    if (sn->node) return DKV_ERR_PRECONDITION;
    dkv_sim_disk_wipe(sn->disk);
    sn->damaged_at = sn->lost_all_at = sn->wiped_at = world->now;
    dkv_sim_note(sn, DKV_TRACE_WIPE, 0, "the disk is replaced with an empty one");
    return DKV_OK;
}

int dkv_world_copy_disk(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_sim_disk *copy;
    int err = dkv_sim_disk_copy(sn->disk, &copy);
    if (err) return err;
    dkv_sim_disk_del(sn->disk_copy);
    sn->disk_copy = copy;
    sn->copied_at = world->now;
    dkv_sim_note(sn, DKV_TRACE_COPY_DISK, 0, "the disk is copied");
    return DKV_OK;
}

int dkv_world_restore_disk(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (sn->node || !sn->disk_copy) return DKV_ERR_PRECONDITION;
    dkv_sim_disk_del(sn->disk);
    sn->disk = sn->disk_copy;
    sn->disk_copy = NULL;
    sn->damaged_at = sn->lost_all_at = sn->restored_at = world->now;
    sn->restored_wall_ms = dkv_sim_true_ms(sn->disturbed_at);
    if (sn->restored_from < 0 || sn->copied_at < sn->restored_from) {
        sn->restored_from = sn->copied_at;
    }
    dkv_sim_note(sn, DKV_TRACE_RESTORE_DISK, (uint64_t)sn->copied_at,
                 "the disk is replaced with its earlier copy");
    return DKV_OK;
}

#define UNTOLD_MS 1600u /* nodes state their position once a second; clocks may be off by half */

/* Other nodes notice that a disk went back because they remember how far its log had come. They may
 * not know the last second of it. Nodes that die or are cut off may forget the position, or may not
 * be able to state it. */
static bool is_restore_silent(const dkv_sim_node *sn, dkv_version version) {
    const dkv_world *world = sn->world;
    const dkv_net_options *net = &world->options.net;
    if (sn->restored_at < 0) return false;
    if (dkv_hlc_ms(version.hlc) + UNTOLD_MS >= sn->restored_wall_ms) return true;
    if (net->break_ppm || net->drop_ppm || net->duplicate_ppm || net->reorder_ppm) return true;
    if (world->net_disturbed_at >= sn->restored_from) return true;
    for (uint16_t i = 0; i < world->n_nodes; i++) {
        if (i != sn->index && world->nodes[i].disturbed_at >= sn->restored_from) return true;
    }
    return false;
}

/* ---- what a segment shows ---- */

/* The result of scanning the records of a segment. */
typedef struct scan_result {
    uint32_t synced; /* according to its records, all bytes before this were synced (store/log.h) */
    uint32_t from;   /* look for records that touch the bytes from here ... */
    uint32_t to;     /* ... up to here */
    bool also_later_roots; /* recovery ignores them if it takes the damage for a torn write */
    dkv_buf
        found; /* a dkv_sim_loss for each one found, except control records; the caller frees it */
} scan_result;

static int add_record(scan_result *result, const dkv_scan *scan, const dkv_log_record *record) {
    if (record->synced_upto > result->synced) result->synced = record->synced_upto;
    bool touches = result->from < scan->item_end && scan->item_at < result->to;
    bool is_page = record->kind == DKV_LOG_PAGE;
    touches |=
        result->also_later_roots && result->found.len && dkv_record_names_pages(&record->record);
    if (!touches || (record->record.key.len == 0 && !is_page)) return DKV_OK;
    dkv_sim_loss loss = {.version = record->record.version, .is_page = is_page};
    loss.token = is_page ? record->record.version.hlc : dkv_record_hash(&record->record).token;
    if (is_page) loss.version = (dkv_version){UINT64_MAX, UINT64_MAX};
    return dkv_buf_append(&result->found, (dkv_slice){(const uint8_t *)&loss, sizeof loss});
}

static int scan_segment(dkv_slice segment, dkv_scan *scan, scan_result *result) {
    for (;;) {
        dkv_log_record record;
        int item = dkv_scan_next(scan, &record);
        if (item < 0 || item == DKV_SCAN_END) return item < 0 ? item : DKV_OK;
        int err = item == DKV_SCAN_RECORD ? add_record(result, scan, &record) : DKV_OK;
        if (err) return err;
        if (item != DKV_SCAN_NEED) continue;
        uint8_t *to;
        uint32_t offset, asked;
        err = dkv_scan_room(scan, (uint32_t)segment.len, &to, &offset, &asked);
        if (err) return err;
        memcpy(to, segment.data + offset, asked);
        dkv_scan_filled(scan, asked, asked);
    }
}

/* Scans the durable content of a segment. Returns false if the segment cannot be read. */
static bool scan_records(const dkv_sim_node *sn, uint32_t number, scan_result *result) {
    dkv_slice segment =
        dkv_sim_disk_durable(sn->disk, (dkv_disk_file){.kind = DKV_FILE_SEGMENT, .number = number});
    if (segment.len < DKV_LOG_HEADER_BYTES) return false;
    dkv_log_at from = {sn->store_id, number, DKV_LOG_HEADER_BYTES};
    dkv_scan scan;
    dkv_scan_init(&scan, from, (uint32_t)segment.len);
    int err = scan_segment(segment, &scan, result);
    dkv_scan_free(&scan);
    return !err;
}

/* The highest number of a segment with content on the disk. */
static uint32_t newest_segment(dkv_sim_node *sn) {
    dkv_disk_file *files = calloc(DKV_DISK_FILES_MAX, sizeof *files);
    if (!files) {
        sn->world->err = DKV_ERR_NO_MEMORY;
        return 0;
    }
    dkv_disk_job list = {
        .op = DKV_DISK_LIST, .len_bytes = DKV_DISK_FILES_MAX, .data = (uint8_t *)files};
    dkv_sim_disk_run(sn->disk, &list);
    uint32_t newest = 0;
    for (uint32_t i = 0; i < list.done_bytes; i++) {
        bool counts = files[i].kind == DKV_FILE_SEGMENT && files[i].size_bytes > 0;
        if (counts && files[i].number > newest) newest = files[i].number;
    }
    free(files);
    return newest;
}

/* Whether the store would take damage at this byte for a torn write. It does unless the segment is
 * not the newest one, or a later record proves that the byte was synced. */
static bool is_silent(dkv_sim_node *sn, dkv_disk_file at) {
    scan_result result = {0}; /* finds no records */
    if (at.number < newest_segment(sn)) return false;
    return !scan_records(sn, at.number, &result) || at.size_bytes >= result.synced;
}

/* ---- flips and losses ---- */

static void note(dkv_sim_node *sn, dkv_trace_kind kind, dkv_disk_file file) {
    static const char *const names[] = {
        [DKV_FILE_SEGMENT] = "segment", [DKV_FILE_META] = "META", [DKV_FILE_CATALOG] = "catalog"};
    sn->damaged_at = sn->world->now;
    dkv_trace_entry entry = {sn->world->now, sn->index, DKV_TRACE_NOBODY, kind, file.size_bytes,
                             file.number,    NULL};
    dkv_trace_add(&sn->world->trace, &entry, "%s %" PRIu32 ", byte %" PRIu64, names[file.kind],
                  file.number, file.size_bytes);
}

int dkv_world_lose_file(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_disk_file file;
    if (sn->node) return DKV_ERR_PRECONDITION;
    int err = dkv_sim_disk_lose_file(sn->disk, &file);
    if (err) return err;
    note(sn, DKV_TRACE_LOSE_FILE, file);
    sn->lost_all_at = world->now;
    if (is_silent(sn, file)) sn->lost_silently_at = world->now;
    return DKV_OK;
}

/* Remembers which records were lost. If the damage hit no record, it hit other data, on which other
 * records may depend. */
static void note_losses(dkv_sim_node *sn, const scan_result *result, bool silent) {
    dkv_world *world = sn->world;
    const dkv_sim_loss *found = (const dkv_sim_loss *)(const void *)result->found.data;
    size_t n = result->found.len / sizeof *found;
    if (n == 0 && silent) sn->lost_silently_at = world->now;
    for (size_t i = 0; i < n; i++) {
        if (dkv_sim_make_room(world, (void **)&sn->losses, sn->n_losses, &sn->losses_cap,
                              sizeof *sn->losses)) {
            return;
        }
        sn->losses[sn->n_losses++] =
            (dkv_sim_loss){found[i].token, found[i].version, world->now, silent, found[i].is_page};
    }
}

int dkv_world_flip_bit(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_disk_file at;
    int err = dkv_sim_disk_choose_byte(sn->disk, DKV_FILE_SEGMENT, &at);
    if (err) return err;
    scan_result result = {.from = (uint32_t)at.size_bytes, .to = (uint32_t)at.size_bytes + 1};
    result.also_later_roots = sn->world->options.leaf_bytes && is_silent(sn, at);
    scan_records(sn, at.number, &result);
    dkv_sim_disk_flip(sn->disk, at, at.size_bytes, (unsigned)dkv_sim_between(world, 0, 7));
    note(sn, DKV_TRACE_FLIP, at);
    note_losses(sn, &result, is_silent(sn, at));
    dkv_buf_free(&result.found);
    return DKV_OK;
}

int dkv_world_make_unreadable(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_disk_file at;
    if (dkv_sim_disk_is_spoiled(sn->disk)) return DKV_ERR_PRECONDITION;
    int err = dkv_sim_disk_choose_byte(sn->disk, DKV_FILE_SEGMENT, &at);
    if (err) return err;
    at.size_bytes -= at.size_bytes % PAGE_BYTES;
    scan_result result = {.from = (uint32_t)at.size_bytes,
                          .to = (uint32_t)at.size_bytes + PAGE_BYTES};
    err = dkv_sim_disk_spoil(sn->disk, at, result.from, result.to);
    if (err) return err;
    scan_records(sn, at.number, &result);
    note(sn, DKV_TRACE_UNREADABLE, at);
    note_losses(sn, &result, false); /* the store detects a read error at any place */
    dkv_buf_free(&result.found);
    return DKV_OK;
}

int dkv_world_flip_file(dkv_world *world, uint16_t node, dkv_file_kind kind) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_disk_file at;
    if (sn->node) return DKV_ERR_PRECONDITION;
    if (kind == DKV_FILE_CATALOG) dkv_sim_disk_write_back(sn->disk); /* catalogs are never synced */
    int err = dkv_sim_disk_choose_byte(sn->disk, kind, &at);
    if (err) return err;
    if (kind == DKV_FILE_META) { /* most of each copy is unused space */
        int64_t offset = dkv_sim_between(world, 0, 1) * DKV_META_STRIDE +
                         dkv_sim_between(world, 0, 2 * DKV_META_HEADER_BYTES);
        at.size_bytes = (uint64_t)offset;
    }
    err = dkv_sim_disk_flip(sn->disk, at, at.size_bytes, (unsigned)dkv_sim_between(world, 0, 7));
    if (!err) note(sn, DKV_TRACE_FLIP, at);
    return err;
}

/* ---- what was lost ---- */

int64_t dkv_world_damaged_at(const dkv_world *world, uint16_t node) {
    return world->nodes[node].damaged_at;
}

int64_t dkv_world_wiped_at(const dkv_world *world, uint16_t node) {
    return world->nodes[node].wiped_at;
}

/* When such a record was last lost (with `silent`: only silent losses), −1 if never. */
static int64_t last_loss(const dkv_sim_node *sn, uint64_t token, dkv_version version, bool silent) {
    int64_t at = -1; /* the list is not in the order of time: see prolong_losses in trees.c */
    for (size_t i = 0; i < sn->n_losses; i++) {
        const dkv_sim_loss *loss = &sn->losses[i];
        if (loss->token != token || dkv_version_cmp(loss->version, version) < 0) continue;
        if ((loss->silent || !silent) && loss->at > at) at = loss->at;
    }
    return at;
}

static int64_t later(int64_t a, int64_t b) {
    return a > b ? a : b;
}

int64_t dkv_world_lost_at(const dkv_world *world, uint16_t node, uint64_t token,
                          dkv_version version) {
    const dkv_sim_node *sn = &world->nodes[node];
    return later(sn->lost_all_at, last_loss(sn, token, version, false));
}

int64_t dkv_world_lost_silently_at(const dkv_world *world, uint16_t node, uint64_t token,
                                   dkv_version version) {
    const dkv_sim_node *sn = &world->nodes[node];
    int64_t at = later(sn->lost_silently_at, last_loss(sn, token, version, true));
    return is_restore_silent(sn, version) ? later(at, sn->restored_at) : at;
}
