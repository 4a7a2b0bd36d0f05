/* Before a write gets its version, its coordinator may ask the other replicas for theirs.
 *
 * Usually a write needs one round trip: the answers to its record show whether an earlier write has
 * a newer version (rules a to c of write.c). But that may take the answers of all replicas. If one
 * is missing, two writes that merely meet look like an earlier one from a clock that is ahead.
 *
 * So while a replica cannot take the write, is slow or is not in sync, the coordinator first
 * *inquires*. Each write that was confirmed before this one began has reached one of the replicas
 * that answer. So a version that is later than all their answers is later than all those writes,
 * and every confirmation counts. (Attiya, Bar-Noy, Dolev, "Sharing memory robustly in
 * message-passing systems", JACM 1995.) This costs one more round trip, and no access to a disk.
 *
 * Rules:
 * a. As many replicas must answer as the level asks for. Those that are not in sync count only if
 *    no other one can answer.
 * b. The write stays in the phase STARTING. It must still begin in time (DKV_BEGIN_MS), because an
 *    answer may name a version that its client has written after giving it up.
 * c. If the answers take too long, the write goes on without them.
 * d. A replica that has a newer record must also tell whether a conditional write came between
 *    (dkv_promises_check). Builds for feature level 1 do not, so they are not asked.
 * e. A replica can also fail during the write. So a Redis client's write inquires even while all
 *    are well, if writes of its key have lately met. */
#include "base/err.h"
#include "coordinator/lease/leases.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/write/internal.h"

#define WAIT_MS (DKV_BEGIN_MS / 4) /* rule c */
#define CONTEST_MS 10000u          /* rule e */
#define UNSURE_MS 1000u            /* writes inquire for so long after an answer "not in sync" */

void dkv_inquiry_note_unsure(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                             unsigned i) {
    if (w->r.quotas[0].places >> i & 1)
        replica->coordinator->unsure_ns = at->now_ns + dkv_ns_of_ms(UNSURE_MS);
}

void dkv_inquiry_note_contest(dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    replica->coordinator->contests[w->r.hash.token % CONTESTS_MAX] =
        (dkv_contest){w->r.hash.token, at->now_ns + dkv_ns_of_ms(CONTEST_MS)};
}

static bool is_contested(const dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    const dkv_contest *contest = &replica->coordinator->contests[w->r.hash.token % CONTESTS_MAX];
    return contest->token == w->r.hash.token && at->now_ns < contest->until_ns &&
           dkv_write_is_traceable(replica, w) && !DKV_PLANTED(FORGET_CONTEST);
}

static bool is_useful(const dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    const quota *q = w->r.quotas;
    if (q->needs == q->n || 2 * q->needs <= q->n || w->asked.copies || w->asked.resent)
        return false;
    if (dkv_replica_count_in(&w->r, q, DKV_SET(NOT_ASKED)) == q->n &&
        at->now_ns >= replica->coordinator->unsure_ns && !is_contested(replica, at, w) &&
        (w->r.own_place < 0 || !dkv_grants_any_is_slow(replica, at, &w->r))) {
        return false;
    }
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->r.progress[i] != NOT_ASKED || dkv_replica_is_own(&w->r, i)) continue;
        unsigned highest = dkv_peers_highest_level(replica->options.peers, w->r.list[i]);
        if (!dkv_has(highest, DKV_FEATURE_INQUIRIES)) return false;
    }
    return !DKV_PLANTED(NEVER_INQUIRE);
}

static void begin(const dkv_moment *at, write_request *w) {
    int64_t half_ns = (w->r.deadline_ns - at->now_ns) / 2, most_ns = dkv_ns_of_ms(WAIT_MS);
    w->inquiry.until_ns = at->now_ns + (half_ns < most_ns ? half_ns : most_ns);
    if (!w->asked.begin_by_ms) w->asked.begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
}

/* Asks the replicas that can take the write, and were not asked yet. */
static void ask(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_message message = {.kind = DKV_MSG_FETCH, .id = w->r.task.id};
    message.fetch.database = w->r.database;
    message.fetch.key = w->r.key;
    message.fetch.version_only = true;
    message.fetch.needs_no_vote =
        dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
    unsigned left = w->r.quotas[0].places & ~(unsigned)(w->inquiry.asked | w->inquiry.answered);
    for (unsigned i = 0; i < w->r.n; i++) {
        if (!(left >> i & 1) || w->r.progress[i] != NOT_ASKED) continue;
        dkv_peers_send(replica->options.peers, at, w->r.list[i], &message);
        w->inquiry.asked |= (uint16_t)(1u << i);
    }
}

static void note_answer(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                        bool in_sync) {
    w->inquiry.answered |= (uint16_t)(1u << i);
    w->inquiry.sure |= (uint16_t)((unsigned)in_sync << i);
    if (!in_sync) dkv_inquiry_note_unsure(replica, at, w, i);
}

static bool are_enough(const write_request *w, unsigned places) {
    return __builtin_popcount(places & w->r.quotas[0].places) >= w->r.quotas[0].needs;
}

bool dkv_inquiry_waits(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_inquiry *inquiry = &w->inquiry;
    if (!inquiry->until_ns) {
        if (!is_useful(replica, at, w)) return false;
        begin(at, w);
        bool in_sync = dkv_trust_proves_absence(replica->options.trust, w->r.hash.token);
        if (w->r.own_place >= 0) note_answer(replica, at, w, (unsigned)w->r.own_place, in_sync);
    }
    bool has_time = at->now_ns < inquiry->until_ns;
    inquiry->is_complete = are_enough(w, inquiry->sure);
    if (inquiry->is_complete || !has_time) return false;
    ask(replica, at, w);
    if (inquiry->asked & ~inquiry->answered) return true;
    inquiry->is_complete = !inquiry->has_failed && are_enough(w, inquiry->answered);
    return false;
}

bool dkv_inquiry_answered(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                          const dkv_fetched *answer) {
    dkv_inquiry *inquiry = &w->inquiry;
    if (w->r.phase != WRITE_STARTING || w->update || !(inquiry->asked >> i & 1)) return false;
    bool is_valid = !answer->err || answer->err == DKV_ERR_NOT_FOUND;
    inquiry->has_failed |= !is_valid;
    note_answer(replica, at, w, i, is_valid && answer->in_sync);
    bool is_newer = !answer->err && dkv_version_cmp(answer->record.version, inquiry->newest) > 0;
    if (is_newer && !DKV_PLANTED(IGNORE_INQUIRY)) inquiry->newest = answer->record.version;
    return true;
}
