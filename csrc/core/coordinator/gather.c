#include "coordinator/gather.h"

#include <stdlib.h>

#include "base/err.h"
#include "coordinator/round/bundle.h"
#include "coordinator/round/internal.h"
#include "member/busy.h"

#define MANY_PARTS 8u /* rule 7 */

/* The copy of a step. Its slices are stored after the struct. */
typedef struct entry {
    dkv_request asked;
    dkv_step step;
    reply_to to;
    dkv_bundled *bundled; /* NULL: it is a guest */
    dkv_step stage;       /* of the kind NONE if there is none, or the guess was wrong */
    dkv_state guess;
    dkv_buf result;
    size_t len_bytes; /* with the struct */
} entry;

/* The steps for one key. */
typedef struct part {
    dkv_gathered_key gathered; /* first; in dkv_coordinator.gathered until the batch is sent */
    struct part *next;
    dkv_key_hash hash;
    entry *unlock, *other; /* either may be NULL */
    bool is_bundled, writes;
    dkv_version version; /* of the key after both steps */
} part;

typedef struct batch {
    task task;    /* first */
    uint64_t set; /* its key in dkv_coordinator.batches until it is sent */
    uint64_t epoch;
    part *first, **end;
    size_t n_parts;
    bool waits;         /* rule 1 */
    dkv_version ballot; /* rule 7: for which the store prepares; none: it has not had to */
    int64_t prepares_until_ns;
} batch;

static bool has_memory(const dkv_replica *replica) {
    return replica->kept_bytes < KEPT_BYTES_MAX / 4;
}

static void entry_del(dkv_replica *replica, entry *e) {
    if (!e) return;
    replica->counts.requests -= !e->bundled;
    replica->kept_bytes -= e->len_bytes;
    dkv_replica_drop(replica, &e->result);
    free(e);
}

static void free_entries(dkv_replica *replica, part *p) {
    entry_del(replica, p->unlock);
    entry_del(replica, p->other);
    p->unlock = p->other = NULL;
}

static void batch_del(dkv_replica *replica, task *t) {
    for (part *p = ((batch *)t)->first, *next; p; p = next) {
        next = p->next;
        free_entries(replica, p);
        free(p);
    }
    dkv_replica_task_remove(replica, t);
    free(t);
}

/* ---- replies ---- */

static void go_alone(dkv_replica *replica, const dkv_moment *at, const entry *e) {
    if (e) dkv_coordinator_begin(replica, at, e->to, &e->asked);
}

static void end_step(dkv_replica *replica, const dkv_moment *at, const part *p, const entry *e,
                     dkv_bundle_fate fate, uint64_t moment) {
    if (fate >= (p->writes ? DKV_BUNDLE_WRITTEN : DKV_BUNDLE_READ)) {
        dkv_reply reply = {.outcome = DKV_OUTCOME_APPLIED,
                           .version = p->version,
                           .has_answers = true,
                           .answers = dkv_buf_slice(&e->result)};
        if (e->bundled) {
            e->bundled->moment = moment;
            e->bundled->has_staged |= e->stage.kind != DKV_STEP_NONE;
        }
        dkv_replica_reply(replica, at, e->to, DKV_OP_COMMAND, &reply);
    } else if (fate == DKV_BUNDLE_FAILED && e->step.kind == DKV_STEP_LOCK &&
               (e->bundled || !DKV_PLANTED(RESEND_GUEST_LOCK))) {
        dkv_reply reply = {.err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_UNKNOWN};
        dkv_replica_reply(replica, at, e->to, DKV_OP_COMMAND, &reply);
    } else {
        go_alone(replica, at, e);
    }
}

static void bundle_ended(dkv_replica *replica, const dkv_moment *at, task *owner,
                         dkv_bundle_fate fate) {
    uint64_t moment = fate == DKV_BUNDLE_ATOMIC ? ++replica->last_id : 0;
    for (const part *p = ((batch *)owner)->first; p; p = p->next) {
        const part *later = dkv_map_get(&replica->coordinator->gathered, p->hash.token);
        if (later && ((batch *)later->gathered.batch)->waits)
            dkv_replica_task_wake(replica, later->gathered.batch, at->now_ns);
        if (p->unlock) end_step(replica, at, p, p->unlock, fate, moment);
        if (p->other) end_step(replica, at, p, p->other, fate, moment);
    }
    batch_del(replica, owner);
}

/* ---- sending ---- */

/* Rules 3 and 4. Sets *pages to the new ones, if it stages. */
static bool run(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, uint64_t token,
                entry *e, dkv_slice *pages) {
    if (e->stage.kind && !dkv_state_eq(dkv_state_of(edit), e->guess)) e->stage.kind = DKV_STEP_NONE;
    bool has_run = dkv_step_run_simply(replica, at, edit, token, &e->step, &e->result);
    replica->kept_bytes += e->result.len;
    *pages = e->stage.kind ? e->stage.pages : e->step.pages;
    if (!has_run || !e->stage.kind) return has_run;
    return dkv_step_run_simply(replica, at, edit, token, &e->stage, NULL);
}

