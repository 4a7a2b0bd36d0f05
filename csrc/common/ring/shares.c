#include "ring/shares.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/search.h"

static int place_in(const uint16_t *list, unsigned n, uint16_t member) {
    for (unsigned i = 0; i < n; i++) {
        if (list[i] == member) return (int)i;
    }
    return -1;
}

uint8_t dkv_lists_join(const uint16_t *a, unsigned n_a, const uint16_t *b, unsigned n_b,
                       uint16_t *out) {
    unsigned n = 0;
    for (unsigned i = 0; i < n_a; i++) out[n++] = a[i];
    for (unsigned i = 0; i < n_b; i++) {
        if (place_in(a, n_a, b[i]) < 0) out[n++] = b[i];
    }
    return (uint8_t)n;
}

/* Goes around one ring from token 0 to the last one. */
typedef struct walk {
    const dkv_ring *ring; /* NULL: it has no intervals */
    uint32_t interval;
} walk;

static uint64_t end_of(const walk *w) {
    bool is_in_last = !w->ring || w->interval == dkv_ring_intervals(w->ring);
    return is_in_last ? UINT64_MAX : dkv_ring_end(w->ring, w->interval);
}

/* After its last end, a ring is in interval 0 again. */
static const uint16_t *list_of(const walk *w) {
    return dkv_ring_list(w->ring, w->interval == dkv_ring_intervals(w->ring) ? 0 : w->interval);
}

/* Adds the range if the member is a replica. Without room, only counts. */
static void add(dkv_shares *shares, const walk *now, const walk *before, uint16_t self,
                dkv_share share, uint32_t *n_lists) {
    uint16_t joined[DKV_REPLICAS_MAX];
    unsigned n = dkv_ring_replication(now->ring);
    bool moves = false;
    share.list = list_of(now);
    share.n = share.n_former = (uint8_t)n;
    if (before->ring) {
        const uint16_t *list = list_of(before);
        unsigned n_before = dkv_ring_replication(before->ring);
        share.joins = place_in(list, n_before, self) < 0;
        uint8_t n_joined = dkv_lists_join(list, n_before, share.list, n, joined);
        moves = n_joined > n || n_joined > n_before;
        if (moves) {
            uint16_t *to = shares->lists ? shares->lists + DKV_REPLICAS_MAX * *n_lists : NULL;
            for (unsigned i = 0; to && i < n_joined; i++) to[i] = joined[i];
            share.list = to ? to : joined;
            share.n = n_joined;
            share.n_former = (uint8_t)n_before;
            for (unsigned i = 0; i < n_before; i++) {
                share.leave |= (uint16_t)((place_in(list_of(now), n, list[i]) < 0) << i);
            }
        }
    }
    if (place_in(share.list, share.n, self) < 0) return;
    *n_lists += moves;
    if (shares->all) shares->all[shares->n] = share;
    shares->n++;
}

static void visit(dkv_shares *shares, const dkv_ring *ring, const dkv_ring *former, uint16_t self,
                  uint32_t *n_lists) {
    walk now = {ring, 0}, before = {former, 0};
    uint64_t first = 0;
    shares->n = *n_lists = 0;
    for (;;) {
        uint64_t end_now = end_of(&now), end_before = end_of(&before);
        uint64_t last = end_now < end_before ? end_now : end_before;
        add(shares, &now, &before, self, (dkv_share){.first = first, .last = last}, n_lists);
        if (last == UINT64_MAX) return;
        now.interval += end_now == last;
        before.interval += end_before == last;
        first = last + 1;
    }
}

int dkv_shares_init(dkv_shares *shares, const dkv_ring *ring, const dkv_ring *former,
                    uint16_t self) {
    dkv_shares made = {0};
    uint32_t n_lists;
    visit(&made, ring, former, self, &n_lists);
    made.all = calloc(made.n + 1u, sizeof *made.all);
    made.ends = calloc(made.n + 1u, sizeof *made.ends);
    made.lists = calloc(n_lists + 1u, DKV_REPLICAS_MAX * sizeof *made.lists);
    if (!made.all || !made.ends || !made.lists) {
        dkv_shares_free(&made);
        return DKV_ERR_NO_MEMORY;
    }
    visit(&made, ring, former, self, &n_lists);
    made.is_whole = made.n && made.all[made.n - 1].last == UINT64_MAX;
    for (uint32_t i = 0; i < made.n; i++) {
        made.ends[i] = made.all[i].last;
        made.is_whole &= made.all[i].first == (i ? made.ends[i - 1] + 1 : 0);
    }
    *shares = made;
    return DKV_OK;
}

int64_t dkv_shares_find(const dkv_shares *shares, uint64_t token) {
    uint32_t found = dkv_count_below(shares->ends, shares->n, token);
    if (shares->is_whole) return found; /* reading the share would miss the processor's cache */
    return found < shares->n && shares->all[found].first <= token ? (int64_t)found : -1;
}

int dkv_share_place(const dkv_shares *shares, uint32_t share, uint16_t member) {
    return place_in(shares->all[share].list, shares->all[share].n, member);
}

void dkv_shares_free(dkv_shares *shares) {
    if (!shares) return;
    free(shares->all);
    free(shares->ends);
    free(shares->lists);
    *shares = (dkv_shares){0};
}
