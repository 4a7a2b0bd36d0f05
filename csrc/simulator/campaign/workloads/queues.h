/* The job queues of a campaign. All clients speak the Redis protocol (connection.h).
 *
 * A *queue* has the keys of queue_key (queues_state.h), and one more for the *body* of each job.
 * A job goes through these steps, each of which is atomic:
 *
 *     add      A producer pushes its id, sets its body, and counts it: by MULTI, also after WATCH,
 *              or by a script. Some adds follow each other in a pipeline.
 *     pop      A consumer removes the id with BLPOP or BZPOPMIN. Or it moves the id to the list
 *              `taken`, with BLMOVE or a script.
 *     finish   That consumer reads and deletes the body, and moves the id to the list `done`.
 *
 * Clients repeat nothing. They change their nodes, and sometimes close a connection in the middle
 * of a command. Some consumers wait without a timeout, until after the faults. At the end, an
 * *audit* reads all keys of each queue at once. The rules:
 *
 *     DELIVERED_TWICE     At most one pop gets a job, and its id is then in no waiting line.
 *     LOST_JOB            An id leaves its line only for a consumer. Each pop that has got UNKNOWN,
 *                         or whose connection has failed while it wrote, excuses one job.
 *     HALF_DONE           A popped job has its body, and the audit finds each step whole or absent.
 *     FALSE_NOT_APPLIED   A step that has got an error other than UNKNOWN has had no effect.
 *     NOT_SERIAL          The adds of a pipeline are counted in their order.
 *     UNAVAILABLE         No add is refused as too large.
 *     NOT_WOKEN           After the faults, no consumer sleeps on while its line has a job.
 *
 * A queue is replaced by a new one after some jobs, so lost disks excuse only a part of a campaign.
 */
#ifndef DKV_CAMPAIGN_QUEUES_H
#define DKV_CAMPAIGN_QUEUES_H

#include "campaign/workloads/updates.h"

#define DKV_QUEUES_PREFIX DKV_UPDATES_PREFIX "-queue"

typedef struct dkv_queues dkv_queues;

/* `length_ns`: how long clients will work. NULL if there is no memory. */
dkv_queues *dkv_queues_new(dkv_world *world, uint64_t seed, int64_t length_ns, uint8_t database);

/* All further functions accept NULL. */
void dkv_queues_del(dkv_queues *queues);

/* Takes the answers that have come. If `begins`, lets clients begin their next steps. NO_MEMORY. */
int dkv_queues_step(dkv_queues *queues, bool begins);

/* Whether no request is in flight, and no client works. Consumers may sleep. */
bool dkv_queues_are_quiet(const dkv_queues *queues);

/* Checks the rules above for all answers so far. */
bool dkv_queues_check(const dkv_queues *queues, dkv_check *check, dkv_violation *out);

static inline bool dkv_queues_own_key(dkv_slice key) {
    size_t len = sizeof DKV_QUEUES_PREFIX - 1;
    return key.len > len && memcmp(key.data, DKV_QUEUES_PREFIX, len) == 0;
}

#endif
