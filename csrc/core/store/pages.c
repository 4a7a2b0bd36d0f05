#include "store/pages.h"

#include <assert.h>

#include "base/plant.h"
#include "store/store_impl.h"

#define LEAF_ENTRIES 64u
/* The disk's reserve is half a unit (space.h). That of the index has about one entry for each 256
 * bytes of its limit, or more (index_limit.c). */
#define MUCH_OF_UNIT 16u
#define MUCH_OF_INDEX 2048u

dkv_anchors *dkv_store_anchors(dkv_store *store) {
    return &store->anchors;
}

static bool get(const dkv_store *store, uint64_t token, uint64_t id, dkv_index_entry *out) {
    return dkv_index_get(&store->pages, (dkv_key_hash){token, id}, out);
}

static bool is_marked(const dkv_anchor *anchor, const dkv_index_entry *entry) {
    return entry->version.hlc == anchor->mark;
}

static bool is_kept(const dkv_anchor *anchor, const dkv_index_entry *entry) {
    return entry->version.hlc >= anchor->mark;
}

/* Marks the page, or only spares it. */
static void keep(dkv_store *store, dkv_anchor *anchor, dkv_index_entry entry, bool marks) {
    if ((marks ? is_marked : is_kept)(anchor, &entry)) return;
    anchor->n_kept += !is_kept(anchor, &entry);
    entry.version.hlc = anchor->mark + !marks;
    int err = dkv_index_put(&store->pages, &entry);
    assert(!err && "the entry is only replaced");
    (void)err;
}

/* ---- writing ---- */

static int add(dkv_store *store, dkv_anchor *anchor, dkv_tree_page page, bool marks, bool caches,
               dkv_reserve use) {
    dkv_index_entry entry = {.hash = {anchor->token, page.id}};
    if (get(store, anchor->token, page.id, &entry)) {
        if (marks) keep(store, anchor, entry, true);
        return DKV_OK;
    }
    if (page.bytes.len == 0) return DKV_OK;
    uint32_t len = dkv_log_length(&(dkv_record){.value = page.bytes});
    int err = dkv_store_check_started(store, DKV_KIND_VALUE, len);
    if (!err && !dkv_store_has_reserve(store, use)) err = DKV_ERR_NO_MEMORY;
    bool spares = !DKV_PLANTED(SWEEP_NEWCOMERS) && !DKV_PLANTED(LEAVE_NEW_UNMARKED);
    entry.version.hlc = marks || spares ? anchor->mark + !marks : 0;
    if (!err) err = dkv_store_append_page(store, &entry, page.bytes);
    dkv_anchors_touch(&store->anchors, anchor); /* after an error, a sweep may make room */
    if (err) return err;
    anchor->n_pages++;
    anchor->n_kept += is_kept(anchor, &entry);
    dkv_merge_add_credit(store, len);
    /* Rounds soon need the pages that they have made, and walks those that are not marked yet. */
    if (caches) dkv_store_cache_appended(store, &entry);
    return DKV_OK;
}

int dkv_store_add_page(dkv_store *store, uint64_t token, dkv_tree_page page, bool marks,
                       dkv_reserve use) {
    dkv_anchor *anchor = dkv_anchors_get(&store->anchors, token);
    return anchor ? add(store, anchor, page, marks, !marks, use) : DKV_ERR_NO_MEMORY;
}

bool dkv_store_has_base(const dkv_store *store, dkv_key_hash hash, dkv_version base) {
    const dkv_anchor *anchor = dkv_anchors_find(&store->anchors, hash.token);
    dkv_index_entry entry;
    if (anchor && anchor->has_hole && !DKV_PLANTED(BUILD_ON_HOLE)) return false;
    return dkv_index_get(&store->index, hash, &entry) && !dkv_index_is_tombstone(&entry) &&
           dkv_location_names_pages(entry.location) && dkv_version_cmp(entry.version, base) == 0;
}

static bool is_newer(const dkv_store *store, dkv_key_hash hash, dkv_version version) {
    dkv_index_entry entry;
    return !dkv_index_get(&store->index, hash, &entry) ||
           dkv_version_cmp(version, entry.version) > 0;
}

