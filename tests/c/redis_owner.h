/* An owner for Redis sessions (redis/redis.h) with a few keys in memory instead of a node. Its
 * user decides when each request is answered. Shared with tests/fuzz/fuzz_session.c. */
#ifndef DKV_TESTS_REDIS_OWNER_H
#define DKV_TESTS_REDIS_OWNER_H

#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "model/transaction.h"
#include "redis/redis.h"
#include "script/script.h"
#include "value/keyspace.h"
#include "value/pages.h"
#include "value/request.h"

#define OWNER_KEYS_MAX 2048u
#define OWNER_WAITING_MAX 1280u
#define OWNER_NOW_MS UINT64_C(1800000000000)

typedef struct owner_key {
    dkv_buf name;
    uint8_t database;
    dkv_value value; /* its bytes are its own */
    uint64_t changes;
} owner_key;

typedef struct owner_request {
    uint64_t id;
    dkv_request request; /* borrows from `bytes` */
    dkv_buf bytes;
} owner_request;

typedef struct owner_wait {
    dkv_redis_lookout *lookout;
    owner_key *key;
    dkv_seen seen;
} owner_wait;

typedef struct redis_owner {
    dkv_redis_session session; /* first, so that it leads to its owner */
    dkv_redis redis;
    uint8_t feature_level;
    bool defers;        /* requests wait for owner_answer */
    unsigned runs;      /* not 0: so many commands of a request with `may_stop` run */
    int err;            /* of all further replies */
    bool is_unknown;    /* their outcome */
    unsigned submits;   /* since the start */
    unsigned batches;   /* MULTIs that were not atomic */
    size_t keys_max;    /* of a transaction */
    dkv_request latest; /* its slices are not valid */
    dkv_buf in;         /* not used yet */
    owner_key keys[OWNER_KEYS_MAX];
    size_t n_keys;
    owner_request waiting[OWNER_WAITING_MAX];
    size_t n_waiting;

    struct redis_owner *first; /* whose `redis`, keys and waits this one uses */
    owner_wait waits[OWNER_WAITING_MAX];
    size_t n_waits;
    bool listens;      /* for subscribers */
    bool is_patient;   /* otherwise a pop that sleeps has its timeout at once */
    bool is_woken;     /* the session must run */
    bool is_ending;    /* see dkv_redis_port */
    uint64_t alarm_ms; /* likewise */
} redis_owner;

/* The pages of the streams of all owners. They are tiny, and last until no owner is left. */
static uint64_t owner_page_id;
static dkv_pages owner_pages = {.next_id = &owner_page_id, .leaf_bytes = 128};
static unsigned owner_count;

static inline void owner_need(bool holds) {
    if (!holds) abort();
}

static inline owner_key *owner_find(redis_owner *o, uint8_t database, dkv_slice name) {
    o = o->first;
    for (owner_key *key = o->keys; key < o->keys + o->n_keys; key++) {
        if (key->database == database && dkv_slice_eq(dkv_buf_slice(&key->name), name)) return key;
    }
    owner_need(o->n_keys < OWNER_KEYS_MAX && !dkv_buf_append(&o->keys[o->n_keys].name, name));
    o->keys[o->n_keys].database = database;
    return &o->keys[o->n_keys++];
}

/* A copy that commands can change without harm. */
static inline dkv_value owner_draft(const owner_key *key) {
    dkv_value draft = key->value;
    draft.own = (dkv_buf){0};
    return draft;
}

static inline void owner_adopt(owner_key *key, const dkv_value *draft) {
    dkv_buf bytes = {0};
    if (!draft->has_changed) return;
    owner_need(!dkv_buf_append(&bytes, draft->bytes));
    dkv_value_free(&key->value);
    key->value = (dkv_value){draft->is_present, draft->type, dkv_buf_slice(&bytes),
                             draft->expires_ms, .own = bytes};
    key->changes++;
}

/* Returns whether the command has needed no other key. */
static inline bool owner_run(const owner_key *key, dkv_value *draft, dkv_args args,
                             dkv_answers *answers) {
    dkv_lack lack = {0};
    dkv_context context = {.key = dkv_buf_slice(&key->name),
                           .now_ms = OWNER_NOW_MS,
                           .rand = &(dkv_rand){1},
                           .run_script = dkv_script_run,
                           .database = key->database,
                           .lack = &lack,
                           .pages = &owner_pages};
    dkv_pages_begin_request(&owner_pages);
    dkv_value_run(&context, args, draft, answers);
    return !lack.kind;
}

