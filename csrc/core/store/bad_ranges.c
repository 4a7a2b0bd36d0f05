#include "store/bad_ranges.h"

#include "base/err.h"
#include "base/rand.h"

bool dkv_bad_ranges_add(dkv_bad_ranges *bad_ranges, dkv_bad_range bad_range) {
    if (dkv_bad_ranges_are_full(bad_ranges)) return false;
    bad_ranges->ranges[bad_ranges->count++] = bad_range;
    bad_ranges->added++;
    return true;
}

void dkv_bad_ranges_forget(dkv_bad_ranges *bad_ranges, uint32_t number) {
    uint32_t kept = 0;
    for (uint32_t i = 0; i < bad_ranges->count; i++) {
        if (bad_ranges->ranges[i].number != number)
            bad_ranges->ranges[kept++] = bad_ranges->ranges[i];
    }
    bad_ranges->count = kept;
}

/* The first bad range of the segment that ends after `offset`; NULL if there is none. */
static const dkv_bad_range *next_bad_range(const dkv_bad_ranges *bad_ranges, uint32_t number,
                                           uint32_t offset) {
    const dkv_bad_range *next = NULL;
    for (uint32_t i = 0; i < bad_ranges->count; i++) {
        const dkv_bad_range *bad_range = &bad_ranges->ranges[i];
        if (bad_range->number != number || bad_range->to <= offset) continue;
        if (!next || bad_range->to < next->to) next = bad_range;
    }
    return next;
}

/* Not zeros, because a value may consist of zeros. */
static void fill_with_noise(uint8_t *data, uint32_t len, uint64_t seed) {
    dkv_rand rand = {seed};
    for (uint32_t i = 0; i < len; i++) data[i] = (uint8_t)dkv_rand_next(&rand);
}

int dkv_bad_ranges_room(const dkv_bad_ranges *bad_ranges, const dkv_probe *probe, dkv_scan *scan,
                        uint32_t max, uint8_t **data, uint32_t *offset, uint32_t *len) {
    for (;;) {
        int err = dkv_scan_room(scan, max, data, offset, len);
        if (err || *len == 0) return err;
        const dkv_bad_range *bad_range = next_bad_range(bad_ranges, scan->at.number, *offset);
        uint32_t end = *offset + *len;
        if (bad_range && bad_range->from <= *offset) {
            uint32_t unread = (bad_range->to < end ? bad_range->to : end) - *offset;
            fill_with_noise(*data, unread, *offset);
            dkv_scan_filled(scan, unread, unread);
            continue;
        }
        if (bad_range && bad_range->from < end) end = bad_range->from;
        uint32_t part_end = *offset - *offset % DKV_BAD_RANGE_PART_BYTES + DKV_BAD_RANGE_PART_BYTES;
        if (probe && *offset < probe->upto && part_end < end) end = part_end;
        *len = end - *offset;
        return DKV_OK;
    }
}

bool dkv_probe_failed(dkv_probe *probe, int err, uint32_t from, uint32_t to) {
    if (from >= probe->upto) {
        probe->upto = to;
        probe->tries = 0;
        return false;
    }
    if (probe->tries == 0) probe->other_error = false;
    if (err != DKV_ERR_IO) probe->other_error = true;
    if (++probe->tries < DKV_BAD_RANGE_TRIES) return false;
    probe->tries = 0;
    return true;
}
