#include "store/survey.h"

#include <stdlib.h>

#include "base/err.h"
#include "store/catalog_block.h"
#include "store/recovery.h"

/* ---- headers ---- */

static int add_header(const dkv_directory *dir, const dkv_disk_file *file, dkv_survey *survey,
                      dkv_unknown *unknown) {
    uint8_t bytes[DKV_LOG_HEADER_BYTES];
    dkv_log_header header;
    if (file->size_bytes > UINT32_MAX) {
        *unknown = (dkv_unknown){DKV_UNKNOWN_SEGMENT_SIZE, file->number, .found = file->size_bytes};
        return DKV_ERR_PROTOCOL;
    }
    int err = dkv_recover_header_bytes(file->number, dir->run, dir->disk, bytes);
    if (err) return err == DKV_ERR_DATA_LOSS ? DKV_OK : err;
    uint32_t version = dkv_log_header_version(bytes);
    err = dkv_log_header_decode(bytes, &header);
    if (err == DKV_ERR_PROTOCOL) {
        *unknown = (dkv_unknown){.number = file->number, .found = version};
        if (version > DKV_LOG_VERSION) unknown->kind = DKV_UNKNOWN_SEGMENT_VERSION;
        return err;
    }
    if (err || header.number != file->number) return DKV_OK;
    if (survey->n_valid && header.identity.store_id != survey->identity.store_id) {
        return DKV_ERR_PRECONDITION;
    }
    survey->identity = header.identity;
    survey->n_valid++;
    survey->n_first += version == DKV_LOG_VERSION_FIRST;
    return DKV_OK;
}

int dkv_survey_headers(const dkv_directory *dir, dkv_survey *out, dkv_unknown *unknown) {
    dkv_survey survey = {0};
    for (uint32_t i = 0; i < dir->n_files; i++) {
        if (dir->files[i].kind != DKV_FILE_SEGMENT) continue;
        int err = add_header(dir, &dir->files[i], &survey, unknown);
        if (err) return err;
    }
    *out = survey;
    return DKV_OK;
}

/* ---- records ---- */

/* Scans the part [from, to) of a segment. */
static int scan_part(dkv_recovery *r, const dkv_segment *segment, uint32_t from, uint32_t to) {
    if (from >= to) return DKV_OK;
    dkv_scan scan;
    dkv_log_record record;
    dkv_scan_init(&scan, (dkv_log_at){dkv_store_id(r->store), segment->number, from}, to);
    scan.longest = UINT32_MAX;
    r->probe = (dkv_probe){0};
    int err = DKV_OK, item = DKV_SCAN_NEED;
    while (!err && item != DKV_SCAN_END) {
        item = dkv_scan_next(&scan, &record);
        if (item < 0) {
            r->store->unknown = dkv_scan_unknown(&scan);
            err = item;
        } else if (item == DKV_SCAN_NEED) {
            err = dkv_recovery_read(r, segment, &scan);
        }
    }
    dkv_scan_free(&scan);
    return err;
}

_Static_assert(DKV_KEY_LIST_HEADER_BYTES >= DKV_CATALOG_HEADER_BYTES, "one read has either header");

/* Moves *offset past the key lists there, in the catalog of a segment, and reads the header of the
 * block that follows. False: there is none. */
static bool next_block(const dkv_recovery *r, const dkv_segment *segment, uint64_t *offset,
                       dkv_catalog_block *out) {
    uint8_t bytes[DKV_KEY_LIST_HEADER_BYTES];
    dkv_slice header = {bytes, 0};
    uint64_t seed = dkv_catalog_seed(dkv_store_id(r->store), segment->number);
    for (dkv_key_list list;; *offset += list.len_bytes) {
        dkv_disk_job job = {.op = DKV_DISK_READ,
                            .file = dkv_catalog_file(segment),
                            .offset = *offset,
                            .len_bytes = sizeof bytes,
                            .data = bytes};
        if (r->run(r->disk, &job)) return false;
        header.len = job.done_bytes;
        if (!dkv_key_list_decode(header, (uint32_t)*offset, seed, &list)) break;
    }
    if (!dkv_catalog_block_peek(bytes, (uint32_t)header.len, out)) return false;
    return out->from % 8 == 0 && out->to % 8 == 0 && out->from < out->to && out->to <= segment->end;
}

/* Scans the parts of a segment that its catalog does not cover. */
static int scan_unlisted(dkv_recovery *r, const dkv_segment *segment) {
    dkv_catalog_block block;
    uint32_t from = DKV_LOG_HEADER_BYTES;
    for (uint64_t at = 0; next_block(r, segment, &at, &block);
         at += dkv_catalog_block_bytes(&block)) {
        if (block.more || block.to <= from) continue;
        bool follows_list =
            from == DKV_LOG_HEADER_BYTES && block.from == dkv_recovery_first_record(r, segment);
        int err = follows_list ? DKV_OK : scan_part(r, segment, from, block.from);
        if (err) return err;
        dkv_recovery_progress(r, block.to - (block.from > from ? block.from : from));
        from = block.to;
    }
    return scan_part(r, segment, from, segment->end);
}

static dkv_segment segment_of(const dkv_disk_file *file) {
    return (dkv_segment){.number = file->number, .end = (uint32_t)file->size_bytes};
}

static int scan_recent(dkv_recovery *r) {
    uint32_t left = DKV_SURVEY_RECENT_BYTES;
    int err = DKV_OK;
    for (uint32_t i = r->dir->n_files; i-- > 0 && left > 0 && !err;) {
        dkv_segment segment = segment_of(&r->dir->files[i]);
        if (r->dir->files[i].kind != DKV_FILE_SEGMENT) continue;
        bool is_whole = segment.end <= left + DKV_LOG_HEADER_BYTES;
        uint32_t from = is_whole ? DKV_LOG_HEADER_BYTES : (segment.end - left) & ~7u;
        err = scan_part(r, &segment, from, segment.end);
        left -= segment.end < left ? segment.end : left;
    }
    return err == DKV_ERR_IO ? DKV_OK : err; /* recovery does not read what the catalogs list */
}

int dkv_survey_records(const dkv_directory *dir, uint64_t store_id, dkv_unknown *unknown) {
    /* An empty store collects the unreadable places, as it does in a recovery. */
    dkv_recovery r = {
        .store = calloc(1, sizeof *r.store), .dir = dir, .run = dir->run, .disk = dir->disk};
    if (!r.store) return DKV_ERR_NO_MEMORY;
    r.store->meta.identity.store_id = store_id;
    for (uint32_t i = 0; i < dir->n_files; i++) {
        if (dir->files[i].kind == DKV_FILE_SEGMENT) r.all_bytes += dir->files[i].size_bytes;
    }
    r.all_bytes += r.all_bytes < DKV_SURVEY_RECENT_BYTES ? r.all_bytes : DKV_SURVEY_RECENT_BYTES;
    int err = DKV_OK;
    for (uint32_t i = 0; i < dir->n_files && !err; i++) {
        dkv_segment segment = segment_of(&dir->files[i]);
        if (dir->files[i].kind == DKV_FILE_SEGMENT) err = scan_unlisted(&r, &segment);
    }
    if (!err) err = scan_recent(&r);
    if (err == DKV_ERR_PROTOCOL) *unknown = r.store->unknown;
    free(r.store);
    return err;
}