static bool add_part(dkv_replica *replica, const dkv_moment *at, dkv_bundle *bundle, part *p) {
    const entry *any = p->unlock ? p->unlock : p->other;
    uint64_t token = p->hash.token;
    dkv_slice pages = {0};
    dkv_edit edit;
    if (p->unlock && dkv_map_get(&replica->coordinator->parked, token)) return false;
    if (!has_memory(replica) || !dkv_bundle_edit(replica, at, bundle, &any->asked, p->hash, &edit))
        return false;
    bool is_added = (!p->unlock || run(replica, at, &edit, token, p->unlock, &pages)) &&
                    (!p->other || run(replica, at, &edit, token, p->other, &pages)) &&
                    dkv_bundle_add(replica, at, bundle, p->hash, &edit, pages);
    p->writes = edit.changes > 0;
    p->version = p->writes ? edit.ballot : edit.before.version;
    dkv_edit_free(&edit);
    return is_added;
}

/* Rule 7. Returns whether the batch waits. */
static bool prepares(dkv_replica *replica, const dkv_moment *at, batch *b) {
    bool is_busy = dkv_peers_busy_ns(replica->options.peers, replica->options.placement->self) > 0;
    if ((b->n_parts >= MANY_PARTS || is_busy) && dkv_version_is_none(b->ballot)) {
        dkv_version ballot = {dkv_replica_issue(replica, at, 0), DKV_BALLOT_ORIGIN};
        if (dkv_promises_cover(replica->promises, ballot)) return false;
        b->ballot = ballot;
        if (dkv_replica_task_add(replica, &b->task, b->task.kind) ||
            dkv_promises_prepare(replica->promises, ballot, b->task.id))
            return false;
        b->prepares_until_ns = at->now_ns + dkv_peers_patience_ns(replica->options.peers) / 2;
    }
    if (at->now_ns >= b->prepares_until_ns) return false;
    dkv_replica_task_wake(replica, &b->task, b->prepares_until_ns);
    return true;
}

static void batch_prepared(dkv_replica *replica, const dkv_moment *at, task *t,
                           const dkv_store_event *event) {
    batch *b = (batch *)t;
    if (!event->err) dkv_promises_covered(replica->promises, b->ballot);
    b->prepares_until_ns = 0;
    if (dkv_map_get(&replica->coordinator->batches, b->set) == b)
        dkv_replica_task_wake(replica, t, at->now_ns);
}

static void batch_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_coordinator *self = replica->coordinator;
    batch *b = (batch *)t;
    for (const part *p = b->first; p; p = p->next) {
        b->waits = dkv_map_get(&self->bundled, p->hash.token) != NULL;
        if (b->waits) return;
    }
    if (prepares(replica, at, b)) return;
    dkv_map_remove(&self->batches, b->set);
    bool is_current = b->first && b->epoch == replica->options.placement->map->epoch;
    dkv_bundle *bundle = is_current ? dkv_bundle_new(replica, at, b->first->hash.token) : NULL;
    for (part *p = b->first; p; p = p->next) {
        dkv_map_remove(&self->gathered, p->hash.token);
        p->is_bundled = bundle && add_part(replica, at, bundle, p);
    }
    bool is_sent = bundle && dkv_bundle_send(replica, at, bundle, t, bundle_ended);
    for (part *p = b->first; p; p = p->next) {
        if (p->is_bundled) continue;
        go_alone(replica, at, p->unlock);
        go_alone(replica, at, p->other);
        free_entries(replica, p);
    }
    if (!is_sent) batch_del(replica, t);
}

static const dkv_task_kind batch_kind = {
    .stored = batch_prepared, .due = batch_due, .del = batch_del};

/* ---- gathering ---- */

/* The batch for the replicas of this token; NULL if there can be none. */
static batch *batch_for(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    dkv_map *batches = &replica->coordinator->batches;
    uint64_t set = dkv_set_at(replica, token);
    batch *b = dkv_map_get(batches, set);
    if (b || !dkv_bundle_is_possible(replica, at, token)) return b;
    b = malloc(sizeof *b);
    if (!b) return NULL;
    *b = (batch){
        {.kind = &batch_kind}, set, replica->options.placement->map->epoch, .end = &b->first};
    if (dkv_replica_task_set_timer(replica, &b->task, at->now_ns + dkv_ns_of_ms(DKV_IDLE_MS)) ||
        dkv_map_set(batches, set, b)) {
        batch_del(replica, &b->task);
        return NULL;
    }
    return b;
}

