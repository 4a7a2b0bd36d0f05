/* Cuts the ring into ranges with the same witnesses. Only their answers to SHARES count, so a round
 * needs no cluster map. */
#include "backup/internal.h"

/* Finds the witnesses of the range's first token, and ends the range where they change. `next` has
 * the place of each node's first share that does not end before it. */
static void find_voters(const dkv_backup_round *round, size_t *next, job *j) {
    uint64_t first = j->item.range.first, last = UINT64_MAX;
    for (uint16_t node = 0; node < round->options.n_nodes; node++) {
        const witness *w = &round->witnesses[node];
        if (w->is_out || w->is_awaited || !w->shares.len) continue;
        dkv_slice shares = {w->shares.data + 1, w->shares.len - 1};
        size_t n = dkv_backup_items(shares), *at = &next[node];
        while (*at < n && dkv_backup_item_at(shares, *at).range.last < first) ++*at;
        if (*at == n) continue;
        dkv_backup_item share = dkv_backup_item_at(shares, *at);
        bool counts = share.range.first <= first;
        uint64_t end = counts ? share.range.last : share.range.first - 1;
        if (end < last) last = end;
        if (!counts || j->voters.n == DKV_REPLICATION_MAX) continue;
        j->voters.nodes[j->voters.n++] = node;
        j->voters.needed = DKV_PLANTED(BACKUP_ONE_WITNESS) ? 1 : w->shares.data[0];
    }
    j->item.range.last = last;
}

int dkv_backup_cover(const dkv_backup_round *round, jobs *out) {
    size_t *next = calloc(round->options.n_nodes + 1u, sizeof *next);
    if (!next) return DKV_ERR_NO_MEMORY;
    uint64_t first = 0;
    int err = DKV_OK;
    do {
        job j = {.item.range.first = first};
        find_voters(round, next, &j);
        if (!j.voters.needed || j.voters.n < j.voters.needed) {
            if (!DKV_PLANTED(BACKUP_UNFINISHED)) err = DKV_ERR_UNAVAILABLE;
        } else if (out) {
            err = dkv_backup_push(out, j);
        }
        first = j.item.range.last + 1;
    } while (first && !err);
    free(next);
    return err;
}