/* Whether the store has the pages that the list only names. */
static bool has_named(const dkv_store *store, uint64_t token, dkv_slice list) {
    dkv_index_entry entry;
    for (dkv_tree_page page; dkv_page_list_next(&list, &page);) {
        if (page.bytes.len == 0 && !get(store, token, page.id, &entry)) return false;
    }
    return true;
}

int dkv_store_bring_pages(dkv_store *store, const dkv_record *record, dkv_version base,
                          dkv_new_pages pages) {
    dkv_key_hash hash = dkv_record_hash(record);
    if (!is_newer(store, hash, record->version)) return DKV_OK;
    dkv_anchor *anchor = dkv_anchors_get(&store->anchors, hash.token);
    if (!anchor) return DKV_ERR_NO_MEMORY;
    bool fits = pages.proof == DKV_PAGES_ALL;
    if (pages.proof == DKV_PAGES_AND_BASE) {
        fits = dkv_store_has_base(store, hash, base) || DKV_PLANTED(IGNORE_BASE);
    }
    fits = fits && (has_named(store, hash.token, pages.list) || DKV_PLANTED(TRUST_NAMED));
    bool marks = (fits || DKV_PLANTED(MARK_REFUSED)) && !DKV_PLANTED(LEAVE_NEW_UNMARKED);
    int err = DKV_OK;
    for (dkv_tree_page page; !err && dkv_page_list_next(&pages.list, &page);) {
        err = add(store, anchor, page, marks, true, DKV_RESERVE_STARTED);
    }
    if (!err && fits) anchor->vouched = record->version;
    return err;
}

typedef struct token_in {
    const dkv_store *store;
    uint64_t token;
} token_in;

static int is_unmarked(void *user, const dkv_child *child) {
    const token_in *in = user;
    dkv_page_entry entry = dkv_store_peek_page(in->store, in->token, child->id);
    return DKV_PLANTED(TRUST_PRESENT) ? !entry.len_bytes : !entry.is_marked;
}

bool dkv_store_is_whole(const dkv_store *store, uint64_t token, const dkv_record *record) {
    const dkv_anchor *anchor = dkv_anchors_find(&store->anchors, token);
    if (anchor && dkv_version_cmp(anchor->vouched, record->version) == 0) return true;
    if (DKV_PLANTED(TAKE_ROOT_ALONE)) return true;
    token_in in = {store, token};
    return dkv_roots_visit(record->type, record->value, is_unmarked, &in) <= 0;
}

bool dkv_store_lacks_pages(const dkv_store *store, const dkv_record *record) {
    dkv_key_hash hash = dkv_record_hash(record);
    return is_newer(store, hash, record->version) && !dkv_store_is_whole(store, hash.token, record);
}

/* ---- reading ---- */

dkv_page_entry dkv_store_peek_page(const dkv_store *store, uint64_t token, uint64_t id) {
    dkv_index_entry entry;
    if (!get(store, token, id, &entry)) return (dkv_page_entry){0};
    return (dkv_page_entry){dkv_location_unpack(entry.location).len_bytes,
                            is_marked(dkv_anchors_find(&store->anchors, token), &entry)};
}

static bool get_to_read(const dkv_store *store, uint64_t token, uint64_t id, bool is_for_run,
                        dkv_index_entry *out) {
    return get(store, token, id, out) ||
           (is_for_run && dkv_cuts_find_page(&store->cuts, (dkv_key_hash){token, id}, out));
}

uint32_t dkv_store_page_bytes(const dkv_store *store, uint64_t token, uint64_t id,
                              bool is_for_run) {
    dkv_index_entry entry;
    if (!get_to_read(store, token, id, is_for_run, &entry)) return 0;
    return dkv_location_unpack(entry.location).len_bytes;
}

dkv_slice dkv_store_find_page(const dkv_store *store, uint64_t token, uint64_t id) {
    dkv_index_entry entry;
    dkv_record record;
    dkv_cache_prefetch(&store->cache, id);
    bool is_found = get(store, token, id, &entry) && dkv_store_find_entry(store, &entry, &record);
    return is_found ? record.value : (dkv_slice){0};
}

