#include "store/backlog.h"

#include "store/store_impl.h"

#define LARGE_PART 32u
#define TOMBSTONE_BYTES 64u /* in the log, with a short key */

typedef struct amount {
    uint64_t records, bytes;
} amount;

/* The ends also count values that were replaced, so no more than the live bytes can wait. */
static void add_expired(const dkv_segment *segment, uint64_t now_ms, amount *sum) {
    dkv_end due = dkv_ends_estimate(&segment->ends, now_ms);
    dkv_end held = dkv_ends_estimate(&segment->held, now_ms);
    uint64_t bytes = due.bytes + held.bytes, records = due.records + held.records;
    if (bytes > segment->live_bytes) {
        records = records * segment->live_bytes / bytes;
        bytes = segment->live_bytes;
    }
    sum->records += records;
    sum->bytes += bytes;
}

static void weigh(uint64_t waiting, uint64_t used, uint64_t limit, dkv_backlog *backlog) {
    if (!limit || waiting < limit / LARGE_PART) return;
    backlog->is_large = true;
    backlog->is_threat |= used + 2 * waiting >= limit;
}

dkv_backlog dkv_store_backlog(const dkv_store *store, uint64_t now_ms) {
    dkv_store_stats stats;
    dkv_store_stats_get(store, &stats);
    if (!stats.records) return (dkv_backlog){0};
    amount counted = {0}, recovered = {0};
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        const dkv_segment *segment = store->segments.by_slot[i];
        if (segment) add_expired(segment, now_ms, segment->recovered ? &recovered : &counted);
    }
    uint64_t by_size = recovered.bytes / (stats.live_bytes / stats.records + 1);
    uint64_t expired =
        counted.records + (by_size > recovered.records ? by_size : recovered.records);
    if (expired > stats.records - stats.tombstones) expired = stats.records - stats.tombstones;
    dkv_backlog backlog = {.expired = expired};
    uint64_t entry_bytes = stats.index_used_bytes / (stats.records + stats.pages);
    weigh((stats.waiting_tombstones + expired) * entry_bytes, stats.index_used_bytes,
          stats.index_limit_bytes, &backlog);
    if (!stats.disk_limit_bytes) return backlog;
    uint64_t used = stats.disk_used_bytes, limit = stats.disk_limit_bytes;
    uint64_t free_bytes = limit > used ? limit - used : 0; /* other programs may use the disk too */
    weigh(counted.bytes + recovered.bytes + stats.waiting_tombstones * TOMBSTONE_BYTES,
          stats.log_bytes, stats.log_bytes + free_bytes, &backlog);
    return backlog;
}