/* Finds the part for this key, or adds one. NULL if there is no room. */
static part *part_for(dkv_replica *replica, batch *b, dkv_key_hash hash) {
    dkv_map *gathered = &replica->coordinator->gathered;
    part *p = dkv_map_get(gathered, hash.token);
    if (p) return p->hash.tag == hash.tag && p->gathered.batch == &b->task ? p : NULL;
    p = b->n_parts < DKV_BUNDLE_KEYS_MAX ? malloc(sizeof *p) : NULL;
    if (!p || dkv_map_set(gathered, hash.token, p)) {
        free(p);
        return NULL;
    }
    *p = (part){.gathered = {&b->task}, .hash = hash};
    *b->end = p;
    b->end = &p->next;
    b->n_parts++;
    return p;
}

static void keep(uint8_t **room, dkv_slice *bytes) {
    if (bytes->len) memcpy(*room, bytes->data, bytes->len);
    bytes->data = *room;
    *room += bytes->len;
}

static entry *entry_new(dkv_replica *replica, const dkv_gathered_step *from) {
    const dkv_step *stage = from->stage;
    size_t staged = stage ? stage->state.bytes.len + stage->pages.len + from->guess.bytes.len : 0;
    if (staged > DKV_BUNDLE_BYTES_MAX / 4) staged = 0;
    size_t len = sizeof(entry) + from->asked->key.len + from->asked->commands.len + staged;
    entry *e = malloc(len);
    if (!e) return NULL;
    uint8_t *room = (uint8_t *)(e + 1);
    *e = (entry){*from->asked, .to = from->to, .bundled = from->bundled, .len_bytes = len};
    replica->counts.requests += !e->bundled;
    replica->kept_bytes += len;
    keep(&room, &e->asked.key);
    keep(&room, &e->asked.commands);
    dkv_step_of(&e->asked, &e->step);
    if (!staged) return e;
    e->stage = *stage;
    e->guess = from->guess;
    keep(&room, &e->stage.state.bytes);
    keep(&room, &e->stage.pages);
    keep(&room, &e->guess.bytes);
    return e;
}

static bool may_bundle(const dkv_replica *replica, const dkv_request *asked, uint64_t token) {
    const dkv_coordinator *self = replica->coordinator;
    if (dkv_request_level(asked) == DKV_LEVEL_ALL) return false; /* it needs the own sync */
    if (asked->commands.len > DKV_BUNDLED_BYTES_MAX || !has_memory(replica)) return false;
    switch (dkv_step_kind_of(asked)) {
    case DKV_STEP_PEEK:
    case DKV_STEP_LOCK:
    case DKV_STEP_CHECK: return true;
    case DKV_STEP_STAGE: return !(replica->caches >> asked->database & 1); /* caches.h, rule 6 */
    case DKV_STEP_UNLOCK:
        return !dkv_map_get(&self->blocked, token) && !dkv_map_get(&self->parked, token) &&
               !dkv_map_get(&self->current_rounds, token);
    default: return false;
    }
}

static bool join_batch(dkv_replica *replica, const dkv_moment *at, const dkv_gathered_step *step) {
    batch *b = batch_for(replica, at, step->hash.token);
    entry *e = b ? entry_new(replica, step) : NULL;
    if (!e) return false;
    bool unlocks = e->step.kind == DKV_STEP_UNLOCK;
    part *p = part_for(replica, b, step->hash);
    if (!p || (unlocks ? p->unlock : p->other)) {
        entry_del(replica, e);
        return false;
    }
    *(unlocks ? &p->unlock : &p->other) = e;
    if (!unlocks && at->now_ns < b->task.timer.at_ns)
        dkv_replica_task_wake(replica, &b->task, at->now_ns);
    return true;
}

void dkv_gather(dkv_replica *replica, const dkv_moment *at, const dkv_gathered_step *step) {
    if (!may_bundle(replica, step->asked, step->hash.token) || !join_batch(replica, at, step))
        dkv_coordinator_begin(replica, at, step->to, step->asked);
}

/* A step that is late, or names a home that its sender cannot reach, needs the rules of writes. */
void dkv_gather_forwarded(dkv_replica *replica, const dkv_moment *at, reply_to to,
                          const dkv_request *asked) {
    dkv_step step;
    bool is_guest = dkv_step_of(asked, &step) && step.may_bundle && !asked->peer.avoids &&
                    at->wall_ms <= asked->begin_by_ms &&
                    replica->counts.requests < DKV_REQUESTS_MAX;
    if (is_guest) {
        dkv_gather(replica, at, &(dkv_gathered_step){asked, dkv_request_hash(asked), .to = to});
    } else {
        dkv_coordinator_begin(replica, at, to, asked);
    }
}
