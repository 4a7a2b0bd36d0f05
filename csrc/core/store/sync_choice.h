/* Chooses the thread for each sync of the log.
 *
 * A sync on the node's own thread saves two context switches, a sixth of the CPU time of a single
 * put. But it delays all other requests. So this thread syncs only if exactly one write waits. If a
 * request arrives during a sync, or if the disk stalls, a helper thread performs all syncs for 100
 * times as long as this sync took. Thus requests are delayed for at most 1 % of the time, and a
 * stalled disk blocks the node for one sync. */
#ifndef DKV_STORE_SYNC_CHOICE_H
#define DKV_STORE_SYNC_CHOICE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define DKV_SYNC_STALL_US 50000u /* a longer sync counts as a stall */

/* All zero is valid. */
typedef struct dkv_sync_choice {
    int64_t helper_until_ns;
    uint64_t requests; /* that arrived since the latest sync began */
} dkv_sync_choice;

/* Call it when a sync begins for which `writes` writes wait. Returns true if the node's own thread
 * should perform it. */
bool dkv_sync_choice_begin(dkv_sync_choice *choice, int64_t now_ns, size_t writes);

/* Call it for each read and write that arrives. */
static inline void dkv_sync_choice_request(dkv_sync_choice *choice) {
    choice->requests++;
}

/* Call it when the sync is done and the requests that arrived meanwhile are counted. */
void dkv_sync_choice_end(dkv_sync_choice *choice, int64_t now_ns, uint32_t took_us);

#endif
