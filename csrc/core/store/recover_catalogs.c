/* The first step of recovery: checks the catalogs, and loads their runs into the index. */
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "store/catalog_block.h"
#include "store/recovery.h"

static uint32_t room_for_block(const dkv_found_run *run) {
    uint64_t len = run->end - run->offset;
    return len < DKV_CATALOG_BLOCK_MAX ? (uint32_t)len : DKV_CATALOG_BLOCK_MAX;
}

static int read_catalog(dkv_recovery *r, dkv_disk_job *job) {
    int err;
    unsigned tries = 0;
    do err = r->run(r->disk, job);
    while (err == DKV_ERR_IO && ++tries < DKV_BAD_RANGE_TRIES);
    return err;
}

/* Reads the block at `offset` of a run. DATA_LOSS: there is no valid block. IO: unreadable. */
static int read_block(dkv_recovery *r, const dkv_found_run *run, uint64_t offset, uint8_t *to,
                      dkv_catalog_block *out) {
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = {.kind = DKV_FILE_CATALOG, .number = run->number},
                        .offset = offset,
                        .len_bytes = room_for_block(run),
                        .data = to};
    int err = read_catalog(r, &job);
    if (err) return err;
    uint64_t seed = dkv_catalog_seed(dkv_store_id(r->store), run->number);
    if (!dkv_catalog_block_decode(to, job.done_bytes, seed, out)) return DKV_ERR_DATA_LOSS;
    dkv_recovery_progress(r, dkv_catalog_block_bytes(out));
    return DKV_OK;
}

/* ---- checking ---- */

/* True if the entries are in the order of their stripes, from *stripe on, and refer to this part of
 * the segment. */
static bool has_valid_entries(const uint8_t *bytes, const dkv_catalog_block *block,
                              uint32_t *stripe) {
    for (uint32_t i = 0; i < block->n_entries; i++) {
        dkv_index_entry entry = dkv_catalog_block_entry(bytes, i, 0);
        dkv_location location = dkv_location_unpack(entry.location);
        if (dkv_catalog_stripe(entry.hash) < *stripe) return false;
        if (location.slot != 0 || location.offset < block->from) return false;
        if ((uint64_t)location.offset + location.len_bytes > block->to) return false;
        *stripe = dkv_catalog_stripe(entry.hash);
    }
    return true;
}

/* Checks the run at run->offset, and sets the other fields of `run`. `bytes` has room for a
 * block. DATA_LOSS, IO: the store cannot use the run. */
static int check_run(dkv_recovery *r, const dkv_segment *segment, uint8_t *bytes,
                     dkv_found_run *run) {
    dkv_catalog_block block;
    uint64_t offset = run->offset;
    uint32_t number = 0, stripe = 0;
    do {
        int err = read_block(r, run, offset, bytes, &block);
        if (err) return err;
        if (number == 0) {
            run->from = block.from;
            run->to = block.to;
        }
        bool follows = block.number == number && block.from == run->from && block.to == run->to;
        if (!follows || block.from >= block.to || block.to > segment->end) return DKV_ERR_DATA_LOSS;
        if (!has_valid_entries(bytes, &block, &stripe)) return DKV_ERR_DATA_LOSS;
        offset += dkv_catalog_block_bytes(&block);
        number++;
    } while (block.more);
    run->end = offset;
    return DKV_OK;
}

static int add_run(dkv_recovery *r, const dkv_found_run *run) {
    dkv_found_run *runs = dkv_grow(r->runs, r->n_runs, &r->runs_cap, sizeof *runs);
    if (!runs) return DKV_ERR_NO_MEMORY;
    r->runs = runs;
    r->runs[r->n_runs++] = *run;
    return DKV_OK;
}

/* Adds the key list at run->offset to the segment, and sets run->end to its end. Searches check the
 * rest of it. NOT_FOUND: there is no list. DATA_LOSS, IO: the store cannot use it. */
