#include "campaign/workloads/connection.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "campaign/workloads/scripts.h"
#include "redis/redis.h"
#include "value/transaction.h"

#define WAIT_MS 5000u /* the world cannot cancel the wait of a lookout, so it ends after this */
#define WORDS_MAX 12u

struct dkv_connection {
    dkv_redis_session s; /* first: a session is cast to this */
    dkv_entry_node *node;
    dkv_connection *next;
    uint32_t client;
    dkv_redis_account account;
    dkv_buf in;
    size_t received, used; /* of `in` */
    size_t taken;          /* of `s.out` */
    unsigned n_due;        /* answers that the client has not taken */
    dkv_answers answer;    /* the latest one that it has taken */
    int64_t alarm_ns;      /* 0: none */
    uint64_t last_op;
    bool must_run;
    bool has_failed; /* a request for the commands in `in` has */
    bool is_closed;
};

/* A request in flight, of a connection or a lookout. */
typedef struct asked {
    uint64_t op;
    dkv_connection *c;
    uint64_t id;
    bool is_pop;
    dkv_redis_lookout *lookout;
} asked;

struct dkv_entry_node {
    dkv_redis redis;
    dkv_allowance allowance; /* all its clients have the same address */
    dkv_world *world;
    int via;
    uint8_t feature_level;
    bool holds_replies;
    int err;
    dkv_connection *connections;
    asked *asked;
    size_t n_asked, cap_asked;
};

static void note(dkv_entry_node *node, int err) {
    if (!node->err) node->err = err;
}

/* ---- the sessions' port ---- */

static void ask(dkv_connection *c, asked new, const dkv_request *request) {
    dkv_entry_node *node = c->node;
    asked *grown = dkv_grow(node->asked, node->n_asked, &node->cap_asked, sizeof *grown);
    if (grown) node->asked = grown;
    note(node, grown ? dkv_world_submit(node->world, c->client, node->via, request, &new.op)
                     : DKV_ERR_NO_MEMORY);
    if (grown) node->asked[node->n_asked++] = new;
    c->last_op = new.op;
}

static int name_first_key(void *user, const dkv_named_key *key) {
    dkv_request *request = user;
    request->key = key->key;
    return 1;
}

/* The checks file a transaction under its `key`. */
static bool submit(dkv_redis_session *s, uint64_t id, const dkv_request *request) {
    dkv_connection *c = (dkv_connection *)s;
    dkv_request whole = *request;
    bool is_pop = dkv_redis_policy_apply(&s->redis->policy, &c->account, c->node->feature_level,
                                         dkv_world_now(c->node->world), &whole);
    if (request->op == DKV_OP_TRANSACTION)
        (void)dkv_transaction_keys(request, name_first_key, &whole);
    ask(c, (asked){.c = c, .id = id, .is_pop = is_pop}, &whole);
    return true;
}

static void look_out(dkv_redis_session *s, dkv_redis_lookout *lookout, const dkv_request *request) {
    dkv_request brief = *request;
    brief.timeout_ms = WAIT_MS;
    ask((dkv_connection *)s, (asked){.lookout = lookout}, &brief);
}

/* Asks only the owner, and lets the world run until that has answered. The world's pages have no
 * types, which is enough for FLUSHALL. */
static void next_page(dkv_redis_session *s, dkv_redis_pages *pages) {
    dkv_entry_node *node = ((dkv_connection *)s)->node;
    uint16_t owner = dkv_ring_replicas(dkv_world_ring(node->world), pages->request.from.token)[0];
    dkv_sim_page page;
    note(node, dkv_world_list_keys(node->world, owner, &pages->request, &page));
    for (size_t i = 0; i < page.n; i++)
        note(node, dkv_redis_pages_add(pages, page.keys[i], DKV_TYPE_STRING));
    pages->err = page.err;
    if (page.err) snprintf(pages->why, sizeof pages->why, "%s", dkv_err_sentence(page.err));
    pages->has_page = !page.err;
    pages->is_last = page.is_last;
    pages->request.from = page.next;
    dkv_sim_page_free(&page);
}

