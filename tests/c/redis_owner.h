/* An owner for Redis sessions (csrc/redis/redis.h) with a few keys in memory instead of a node. Its
 * user decides when each request is answered. Shared with tests/fuzz/fuzz_session.c. */
#ifndef DKV_TESTS_REDIS_OWNER_H
#define DKV_TESTS_REDIS_OWNER_H

#include <stdlib.h>

#include "base/err.h"
#include "redis/redis.h"
#include "script/script.h"

#define OWNER_KEYS_MAX 2048u
#define OWNER_WAITING_MAX 512u
#define OWNER_NOW_MS UINT64_C(1800000000000)

typedef struct owner_key {
    dkv_buf name;
    dkv_value value; /* its bytes are its own */
    uint64_t changes;
} owner_key;

typedef struct owner_request {
    uint64_t id;
    dkv_request request; /* borrows from `bytes` */
    dkv_buf bytes;
} owner_request;

typedef struct redis_owner {
    dkv_redis_session session; /* first, so that it leads to its owner */
    dkv_redis redis;
    uint8_t feature_level;
    bool defers;        /* requests wait for owner_answer */
    unsigned runs;      /* not 0: so many commands of a request with `may_stop` run */
    int err;            /* of all further replies */
    unsigned submits;   /* since the start */
    dkv_request latest; /* its slices are not valid */
    dkv_buf in;         /* not used yet */
    owner_key keys[OWNER_KEYS_MAX];
    size_t n_keys;
    owner_request waiting[OWNER_WAITING_MAX];
    size_t n_waiting;
} redis_owner;

static inline void owner_need(bool holds) {
    if (!holds) abort();
}

static inline owner_key *owner_find(redis_owner *o, dkv_slice name) {
    for (size_t i = 0; i < o->n_keys; i++) {
        if (dkv_slice_eq(dkv_buf_slice(&o->keys[i].name), name)) return &o->keys[i];
    }
    owner_need(o->n_keys < OWNER_KEYS_MAX && !dkv_buf_append(&o->keys[o->n_keys].name, name));
    return &o->keys[o->n_keys++];
}

static inline void owner_run(owner_key *key, dkv_args args, dkv_answers *answers) {
    dkv_rand rand = {1};
    dkv_context context = {.key = dkv_buf_slice(&key->name),
                           .now_ms = OWNER_NOW_MS,
                           .rand = &rand,
                           .run_script = dkv_script_run};
    dkv_value_run(&context, args, &key->value, answers);
    key->changes += key->value.has_changed;
    key->value.has_changed = false;
}

static inline void owner_run_all(const redis_owner *o, owner_key *key, const dkv_request *request,
                                 dkv_answers *answers) {
    dkv_slice list = request->commands;
    dkv_buf room = {0};
    dkv_args args;
    for (unsigned n = 0; list.len && !(request->may_stop && o->runs && n == o->runs); n++) {
        owner_need(!dkv_commands_next(&list, &room, &args));
        owner_run(key, args, answers);
    }
    dkv_buf_free(&room);
}

/* Gets, puts and deletes. */
static inline void owner_run_plain(owner_key *key, const dkv_request *request, dkv_reply *reply) {
    dkv_answers ignored = {0};
    uint64_t end_ms = request->ttl_ms ? OWNER_NOW_MS + request->ttl_ms : request->expires_ms;
    bool stays = request->op == DKV_OP_PUT && (!end_ms || end_ms > OWNER_NOW_MS);
    dkv_slice args[] = {dkv_slice_of(stays ? "set" : "del"), request->key, request->value};
    if (request->op != DKV_OP_GET) {
        owner_run(key, (dkv_args){args, 2u + stays}, &ignored);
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
    dkv_answers answers = {0};
    owner_key *key = owner_find(o, request->key);
    if (!reply.err && request->watch.since && request->watch.since != key->changes + 1) {
        reply.err = DKV_ERR_CONDITION;
    }
    if (!reply.err && dkv_op_has_commands(request->op)) {
        owner_run_all(o, key, request, &answers);
        reply.answers = dkv_buf_slice(&answers.encoded);
        reply.watch.since = key->changes + 1;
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
               !dkv_buf_append(&kept->bytes, request->value));
    kept->request.key.data = kept->bytes.data;
    kept->request.value.data = kept->bytes.data + request->key.len;
    return true;
}

static inline dkv_redis_now owner_now(dkv_redis_session *s) {
    return (dkv_redis_now){OWNER_NOW_MS, ((redis_owner *)s)->feature_level};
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
        owner_need(!dkv_redis_pages_add(pages, dkv_buf_slice(&key->name), key->value.type));
    }
    pages->has_page = pages->is_last = true;
}

static inline redis_owner *owner_new(void) {
    static const dkv_redis_port port = {
        .submit = owner_submit, .now = owner_now, .next_page = owner_next_page};
    static const dkv_redis_interpreter interpreter = {dkv_script_run, dkv_script_check,
                                                      dkv_script_name};
    redis_owner *o = calloc(1, sizeof *o);
    owner_need(o);
    o->redis.port = &port;
    o->redis.interpreter = &interpreter;
    o->feature_level = 2;
    dkv_redis_session_init(&o->session, &o->redis, NULL);
    return o;
}

/* Passes more bytes to the session, and lets it run. */
static inline void owner_send(redis_owner *o, dkv_slice bytes) {
    owner_need(!dkv_buf_reserve(&o->in, 1) && !dkv_buf_append(&o->in, bytes));
    size_t used = dkv_redis_run(&o->session, dkv_buf_slice(&o->in));
    o->in.len -= used;
    memmove(o->in.data, o->in.data + used, o->in.len);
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
    dkv_redis_session_free(&o->session);
    dkv_redis_free(&o->redis);
    for (size_t i = 0; i < o->n_keys; i++) {
        dkv_buf_free(&o->keys[i].name);
        dkv_value_free(&o->keys[i].value);
    }
    dkv_buf_free(&o->in);
    free(o);
}

#endif
