#include "store/ends.h"

#include <string.h>

uint64_t dkv_ends_of(const dkv_record *record) {
    uint64_t after_ms = dkv_hlc_ms(record->version.hlc) + 1;
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    if (!end_ms) return 0;
    return end_ms > after_ms ? end_ms : after_ms;
}

/* Joins the two neighbours where this matters least. */
static void join(dkv_ends *ends) {
    uint32_t best = 0;
    double least = 0;
    for (uint32_t i = 0; i + 1 < ends->n; i++) {
        const dkv_end *end = &ends->ends[i];
        double delay = (double)(end[1].at_ms - end[0].at_ms) * (double)end->bytes;
        if (i > 0 && delay >= least) continue;
        least = delay;
        best = i;
    }
    dkv_end *end = &ends->ends[best];
    end[1].bytes += end[0].bytes;
    end[1].records += end[0].records;
    end[1].delay += end[0].delay + least;
    ends->n--;
    memmove(end, end + 1, (ends->n - best) * sizeof *end);
}

void dkv_ends_add(dkv_ends *ends, uint64_t at_ms, uint64_t bytes) {
    uint32_t i = 0;
    if (!at_ms) return;
    while (i < ends->n && ends->ends[i].at_ms < at_ms) i++;
    dkv_end *end = &ends->ends[i];
    if (i < ends->n && end->at_ms == at_ms) {
        end->bytes += bytes;
        end->records++;
        return;
    }
    memmove(end + 1, end, (ends->n - i) * sizeof *end);
    *end = (dkv_end){.at_ms = at_ms, .bytes = bytes, .records = 1};
    if (++ends->n > DKV_ENDS_MAX) join(ends);
}

void dkv_ends_remove(dkv_ends *ends, uint64_t now_ms) {
    uint32_t n = 0;
    while (n < ends->n && ends->ends[n].at_ms <= now_ms) n++;
    ends->n -= n;
    memmove(ends->ends, ends->ends + n, ends->n * sizeof *ends->ends);
}

uint64_t dkv_ends_until(const dkv_ends *ends, uint64_t now_ms) {
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < ends->n && ends->ends[i].at_ms <= now_ms; i++)
        bytes += ends->ends[i].bytes;
    return bytes;
}

/* Which part has expired, if the true times are spread evenly before `at_ms`. */
static double part_until(const dkv_end *end, uint64_t now_ms) {
    if (end->at_ms <= now_ms) return 1;
    double ahead = (double)(end->at_ms - now_ms) * (double)end->bytes;
    return ahead < 2 * end->delay ? 1 - ahead / (2 * end->delay) : 0;
}

dkv_end dkv_ends_estimate(const dkv_ends *ends, uint64_t now_ms) {
    dkv_end sum = {.at_ms = now_ms};
    for (uint32_t i = 0; i < ends->n; i++) {
        const dkv_end *end = &ends->ends[i];
        double part = part_until(end, now_ms);
        sum.bytes += (uint64_t)(part * (double)end->bytes);
        sum.records += (uint64_t)(part * (double)end->records);
    }
    return sum;
}
