#include "replica/loans.h"

#include <stdlib.h>

#include "base/err.h"
#include "model/loan.h"
#include "replica/expiry.h"

#define LOOK_NS (2 * DKV_NS_PER_MS)

typedef struct borrowing {
    task task; /* first: a task is cast to its borrowing */
    uint64_t handle, borrower;
    int64_t until_ns;
} borrowing;

static void lend(dkv_replica *replica, const dkv_moment *at, uint64_t handle, uint64_t borrower) {
    dkv_reply reply = {.err = DKV_ERR_PRECONDITION,
                       .outcome = DKV_OUTCOME_NOT_APPLIED,
                       .detail = dkv_slice_of("the request has only asked for versions"),
                       .stale = true,
                       .lent = dkv_replica_lend_to(replica, at, borrower)};
    at->effects->reply(at->effects->user, handle, &reply);
}

static void borrowing_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    replica->counts.requests--;
    free(t);
}

static void borrowing_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    const borrowing *b = (borrowing *)t;
    if (!dkv_replica_time(replica, at, b->until_ns, &(dkv_time){0})) {
        dkv_replica_task_wake(replica, t, at->now_ns + LOOK_NS);
        return;
    }
    lend(replica, at, b->handle, b->borrower);
    borrowing_del(replica, t);
}

static const dkv_task_kind borrowing_kind = {.due = borrowing_due, .del = borrowing_del};

void dkv_loans_serve(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                     uint64_t borrower) {
    int64_t until_ns = at->now_ns + DKV_LOAN_AGE_MAX_NS / 3;
    bool waits = !dkv_replica_time(replica, at, until_ns, &(dkv_time){0}) &&
                 replica->counts.requests < DKV_REQUESTS_MAX;
    borrowing *b = waits ? malloc(sizeof *b) : NULL;
    if (b) {
        *b = (borrowing){.handle = handle, .borrower = borrower, .until_ns = until_ns};
        replica->counts.requests++;
        if (!dkv_replica_task_add(replica, &b->task, &borrowing_kind) &&
            !dkv_replica_task_set_timer(replica, &b->task, at->now_ns + LOOK_NS))
            return;
        borrowing_del(replica, &b->task);
    }
    lend(replica, at, handle, borrower);
}
