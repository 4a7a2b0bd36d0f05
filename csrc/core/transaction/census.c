/* Asks all members for the subscribers that a transaction's scripts count (value/audience.h).
 *
 * Transactions share no counts, so each one sees all subscriptions that were confirmed before it
 * was sent. */
#include "base/owner.h"
#include "transaction/internal.h"

#define RETRY_MS 20u /* without memory */

/* The fiber of a heavy attempt looks for itself. */
static void wake_attempt(dkv_replica *replica, dkv_attempt *a, int64_t when_ns) {
    if (a && !a->budget && a->phase == DKV_ATTEMPT_READS)
        dkv_replica_task_wake(replica, &a->task, when_ns);
}

static void census_answered(dkv_replica *replica, const dkv_moment *at, task *self, uint16_t peer,
                            const dkv_message *message) {
    dkv_transaction *t = DKV_OWNER(self, dkv_transaction, census);
    (void)peer;
    if (message->kind != DKV_MSG_BROADCAST_REPLY) return;
    dkv_replica_task_remove(replica, self);
    dkv_audience_learn(&t->audience, message->broadcast.publication.payload);
    wake_attempt(replica, t->attempt, at->now_ns);
}

/* Its transaction has a timer, and so ends first when the node does. */
static const dkv_task_kind census_kind = {.answered = census_answered};

static void ask(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    t->stop = (dkv_stop){0}; /* a guess may have led the script to a limit */
    t->audience.is_asking = true;
    if (dkv_replica_task_add(replica, &t->census, &census_kind) ||
        replica->hooks.ask_members(replica, at, &t->census, dkv_buf_slice(&t->audience.question))) {
        dkv_replica_task_remove(replica, &t->census);
        t->audience.is_asking = false;
        wake_attempt(replica, t->attempt, at->now_ns + dkv_ns_of_ms(RETRY_MS));
    }
}

bool dkv_census_is_due(const dkv_attempt *a) {
    const dkv_transaction *t = a->members.first;
    while (t && !t->audience.question.len) t = t->next;
    return t && !DKV_PLANTED(GUESS_SUBSCRIBERS);
}

bool dkv_census_await(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (!dkv_census_is_due(a)) return false;
    for (dkv_transaction *t = a->members.first; t; t = t->next) {
        if (t->audience.question.len && !t->audience.is_asking) ask(replica, at, t);
    }
    return true;
}

void dkv_census_end(dkv_replica *replica, dkv_transaction *t) {
    dkv_replica_task_remove(replica, &t->census);
    dkv_audience_free(&t->audience);
}