static dkv_redis_now now(dkv_redis_session *s) {
    const dkv_entry_node *node = ((dkv_connection *)s)->node;
    return (dkv_redis_now){dkv_sim_true_ms(dkv_world_now(node->world)), node->feature_level, 1, 1,
                           NULL};
}

static void describe(dkv_redis_session *s, dkv_redis_facts *facts) {
    const dkv_entry_node *node = ((dkv_connection *)s)->node;
    const dkv_node *running =
        node->via < 0 ? NULL : dkv_world_node(node->world, (uint16_t)node->via);
    if (running) facts->cache = dkv_node_cache(running, s->database);
}

static void wake(dkv_redis_session *s) {
    ((dkv_connection *)s)->must_run = true;
}

static void set_alarm(dkv_redis_session *s, uint64_t ms) {
    dkv_connection *c = (dkv_connection *)s;
    c->alarm_ns = ms ? dkv_world_now(c->node->world) + dkv_ns_of_ms(ms) : 0;
}

static int follow(dkv_redis_session *s, const dkv_slice *prefix) {
    const dkv_entry_node *node = ((dkv_connection *)s)->node;
    return dkv_world_follow(node->world, (uint16_t)node->via, prefix);
}

static int64_t clock_ns(dkv_redis_session *s) {
    return dkv_world_now(((dkv_connection *)s)->node->world);
}

static bool is_ending(dkv_redis_session *s) {
    return ((dkv_connection *)s)->is_closed;
}

static const dkv_redis_port port = {.submit = submit,
                                    .now = now,
                                    .next_page = next_page,
                                    .describe = describe,
                                    .wake = wake,
                                    .look_out = look_out,
                                    .follow = follow,
                                    .clock_ns = clock_ns,
                                    .set_alarm = set_alarm,
                                    .is_ending = is_ending};

/* All scripts of campaigns have keys, so the nodes run them. Sessions only remember them. */
static bool compiles(dkv_slice source, dkv_answers *answers) {
    (void)source;
    (void)answers;
    return true;
}

static void name_script(dkv_slice source, char name[DKV_REDIS_SCRIPT_NAME_LEN + 1]) {
    snprintf(name, DKV_REDIS_SCRIPT_NAME_LEN + 1, "%040" PRIx64, dkv_checksum(source, 0));
}

static const dkv_redis_interpreter interpreter = {dkv_scripts_imitate, compiles, name_script};

/* ---- entry nodes ---- */

dkv_entry_node *dkv_entry_node_new(dkv_world *world) {
    dkv_entry_node *node = calloc(1, sizeof *node);
    if (!node) return NULL;
    node->redis = (dkv_redis){
        .port = &port, .interpreter = &interpreter, .has_heavy = dkv_world_has_heavy(world)};
    node->world = world;
    return node;
}

static void pass_on(dkv_entry_node *node, size_t i, const dkv_reply *reply) {
    asked one = node->asked[i];
    node->asked[i] = node->asked[--node->n_asked];
    for (dkv_connection *c = node->connections; reply->err && c; c = c->next) {
        c->has_failed |= one.lookout ? c->s.pop != NULL : c == one.c;
    }
    if (one.lookout) {
        dkv_redis_lookout_reply(&node->redis, one.lookout, reply);
    } else {
        dkv_redis_policy_note_reply(&one.c->account, dkv_world_now(node->world), one.is_pop, reply);
        dkv_redis_reply(&one.c->s, one.id, reply);
        one.c->must_run = true;
    }
}

static void connection_del(dkv_connection **link) {
    dkv_connection *c = *link;
    *link = c->next;
    dkv_redis_session_free(&c->s);
    dkv_buf_free(&c->in);
    dkv_buf_free(&c->answer.encoded);
    free(c);
}

void dkv_entry_node_del(dkv_entry_node *node) {
    if (!node) return;
    for (dkv_connection *c = node->connections; c; c = c->next) dkv_redis_session_end(&c->s);
    while (node->n_asked) pass_on(node, 0, &(dkv_reply){.err = DKV_ERR_CANCELLED});
    while (node->connections) connection_del(&node->connections);
    dkv_redis_free(&node->redis);
    free(node->asked);
    free(node);
}