static int add_list(dkv_recovery *r, dkv_segment *segment, dkv_found_run *run) {
    uint8_t header[DKV_KEY_LIST_HEADER_BYTES];
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = dkv_catalog_file(segment),
                        .offset = run->offset,
                        .len_bytes = sizeof header,
                        .data = header};
    int err = read_catalog(r, &job);
    if (err) return err;
    dkv_key_list list;
    uint64_t seed = dkv_catalog_seed(dkv_store_id(r->store), segment->number);
    if (!dkv_key_list_decode((dkv_slice){header, job.done_bytes}, (uint32_t)run->offset, seed,
                             &list))
        return DKV_ERR_NOT_FOUND;
    if (list.to > segment->end || list.len_bytes > run->end - run->offset) return DKV_ERR_DATA_LOSS;
    dkv_key_lists_add(&segment->lists, &list);
    run->end = run->offset + list.len_bytes;
    dkv_recovery_progress(r, 2 * (uint64_t)list.len_bytes); /* it is not loaded later */
    return DKV_OK;
}

/* Adds the runs in the catalog of a segment, a file of `size_bytes`, to r->runs. */
static int add_runs(dkv_recovery *r, dkv_segment *segment, uint64_t size_bytes, uint8_t *bytes) {
    dkv_found_run run = {.slot = segment->slot, .number = segment->number};
    int err = DKV_OK;
    for (; run.offset < size_bytes && !err; run.offset = run.end) {
        run.end = size_bytes;
        err = add_list(r, segment, &run);
        if (err != DKV_ERR_NOT_FOUND) continue;
        err = check_run(r, segment, bytes, &run);
        if (!err) err = add_run(r, &run);
    }
    return err;
}

/* Makes a catalog empty, and makes that durable. */
static int empty_catalog(dkv_recovery *r, const dkv_segment *segment) {
    dkv_disk_job truncate = {.op = DKV_DISK_TRUNCATE, .file = dkv_catalog_file(segment)};
    dkv_disk_job sync = {.op = DKV_DISK_SYNC, .file = truncate.file};
    int err = r->run(r->disk, &truncate);
    return err ? err : r->run(r->disk, &sync);
}

/* Adds the runs in the catalog of a segment, or empties it: see invariant 3 of catalogs.h. */
static int check_catalog(dkv_recovery *r, dkv_segment *segment, uint64_t size_bytes,
                         uint8_t *bytes) {
    size_t n_before = r->n_runs;
    int err = add_runs(r, segment, size_bytes, bytes);
    bool is_usable = !err && size_bytes > 0;
    if (err && err != DKV_ERR_DATA_LOSS && err != DKV_ERR_IO) return err;
    segment->catalog = DKV_CATALOG_TRUE;
    segment->catalog_bytes = is_usable ? (uint32_t)size_bytes : 0;
    if (is_usable) return DKV_OK;
    r->n_runs = n_before;
    dkv_key_lists_clear(&segment->lists);
    return empty_catalog(r, segment);
}

/* Checks all catalogs. Removes those without a segment. */
static int check_catalogs(dkv_recovery *r, uint8_t *bytes) {
    int err = DKV_OK;
    for (uint32_t i = 0; i < r->dir->n_files && !err; i++) {
        const dkv_disk_file *file = &r->dir->files[i];
        if (file->kind != DKV_FILE_CATALOG) continue;
        const dkv_found_segment *found = dkv_recovery_find(r, file->number);
        dkv_disk_job remove = {.op = DKV_DISK_REMOVE, .file = *file};
        err = found ? check_catalog(r, found->segment, file->size_bytes, bytes)
                    : r->run(r->disk, &remove);
    }
    return err;
}

static int by_place(const void *left, const void *right) {
    const dkv_found_run *a = left, *b = right;
    if (a->number != b->number) return a->number < b->number ? -1 : 1;
    return a->from < b->from ? -1 : a->from > b->from;
}

/* Notes what the catalogs prove: their parts of the segments were durable. */
static void trust_runs(dkv_recovery *r) {
    for (size_t i = 0; i < r->n_runs; i++) {
        const dkv_found_run *run = &r->runs[i];
        dkv_found_segment *found = dkv_recovery_find(r, run->number);
        dkv_recovery_confirm(found, run->to);
        if (run->to > found->valid_end) found->valid_end = run->to;
        r->all_bytes -= run->to - run->from;
    }
}