static inline void owner_run_all(const redis_owner *o, owner_key *key, const dkv_request *request,
                                 dkv_answers *answers, dkv_reply *reply) {
    dkv_slice list = request->commands;
    dkv_value draft = owner_draft(key);
    dkv_buf room = {0};
    dkv_args args;
    size_t len = 0;
    bool has_run = true;
    for (unsigned n = 0; list.len && !(request->may_stop && o->runs && n == o->runs); n++) {
        owner_need(!dkv_commands_next(&list, &room, &args));
        has_run = owner_run(key, &draft, args, answers);
        if (!has_run) break;
        len = answers->encoded.len;
    }
    answers->encoded.len = len;
    if (!has_run && !(request->may_stop && len)) {
        *reply = (dkv_reply){.err = DKV_ERR_INVALID, .reason = DKV_REASON_NEEDS_TRANSACTION};
    } else {
        owner_adopt(key, &draft);
    }
    dkv_value_free(&draft);
    dkv_buf_free(&room);
}

/* Begins without keys, and runs the commands again with each one that they lack. */
static inline void owner_transact(redis_owner *o, const dkv_request *request, dkv_answers *answers,
                                  dkv_reply *reply) {
    for (dkv_slice list = request->conditions; list.len;) {
        dkv_expectation seen = dkv_conditions_next(&list);
        if (seen.watch.since != owner_find(o, seen.database, seen.key)->changes + 1)
            reply->err = DKV_ERR_CONDITION;
    }
    owner_key *keys[DKV_TRANSACTION_KEYS_FORMER];
    dkv_value drafts[DKV_TRANSACTION_KEYS_FORMER];
    dkv_copy copies[DKV_TRANSACTION_KEYS_FORMER];
    dkv_lack lack = {.kind = DKV_LACKS_KEY};
    for (size_t n = 0; lack.kind && !reply->err; n++) {
        dkv_context context = {.now_ms = OWNER_NOW_MS,
                               .rand = &(dkv_rand){1},
                               .run_script = dkv_script_run,
                               .lack = &lack,
                               .pages = &owner_pages};
        dkv_pages_begin_request(&owner_pages);
        for (size_t i = 0; i < n; i++) {
            drafts[i] = owner_draft(keys[i]);
            copies[i] = (dkv_copy){keys[i]->database, dkv_buf_slice(&keys[i]->name), &drafts[i]};
        }
        dkv_keyspace keyspace = {.copies = copies, .n = n};
        lack.kind = DKV_LACKS_NOTHING;
        answers->encoded.len = 0;
        bool has_run = dkv_keyspace_run(&keyspace, &context, request->database, request->commands,
                                        UINT64_MAX, answers);
        for (size_t i = 0; i < n; i++) {
            if (has_run) owner_adopt(keys[i], &drafts[i]);
            dkv_value_free(&drafts[i]);
        }
        if (lack.kind && n < o->keys_max) {
            keys[n] = owner_find(o, lack.database, dkv_lack_key(&lack));
        } else if (!has_run) {
            *reply = (dkv_reply){.err = DKV_ERR_INVALID, .is_too_large = true};
        }
    }
}

/* Gets, puts and deletes. */
static inline void owner_run_plain(owner_key *key, const dkv_request *request, dkv_reply *reply) {
    dkv_answers ignored = {0};
    uint64_t end_ms = request->ttl_ms ? OWNER_NOW_MS + request->ttl_ms : request->expires_ms;
    bool stays = request->op == DKV_OP_PUT && (!end_ms || end_ms > OWNER_NOW_MS);
    dkv_slice args[] = {dkv_slice_of(stays ? "set" : "del"), request->key, request->value};
    if (request->op != DKV_OP_GET) {
        dkv_value draft = owner_draft(key);
        owner_run(key, &draft, (dkv_args){args, 2u + stays}, &ignored);
        owner_adopt(key, &draft);
        dkv_value_free(&draft);
        if (stays) key->value.expires_ms = end_ms;
    } else if (!key->value.is_present || key->value.type != DKV_TYPE_STRING) {
        reply->err = key->value.is_present ? DKV_ERR_WRONGTYPE : DKV_ERR_NOT_FOUND;
    } else {
        reply->value = key->value.bytes;
    }
    dkv_buf_free(&ignored.encoded);
}

