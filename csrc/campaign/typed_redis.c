/* Clients of typed.h that speak the Redis protocol with a session of csrc/redis. The session stays
 * with its client, and its requests travel to a node like those of other clients. The history has
 * only what the client has sent and received. */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/typed_state.h"
#include "redis/redis.h"

#define TIMEOUT_MS 2000u

typedef struct typed_session {
    dkv_redis_session s; /* first: a session is cast to this */
    dkv_redis redis;
    dkv_world *world;
    uint32_t client;
    int via;
    uint8_t feature_level;
    int err; /* of the world */
    dkv_buf in;
    size_t used;        /* of `in` */
    unsigned n_skipped; /* answers that say nothing about the key, before the others */
    bool has_failed;    /* a request for the commands in `in` has */
    unsigned n_asked;
    struct {
        uint64_t id, op;
    } asked[DKV_TYPED_COMMANDS_MAX];
} typed_session;

/* ---- the session's port ---- */

static bool submit(dkv_redis_session *s, uint64_t id, const dkv_request *request) {
    typed_session *self = (typed_session *)s;
    assert(self->n_asked < DKV_TYPED_COMMANDS_MAX && dkv_op_has_commands(request->op));
    dkv_request timed = *request;
    timed.timeout_ms = timed.wait_ms = TIMEOUT_MS;
    timed.awaits_all = true;
    uint64_t *op = &self->asked[self->n_asked].op;
    self->asked[self->n_asked].id = id;
    if (!self->err) self->err = dkv_world_submit(self->world, self->client, self->via, &timed, op);
    self->n_asked++;
    return true;
}

static dkv_redis_now now(dkv_redis_session *s) {
    const typed_session *self = (typed_session *)s;
    return (dkv_redis_now){dkv_sim_true_ms(dkv_world_now(self->world)), self->feature_level, 1};
}

static const dkv_redis_port port = {.submit = submit, .now = now};

/* There is only one script, and the nodes run it. */
static bool compiles(dkv_slice source, dkv_answers *answers) {
    (void)answers;
    return dkv_slice_eq(source, dkv_slice_of(DKV_TYPED_SCRIPT));
}

static void name_script(dkv_slice source, char name[DKV_REDIS_SCRIPT_NAME_LEN + 1]) {
    snprintf(name, DKV_REDIS_SCRIPT_NAME_LEN + 1, "%040zx", source.len);
}

static const dkv_redis_interpreter interpreter = {dkv_typed_imitate_script, compiles, name_script};

typed_session *dkv_typed_session_new(dkv_world *world, uint32_t client, uint8_t database) {
    typed_session *self = calloc(1, sizeof *self);
    if (!self) return NULL;
    self->redis = (dkv_redis){.port = &port, .interpreter = &interpreter};
    self->world = world;
    self->client = client;
    dkv_redis_session_init(&self->s, &self->redis, NULL);
    self->s.database = database; /* as after SELECT */
    return self;
}

void dkv_typed_session_del(typed_session *self) {
    if (!self) return;
    dkv_redis_session_end(&self->s);
    while (self->n_asked) {
        dkv_redis_reply(&self->s, self->asked[--self->n_asked].id,
                        &(dkv_reply){.err = DKV_ERR_CANCELLED});
    }
    dkv_redis_session_free(&self->s);
    dkv_redis_free(&self->redis);
    dkv_buf_free(&self->in);
    free(self);
}

bool dkv_typed_session_choose(typed_session *self, uint16_t via) {
    const dkv_node *node = dkv_world_node(self->world, via);
    self->via = via;
    if (node) self->feature_level = dkv_node_feature_level(node);
    return self->feature_level >= 2;
}

/* ---- commands ---- */

static int put_command(dkv_buf *out, dkv_args args) {
    int err = dkv_resp_put_number(out, '*', (int64_t)args.n);
    for (size_t i = 0; !err && i < args.n; i++) err = dkv_resp_put_string(out, args.at[i]);
    return err;
}

static int put_words(dkv_buf *out, const char *name, const char *key) {
    dkv_slice at[] = {dkv_slice_of(name), dkv_slice_of(key ? key : "")};
    return put_command(out, (dkv_args){at, key ? 2 : 1});
}

