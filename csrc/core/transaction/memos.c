#include "transaction/memos.h"

#include "model/page_list.h"
#include "transaction/internal.h"

#define VALUE_BYTES_MAX 65536u
#define CRAMPED_BYTES 1024u /* see dkv_node_options */

/* Its bytes are stored after the struct. */
typedef struct memo {
    dkv_key_hash name; /* of a page: the token of its key, and its id */
    bool is_page, is_too_long;
    dkv_state state;
} memo;

bool dkv_memos_cover(const dkv_replica *replica, uint64_t token) {
    const dkv_placement *placement = replica->options.placement;
    return placement->map->n_members > placement->map->replication &&
           dkv_has(replica->options.features->level, DKV_FEATURE_GUEST_STEPS) &&
           dkv_placement_own_place(placement, token) == dkv_ring_replication(placement->ring);
}

static void note(dkv_replica *replica, memo made) {
    dkv_lru *memos = &replica->transactions->memos;
    size_t room = replica->options.is_cramped ? CRAMPED_BYTES : DKV_MEMOS_BYTES_MAX;
    if (!made.is_page && !made.state.is_present) room = 0; /* only removes the old memo */
    made.is_too_long = made.state.bytes.len > VALUE_BYTES_MAX;
    size_t len = made.is_too_long ? 0 : made.state.bytes.len;
    replica->kept_bytes -= memos->bytes;
    memo *m = dkv_lru_add(memos, made.name.token ^ made.name.tag, sizeof *m + len, room);
    replica->kept_bytes += memos->bytes;
    if (!m) return;
    if (len) memcpy(m + 1, made.state.bytes.data, len);
    *m = made;
    m->state.bytes = (dkv_slice){(const uint8_t *)(m + 1), len};
}

static void note_page(dkv_replica *replica, uint64_t token, dkv_tree_page page) {
    note(replica, (memo){{token, page.id}, .is_page = true, .state.bytes = page.bytes});
}

static void note_new_pages(dkv_replica *replica, const dkv_slot *slot) {
    dkv_buf pages = {0};
    if (!dkv_edit_new_pages(&slot->edit, &pages)) {
        dkv_slice list = dkv_buf_slice(&pages);
        for (dkv_tree_page page; dkv_page_list_next(&list, &page);)
            note_page(replica, slot->hash.token, page);
    }
    dkv_buf_free(&pages);
}

void dkv_memos_note_results(dkv_replica *replica, const dkv_attempt *a) {
    for (size_t i = 0; i < a->n_slots; i++) {
        const dkv_slot *slot = a->slots[i];
        if (!slot->is_read || !dkv_memos_cover(replica, slot->hash.token)) continue;
        dkv_state state = dkv_state_of(&slot->edit);
        if (slot->edit.changes && dkv_type_is_root(state.type)) note_new_pages(replica, slot);
        note(replica, (memo){slot->hash, .state = state});
    }
}

void dkv_memos_note_loaded(dkv_replica *replica, dkv_attempt *a) {
    size_t n;
    const dkv_wanted_page *wanted = dkv_pages_wanted(&a->workspace.pages, &n);
    for (size_t i = 0; i < n; i++) {
        dkv_tree_page page = {.id = wanted[i].id};
        if (!dkv_memos_cover(replica, wanted[i].token)) continue;
        if (dkv_pages_get(&a->workspace.pages, wanted[i], false, &page.bytes)) return;
        note_page(replica, wanted[i].token, page);
    }
}

static const memo *find(dkv_replica *replica, dkv_key_hash name, bool is_page) {
    const memo *m = dkv_lru_get(&replica->transactions->memos, name.token ^ name.tag);
    return m && m->is_page == is_page && !dkv_key_hash_cmp(m->name, name) ? m : NULL;
}

bool dkv_memos_find_state(dkv_replica *replica, dkv_key_hash hash, dkv_state *out) {
    const memo *m = find(replica, hash, false);
    if (m && m->is_too_long) return false;
    *out = m ? m->state : (dkv_state){0};
    return true;
}

dkv_slice dkv_memos_find_page(dkv_replica *replica, uint64_t token, uint64_t id) {
    const memo *m = find(replica, (dkv_key_hash){token, id}, true);
    return m ? m->state.bytes : (dkv_slice){0};
}