bool dkv_entry_node_choose(dkv_entry_node *node, uint16_t via) {
    const dkv_node *running = dkv_world_node(node->world, via);
    node->via = via;
    if (running) node->feature_level = dkv_node_feature_level(running);
    return node->feature_level >= 2;
}

dkv_redis_policy *dkv_entry_node_policy(dkv_entry_node *node) {
    return &node->redis.policy;
}

void dkv_entry_node_hold_replies(dkv_entry_node *node, bool holds) {
    node->holds_replies = holds;
}

static dkv_reply reply_of(const dkv_sim_op *op) {
    const dkv_sim_result *result = &op->result;
    dkv_reply reply = {.err = result->err,
                       .outcome = result->outcome,
                       .version = result->version,
                       .answers = result->value,
                       .has_answers = !result->err && dkv_op_has_answers(op->request.op),
                       .watch = result->watch,
                       .ttl_ms = result->ttl_ms,
                       .tells_end = result->tells_end,
                       .hands_over = result->hands_over,
                       .type = result->type,
                       .reason = result->reason,
                       .has_changed = result->has_changed,
                       .detail = dkv_slice_of(result->err ? result->detail : "")};
    if (result->has_changed) reply.seen = result->seen;
    return reply;
}

static void run(dkv_connection *c) {
    size_t unread = c->in.len - c->received, portion = dkv_redis_portion_bytes(&c->s);
    if (c->received == c->used || c->s.waits == DKV_REDIS_AWAITS_BYTES)
        c->received += unread < portion ? unread : portion;
    dkv_slice in = {c->used ? c->in.data + c->used : c->in.data, c->received - c->used};
    c->must_run = false;
    c->used += dkv_redis_run(&c->s, in);
    c->must_run |= c->received < c->in.len && c->s.waits == DKV_REDIS_AWAITS_BYTES;
    if (c->s.is_broken) note(c->node, DKV_ERR_NO_MEMORY);
}

int dkv_entry_node_step(dkv_entry_node *node) {
    dkv_redis_tracking_tick(&node->redis, dkv_world_now(node->world));
    for (size_t i = node->n_asked; !node->err && i-- > 0;) {
        const dkv_sim_op *op = dkv_world_op(node->world, node->asked[i].op);
        if (op->answered_ns < 0 || node->holds_replies) continue;
        dkv_reply reply = reply_of(op);
        pass_on(node, i, &reply);
    }
    for (dkv_connection **link = &node->connections, *c; !node->err && (c = *link);) {
        if (c->alarm_ns && c->alarm_ns <= dkv_world_now(node->world)) {
            c->alarm_ns = 0;
            c->must_run = true;
            dkv_redis_alarm(&c->s);
        }
        if (c->must_run) run(c);
        if (c->is_closed && dkv_redis_is_idle(&c->s)) {
            connection_del(link);
        } else {
            link = &c->next;
        }
    }
    return node->err;
}

bool dkv_entry_node_is_quiet(const dkv_entry_node *node) {
    for (size_t i = 0; i < node->n_asked; i++) {
        if (!node->asked[i].lookout) return false;
    }
    return true;
}

/* ---- connections ---- */

dkv_connection *dkv_connection_open(dkv_entry_node *node, uint32_t client, uint8_t database) {
    dkv_connection *c = malloc(sizeof *c);
    if (!c) return NULL;
    *c = (dkv_connection){.node = node, .next = node->connections, .client = client};
    c->account.allowance = &node->allowance;
    node->connections = c;
    dkv_redis_session_init(&c->s, &node->redis, NULL);
    c->s.database = database; /* as after SELECT */
    return c;
}

dkv_redis_session *dkv_connection_session(dkv_connection *c) {
    return &c->s;
}

void dkv_connection_close(dkv_connection *c) {
    c->is_closed = c->must_run = true;
}

void dkv_connection_send_args(dkv_connection *c, dkv_args args) {
    if (!c->n_due++) {
        c->in.len = c->received = c->used = c->s.out.len = c->taken = 0;
        c->has_failed = false;
    }
    note(c->node, dkv_resp_put_number(&c->in, '*', (int64_t)args.n));
    for (size_t i = 0; i < args.n; i++) note(c->node, dkv_resp_put_string(&c->in, args.at[i]));
    c->must_run = true;
}

