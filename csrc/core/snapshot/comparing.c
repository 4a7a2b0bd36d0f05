/* Answers the questions of a backup (model/backup.h) that need only the index. */
#include "base/err.h"
#include "snapshot/internal.h"

/* In pages of the cut. A range with few values may still have millions of tombstones. */
#define RANGE_PAGES_MAX 64u
#define ANSWER_PAGES_MAX 1024u

#define LACKS_SUMS                                                                       \
    "too many keys were written during the snapshot for the memory of this node: raise " \
    "limits.index_memory"

void dkv_comparing_reply(const dkv_moment *at, uint64_t client, int err, dkv_buf *answer) {
    dkv_page page = {.snapshot = dkv_buf_slice(answer)};
    if (err) {
        const char *why = err == DKV_ERR_PRECONDITION ? HAS_NO_SNAPSHOT : dkv_err_sentence(err);
        dkv_snapshot_refuse(at, client, err, why);
    } else {
        at->effects->reply(at->effects->user, client, &(dkv_reply){.page = &page});
    }
    dkv_buf_free(answer);
}

/* Appends the saved entries of the range, and counts the pages. BUSY: the range is too large. */
static int list_range(const dkv_store *store, const dkv_cut *cut, dkv_backup_item item,
                      unsigned *pages, dkv_buf *out) {
    dkv_index_entry page[DKV_CUT_PAGE_MAX];
    dkv_key_hash from = {item.range.first, 0};
    for (unsigned end = *pages + RANGE_PAGES_MAX; ++*pages <= end;) {
        size_t n = dkv_cut_page(store, cut, from, page, &from);
        for (size_t i = 0; i < n && page[i].hash.token <= item.range.last; i++) {
            if (!dkv_index_is_saved(&page[i])) continue;
            if (dkv_backup_add_entry(out, page[i].hash, page[i].version)) return DKV_ERR_NO_MEMORY;
        }
        if (from.token > item.range.last || !dkv_key_hash_next(&from)) return DKV_OK;
    }
    return DKV_ERR_BUSY;
}

static int list_versions(const dkv_store *store, const dkv_cut *cut,
                         const dkv_snapshot_request *asked, dkv_buf *answer) {
    dkv_buf entries = {0};
    unsigned pages = 0;
    int err = DKV_OK;
    for (size_t i = 0; i < dkv_backup_items(asked->key) && !err; i++) {
        entries.len = 0;
        err = list_range(store, cut, dkv_backup_item_at(asked->key, i), &pages, &entries);
        if (err == DKV_ERR_NO_MEMORY) break;
        err = dkv_backup_answer(answer, err ? dkv_slice_of("+") : dkv_buf_slice(&entries));
        if (pages >= ANSWER_PAGES_MAX || answer->len >= dkv_backup_answer_bytes(asked)) break;
    }
    dkv_buf_free(&entries);
    return err;
}

/* BUSY: the cut has given up its sums. */
static int list_sums(const dkv_store *store, const dkv_cut *cut, const dkv_snapshot_request *asked,
                     dkv_buf *answer) {
    int err = DKV_OK;
    for (size_t i = 0; i < dkv_backup_items(asked->key) && !err; i++) {
        dkv_backup_item item = dkv_backup_item_at(asked->key, i);
        uint8_t bytes[DKV_BACKUP_SUM_BYTES];
        dkv_saved_sum sum;
        if (!dkv_cut_sum(store, cut, item.range.first, item.range.last, &sum)) return DKV_ERR_BUSY;
        dkv_backup_put_sum(bytes, sum.count, sum.digest);
        err = dkv_backup_answer(answer, (dkv_slice){bytes, sizeof bytes});
        if (answer->len >= dkv_backup_answer_bytes(asked)) break;
    }
    return err;
}

void dkv_comparing_answer(dkv_replica *replica, const dkv_moment *at, uint64_t client,
                          const dkv_snapshot_request *asked) {
    uint64_t id = dkv_le64(asked->handle.data);
    const dkv_store *store = replica->options.store;
    const dkv_cut *cut = dkv_witness_cut(replica, id);
    dkv_buf answer = {0};
    int err = asked->action == DKV_SNAPSHOT_SHARES ? dkv_witness_shares(replica, id, &answer)
              : asked->action == DKV_SNAPSHOT_SUMS ? list_sums(store, cut, asked, &answer)
                                                   : list_versions(store, cut, asked, &answer);
    if (err == DKV_ERR_BUSY) { /* before the first result */
        dkv_snapshot_refuse(at, client, err, LACKS_SUMS);
    } else {
        dkv_comparing_reply(at, client, err, &answer);
    }
}
