/* Whether a replica can take a write, as far as this node knows before it sends the record. */
#include "base/err.h"
#include "coordinator/internal.h"
#include "coordinator/restart.h"

dkv_kind dkv_write_record_kind(const write_request *w) {
    bool has_value = w->update ? w->update->needs_space : w->r.op == DKV_OP_PUT;
    return has_value ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
}

int dkv_write_expected_err(const dkv_replica *replica, const write_request *w, unsigned i) {
    const dkv_store *store = replica->options.store;
    if (dkv_replica_is_own(&w->r, i)) {
        int own_err =
            dkv_store_admits(store, dkv_write_record_kind(w), w->r.key.len + w->asked.value.len);
        return own_err ? own_err : dkv_store_admits_key(store, w->r.hash);
    }
    int err = dkv_peers_write_err(replica->options.peers, w->r.list[i]);
    /* A full index has the same keys as this store, and takes changes of them. */
    dkv_store_entry known;
    if (err == DKV_ERR_NO_MEMORY && !dkv_store_peek(store, w->r.hash, &known)) return DKV_OK;
    /* A replica without space for values still has some for deletions. */
    return err == DKV_ERR_NO_SPACE && dkv_write_record_kind(w) == DKV_KIND_TOMBSTONE ? DKV_OK : err;
}

/* A full index must not keep a transaction from being aborted, nor refuse a command that deletes an
 * absent key, which stores nothing. Decisions and receipts may use the reserve; this node's own one
 * stands for those of the other replicas. */
static bool passes_full_index(const dkv_replica *replica, const write_request *w) {
    if (!w->update) return false;
    if (!w->update->needs_space) return w->update->step || w->r.op == DKV_OP_COMMAND;
    return w->r.database == DKV_DATABASE_RESERVED && !DKV_PLANTED(REFUSE_DECISION) &&
           dkv_store_has_reserve(replica->options.store, DKV_RESERVE_DECISION);
}

progress dkv_write_check_replica(dkv_replica *replica, const dkv_moment *at, write_request *w,
                                 unsigned i) {
    if (!dkv_replica_is_own(&w->r, i)) {
        dkv_reach reach = dkv_restart_want(replica, at, w->r.list[i]);
        if (reach == DKV_REACH_DOWN) return FAILED;
        bool is_suspected = dkv_peers_is_suspected(replica->options.peers, at, w->r.list[i]);
        bool is_spared = w->update && w->r.level != DKV_LEVEL_ALL && is_suspected;
        if (reach != DKV_REACH_UP) return is_spared ? FAILED : CONNECTING;
    }
    int err = dkv_write_expected_err(replica, w, i);
    if (err == DKV_ERR_NO_MEMORY && passes_full_index(replica, w)) err = DKV_OK;
    if (err) w->replica_err = err;
    return err ? FAILED : NOT_ASKED;
}
