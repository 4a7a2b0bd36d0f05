#include "coordinator/round/bases.h"

#include "coordinator/edit/ended.h"
#include "coordinator/round/round.h"
#include "store/pages.h"

/* ---- the base ---- */

static bool base_has_pages(const dkv_round *round, const dkv_edit *edit) {
    return !round->has_expired && dkv_record_names_pages(&edit->before);
}

bool dkv_base_is_needed(const dkv_round *round, const dkv_edit *edit) {
    if (!base_has_pages(round, edit)) return false;
    dkv_record result = dkv_edit_record(edit);
    return dkv_record_names_pages(&result);
}

bool dkv_base_is_flat_here(const dkv_replica *replica, const dkv_round *round) {
    dkv_store_entry own;
    return !dkv_store_peek(replica->options.store, round->r.hash, &own) && !own.names_pages &&
           !dkv_version_cmp(own.version, round->proposer.accepted);
}

bool dkv_base_move_has_ended(const dkv_replica *replica, const dkv_round *round) {
    return round->r.placement->map->move == DKV_MOVE_LEAVES &&
           round->r.placement != replica->options.placement && !DKV_PLANTED(AWAIT_FORMER_BASE);
}

bool dkv_base_fits_offer(const dkv_replica *replica, dkv_key_hash hash, const dkv_message *offer) {
    if (!dkv_record_names_pages(&offer->apply) || DKV_PLANTED(TAKE_WITHOUT_BASE)) return true;
    return offer->pages.proof == DKV_PAGES_ALL ||
           dkv_store_has_base(replica->options.store, hash, offer->terms.previous);
}

/* ---- the new pages ---- */

int dkv_base_list_pages(dkv_replica *replica, dkv_round *round, const dkv_edit *edit,
                        const char **why) {
    const dkv_store *store = replica->options.store;
    dkv_replica_drop(replica, &round->pages);
    int err = dkv_edit_new_pages(edit, &round->pages);
    replica->kept_bytes += round->pages.len; /* in place of the workspace */
    if (err || round->pages.len == 0 || !dkv_store_index_is_full(store)) return err;
    dkv_record result = dkv_edit_record(edit);
    dkv_use use = dkv_round_first_use(replica, round);
    bool grows =
        !base_has_pages(round, edit) || dkv_roots_items(result.type, result.value) >
                                            dkv_roots_items(edit->before.type, edit->before.value);
    if (grows && !dkv_store_index_admits_use(store, use)) {
        *why =
            "the index is full, so no large collection can grow: delete keys or items, or raise "
            "limits.index_memory; nothing was written";
        return DKV_ERR_NO_MEMORY;
    }
    if (dkv_store_has_reserve(store, dkv_reserve_of(use))) return DKV_OK;
    *why = "the index is full, and its dead pages have not been freed yet: try again";
    return DKV_ERR_BUSY;
}

/* For pages in the message with this record. The rest of a message is for receipts. */
static size_t room_beside(const dkv_record *record) {
    return record->value.len < DKV_VALUE_MAX ? DKV_VALUE_MAX - record->value.len : 0;
}

bool dkv_base_pages_fit(const dkv_replica *replica, const dkv_round *round,
                        const dkv_record *record) {
    return round->pages.len <= dkv_replica_page_batch_bytes(replica) &&
           round->pages.len <= room_beside(record);
}

void dkv_base_add_pages(const dkv_round *round, const dkv_edit *edit, dkv_message *apply) {
    dkv_record *record = &apply->apply;
    if (!dkv_record_names_pages(record)) return;
    if (edit->keeps_expired && !edit->changes && !DKV_PLANTED(SEAL_DROPS_EXPIRED)) {
        *record = dkv_record_remains(record);
        return;
    }
    if (round->has_expired && !edit->changes) {
        *record = (dkv_record){.database = record->database,
                               .key = record->key,
                               .version = record->version,
                               .kind = DKV_KIND_TOMBSTONE};
        return;
    }
    apply->pages =
        (dkv_new_pages){dkv_buf_slice(&round->pages),
                        base_has_pages(round, edit) ? DKV_PAGES_AND_BASE : DKV_PAGES_ALL};
    for (const write_request *w = round->first; w; w = w->update->next) {
        apply->is_awaited |= dkv_op_level(w->r.op, w->r.level) == DKV_LEVEL_ALL;
    }
}

int dkv_base_store_own(dkv_replica *replica, const dkv_moment *at, const dkv_message *apply,
                       dkv_version base, uint64_t cookie, dkv_store_applied *out) {
    dkv_store *store = replica->options.store;
    const dkv_record *record = &apply->apply;
    int err =
        apply->pages.proof ? dkv_store_bring_pages(store, record, base, apply->pages) : DKV_OK;
    if (!err) err = dkv_replica_apply(replica, at, record, cookie, out);
    if (err) return err == DKV_LACKS_PAGES ? DKV_ERR_BUSY : err;
    dkv_unchanged_note(&replica->coordinator->unchanged, out->hash.token, record->version,
                       &apply->terms);
    dkv_store_keep_in_cache(store, out->hash); /* for the next round */
    return DKV_OK;
}

int dkv_base_apply_here(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                        const dkv_message *apply) {
    return dkv_base_store_own(replica, at, apply, round->proposer.accepted, round->r.task.id,
                              &round->own_applied);
}

/* Takes pages from the front of the list: at least one, up to about `most` bytes, and only until
 * `keeps` bytes are left. */
static dkv_slice take_batch(dkv_slice *list, size_t most, size_t keeps) {
    dkv_slice all = *list;
    dkv_tree_page page;
    while (dkv_page_list_next(list, &page) && all.len - list->len < most && list->len > keeps) {
        continue;
    }
    return (dkv_slice){all.data, all.len - list->len};
}

/* The APPLY keeps some pages, because a small message would overtake the large ones before it. */
bool dkv_base_send_apply(dkv_replica *replica, const dkv_moment *at, const dkv_round *round,
                         uint16_t peer, const dkv_message *apply) {
    dkv_peers *peers = replica->options.peers;
    if (dkv_base_pages_fit(replica, round, &apply->apply)) {
        return dkv_peers_send(peers, at, peer, apply);
    }
    size_t most = dkv_replica_page_batch_bytes(replica), room = room_beside(&apply->apply);
    size_t keeps = (most < room ? most : room) / 4;
    dkv_slice rest = apply->pages.list;
    dkv_buf list = {0};
    int err = DKV_OK;
    while (rest.len > keeps) {
        dkv_message ahead = {.kind = DKV_MSG_PAGES, .page_batch.token = round->r.hash.token};
        ahead.page_batch.list = take_batch(&rest, most, keeps);
        dkv_peers_send(peers, at, peer, &ahead);
        if (!err) err = dkv_page_list_name(&list, ahead.page_batch.list);
    }
    if (!err) err = dkv_buf_append(&list, rest);
    dkv_message last = *apply;
    last.pages.list = dkv_buf_slice(&list);
    if (DKV_PLANTED(OMIT_PREVIOUS)) last.terms.previous = (dkv_version){0};
    if (err || list.len > room) { /* the replica walks */
        last.pages = (dkv_new_pages){0};
        last.is_awaited = true;
    }
    bool is_sent = dkv_peers_send(peers, at, peer, &last);
    dkv_buf_free(&list);
    return is_sent;
}