dkv_slice dkv_store_fetch_page(dkv_store *store, uint64_t token, uint64_t id) {
    dkv_index_entry entry;
    dkv_slice bytes = dkv_store_find_page(store, token, id);
    if (bytes.len || !get(store, token, id, &entry) || !dkv_store_cache_entry(store, &entry))
        return bytes;
    return dkv_store_find_page(store, token, id);
}

int dkv_store_read_page(dkv_store *store, uint64_t token, uint64_t id, bool is_for_run,
                        uint64_t cookie) {
    dkv_index_entry entry;
    if (!get_to_read(store, token, id, is_for_run, &entry)) return DKV_ERR_NOT_FOUND;
    return dkv_store_read_entry(store, &entry, (dkv_slice){0}, is_for_run, cookie);
}

int dkv_store_read_page_now(const dkv_store *store, uint64_t token, uint64_t id, dkv_disk_run run,
                            void *disk, dkv_buf *bytes, dkv_slice *out) {
    dkv_index_entry entry;
    dkv_record record;
    if (!get(store, token, id, &entry)) return DKV_ERR_NOT_FOUND;
    int err = dkv_store_read_entry_now(store, &entry, run, disk, bytes, &record);
    if (!err) *out = record.value;
    return err;
}

/* ---- marks, holes and dead pages ---- */

bool dkv_store_lacks_room(const dkv_store *store) {
    return dkv_store_index_is_full(store) || dkv_store_is_almost_full(store);
}

dkv_intake dkv_store_intake(const dkv_store *store) {
    return (dkv_intake){store->append.appended - store->merge.merged_bytes,
                        dkv_store_index_entries(store) + store->swept_pages};
}

bool dkv_store_has_taken_much(const dkv_store *store, dkv_intake since) {
    dkv_intake now = dkv_store_intake(store);
    return (now.bytes > since.bytes + store->space.unit_bytes / MUCH_OF_UNIT &&
            dkv_store_is_almost_full(store)) ||
           (now.entries > since.entries + store->index_max_bytes / MUCH_OF_INDEX &&
            dkv_store_index_is_full(store));
}

bool dkv_store_mark_page(dkv_store *store, dkv_anchor *anchor, uint64_t id) {
    dkv_index_entry entry;
    if (!get(store, anchor->token, id, &entry)) return false;
    keep(store, anchor, entry, true);
    return true;
}

void dkv_store_spare_page(dkv_store *store, dkv_anchor *anchor, uint64_t id) {
    dkv_index_entry entry;
    if (get(store, anchor->token, id, &entry)) keep(store, anchor, entry, false);
}

bool dkv_store_remove_unmarked(dkv_store *store, dkv_anchor *anchor, uint64_t *next_id,
                               size_t most) {
    dkv_index_entry found[LEAF_ENTRIES];
    if (*next_id == 0) store->sweep_bytes = 0;
    for (size_t seen = 0, n; seen < most; seen += n) {
        dkv_key_hash from = {anchor->token, *next_id};
        n = dkv_index_page(&store->pages, from, found, LEAF_ENTRIES);
        if (n == 0) return false;
        for (const dkv_index_entry *entry = found; entry < found + n; entry++) {
            if (entry->hash.token != anchor->token) return false;
            if (!is_kept(anchor, entry)) dkv_store_remove_page(store, entry);
            *next_id = entry->hash.tag + 1;
            if (*next_id == 0) return false;
        }
    }
    return true;
}

void dkv_store_note_hole(dkv_store *store, dkv_anchor *anchor) {
    dkv_anchors_set_hole(&store->anchors, anchor, true);
    dkv_store_note_damage(store, anchor->token);
}

bool dkv_store_give_up_root(dkv_store *store, dkv_key_hash hash, dkv_version version) {
    dkv_index_entry entry;
    if (!dkv_index_get(&store->index, hash, &entry)) return false;
    if (dkv_version_cmp(entry.version, version) != 0) return false;
    dkv_store_drop_damaged(store, &entry);
    /* Unlike a damaged record, it would return with the next start. */
    (void)dkv_store_log_dropped(
        store, &(dkv_log_dropped){hash.token, hash.token, dkv_append_place(&store->append)});
    return true;
}