static void find_listed_part(dkv_recovery *r) {
    size_t i = 0;
    for (uint32_t s = 0; s < r->n_found; s++) {
        const dkv_segment *segment = r->found[s].segment;
        uint32_t to = dkv_recovery_first_record(r, segment);
        for (; i < r->n_runs && r->runs[i].number == segment->number; i++) {
            if (r->runs[i].from <= to && r->runs[i].to > to) to = r->runs[i].to;
        }
        r->listed_to = (uint64_t)segment->number << 32 | to;
        if (to < r->found[s].file_end) return;
    }
}

/* ---- loading ---- */

/* A run that is being read. */
typedef struct source {
    dkv_found_run run;
    dkv_catalog_block block;
    uint32_t at;     /* the next entry in the block */
    uint64_t offset; /* of the next block */
    uint8_t *bytes;
} source;

typedef struct loading {
    dkv_recovery *r;
    source *sources;
    dkv_index_entry *stripe; /* the entries of all runs in the current stripe */
    size_t len;
    size_t cap;
    dkv_index_load load;
} loading;

static int add_entry(loading *m, const dkv_index_entry *entry) {
    dkv_index_entry *stripe = dkv_grow(m->stripe, m->len, &m->cap, sizeof *stripe);
    if (!stripe) return DKV_ERR_NO_MEMORY;
    m->stripe = stripe;
    m->stripe[m->len++] = *entry;
    return DKV_OK;
}

static int next_block(loading *m, source *from) {
    int err = read_block(m->r, &from->run, from->offset, from->bytes, &from->block);
    if (err) return err == DKV_ERR_DATA_LOSS ? DKV_ERR_IO : err; /* it was valid when checked */
    from->offset += dkv_catalog_block_bytes(&from->block);
    from->at = 0;
    return DKV_OK;
}

/* Adds the entries that a run has in the stripe. */
static int gather(loading *m, source *from, uint32_t stripe) {
    int err = DKV_OK;
    while (!err) {
        if (from->at < from->block.n_entries) {
            dkv_index_entry entry = dkv_catalog_block_entry(from->bytes, from->at, from->run.slot);
            if (dkv_catalog_stripe(entry.hash) != stripe) return DKV_OK;
            m->r->has_trees |= dkv_location_names_pages(entry.location);
            /* All pages of a token are in one stripe, so sorting them would need much memory. */
            err = dkv_location_is_page(entry.location)
                      ? dkv_recovery_page(m->r, entry.hash, entry.location)
                      : add_entry(m, &entry);
            from->at++;
        } else if (from->block.more) {
            err = next_block(m, from);
        } else {
            return DKV_OK;
        }
    }
    return err;
}

static int by_hash(const void *left, const void *right) {
    const dkv_index_entry *a = left, *b = right;
    return dkv_key_hash_cmp(a->hash, b->hash);
}

/* Processes an entry that is no record of a key. */
static int add_note(loading *m, const dkv_index_entry *entry) {
    uint8_t number[4];
    dkv_segment *segment =
        dkv_segments_at(&m->r->store->segments, dkv_location_unpack(entry->location).slot);
    if (entry->version.origin > UINT32_MAX) {
        dkv_log_dropped dropped = {entry->hash.token, entry->hash.tag, entry->version.origin};
        return dkv_recovery_dropped(m->r, entry->location, &dropped);
    }
    if (entry->version.origin) {
        dkv_store *store = m->r->store;
        if (store->last_end_ms < entry->hash.tag) store->last_end_ms = entry->hash.tag;
        dkv_ends_add(&segment->ends, entry->hash.tag, entry->version.origin);
        return DKV_OK;
    }
    dkv_put_le32(number, (uint32_t)entry->hash.tag);
    return dkv_buf_append(&m->r->removed, (dkv_slice){number, sizeof number});
}

/* True if the store had forgotten this tombstone. The index needs the tombstone for now if older
 * records of the key come later in the log, or might come in a part that is scanned later. */
