#include "store/anchors.h"

#include <assert.h>
#include <stdlib.h>

#include "base/plant.h"
#include "model/tree.h"
#include "store/index.h"

#define PAGE_BYTES_LEAST 512u /* on average; further pages of an anchor are probably dead */

void dkv_anchors_free(dkv_anchors *anchors) {
    for (size_t i = 0; i < anchors->by_token.cap; i++) free(anchors->by_token.slots[i].value);
    dkv_map_free(&anchors->by_token);
    *anchors = (dkv_anchors){0};
}

dkv_anchor *dkv_anchors_get(dkv_anchors *anchors, uint64_t token) {
    dkv_anchor *anchor = dkv_anchors_find(anchors, token);
    if (anchor) return anchor;
    anchor = calloc(1, sizeof *anchor);
    if (!anchor || dkv_map_set(&anchors->by_token, token, anchor)) {
        free(anchor);
        return NULL;
    }
    anchor->token = token;
    anchor->mark = 1;
    dkv_anchors_touch(anchors, anchor);
    return anchor;
}

void dkv_anchors_touch(dkv_anchors *anchors, dkv_anchor *anchor) {
    if (anchor->is_listed) return;
    anchor->is_listed = true;
    anchor->next = anchors->changed;
    anchors->changed = anchor;
}

dkv_anchor *dkv_anchors_next_changed(dkv_anchors *anchors) {
    dkv_anchor *anchor = anchors->changed;
    if (!anchor) return NULL;
    anchors->changed = anchor->next;
    anchor->is_listed = false;
    return anchor;
}

/* Counts the anchor in the sums (1), or no longer (-1). */
static void count(dkv_anchors *anchors, const dkv_anchor *anchor, int change) {
    uint64_t *sum = anchor->entries ? &anchors->bytes[anchor->database] : &anchors->orphaned_bytes;
    *sum += (uint64_t)change * anchor->bytes;
    anchors->entries[anchor->database] += (uint64_t)change * anchor->entries;
}

void dkv_anchors_measure(dkv_anchors *anchors, dkv_anchor *anchor, const dkv_record *record) {
    count(anchors, anchor, -1);
    anchor->items = anchor->end_ms = anchor->entries = 0;
    if (record) {
        dkv_root_size size = dkv_roots_size(record->type, record->value);
        uint64_t pages = size.paged_bytes / PAGE_BYTES_LEAST + 1;
        if (pages > anchor->n_pages) pages = anchor->n_pages;
        anchor->items = size.items;
        anchor->end_ms = size.items ? dkv_end_ms(record->expires_ms) : 0;
        anchor->bytes = size.paged_bytes;
        anchor->entries = (uint32_t)(pages + DKV_ANCHOR_BYTES / DKV_INDEX_ENTRY_BYTES_MAX);
        anchor->database = record->database;
    }
    count(anchors, anchor, 1);
}

void dkv_anchors_note_record(dkv_anchors *anchors, dkv_anchor *anchor, const dkv_record *record) {
    dkv_anchors_measure(anchors, anchor, record);
    anchor->vouched = (dkv_version){0};
    if (anchor->items || !DKV_PLANTED(KEEP_ORPHANS)) dkv_anchors_touch(anchors, anchor);
}

void dkv_anchor_renew_mark(dkv_anchor *anchor) {
    anchor->mark += 2;
    anchor->n_kept = 0;
    anchor->vouched = (dkv_version){0};
}

void dkv_anchors_set_hole(dkv_anchors *anchors, dkv_anchor *anchor, bool has_hole) {
    anchors->n_holes += (uint64_t)(has_hole - anchor->has_hole);
    anchor->has_hole = has_hole;
    if (!has_hole) return;
    if (!DKV_PLANTED(KEEP_MARKS)) dkv_anchor_renew_mark(anchor);
    dkv_anchors_touch(anchors, anchor);
}

void dkv_anchors_remove(dkv_anchors *anchors, dkv_anchor *anchor) {
    assert(!anchor->is_listed && !anchor->has_hole && !anchor->sweep.timer.place);
    count(anchors, anchor, -1);
    free(dkv_map_remove(&anchors->by_token, anchor->token));
    if (anchors->by_token.len == 0) dkv_map_free(&anchors->by_token);
}
