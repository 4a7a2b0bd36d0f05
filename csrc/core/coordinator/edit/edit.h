/* What updates and commands do to the value of a key. update.c and query.c bring the record, and
 * know nothing of this. Commands get their meaning from value/, and so do the increments and
 * appends of gRPC.
 *
 * These functions change nothing but their arguments, so a round can call them again. */
#ifndef DKV_COORDINATOR_EDIT_H
#define DKV_COORDINATOR_EDIT_H

#include "coordinator/edit/workspace.h"
#include "replica/state.h"

/* A key between two updates. */
typedef struct dkv_edit {
    dkv_record before; /* borrows; a tombstone without a version if the key has no record */
    dkv_value value;
    dkv_workspace *workspace;   /* borrows; has the new pages of the value. NULL: there are none */
    uint64_t end;               /* of the value, as records have it (dkv_end_in_doubt) */
    uint32_t changes;           /* updates that have changed the key */
    uint64_t work;              /* of all commands so far, see dkv_value */
    dkv_version ballot;         /* of the round */
    bool is_offer;              /* only the own replica has promised, see offer.h */
    bool seals;                 /* the round must write even without changes, see doubt.h */
    dkv_slice checks, receipts; /* of a COMMIT; they borrow from its update */
    bool may_have_ended; /* an UNLOCK has set the end, so only the next round can judge the value */
    bool has_expired;    /* `before` has a value, and `value` began as absent because of its end */
    bool keeps_expired;  /* the notification `expired` may be on, so only a change removes it */
    uint64_t field_passed_ms; /* the latest dkv_field_clock.passed_ms of its commands */
    /* See coordinator/round/unchanged.h: */
    dkv_version last_write;      /* of `before` */
    uint32_t kept_from, kept_to; /* between these two counts of changes, there was no write */
} dkv_edit;

/* The number of the latest change that was a write, and not only a lock or its removal; 0: none. */
static inline uint32_t dkv_edit_written(const dkv_edit *edit) {
    return edit->changes == edit->kept_to ? edit->kept_from : edit->changes;
}

/* Rule 1 of unchanged.h. Each change in a round has a version of its own (update.c). */
static inline dkv_version dkv_edit_last_write(const dkv_edit *edit) {
    uint32_t written = dkv_edit_written(edit), later = edit->changes - written;
    if (!written) return edit->last_write;
    return later ? (dkv_version){edit->ballot.hlc, edit->ballot.origin - later} : (dkv_version){0};
}

/* In the place of a version that is not known, or not issued yet. It fits no watch. */
#define DKV_VERSION_UNKNOWN ((dkv_version){UINT64_MAX, 0})

/* After so much work, commands that can wait let the node do something else. */
#define DKV_EDIT_TURN_WORK 20000000u

dkv_edit dkv_edit_begin(const dkv_record *record, bool has_expired);
void dkv_edit_free(dkv_edit *edit);

/* Whether the next change replaces an expired value (replica/notifier.h, rule 6). */
static inline bool dkv_edit_hides_expired(const dkv_edit *edit) {
    return edit->has_expired && !edit->changes && !DKV_PLANTED(SWALLOW_EXPIRED);
}

/* The result, still with the former version. Without changes it is the record as it was, even if it
 * has expired. Borrows from the edit and from its updates. */
dkv_record dkv_edit_record(const dkv_edit *edit);

/* Appends the new pages that the result reaches to a list (model/page_list.h), children before
 * their parents. The record before has all others. NO_MEMORY. */
int dkv_edit_new_pages(const dkv_edit *edit, dkv_buf *list);

/* What the next run of a request needs, above all if this one lacks pages (workspace.h). It begins
 * as all zero. */
typedef struct dkv_rerun {
    bool has_run;
    dkv_version version; /* of the key */
    dkv_rand rand;
    dkv_time now;
    uint64_t time_us;            /* of its first script */
    dkv_field_clock field_clock; /* of the latest run. A query sets its read_ms */
    uint64_t lost_work;
    dkv_stop stop;
    dkv_writes writes; /* of the latest run */
    uint8_t first_use; /* a run that changes the key with an earlier dkv_use fails with NO_SPACE */
} dkv_rerun;

/* A run that reaches a limit can last so long that its request's deadline passes, or that peers
 * close their links. The client then needs the cause, and no invitation to try again. `limit`: the
 * sentence about the one that the latest run has reached, or NULL. Returns whether `reply` is such
 * a failure; then *out replaces it, and borrows `limit`. */
bool dkv_edit_blame_limit(const dkv_reply *reply, const char *limit, uint8_t reason,
                          dkv_reply *out);

/* Runs the commands of a valid request, and keeps their answers (dkv_replica_keep). If the request
 * fails as a whole, the edit is as it was, *why is a sentence, static or in `rerun`, and *reason a
 * dkv_reason. The edit has a workspace, whose run has begun. */
int dkv_edit_commands(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                      const dkv_request *asked, dkv_time now, dkv_rerun *rerun, dkv_buf *answers,
                      const char **why, uint8_t *reason);

/* Reserves a TIME for each script in a list of commands, and returns the first one. */
uint64_t dkv_edit_reserve_times(dkv_replica *replica, const dkv_moment *at, dkv_time now,
                                dkv_slice commands);

/* A copy of the value for commands, which borrows its bytes. If they change it, dkv_edit_adopt
 * takes it. */
dkv_value dkv_edit_copy(const dkv_edit *edit, dkv_time now);
void dkv_edit_adopt(dkv_edit *edit, dkv_value *made, dkv_time now);

/* Whether the key, which has no lock, is as the watch has found it, and was not written since.
 * `horizon`: of the key, when it was read. */
bool dkv_edit_is_unchanged(const dkv_edit *edit, const dkv_watch *watch, dkv_hlc horizon);

/* The watch for a key that a read has found with this version. */
dkv_watch dkv_watch_of(const dkv_replica *replica, dkv_version version, bool is_present);

/* The sentence for WRONGTYPE; static. */
const char *dkv_edit_why_wrong(dkv_type type);

#endif
