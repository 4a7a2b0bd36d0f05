/* The pages of an attempt, and what it stages (transaction.h, rules 15, 16 and 18). */
#include "base/err.h"
#include "base/owner.h"
#include "replica/loads.h"
#include "store/pages.h"
#include "transaction/internal.h"
#include "transaction/memos.h"

dkv_slice dkv_attempt_find_page(void *replica, uint64_t token, uint64_t id) {
    dkv_slice page = dkv_replica_fetch_page(replica, token, id);
    return page.len ? page : dkv_memos_find_page(replica, token, id);
}

static void pages_loaded(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    dkv_attempt *a = DKV_OWNER(workspace, dkv_attempt, workspace);
    if (a->recalls && !workspace->err) dkv_memos_note_loaded(replica, a);
    dkv_replica_task_wake(replica, &a->task, at->now_ns);
}

void dkv_attempt_load(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    size_t n;
    a->loads_for =
        dkv_map_get(&a->slots_by_token, dkv_pages_wanted(&a->workspace.pages, &n)->token);
    a->loads_until_ns = INT64_MAX;
    if (a->line->is_shared)
        a->loads_until_ns = at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms) +
                            dkv_peers_margin_ns(replica->options.peers);
    a->workspace.err = dkv_workspace_load(replica, at, &a->workspace, pages_loaded);
    dkv_replica_task_wake(replica, &a->task, a->workspace.err ? at->now_ns : a->loads_until_ns);
}

#define CRAMPED_BYTES 4u /* of values in a decision, see dkv_node_options */

static bool has_new_pages(const dkv_slot *slot) {
    const dkv_value *value = &slot->edit.value;
    return slot->edit.changes && value->is_present &&
           dkv_pages_has_new(&slot->attempt->workspace.pages, value->type, value->bytes);
}

void dkv_attempt_choose_staged(const dkv_replica *replica, dkv_attempt *a) {
    size_t used = 0;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_MANY_KEYS)) return;
    for (size_t i = 0; i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        size_t len = dkv_state_of(&slot->edit).bytes.len;
        slot->is_staged = slot->edit.changes && len && dkv_slot_can_stage(replica, slot, len);
        if (slot->edit.changes)
            used += DKV_CHANGE_BYTES + slot->key.len + (slot->is_staged ? 0 : len);
    }
    size_t most = replica->options.is_cramped ? used + CRAMPED_BYTES : DKV_DECISION_BYTES_MAX;
    for (size_t i = 0; i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        if (!slot->is_staged || has_new_pages(slot)) continue;
        if (used + slot->edit.value.bytes.len > most) continue;
        used += slot->edit.value.bytes.len;
        slot->is_staged = false;
    }
}

bool dkv_slot_needs_stage(const dkv_slot *slot) {
    return !slot->bundled.has_staged && (slot->is_staged || has_new_pages(slot));
}

/* Nothing reaches these pages in the own store, so a sweep frees them after the STAGE, unless the
 * key has a root with them by then. */
static int lay_out(dkv_replica *replica, const dkv_slot *slot, dkv_slice list) {
    dkv_reserve use = dkv_reserve_of(dkv_attempt_use(replica, slot->attempt));
    int err = DKV_OK;
    for (dkv_tree_page page; !err && dkv_page_list_next(&list, &page);)
        err = dkv_store_add_page(replica->options.store, slot->hash.token, page, false, use);
    return err;
}

int dkv_slot_make_stage(dkv_replica *replica, dkv_slot *slot, dkv_buf *list, dkv_step *out) {
    *out = (dkv_step){.kind = DKV_STEP_STAGE, .state = dkv_state_of(&slot->edit)};
    int err = dkv_edit_new_pages(&slot->edit, list);
    if (!err && list->len > dkv_replica_page_batch_bytes(replica)) {
        dkv_buf names = {0};
        err = lay_out(replica, slot, dkv_buf_slice(list));
        if (!err) err = dkv_page_list_name(&names, dkv_buf_slice(list));
        dkv_anchors *anchors = dkv_store_anchors(replica->options.store);
        dkv_anchor *anchor = err ? NULL : dkv_anchors_find(anchors, slot->hash.token);
        if (anchor) anchor->stages++;
        slot->holds_pages = anchor != NULL;
        dkv_buf_free(list);
        *list = names;
        out->source = replica->options.placement->self + 1u;
    }
    out->pages = dkv_buf_slice(list);
    return err;
}

void dkv_slot_release_pages(dkv_replica *replica, dkv_slot *slot) {
    if (!slot->holds_pages) return;
    dkv_anchors *anchors = dkv_store_anchors(replica->options.store);
    dkv_anchor *anchor = dkv_anchors_find(anchors, slot->hash.token);
    slot->holds_pages = false;
    anchor->stages--;
    dkv_anchors_touch(anchors, anchor);
}