static int put_entries(dkv_buf *out, const typed_client *c) {
    dkv_buf list = {0}, room = {0};
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < c->n; i++) err = dkv_typed_encode(c->key, c->first + i, &list);
    for (dkv_slice left = dkv_buf_slice(&list); !err && left.len;) {
        dkv_args args;
        err = dkv_commands_next(&left, &room, &args);
        if (!err) err = put_command(out, args);
    }
    dkv_buf_free(&list);
    dkv_buf_free(&room);
    return err;
}

static int run(typed_session *self) {
    self->used +=
        dkv_redis_run(&self->s, (dkv_slice){self->in.data + self->used, self->in.len - self->used});
    return self->s.is_broken ? DKV_ERR_NO_MEMORY : self->err;
}

int dkv_typed_session_send(const typed_client *c) {
    typed_session *self = c->session;
    const dkv_typed_op *op = &c->first->op;
    bool is_atomic = op->n > 1 || op->is_watched;
    self->in.len = self->used = self->s.out.len = 0;
    self->has_failed = false;
    self->n_skipped = !op->is_watched + (is_atomic ? 1 + op->n : 0);
    int err = op->is_watched ? DKV_OK : put_words(&self->in, "UNWATCH", NULL);
    if (!err && !op->n) err = put_words(&self->in, "WATCH", c->key->name);
    if (!err && is_atomic) err = put_words(&self->in, "MULTI", NULL);
    if (!err) err = put_entries(&self->in, c);
    if (!err && is_atomic) err = put_words(&self->in, "EXEC", NULL);
    return err ? err : run(self);
}

/* ---- answers ---- */

static dkv_slice take_line(dkv_slice *in) {
    const uint8_t *end = memchr(in->data, '\r', in->len);
    assert(end && "the session has answered each command");
    dkv_slice line = {in->data, (size_t)(end - in->data)};
    *in = (dkv_slice){end + 2, in->len - line.len - 2};
    return line;
}

/* Takes an answer of RESP2 with its items. Its first word tells whether a write is unknown. */
static typed_fate take_answer(const typed_session *self, dkv_slice *in, char *text) {
    typed_fate fate = TYPED_ANSWERED;
    for (int64_t left = 1; left; left--) {
        dkv_slice line = take_line(in);
        dkv_answer answer = {.kind = DKV_ANSWER_STATUS, .bytes = {line.data + 1, line.len - 1}};
        dkv_slice_is_number(answer.bytes, &answer.number);
        switch (line.data[0]) {
        case '*':
            if (answer.number < 0) return TYPED_REFUSED;
            left += answer.number;
            continue;
        case '$':
            if (answer.number < 0) answer.kind = DKV_ANSWER_NIL;
            if (answer.number >= 0) answer.bytes = take_line(in);
            break;
        case '-':
            answer.kind = DKV_ANSWER_ERROR;
            if (self->has_failed && fate == TYPED_ANSWERED) fate = TYPED_REFUSED;
            if (line.len > 8 && memcmp(line.data, "-UNKNOWN", 8) == 0) fate = TYPED_UNKNOWN;
            break;
        default: break;
        }
        dkv_typed_note(text, answer);
    }
    return fate;
}

static void take_replies(typed_session *self) {
    for (unsigned i = self->n_asked; i-- > 0;) {
        const dkv_sim_op *op = dkv_world_op(self->world, self->asked[i].op);
        if (op->answered_ns < 0) continue;
        const dkv_sim_result *result = &op->result;
        uint64_t id = self->asked[i].id;
        self->asked[i] = self->asked[--self->n_asked];
        self->has_failed |= result->err != DKV_OK;
        dkv_redis_reply(&self->s, id,
                        &(dkv_reply){.err = result->err,
                                     .outcome = result->outcome,
                                     .version = result->version,
                                     .answers = result->value,
                                     .has_answers = !result->err,
                                     .watch = result->watch});
    }
}

bool dkv_typed_session_receive(const typed_client *c, int *err) {
    typed_session *self = c->session;
    take_replies(self);
    *err = run(self);
    if (*err || self->used < self->in.len || !dkv_redis_is_idle(&self->s)) return false;
    dkv_slice out = dkv_buf_slice(&self->s.out);
    char skipped[DKV_TYPED_TEXT_MAX] = "";
    for (unsigned i = 0; i < self->n_skipped; i++) take_answer(self, &out, skipped);
    for (typed_entry *e = c->first; e < c->first + c->n; e++) {
        e->fate = take_answer(self, &out, e->op.n ? e->op.answers : skipped);
        e->upto_ns = dkv_world_now(self->world);
    }
    assert(!out.len && "the session has answered each command once");
    return true;
}
