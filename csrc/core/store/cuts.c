#include "store/cuts.h"

#include <stdlib.h>

#include "base/plant.h"
#include "store/store_impl.h"

#define MEMORY_PART 8u /* rule 4 */
#define LEAF_ENTRIES (DKV_CUT_PAGE_MAX / 2)

struct dkv_cut {
    uint64_t place; /* see dkv_append_place */
    uint64_t log_bytes;
    dkv_index records, pages; /* rule 1 */
    dkv_index later;          /* rule 5 */
    bool lacks_sums, is_lost;
};

void dkv_store_hold(dkv_store *store, bool holds) {
    store->cuts.holds = holds;
}

static void pin(dkv_cuts *cuts) {
    const dkv_cut *latest = cuts->n ? cuts->all[cuts->n - 1] : NULL;
    cuts->pinned_upto = latest ? (uint32_t)(latest->place >> 32) : 0;
    cuts->pinned_bytes = latest && !DKV_PLANTED(BUSY_WHEN_PINNED) ? latest->log_bytes : 0;
}

dkv_cut *dkv_store_cut(dkv_store *store) {
    dkv_cuts *cuts = &store->cuts;
    dkv_cut *cut = cuts->n < DKV_CUTS_MAX ? calloc(1, sizeof *cut) : NULL;
    if (!cut) return NULL;
    cut->place = dkv_append_place(&store->append);
    cut->log_bytes = store->segments.log_bytes;
    cuts->all[cuts->n++] = cut;
    pin(cuts);
    return cut;
}

static void give_up_sums(dkv_cut *cut) {
    dkv_index_free(&cut->later);
    cut->lacks_sums = true;
}

/* The pinned segments count again all at once, so writes must not wait for merge to free them. */
static void lose(dkv_store *store, dkv_cut *cut) {
    dkv_cuts *cuts = &store->cuts;
    unsigned n = 0;
    for (unsigned i = 0; i < cuts->n; i++) {
        if (cuts->all[i] != cut) cuts->all[n++] = cuts->all[i];
    }
    cuts->n = n;
    pin(cuts);
    dkv_index_free(&cut->records);
    dkv_index_free(&cut->pages);
    give_up_sums(cut);
    cut->is_lost = true;
    if (store->merge.excused_bytes < cut->log_bytes) store->merge.excused_bytes = cut->log_bytes;
    dkv_merge_hurry(&store->merge);
}

void dkv_store_end_cut(dkv_store *store, dkv_cut *cut) {
    if (!cut->is_lost) lose(store, cut);
    free(cut);
}

unsigned dkv_store_cuts(const dkv_store *store) {
    return store->cuts.n;
}

bool dkv_cut_is_lost(const dkv_cut *cut) {
    return cut->is_lost;
}

/* ---- keeping ---- */

static bool is_before(const dkv_store *store, const dkv_cut *cut, const dkv_index_entry *entry) {
    dkv_location at = dkv_location_unpack(entry->location);
    uint64_t number = dkv_segments_at(&store->segments, at.slot)->number;
    return (number << 32 | at.offset) < cut->place;
}

static bool is_shown_by_a_bug(const dkv_index_entry *later) {
    return DKV_PLANTED(SHOW_NEW_KEY) ||
           (DKV_PLANTED(LIVE_DECISION) && dkv_index_database(later) == DKV_DATABASE_RESERVED);
}

static uint64_t memory_of(const dkv_cuts *cuts) {
    uint64_t bytes = 0;
    for (unsigned i = 0; i < cuts->n; i++) {
        bytes += dkv_index_bytes(&cuts->all[i]->records) + dkv_index_bytes(&cuts->all[i]->pages);
        bytes += dkv_index_bytes(&cuts->all[i]->later);
    }
    return bytes;
}

static void limit_memory(dkv_store *store) {
    dkv_cuts *cuts = &store->cuts;
    uint64_t most = store->index_max_bytes / MEMORY_PART;
    if (!store->index_max_bytes || DKV_PLANTED(PIN_ANY_MEMORY)) return;
    for (unsigned i = 0; i < cuts->n && memory_of(cuts) > most; i++) give_up_sums(cuts->all[i]);
    while (cuts->n && memory_of(cuts) > most) lose(store, cuts->all[0]);
}

void dkv_cuts_keep(dkv_store *store, const dkv_index_entry *entry) {
    dkv_cuts *cuts = &store->cuts;
    bool is_page = dkv_location_is_page(entry->location);
    if (is_page && DKV_PLANTED(SWEEP_PINNED_PAGE)) return;
    for (unsigned i = cuts->n; i-- > 0;) {
        dkv_cut *cut = cuts->all[i];
        if (!is_before(store, cut, entry)) {
            if (dkv_index_is_saved(entry)) dkv_index_remove(&cut->later, entry->hash);
        } else if (dkv_index_put(is_page ? &cut->pages : &cut->records, entry)) {
            lose(store, cut);
        }
    }
    limit_memory(store);
}

