#include "store/space.h"

#include <stddef.h>

#include "base/plant.h"

#define RECOVERY_UNITS 2u
#define ASK_PART 8u /* ask again after 1/8 of a unit was written ... */
/* ... but more often near the end, or nodes that share a disk would use up the reserve for pops. */
#define NEAR_UNITS 5u
#define NEAR_ASK_PART 64u

void dkv_space_init(dkv_space *space, uint64_t longest_bytes) {
    uint64_t unit_bytes = longest_bytes + longest_bytes / 8;
    *space = (dkv_space){.unit_bytes = unit_bytes, .free_bytes = UINT64_MAX};
}

void dkv_space_ask(dkv_space *space) {
    space->due_at = 0;
}

dkv_disk_job *dkv_space_next_job(dkv_space *space, uint64_t appended, uint64_t written) {
    if (space->in_flight || appended < space->due_at) return NULL;
    bool is_near = space->free_bytes < NEAR_UNITS * space->unit_bytes;
    space->due_at = appended + space->unit_bytes / (is_near ? NEAR_ASK_PART : ASK_PART);
    space->in_flight = true;
    space->asked_at = written;
    space->job = (dkv_disk_job){.op = DKV_DISK_SPACE};
    return &space->job;
}

void dkv_space_job_done(dkv_space *space, uint32_t segments_left) {
    uint64_t fits_bytes = segments_left * (space->unit_bytes / DKV_SPACE_SLOTS);
    if (segments_left >= DKV_SPACE_SLOTS_FEW) fits_bytes = UINT64_MAX;
    space->in_flight = false;
    space->free_bytes = space->job.err ? UINT64_MAX : space->job.offset;
    space->used_bytes = space->job.err ? 0 : space->job.file.size_bytes;
    if (fits_bytes < space->free_bytes) space->free_bytes = fits_bytes;
    space->counted_to = space->asked_at;
    space->lent_bytes -= space->returned_bytes;
    space->returned_bytes = 0;
    uint64_t missing = dkv_space_lacks(space, space->counted_to, DKV_SPACE_NEW_VALUE);
    if (missing < space->overdraft_bytes) space->overdraft_bytes = missing;
}

/* The free space when everything appended is in files. */
static uint64_t left(const dkv_space *space, uint64_t appended) {
    uint64_t since = appended - space->counted_to;
    if (space->free_bytes == UINT64_MAX) return UINT64_MAX;
    return space->free_bytes > since ? space->free_bytes - since : 0;
}

uint64_t dkv_space_lacks(const dkv_space *space, uint64_t appended, dkv_space_need need) {
    uint64_t lent = space->lent_bytes < space->unit_bytes ? space->lent_bytes : space->unit_bytes;
    uint64_t free_bytes = left(space, appended);
    uint64_t kept = DKV_PLANTED(SHARE_LAST_SPACE) ? need - DKV_SPACE_STARTED_DELETION : need;
    uint64_t needed = space->unit_bytes / 8 * kept / 2;
    if (need <= DKV_SPACE_TAKE) lent += space->overdraft_bytes;
    return free_bytes != UINT64_MAX && free_bytes + lent < needed ? needed - free_bytes - lent : 0;
}

void dkv_space_overdraw(dkv_space *space, uint64_t appended) {
    uint64_t missing = dkv_space_lacks(space, appended, DKV_SPACE_NEW_VALUE);
    if (DKV_PLANTED(NO_OVERDRAFT)) return;
    space->overdraft_bytes = missing < space->unit_bytes ? missing : space->unit_bytes;
}

uint64_t dkv_space_limit(const dkv_space *space) {
    if (space->free_bytes == UINT64_MAX) return 0;
    uint64_t kept = space->unit_bytes / 8 * DKV_SPACE_NEW_VALUE / 2;
    return space->used_bytes + (space->free_bytes > kept ? space->free_bytes - kept : 0);
}

uint64_t dkv_space_used(const dkv_space *space, uint64_t appended) {
    if (!space->used_bytes) return 0;
    uint64_t used = space->used_bytes + (appended - space->counted_to);
    uint64_t limit = dkv_space_limit(space);
    return used < limit ? used : limit;
}

void dkv_space_use(dkv_space *space, uint64_t bytes) {
    if (space->free_bytes == UINT64_MAX) return;
    space->free_bytes = space->free_bytes > bytes ? space->free_bytes - bytes : 0;
}

uint64_t dkv_space_for_merge(const dkv_space *space, uint64_t appended) {
    uint64_t free_bytes = left(space, appended);
    if (free_bytes == UINT64_MAX || DKV_PLANTED(SHARE_LAST_SPACE)) return UINT64_MAX;
    uint64_t kept = RECOVERY_UNITS * space->unit_bytes - space->overdraft_bytes;
    return free_bytes > kept ? free_bytes - kept : 0;
}

void dkv_space_lend(dkv_space *space, uint64_t bytes) {
    space->lent_bytes += bytes;
}

void dkv_space_return(dkv_space *space, uint64_t bytes) {
    space->returned_bytes += bytes;
}

void dkv_space_write_off(dkv_space *space, uint64_t bytes) {
    space->lent_bytes -= bytes;
}
