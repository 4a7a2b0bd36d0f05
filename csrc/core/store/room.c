/* Whether the log has room for a record or a page. */
#include "base/err.h"
#include "base/plant.h"
#include "store/moves.h"
#include "store/store_impl.h"

/* A write that dkv_store_admits has admitted must not fail because others started since then. */
#define APPLY_SLACK 2u

/* The space that must be free for a write; less if it has started already. */
static dkv_space_need need_of(dkv_use use, bool has_started) {
    static const dkv_space_need needs[] = {[DKV_USE_ADD] = DKV_SPACE_NEW_VALUE,
                                           [DKV_USE_REGISTER] = DKV_SPACE_REGISTER,
                                           [DKV_USE_TAKE] = DKV_SPACE_TAKE,
                                           [DKV_USE_FINISH] = DKV_SPACE_FINISH,
                                           [DKV_USE_DELETE] = DKV_SPACE_NEW_DELETION};
    if (use == DKV_USE_TAKE && DKV_PLANTED(POP_WITHOUT_ROOM)) use = DKV_USE_FINISH;
    if (!has_started) return needs[use];
    return use == DKV_USE_DELETE ? DKV_SPACE_STARTED_DELETION : DKV_SPACE_STARTED_VALUE;
}

static dkv_use use_of(dkv_kind kind) {
    return kind == DKV_KIND_VALUE ? DKV_USE_ADD : DKV_USE_DELETE;
}

/* 0 if there is room for a record. The limits are `slack` times those for new writes. */
static int check_room(const dkv_store *store, dkv_use use, size_t record_bytes, unsigned slack) {
    uint64_t waiting = dkv_append_unconfirmed(&store->append);
    uint64_t most = store->unsynced_max_bytes * slack;
    if (store->append.failed || store->meta.failed) return DKV_ERR_IO;
    if (use == DKV_USE_READ) return DKV_OK;
    if (store->append.full) return DKV_ERR_NO_SPACE;
    /* Records may be larger than a small segment, so their size counts when they are applied. */
    uint64_t end = store->append.appended + (slack > 1 ? record_bytes : 0);
    if (dkv_space_is_low(&store->space, end, need_of(use, slack > 1))) return DKV_ERR_NO_SPACE;
    /* Peers know only whether this store is behind, so a started write may have any size. */
    uint64_t added = slack == 1 || DKV_PLANTED(REFUSE_BY_SIZE) ? record_bytes : 0;
    if (waiting > 0 && waiting + added > most) return DKV_ERR_BUSY;
    bool may_wait = use != DKV_USE_DELETE; /* deletions give merge something to free */
    return may_wait && dkv_merge_holds_writes_up(store, slack) ? DKV_ERR_BUSY : DKV_OK;
}

int dkv_store_admits(const dkv_store *store, dkv_kind kind, size_t record_bytes) {
    return check_room(store, use_of(kind), record_bytes, 1);
}

int dkv_store_admits_use(const dkv_store *store, dkv_use use, size_t record_bytes) {
    return check_room(store, use, record_bytes, 1);
}

dkv_use dkv_store_first_use(const dkv_store *store) {
    dkv_use use = store->append.full ? DKV_USE_READ : DKV_USE_ADD;
    while (use < DKV_USE_READ &&
           dkv_space_is_low(&store->space, store->append.appended, need_of(use, false)))
        use++;
    return use;
}

int dkv_store_check_started(dkv_store *store, dkv_kind kind, size_t record_bytes) {
    int err = check_room(store, use_of(kind), record_bytes, APPLY_SLACK);
    if (err == DKV_ERR_NO_SPACE) dkv_space_ask(&store->space); /* there may be more by now */
    return err;
}

bool dkv_store_has_unwritten(const dkv_store *store) {
    const dkv_append *append = &store->append;
    return append->full || append->refused > append->appended - dkv_append_unconfirmed(append);
}

bool dkv_store_is_almost_full(const dkv_store *store) {
    uint64_t end = store->append.appended + DKV_LOG_RECORD_MAX;
    return store->append.full || dkv_space_is_low(&store->space, end, DKV_SPACE_NEW_VALUE);
}

/* ---- moves.h ---- */

/* How long the log can get. The files of other programs say nothing about what clients need. */
static uint64_t margin_base(const dkv_store *store) {
    uint64_t limit = dkv_space_limit(&store->space);
    if (!limit) return 0;
    uint64_t base = store->segments.log_bytes + (limit - store->space.used_bytes);
    return base < DKV_MARGIN_BASE_MAX ? base : DKV_MARGIN_BASE_MAX;
}

int dkv_store_check_margin(dkv_store *store, size_t record_bytes, unsigned percent) {
    uint64_t index_max = store->index_max_bytes, base = margin_base(store);
    if (index_max && dkv_store_index_used_bytes(store) >= index_max - index_max / 100 * percent)
        return DKV_ERR_NO_MEMORY;
    uint64_t end = store->append.appended + record_bytes + store->append.prealloc_bytes;
    if (!dkv_space_is_low(&store->space, end + base / 100 * percent, DKV_SPACE_NEW_VALUE))
        return DKV_OK;
    dkv_space_ask(&store->space);
    dkv_store_compact(store);
    return DKV_ERR_NO_SPACE;
}

void dkv_store_compact(dkv_store *store) {
    if (DKV_PLANTED(NEVER_COMPACT)) return;
    store->merge.compacts_upto = store->segments.last_number;
    store->merge.compacts_part =
        dkv_store_is_filling(store) ? DKV_MERGE_FILLING_PART : DKV_MERGE_COMPACT_PART;
    dkv_merge_hurry(&store->merge);
}

bool dkv_store_is_filling(const dkv_store *store) {
    uint64_t limit = dkv_space_limit(&store->space);
    return limit && store->space.used_bytes >= limit / 5 * 4;
}