void dkv_cuts_note(dkv_store *store, const dkv_index_entry *entry) {
    if (!dkv_index_is_saved(entry) || DKV_PLANTED(SUM_LATER)) return;
    for (unsigned i = 0; i < store->cuts.n; i++) {
        dkv_cut *cut = store->cuts.all[i];
        if (!cut->lacks_sums && dkv_index_put(&cut->later, entry)) give_up_sums(cut);
    }
    limit_memory(store);
}

/* Merge needs some time to free a segment, so it may begin before writes are refused. */
bool dkv_cuts_spare(const dkv_store *store, const dkv_segment *segment) {
    const dkv_append *append = &store->append;
    if (!dkv_cuts_pin(&store->cuts, segment) || DKV_PLANTED(REMOVE_PINNED)) return false;
    if (DKV_PLANTED(PIN_WHEN_FULL)) return true;
    return !segment->damaged && !append->full &&
           !dkv_space_is_low(&store->space, append->appended + append->segment_bytes,
                             DKV_SPACE_NEW_VALUE);
}

void dkv_cuts_give_up(dkv_store *store, const dkv_segment *segment) {
    dkv_cuts *cuts = &store->cuts;
    while (dkv_cuts_pin(cuts, segment)) lose(store, cuts->all[cuts->n - 1]);
}

/* ---- reading ---- */

size_t dkv_cut_page(const dkv_store *store, const dkv_cut *cut, dkv_key_hash from,
                    dkv_index_entry out[DKV_CUT_PAGE_MAX], dkv_key_hash *upto) {
    dkv_index_entry live[LEAF_ENTRIES], kept[LEAF_ENTRIES];
    size_t n_live = dkv_index_page(&store->index, from, live, LEAF_ENTRIES);
    size_t n_kept = dkv_index_page(&cut->records, from, kept, LEAF_ENTRIES);
    size_t n = 0, k = 0;
    *upto = n_live ? live[n_live - 1].hash : (dkv_key_hash){UINT64_MAX, UINT64_MAX};
    if (n_kept && dkv_key_hash_cmp(kept[n_kept - 1].hash, *upto) < 0) *upto = kept[n_kept - 1].hash;
    for (size_t i = 0; i < n_live && dkv_key_hash_cmp(live[i].hash, *upto) <= 0; i++) {
        while (k < n_kept && dkv_key_hash_cmp(kept[k].hash, live[i].hash) < 0) out[n++] = kept[k++];
        bool is_new = k == n_kept || dkv_key_hash_cmp(kept[k].hash, live[i].hash) != 0;
        if (is_before(store, cut, &live[i]) || (is_new && is_shown_by_a_bug(&live[i]))) {
            out[n++] = live[i];
        }
    }
    while (k < n_kept && dkv_key_hash_cmp(kept[k].hash, *upto) <= 0) out[n++] = kept[k++];
    return n;
}

bool dkv_cut_find(const dkv_store *store, const dkv_cut *cut, dkv_key_hash hash,
                  dkv_index_entry *out) {
    if (dkv_index_get(&cut->records, hash, out)) return true;
    return dkv_index_get(&store->index, hash, out) &&
           (is_before(store, cut, out) || is_shown_by_a_bug(out));
}

bool dkv_cut_find_page(const dkv_store *store, const dkv_cut *cut, dkv_key_hash name,
                       dkv_index_entry *out) {
    return dkv_index_get(&store->pages, name, out) || dkv_index_get(&cut->pages, name, out);
}

bool dkv_cut_sum(const dkv_store *store, const dkv_cut *cut, uint64_t first, uint64_t last,
                 dkv_saved_sum *out) {
    if (cut->lacks_sums) return false;
    dkv_saved_sum later = dkv_index_saved(&cut->later, first, last);
    dkv_saved_sum kept = dkv_index_saved(&cut->records, first, last);
    *out = dkv_index_saved(&store->index, first, last);
    out->count = out->count - later.count + kept.count;
    dkv_digest_sub(&out->digest, later.digest);
    dkv_digest_add(&out->digest, kept.digest);
    return true;
}

bool dkv_cuts_have_value(const dkv_cuts *cuts, dkv_key_hash hash) {
    dkv_index_entry entry;
    for (unsigned i = 0; i < cuts->n && !DKV_PLANTED(MARK_LIVE_ONLY); i++) {
        if (dkv_index_get(&cuts->all[i]->records, hash, &entry) && !dkv_index_is_tombstone(&entry))
            return true;
    }
    return false;
}

bool dkv_cuts_find_page(const dkv_cuts *cuts, dkv_key_hash hash, dkv_index_entry *out) {
    for (unsigned i = 0; i < cuts->n; i++) {
        if (dkv_index_get(&cuts->all[i]->pages, hash, out)) return true;
    }
    return false;
}