static inline void owner_perform(redis_owner *o, uint64_t id, const dkv_request *request) {
    dkv_reply reply = {.err = o->err};
    if (dkv_err_is_full(o->err)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    if (o->is_unknown) reply.outcome = DKV_OUTCOME_UNKNOWN;
    if (!request->op) { /* see owner_broadcast */
        reply.number = request->by;
        dkv_redis_reply(&o->session, id, &reply);
        return;
    }
    dkv_answers answers = {0};
    owner_key *key = owner_find(o, request->database, request->key);
    if (!reply.err && request->watch.since && request->watch.since != key->changes + 1) {
        reply.err = DKV_ERR_CONDITION;
    }
    if (!reply.err && request->op == DKV_OP_TRANSACTION) {
        owner_transact(o, request, &answers, &reply);
        reply.answers = dkv_buf_slice(&answers.encoded);
    } else if (!reply.err && dkv_op_has_commands(request->op)) {
        owner_run_all(o, key, request, &answers, &reply);
        reply.answers = dkv_buf_slice(&answers.encoded);
        reply.watch = (dkv_watch){{key->changes, 1}, key->changes + 1, false};
    } else if (!reply.err) {
        owner_run_plain(key, request, &reply);
    }
    dkv_redis_reply(&o->session, id, &reply);
    dkv_buf_free(&answers.encoded);
}

static inline bool owner_submit(dkv_redis_session *s, uint64_t id, const dkv_request *request) {
    redis_owner *o = (redis_owner *)s;
    o->submits++;
    o->latest = *request;
    if (!o->defers) {
        owner_perform(o, id, request);
        return true;
    }
    owner_need(o->n_waiting < OWNER_WAITING_MAX);
    owner_request *kept = &o->waiting[o->n_waiting++];
    *kept = (owner_request){.id = id, .request = *request};
    owner_need(!dkv_buf_reserve(&kept->bytes, 1) && !dkv_buf_append(&kept->bytes, request->key) &&
               !dkv_buf_append(&kept->bytes, request->value) &&
               !dkv_buf_append(&kept->bytes, request->conditions));
    kept->request.conditions.data = kept->bytes.data + request->key.len + request->value.len;
    kept->request.key.data = kept->bytes.data;
    kept->request.value.data = kept->bytes.data + request->key.len;
    return true;
}

static inline void owner_broadcast(dkv_redis_session *s, uint64_t id, const dkv_publication *p) {
    redis_owner *o = (redis_owner *)s;
    dkv_request ended = {.by = p && !o->err ? dkv_redis_deliver(s->redis, p) : 0};
    if (p || !o->first->listens) {
        o->first->listens = !o->err;
        owner_submit(s, id, &ended);
    } else {
        owner_perform(o, id, &ended);
    }
}

/* Answers the waits whose key has changed, or that nobody needs. */
static inline void owner_end_waits(redis_owner *o) {
    for (size_t i = 0; i < o->n_waits;) {
        owner_wait one = o->waits[i];
        const dkv_value *value = &one.key->value;
        dkv_reply reply = {.has_changed = true,
                           .type = (uint8_t)dkv_type_plain(value->type),
                           .seen = DKV_SEEN_ABSENT};
        reply.seen.version = (dkv_version){one.key->changes, 1};
        if (value->is_present) reply.seen.digest = dkv_seen_digest(reply.type, value->bytes);
        if (!dkv_redis_lookout_is_needed(one.lookout))
            reply = (dkv_reply){.err = DKV_ERR_CANCELLED};
        if (!reply.err && one.seen.is_known && reply.seen.digest == one.seen.digest) {
            i++;
            continue;
        }
        o->waits[i] = o->waits[--o->n_waits];
        dkv_redis_lookout_reply(&o->redis, one.lookout, &reply);
    }
}

static inline void owner_look_out(dkv_redis_session *s, dkv_redis_lookout *lookout,
                                  const dkv_request *request) {
    redis_owner *o = ((redis_owner *)s)->first;
    if (o->err || o->feature_level < 2) {
        dkv_reply refusal = {.err = o->err ? o->err : DKV_ERR_PRECONDITION};
        dkv_redis_lookout_reply(&o->redis, lookout, &refusal);
        return;
    }
    owner_need(o->n_waits < OWNER_WAITING_MAX);
    o->waits[o->n_waits++] =
        (owner_wait){lookout, owner_find(o, request->database, request->key), request->seen};
}

static inline void owner_wake(dkv_redis_session *s) {
    ((redis_owner *)s)->is_woken = true;
}

static inline void owner_set_alarm(dkv_redis_session *s, uint64_t ms) {
    ((redis_owner *)s)->alarm_ms = ms;
}

static inline bool owner_is_ending(dkv_redis_session *s) {
    return ((redis_owner *)s)->is_ending;
}

static inline dkv_redis_now owner_now(dkv_redis_session *s) {
    return (dkv_redis_now){OWNER_NOW_MS, ((redis_owner *)s)->feature_level, 1, 1, NULL};
}

static inline int owner_compare(const void *a, const void *b) {
    const dkv_buf *one = &((const owner_key *)a)->name, *other = &((const owner_key *)b)->name;
    if (one->len != other->len) return one->len < other->len ? -1 : 1;
    return one->len ? memcmp(one->data, other->data, one->len) : 0;
}

/* One page with all keys, in an order that does not depend on that of the requests. */
static inline void owner_next_page(dkv_redis_session *s, dkv_redis_pages *pages) {
    redis_owner *o = (redis_owner *)s;
    qsort(o->keys, o->n_keys, sizeof *o->keys, owner_compare);
    for (const owner_key *key = o->keys; key < o->keys + o->n_keys; key++) {
        if (!key->value.is_present || key->name.len > DKV_KEY_MAX) continue;
        if (key->database != pages->request.database) continue;
        owner_need(!dkv_redis_pages_add(pages, dkv_buf_slice(&key->name), key->value.type));
    }
    pages->has_page = pages->is_last = true;
}

static inline void owner_count_batch(dkv_redis_session *s) {
    ((redis_owner *)s)->batches++;
}

static inline redis_owner *owner_new(void) {
    static const dkv_redis_port port = {.submit = owner_submit,
                                        .now = owner_now,
                                        .next_page = owner_next_page,
                                        .count_batch = owner_count_batch,
                                        .broadcast = owner_broadcast,
                                        .wake = owner_wake,
                                        .look_out = owner_look_out,
                                        .set_alarm = owner_set_alarm,
                                        .is_ending = owner_is_ending};
    static const dkv_redis_interpreter interpreter = {dkv_script_run, dkv_script_check,
                                                      dkv_script_name};
    redis_owner *o = calloc(1, sizeof *o);
    owner_need(o);
    owner_count++;
    o->redis.port = &port;
    o->first = o;
    o->redis.interpreter = &interpreter;
    o->feature_level = 2;
    o->keys_max = DKV_TRANSACTION_KEYS_FORMER;
    dkv_redis_session_init(&o->session, &o->redis, NULL);
    return o;
}

/* Another client of the same node. Delete it before the first one. */
static inline redis_owner *owner_new_beside(redis_owner *first) {
    redis_owner *o = owner_new();
    dkv_redis_session_free(&o->session);
    o->first = first;
    dkv_redis_session_init(&o->session, &first->redis, NULL);
    return o;
}

/* Passes more bytes to the session, and lets it run. */
static inline void owner_send(redis_owner *o, dkv_slice bytes) {
    owner_need(!dkv_buf_reserve(&o->in, 1) && !dkv_buf_append(&o->in, bytes));
    for (bool runs = true; runs;) {
        o->is_woken = false;
        size_t used = dkv_redis_run(&o->session, dkv_buf_slice(&o->in));
        o->in.len -= used;
        memmove(o->in.data, o->in.data + used, o->in.len);
        owner_end_waits(o->first);
        runs = o->session.pop && !o->is_patient && !o->n_waiting && !o->session.is_broken;
        if (runs) dkv_redis_alarm(&o->session);
    }
}

/* Answers the request that waits at this place, and lets the session run unless it has ended. */
static inline void owner_answer(redis_owner *o, size_t at) {
    owner_request taken = o->waiting[at];
    memmove(o->waiting + at, o->waiting + at + 1, (--o->n_waiting - at) * sizeof taken);
    owner_perform(o, taken.id, &taken.request);
    dkv_buf_free(&taken.bytes);
    if (!o->session.has_ended) owner_send(o, (dkv_slice){0});
}

static inline void owner_del(redis_owner *o) {
    dkv_redis_session_end(&o->session);
    while (o->n_waiting) owner_answer(o, 0);
    owner_end_waits(o->first);
    dkv_redis_session_free(&o->session);
    dkv_redis_free(&o->redis);
    for (size_t i = 0; i < o->n_keys; i++) {
        dkv_buf_free(&o->keys[i].name);
        dkv_value_free(&o->keys[i].value);
    }
    dkv_buf_free(&o->in);
    if (!--owner_count) dkv_pages_free(&owner_pages);
    free(o);
}

/* Whether the answers since the last call begin with this text, and end there if `is_all`. */
static inline bool begins(redis_owner *o, const char *expected, bool is_all) {
    dkv_buf *out = &o->session.out;
    size_t len = strlen(expected);
    bool fits = (is_all ? out->len == len : out->len >= len) &&
                (!len || memcmp(out->data, expected, len) == 0);
    if (!fits) fprintf(stderr, "answers: %.*s\n", (int)out->len, (const char *)out->data);
    out->len = 0;
    return fits && !o->session.is_broken;
}

static inline bool said(redis_owner *o, const char *expected) {
    return begins(o, expected, true);
}

#endif