void dkv_connection_send_words(dkv_connection *c, const char *const *words) {
    dkv_slice at[WORDS_MAX];
    size_t n = 0;
    for (; words[n]; n++) {
        assert(n < WORDS_MAX);
        at[n] = dkv_slice_of(words[n]);
    }
    dkv_connection_send_args(c, (dkv_args){at, n});
}

void dkv_connection_load(dkv_connection *c, dkv_slice source, char *name) {
    dkv_slice at[] = {dkv_slice_of("SCRIPT"), dkv_slice_of("LOAD"), source};
    dkv_connection_send_args(c, (dkv_args){at, 3});
    name_script(source, name);
}

unsigned dkv_connection_answers(const dkv_connection *c) {
    return !c->node->err && c->used == c->in.len && dkv_redis_is_idle(&c->s) ? c->n_due : 0;
}

static dkv_slice take_line(dkv_connection *c) {
    const uint8_t *start = c->s.out.data + c->taken;
    const uint8_t *end = memchr(start, '\r', c->s.out.len - c->taken);
    assert(end && "the session has answered each command");
    c->taken += (size_t)(end - start) + 2;
    return (dkv_slice){start, (size_t)(end - start)};
}

/* Takes an answer of RESP2 without its items. */
static dkv_answer take_one(dkv_connection *c) {
    dkv_slice line = take_line(c), rest = {line.data + 1, line.len - 1};
    int64_t number = 0;
    dkv_slice_is_number(rest, &number);
    switch (line.data[0]) {
    case '*':
        if (number < 0) return (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY};
        return (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = (uint32_t)number};
    case '$':
        if (number < 0) return (dkv_answer){.kind = DKV_ANSWER_NIL};
        rest = (dkv_slice){c->s.out.data + c->taken, (size_t)number};
        c->taken += rest.len + 2;
        assert(c->taken <= c->s.out.len);
        return (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = rest};
    case ':': return (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = number};
    case '-': return (dkv_answer){.kind = DKV_ANSWER_ERROR, .bytes = rest};
    default: return (dkv_answer){.kind = DKV_ANSWER_STATUS, .bytes = rest};
    }
}

static bool has_code(dkv_answer answer, const char *code) {
    size_t len = strlen(code);
    return answer.kind == DKV_ANSWER_ERROR && answer.bytes.len > len &&
           memcmp(answer.bytes.data, code, len) == 0;
}

dkv_fate dkv_connection_take(dkv_connection *c, dkv_slice *list) {
    bool is_refused = false, is_unknown = false;
    c->answer.encoded.len = 0;
    for (uint32_t left = 1; left; left--) {
        dkv_answer one = take_one(c);
        /* A command with WRONGTYPE has run, perhaps after its first request was too large. */
        bool is_error = one.kind == DKV_ANSWER_ERROR && !has_code(one, "WRONGTYPE");
        left += one.n;
        is_refused |= c->has_failed && (is_error || one.kind == DKV_ANSWER_NIL_ARRAY);
        is_unknown |= has_code(one, "UNKNOWN");
        dkv_answers_add(&c->answer, one);
    }
    c->n_due--;
    assert((c->n_due || c->taken == c->s.out.len) && "the session has answered each command once");
    if (c->answer.lacks_memory) note(c->node, DKV_ERR_NO_MEMORY);
    *list = dkv_buf_slice(&c->answer.encoded);
    return is_unknown ? DKV_FATE_UNKNOWN : is_refused ? DKV_FATE_REFUSED : DKV_FATE_ANSWERED;
}

bool dkv_connection_is_writing(const dkv_connection *c) {
    const dkv_entry_node *node = c->node;
    for (const asked *one = node->asked; one < node->asked + node->n_asked; one++) {
        if (one->c == c && dkv_op_writes(dkv_world_op(node->world, one->op)->request.op))
            return true;
    }
    return false;
}

uint64_t dkv_connection_last_op(const dkv_connection *c) {
    return c->last_op;
}
