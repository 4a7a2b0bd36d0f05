#include "model/horizons.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/search.h"

uint32_t dkv_horizons_find(const dkv_horizons *horizons, uint64_t token) {
    return dkv_count_below(horizons->ends, horizons->n, token);
}

/* One part of the ring. Without parts, the whole ring counts as one. */
typedef struct part {
    uint64_t first, last;
    dkv_hlc time;
} part;

static uint32_t count(const dkv_horizons *horizons) {
    return horizons->n ? horizons->n : 1;
}

static part part_at(const dkv_horizons *horizons, uint32_t i) {
    if (!horizons->n) return (part){0, UINT64_MAX, horizons->least};
    return (part){i ? horizons->ends[i - 1] + 1 : 0, horizons->ends[i], horizons->times[i]};
}

dkv_hlc dkv_horizons_within(const dkv_horizons *horizons, uint64_t first, uint64_t last) {
    dkv_hlc least = UINT64_MAX;
    uint32_t i = horizons->n ? dkv_horizons_find(horizons, first) : 0;
    for (bool ends = false; !ends; i++) {
        part p = part_at(horizons, i);
        if (p.time < least) least = p.time;
        ends = p.last >= last;
    }
    return least;
}

/* Appends a part, or lengthens the last one if it has the same time. */
static void append(dkv_horizons *to, uint64_t last, dkv_hlc time) {
    if (!to->n || to->times[to->n - 1] != time) to->times[to->n++] = time;
    to->ends[to->n - 1] = last;
    if (to->n == 1 || time < to->least) to->least = time;
    if (time > to->latest) to->latest = time;
}

int dkv_horizons_merge(dkv_horizons *horizons, const dkv_horizons *other) {
    if (dkv_horizons_cover(horizons, other)) return DKV_OK;
    size_t most = (size_t)count(horizons) + count(other);
    dkv_horizons made = {.ends = malloc(2 * most * sizeof(uint64_t))};
    if (!made.ends) return DKV_ERR_NO_MEMORY;
    made.times = made.ends + most;
    uint32_t i = 0, k = 0;
    do {
        part a = part_at(horizons, i), b = part_at(other, k);
        uint64_t last = a.last < b.last ? a.last : b.last;
        append(&made, last, a.time > b.time ? a.time : b.time);
        i += a.last == last;
        k += b.last == last;
    } while (made.ends[made.n - 1] != UINT64_MAX);
    free(horizons->ends);
    *horizons = made;
    if (made.n > 1) return DKV_OK;
    free(made.ends);
    *horizons = (dkv_horizons){.least = made.least, .latest = made.latest};
    return DKV_OK;
}

int dkv_horizons_raise(dkv_horizons *horizons, uint64_t first, uint64_t last, dkv_hlc time) {
    uint64_t ends[3];
    dkv_hlc times[3] = {0};
    dkv_horizons raised = {.ends = ends, .times = times};
    if (first) ends[raised.n++] = first - 1;
    times[raised.n] = time;
    ends[raised.n++] = last;
    if (last != UINT64_MAX) ends[raised.n++] = UINT64_MAX;
    return dkv_horizons_merge(horizons, &raised);
}

bool dkv_horizons_cover(const dkv_horizons *horizons, const dkv_horizons *other) {
    for (uint32_t i = 0; i < count(other); i++) {
        part p = part_at(other, i);
        if (dkv_horizons_within(horizons, p.first, p.last) < p.time) return false;
    }
    return true;
}

int dkv_horizons_borrow(uint64_t *ends, dkv_hlc *times, size_t n, dkv_horizons *out) {
    dkv_horizons made = {.least = UINT64_MAX, .n = (uint32_t)n, .ends = ends, .times = times};
    if (n < 2 || n > UINT32_MAX || ends[n - 1] != UINT64_MAX) return DKV_ERR_PROTOCOL;
    for (size_t i = 0; i < n; i++) {
        if (i > 0 && ends[i - 1] >= ends[i]) return DKV_ERR_PROTOCOL;
        if (times[i] < made.least) made.least = times[i];
        if (times[i] > made.latest) made.latest = times[i];
    }
    *out = made;
    return DKV_OK;
}

void dkv_horizons_free(dkv_horizons *horizons) {
    free(horizons->ends);
    *horizons = (dkv_horizons){0};
}
