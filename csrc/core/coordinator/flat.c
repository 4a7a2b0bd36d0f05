#include "coordinator/flat.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/edit/workspace.h"
#include "coordinator/internal.h"
#include "value/dump.h"
#include "value/request.h"

/* A reply that waits for a get, or for pages. Both end by themselves. */
typedef struct flattening {
    task task; /* first. It gets no event */
    dkv_callee callee;
    dkv_workspace workspace;
    reply_to to;
    bool any_size;
    int64_t asked_ns; /* when the get began */
    dkv_kept_get root;
    dkv_kept_names missing; /* of the get, see model/partial.h */
    uint8_t database;
    dkv_slice key; /* stored after the struct */
} flattening;

static void flattening_del(dkv_replica *replica, task *t) {
    flattening *f = (flattening *)t;
    dkv_workspace_clear(replica, &f->workspace);
    dkv_kept_get_drop(replica, &f->root);
    free(f);
}

static const dkv_task_kind flattening_kind = {.del = flattening_del};

/* Refuses the request if it returns NULL. */
static flattening *flattening_new(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                  uint8_t database, dkv_slice key) {
    flattening *f = malloc(sizeof *f + key.len);
    if (f) *f = (flattening){.task.kind = &flattening_kind, .to = to, .database = database};
    if (!f || dkv_replica_task_set_timer(replica, &f->task, INT64_MAX)) {
        free(f);
        dkv_replica_refuse(replica, at, to, DKV_OP_GET, DKV_ERR_NO_MEMORY,
                           "the node is out of memory");
        return NULL;
    }
    memcpy(f + 1, key.data, key.len);
    f->key = (dkv_slice){(const uint8_t *)(f + 1), key.len};
    return f;
}

static void end(dkv_replica *replica, const dkv_moment *at, flattening *f, const dkv_reply *reply) {
    dkv_replica_reply(replica, at, f->to, DKV_OP_GET, reply);
    dkv_replica_task_remove(replica, &f->task);
    flattening_del(replica, &f->task);
}

static void fail(dkv_replica *replica, const dkv_moment *at, flattening *f, int err) {
    dkv_reply reply = dkv_workspace_failure(err);
    end(replica, at, f, &reply);
}

/* Replaces the end of a root's record with that of its key. */
static void tell_own_end(dkv_reply *reply) {
    uint64_t own_ms = dkv_own_end(reply->type, reply->value, reply->expires_ms);
    reply->ttl_ms = own_ms ? reply->ttl_ms + own_ms - reply->expires_ms : 0;
    reply->expires_ms = own_ms;
}

static void run(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    flattening *f = DKV_OWNER(workspace, flattening, workspace);
    dkv_reply reply = f->root.reply;
    dkv_record record = {
        .database = f->database, .key = f->key, .type = reply.type, .value = reply.value};
    dkv_buf flat = {0};
    dkv_time now = {0};
    if (dkv_has_field_ends(reply.type, reply.value))
        dkv_replica_time(replica, at, at->now_ns, &now);
    dkv_field_clock clock = {.read_ms = dkv_replica_time_when(at, now, f->asked_ns)};
    int err = workspace->err;
    if (!err) {
        dkv_workspace_begin_run(replica, workspace);
        err = dkv_flat_show(&record, &clock, &workspace->pages, &flat);
        if (err == DKV_ERR_NOT_FOUND && !(err = dkv_workspace_load(replica, at, workspace, run)))
            return;
    }
    tell_own_end(&reply);
    reply.missing = dkv_kept_names_get(&f->missing);
    reply.field_ttl_ms = dkv_field_clock_left_ms(&clock, now.earliest_ms);
    reply.type = (uint8_t)dkv_type_plain(reply.type);
    reply.value = dkv_buf_slice(&flat);
    if (err) {
        fail(replica, at, f, err);
    } else {
        end(replica, at, f, &reply);
    }
    dkv_buf_free(&flat);
}

static void flatten(dkv_replica *replica, const dkv_moment *at, flattening *f,
                    const dkv_reply *got) {
    if (dkv_kept_get_set(replica, &f->root, got)) {
        fail(replica, at, f, DKV_ERR_BUSY);
    } else {
        run(replica, at, &f->workspace);
    }
}

void dkv_flat_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, uint8_t database,
                    dkv_slice key, int64_t asked_ns, const dkv_reply *got) {
    flattening *f = flattening_new(replica, at, to, database, key);
    if (!f) return;
    f->asked_ns = asked_ns;
    flatten(replica, at, f, got);
}

void dkv_flat_omit(dkv_reply *reply, bool any_size) {
    if (reply->err || !dkv_type_is_root(reply->type)) return;
    if (reply->type == DKV_TYPE_LONG_STRING && !DKV_PLANTED(LONG_AS_EMPTY)) {
        *reply = dkv_long_reply(DKV_OP_GET);
        return;
    }
    tell_own_end(reply);
    reply->type = (uint8_t)dkv_type_plain(reply->type);
    reply->value = (dkv_slice){0};
    if (any_size) return;
    *reply = (dkv_reply){.err = DKV_ERR_INVALID, .detail = dkv_slice_of(DKV_NO_FLAT_FORM)};
}

static void get_ended(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                      const dkv_reply *got) {
    flattening *f = DKV_OWNER(callee, flattening, callee);
    if (!got->err && dkv_flat_can_show(got->type, got->value)) {
        dkv_kept_names_set(&f->missing, &got->missing);
        flatten(replica, at, f, got);
        return;
    }
    dkv_reply reply = *got;
    dkv_flat_omit(&reply, f->any_size);
    end(replica, at, f, &reply);
}

void dkv_flat_get(dkv_replica *replica, const dkv_moment *at, reply_to to,
                  const dkv_request *asked) {
    flattening *f = flattening_new(replica, at, to, asked->database, asked->key);
    if (!f) return;
    dkv_request get = *asked;
    get.any_size = false; /* peers do not know it */
    f->asked_ns = at->now_ns;
    f->any_size = asked->any_size;
    f->callee.reply = get_ended;
    to.callee = &f->callee;
    dkv_coordinator_begin(replica, at, to, &get);
}