static bool is_guard(const dkv_recovery *r, const dkv_index_entry *entry) {
    const dkv_index_entry *older = r->n_older > 0 ? &r->older[r->n_older - 1] : NULL;
    if (older && dkv_key_hash_cmp(older->hash, entry->hash) == 0) return false;
    return dkv_index_is_tombstone(entry) &&
           dkv_sweep_has_passed(&r->store->sweep, entry->hash.token, entry->version) &&
           dkv_store_place(r->store, entry->location) < r->listed_to;
}

static int add_record(loading *m, const dkv_index_entry *entry) {
    if (is_guard(m->r, entry)) {
        dkv_segments_add_guard(&m->r->store->segments, entry->location, UINT32_MAX);
        return DKV_OK;
    }
    int err = dkv_index_load_add(&m->load, entry);
    if (err) return err;
    dkv_segments_add_live(&m->r->store->segments, entry->location);
    return DKV_OK;
}

/* Of two records of the same key, puts the one that counts into `next`. */
static int choose(const loading *m, const dkv_index_entry *entry, dkv_index_entry *next) {
    bool replaces;
    int err = dkv_recovery_choose(m->r, entry, next, &replaces);
    dkv_segments_add_dead(&m->r->store->segments, replaces ? next->location : entry->location);
    if (replaces) *next = *entry;
    return err;
}

/* Puts the newest record of each key in the stripe into the index. */
static int load_stripe(loading *m) {
    int err = DKV_OK;
    if (m->len > 0) qsort(m->stripe, m->len, sizeof *m->stripe, by_hash);
    for (size_t i = 0; i < m->len && !err; i++) {
        const dkv_index_entry *entry = &m->stripe[i];
        dkv_index_entry *next = i + 1 < m->len ? &m->stripe[i + 1] : NULL;
        if (entry->version.hlc == 0) {
            err = add_note(m, entry);
        } else if (!next || dkv_key_hash_cmp(entry->hash, next->hash) != 0) {
            err = add_record(m, entry);
        } else {
            err = choose(m, entry, next);
        }
    }
    return err;
}

static int load(loading *m) {
    const dkv_recovery *r = m->r;
    int err = DKV_OK;
    for (size_t i = 0; i < r->n_runs; i++) {
        const dkv_found_run *run = &r->runs[i];
        m->sources[i] = (source){.run = *run, .offset = run->offset, .block.more = true};
        m->sources[i].bytes = malloc(room_for_block(run));
        if (!m->sources[i].bytes) return DKV_ERR_NO_MEMORY;
    }
    for (uint32_t stripe = 0; stripe < DKV_CATALOG_STRIPES && !err; stripe++) {
        m->len = 0;
        for (size_t i = 0; i < r->n_runs && !err; i++) err = gather(m, &m->sources[i], stripe);
        if (!err) err = load_stripe(m);
    }
    return err ? err : dkv_index_load_finish(&m->load);
}

/* Loads the records of all runs into the empty index of the store. */
static int load_index(dkv_recovery *r) {
    loading m = {.r = r, .sources = calloc(r->n_runs, sizeof *m.sources)};
    dkv_index_load_init(&m.load, &r->store->index);
    int err = m.sources ? load(&m) : DKV_ERR_NO_MEMORY;
    dkv_index_load_free(&m.load);
    for (size_t i = 0; m.sources && i < r->n_runs; i++) free(m.sources[i].bytes);
    free(m.sources);
    free(m.stripe);
    return err;
}

int dkv_recovery_load_catalogs(dkv_recovery *r) {
    uint8_t *bytes = malloc(DKV_CATALOG_BLOCK_MAX);
    int err = bytes ? check_catalogs(r, bytes) : DKV_ERR_NO_MEMORY;
    free(bytes);
    if (err || r->n_runs == 0) return err;
    qsort(r->runs, r->n_runs, sizeof *r->runs, by_place);
    trust_runs(r);
    if (r->store->meta.horizon) find_listed_part(r);
    return load_index(r);
}
