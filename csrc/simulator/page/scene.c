#include "page/scene.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/map.h"
#include "coordinator/edit/steps.h"
#include "ring/map_change.h"
#include "ring/teams.h"

#define FIRST_CLIENT 1000u  /* clients are numbered from here */
#define VALUE_MAX 240u      /* bytes: more than the page can write */
#define FLIGHTS_MAX 4000u   /* kept until the next call */
#define NOTICES_MAX 100000u /* bytes */
#define REQUESTS_MAX 4096u  /* whose replies are still to come */
#define SETTLED_US 1000000  /* after its last write, all replicas of a key should be identical */
#define YOU 0u              /* the client whose answers are described */
#define SELECTED 1u         /* flags, see scene.h */
#define BLOCKED 2u

typedef struct flight {
    uint16_t from, to;
    uint8_t kind, flags;
    uint32_t count;
    int64_t left_us, arrives_us;
} flight;

typedef struct flights {
    flight *all;
    size_t n, cap;
} flights;

typedef struct key_state {
    uint32_t writing; /* writes that have not ended */
    int64_t written_us;
} key_state;

typedef struct node_state {
    uint32_t keys, held, behind; /* see scene.h */
    uint32_t fatals;             /* when it started last */
    bool is_member;
} node_state;

struct dkv_scene {
    dkv_world *world;
    dkv_sim_observer former;
    int64_t start_ns;
    uint16_t n_nodes;
    uint64_t epoch;  /* of the cluster map that the rings belong to */
    dkv_ring *ring;  /* on which keys are read */
    dkv_ring *other; /* while keys move: that of the former or the next replicas; otherwise NULL */
    bool is_filling; /* `other` is that of the next replicas */
    uint32_t moving, moved; /* copies of keys that new replicas get, and those that are there */
    bool failed;            /* there was no memory for the text */
    dkv_buf text;           /* for the caller */
    dkv_buf notices;        /* without the brackets */
    dkv_buf answer;
    flights left;     /* for the caller */
    flights sent;     /* in this step: they leave at its end */
    flights waiting;  /* at a cut path */
    dkv_map keys;     /* token -> key_state */
    dkv_map requests; /* see request_of -> a flight's kind and flags */
    char *key;        /* the selected one */
    uint64_t key_token;
    uint32_t differing, writing;
    node_state *nodes;
    uint64_t reads, writes, failed_reads, failed_writes;
    int64_t read_us, write_us;
};

/* ---- JSON ---- */

static void say(dkv_scene *s, dkv_buf *buf, const char *format, ...) {
    char text[256];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (dkv_buf_append(buf, dkv_slice_of(text))) s->failed = true;
}

static void say_string(dkv_scene *s, dkv_buf *buf, dkv_slice text) {
    say(s, buf, "\"");
    size_t from = 0;
    for (size_t i = 0; i <= text.len; i++) {
        if (i < text.len && text.data[i] >= ' ' && text.data[i] != '"' && text.data[i] != '\\') {
            continue;
        }
        if (i > from && dkv_buf_append(buf, (dkv_slice){text.data + from, i - from})) {
            s->failed = true;
        }
        if (i < text.len) say(s, buf, "\\u%04x", text.data[i]);
        from = i + 1;
    }
    say(s, buf, "\"");
}

/* The beginning of a value, or only its length if it is not text. */
static void say_value(dkv_scene *s, dkv_buf *buf, dkv_slice value) {
    size_t len = value.len < VALUE_MAX ? value.len : VALUE_MAX;
    for (size_t i = 0; i < len; i++) {
        if (value.data[i] >= ' ') continue;
        say(s, buf, "\"%zu bytes\"", value.len);
        return;
    }
    say_string(s, buf, (dkv_slice){value.data, len});
}

static const char *finish(dkv_scene *s) {
    if (dkv_buf_append(&s->text, (dkv_slice){(const uint8_t *)"", 1})) s->failed = true;
    bool failed = s->failed;
    s->failed = false;
    return failed ? NULL : (const char *)s->text.data;
}

static const char *bool_name(bool value) {
    return value ? "true" : "false";
}

/* ---- keys ---- */

static int64_t us_of(const dkv_scene *s, int64_t ns) {
    return (ns - s->start_ns) / 1000;
}

static int64_t now_us(const dkv_scene *s) {
    return us_of(s, dkv_world_now(s->world));
}

static key_state *state_of(dkv_scene *s, uint64_t token) {
    key_state *state = dkv_map_get(&s->keys, token);
    if (state) return state;
    state = calloc(1, sizeof *state);
    if (state) state->written_us = INT64_MIN / 2;
    if (state && !dkv_map_set(&s->keys, token, state)) return state;
    free(state);
    return NULL;
}

/* Whether the replicas of a key have had the time to become identical. */
static bool is_settled(const dkv_scene *s, uint64_t token) {
    const key_state *state = dkv_map_get(&s->keys, token);
    return !state || (!state->writing && now_us(s) - state->written_us > SETTLED_US);
}

/* ---- messages ---- */

static void add(flights *list, flight one) {
    if (list->n == FLIGHTS_MAX) return;
    flight *all = dkv_grow(list->all, list->n, &list->cap, sizeof *all);
    if (!all) return; /* it is missing in the picture */
    list->all = all;
    all[list->n++] = one;
}

/* Identifies the request to which a message belongs. */
static uint64_t request_of(uint16_t requester, const dkv_message *message) {
    return ((uint64_t)requester << 48 | (message->id & 0xffffffffffffu)) + 1;
}

static flight describe_request(const dkv_scene *s, const dkv_message *m) {
    dkv_slice key = {0};
    flight f = {.kind = DKV_SCENE_COPY};
    switch (m->kind) {
    case DKV_MSG_APPLY:
        key = m->apply.key;
        if (is_settled(s, dkv_hash_key(0, key).token)) f.kind = DKV_SCENE_HEAL;
        break;
    case DKV_MSG_FETCH:
        key = m->fetch.key;
        if (!key.len) { /* only repairs ask by hash */
            f.kind = DKV_SCENE_HEAL;
            if (m->fetch.hash.token == s->key_token) f.flags = SELECTED;
        }
        break;
    case DKV_MSG_FORWARD: key = m->forward.key; break;
    case DKV_MSG_BUNDLE:
    case DKV_MSG_PAGES: break;
    case DKV_MSG_FETCH_PAGES:
    case DKV_MSG_SUMS:
    case DKV_MSG_LIST: f.kind = DKV_SCENE_HEAL; break;
    case DKV_MSG_HELLO:
    case DKV_MSG_HELLO_REPLY:
    case DKV_MSG_PING:
    case DKV_MSG_PONG:
    case DKV_MSG_CANCEL:
    case DKV_MSG_MAP:
    case DKV_MSG_VOTE:
    case DKV_MSG_VOTE_REPLY:
    case DKV_MSG_PAGES_REPLY: f.kind = DKV_SCENE_PING; break;
    default: f.kind = DKV_SCENE_HIDDEN; break;
    }
    if (key.len && dkv_slice_eq(key, dkv_slice_of(s->key))) f.flags = SELECTED;
    return f;
}

static bool is_reply(dkv_message_kind kind) {
    return kind == DKV_MSG_APPLY_REPLY || kind == DKV_MSG_FETCH_REPLY ||
           kind == DKV_MSG_FORWARD_REPLY || kind == DKV_MSG_SUMS_REPLY ||
           kind == DKV_MSG_LIST_REPLY;
}

static void on_message(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    dkv_scene *s = user;
    if (s->former.message) s->former.message(s->former.user, from, to, message);
    flight f;
    if (is_reply(message->kind)) {
        uintptr_t asked = (uintptr_t)dkv_map_remove(&s->requests, request_of(to, message));
        f = (flight){.kind = asked >> 8 == DKV_SCENE_HEAL ? DKV_SCENE_HEAL : DKV_SCENE_CONFIRM,
                     .flags = asked & SELECTED};
    } else {
        f = describe_request(s, message);
        if (s->requests.len == REQUESTS_MAX) dkv_map_free(&s->requests);
        bool remarkable = f.kind == DKV_SCENE_HEAL || f.flags;
        if (remarkable) {
            dkv_map_set(&s->requests, request_of(from, message),
                        (void *)(uintptr_t)((unsigned)f.kind << 8 | f.flags));
        }
    }
    for (size_t i = 0; i < s->sent.n; i++) {
        flight *same = &s->sent.all[i];
        if (same->from != from || same->to != to || same->kind != f.kind ||
            same->flags != f.flags) {
            continue;
        }
        same->count++;
        return;
    }
    f.from = from;
    f.to = to;
    f.count = 1;
    add(&s->sent, f);
}

/* Moves the messages from one node to another out of a list. `only_first`: no more than one. */
static bool move(dkv_scene *s, flights *list, const flight *like, bool only_first) {
    bool found = false;
    size_t kept = 0;
    for (size_t i = 0; i < list->n; i++) {
        flight f = list->all[i];
        if (f.from != like->from || f.to != like->to || (found && only_first)) {
            list->all[kept++] = f;
            continue;
        }
        found = true;
        f.left_us = like->left_us;
        f.arrives_us = like->arrives_us;
        f.flags = (uint8_t)((f.flags & SELECTED) | like->flags);
        add(&s->left, f);
        if (like->flags & BLOCKED && list != &s->waiting) add(&s->waiting, f);
    }
    list->n = kept;
    return found;
}

static void on_departure(void *user, uint16_t from, uint16_t to, int64_t arrives_ns, bool blocked) {
    dkv_scene *s = user;
    flight like = {.from = from,
                   .to = to,
                   .flags = blocked ? BLOCKED : 0,
                   .left_us = now_us(s),
                   .arrives_us = us_of(s, arrives_ns)};
    if (!move(s, &s->sent, &like, false)) move(s, &s->waiting, &like, true);
}

/* ---- clients ---- */

static void add_client_flight(dkv_scene *s, uint64_t number, int64_t arrives_ns, bool is_answer) {
    const dkv_sim_attempt *attempt = dkv_world_attempt(s->world, number);
    const dkv_sim_op *op = dkv_world_op(s->world, attempt->op);
    uint16_t client = (uint16_t)(FIRST_CLIENT + op->client);
    int err = attempt->result.err;
    bool failed = !attempt->replies || (err && err != DKV_ERR_NOT_FOUND);
    add(&s->left,
        (flight){.from = is_answer ? attempt->node : client,
                 .to = is_answer ? client : attempt->node,
                 .kind = !is_answer ? DKV_SCENE_ASK
                         : failed   ? DKV_SCENE_FAILURE
                                    : DKV_SCENE_ANSWER,
                 .flags = dkv_slice_eq(op->request.key, dkv_slice_of(s->key)) ? SELECTED : 0,
                 .count = 1,
                 .left_us = now_us(s),
                 .arrives_us = us_of(s, arrives_ns)});
}

static void on_asked(void *user, uint64_t number, int64_t arrives_ns) {
    dkv_scene *s = user;
    add_client_flight(s, number, arrives_ns, false);
    const dkv_sim_attempt *attempt = dkv_world_attempt(s->world, number);
    const dkv_sim_op *op = dkv_world_op(s->world, attempt->op);
    const dkv_request *request = &op->request;
    if (op->client == YOU) s->answer.len = 0;
    if (attempt->previous || !dkv_op_writes(request->op)) return;
    key_state *state = state_of(s, dkv_request_hash(request).token);
    if (state) state->writing++;
}

static void on_answered(void *user, uint64_t number, int64_t arrives_ns) {
    add_client_flight(user, number, arrives_ns, true);
}

static void add_notice(dkv_scene *s, int node, const char *text, bool fatal) {
    if (s->notices.len > NOTICES_MAX) return;
    say(s, &s->notices, "%s{\"us\":%" PRId64 ",\"node\":", s->notices.len ? "," : "", now_us(s));
    say(s, &s->notices, node < 0 ? "null" : "%d", node);
    say(s, &s->notices, ",\"fatal\":%s,\"text\":", bool_name(fatal));
    say_string(s, &s->notices, dkv_slice_of(text));
    say(s, &s->notices, "}");
}

static void on_notice(void *user, uint16_t node, const char *text, bool fatal) {
    add_notice(user, node, text, fatal);
}

static void say_answer(dkv_scene *s, const dkv_sim_op *op) {
    static const char *const levels[] = {"default", "one", "quorum", "all"};
    const dkv_sim_result *result = &op->result;
    dkv_buf *out = &s->answer;
    out->len = 0;
    say(s, out, "{\"op\":\"%s\",\"level\":\"%s\",\"err\":\"%s\",\"outcome\":%d,\"us\":%" PRId64,
        dkv_ops[op->request.op].name, levels[op->request.level],
        result->err ? dkv_err_name(result->err) : "", (int)result->outcome,
        (op->answered_ns - op->invoked_ns) / 1000);
    say(s, out, ",\"key\":");
    say_string(s, out, op->request.key);
    say(s, out, ",\"value\":");
    say_value(s, out, op->request.op == DKV_OP_GET ? result->value : op->request.value);
    say(s, out, ",\"detail\":");
    say_string(s, out, dkv_slice_of(result->detail ? result->detail : ""));
    say(s, out, ",\"nodes\":[");
    for (unsigned i = 0; i < result->holding.n; i++) {
        say(s, out, "%s%u", i ? "," : "", result->holding.nodes[i]);
    }
    say(s, out, "]}");
}

static void on_finished(void *user, uint64_t number) {
    dkv_scene *s = user;
    const dkv_sim_op *op = dkv_world_op(s->world, number);
    int64_t us = (op->answered_ns - op->invoked_ns) / 1000;
    int err = op->result.err;
    bool failed = err && err != DKV_ERR_NOT_FOUND;
    if (op->request.op == DKV_OP_WAIT) return; /* of a campaign; it is not a slow read */
    if (!dkv_op_writes(op->request.op)) {
        s->reads++;
        s->failed_reads += failed;
        if (!failed) s->read_us += us;
    } else {
        s->writes++;
        s->failed_writes += failed;
        if (!failed) s->write_us += us;
        key_state *state = state_of(s, dkv_request_hash(&op->request).token);
        if (state && state->writing) state->writing--;
        if (state) state->written_us = now_us(s);
    }
    if (op->client == YOU) {
        say_answer(s, op);
    } else if (failed) {
        add_notice(s, -1, op->result.detail ? op->result.detail : dkv_err_sentence(err), false);
    }
}

/* ---- the cluster map ---- */

/* The members in `map` with whom keys are read, and during a change the other ones. */
static int make_rings(dkv_scene *s, const dkv_cluster_map *map) {
    const dkv_cluster_map *reads = dkv_map_for_reads(map);
    dkv_ring_del(s->ring);
    dkv_ring_del(s->other);
    s->ring = s->other = NULL;
    s->epoch = map->epoch;
    s->is_filling = reads != map;
    int err = dkv_ring_new(reads, &s->ring);
    if (err || !map->former) return err;
    return dkv_ring_new(s->is_filling ? map : map->former, &s->other);
}

/* Adapts to machines that were added and to a new cluster map. */
static int follow(dkv_scene *s) {
    const dkv_cluster_map *map = dkv_world_map(s->world);
    uint16_t n = dkv_world_machines(s->world)->n_numbers;
    if (n > s->n_nodes) {
        node_state *nodes = realloc(s->nodes, n * sizeof *nodes);
        if (!nodes) return DKV_ERR_NO_MEMORY;
        memset(&nodes[s->n_nodes], 0, (n - s->n_nodes) * sizeof *nodes);
        s->nodes = nodes;
        s->n_nodes = n;
    }
    return s->ring && s->epoch == map->epoch ? DKV_OK : make_rings(s, map);
}

/* ---- the nodes ---- */

static const dkv_sim_held *find_held(const dkv_sim_held *held, size_t n, uint16_t node) {
    for (size_t i = 0; i < n; i++) {
        if (held[i].node == node) return &held[i];
    }
    return NULL;
}

static bool is_in(const dkv_ring *ring, uint64_t token, uint16_t node) {
    const uint16_t *list = dkv_ring_replicas(ring, token);
    for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
        if (list[i] == node) return true;
    }
    return false;
}

/* Counts the copies of a key that new replicas get. */
static void count_moving(dkv_scene *s, const dkv_sim_held *held, size_t n, dkv_version newest) {
    const dkv_ring *from = s->is_filling ? s->ring : s->other;
    const dkv_ring *to = s->is_filling ? s->other : s->ring;
    uint64_t token = held->hash.token;
    const uint16_t *list = dkv_ring_replicas(to, token);
    for (unsigned i = 0; i < dkv_ring_replication(to); i++) {
        if (is_in(from, token, list[i])) continue;
        const dkv_sim_held *own = find_held(held, n, list[i]);
        s->moving++;
        s->moved += own && (!is_settled(s, token) || !dkv_version_cmp(own->entry.version, newest));
    }
}

static void on_key(void *user, const dkv_sim_held *held, size_t n) {
    dkv_scene *s = user;
    uint64_t token = held->hash.token;
    const dkv_sim_held *newest = held;
    for (size_t i = 0; i < n; i++) {
        s->nodes[held[i].node].held += held[i].entry.kind != DKV_KIND_TOMBSTONE;
        if (dkv_version_cmp(held[i].entry.version, newest->entry.version) > 0) newest = &held[i];
    }
    const uint16_t *list = dkv_ring_replicas(s->ring, token);
    bool differs = false, settled = is_settled(s, token);
    for (unsigned i = 0; i < dkv_ring_replication(s->ring); i++) {
        const dkv_sim_held *own = find_held(held, n, list[i]);
        bool is_old = !own || dkv_version_cmp(own->entry.version, newest->entry.version) != 0;
        s->nodes[list[i]].keys += newest->entry.kind != DKV_KIND_TOMBSTONE;
        s->nodes[list[i]].behind += is_old && settled;
        differs |= is_old;
    }
    s->differing += differs && settled;
    s->writing += differs && !settled;
    if (s->other) count_moving(s, held, n, newest->entry.version);
}

static int compare(dkv_scene *s) {
    s->differing = s->writing = s->moving = s->moved = 0;
    for (uint16_t i = 0; i < s->n_nodes; i++) {
        s->nodes[i].keys = s->nodes[i].held = s->nodes[i].behind = 0;
        s->nodes[i].is_member = dkv_world_is_member(s->world, i);
    }
    return dkv_world_each_key(s->world, on_key, s);
}

static const char *state_name(const dkv_scene *s, uint16_t node) {
    if (!s->nodes[node].is_member) {
        return dkv_world_is_new(s->world, node) ? "new" : "out";
    }
    if (!dkv_world_node(s->world, node)) return "ended";
    return dkv_world_is_paused(s->world, node) ? "paused" : "running";
}

static void say_node(dkv_scene *s, uint16_t i) {
    dkv_buf *out = &s->text;
    const dkv_node *node = dkv_world_node(s->world, i);
    dkv_node_status status = {0};
    node_state *state = &s->nodes[i];
    if (node) {
        dkv_node_status_get(node, &status);
        state->fatals = dkv_world_fatals(s->world, i);
    }
    dkv_sim_condition condition = dkv_world_condition(s->world, i);
    say(s, out, "%s{\"state\":\"%s\",\"fatal\":%s,\"in_sync\":%s,\"clock_off\":%s", i ? "," : "",
        state_name(s, i), bool_name(dkv_world_fatals(s->world, i) > state->fatals),
        bool_name(status.in_sync), bool_name(status.clock_off));
    say(s, out,
        ",\"clock_ms\":%" PRId64
        ",\"disk\":\"%s\",\"full\":%s,\"keys\":%u,\"held\":%u"
        ",\"behind\":%u",
        condition.clock_ms,
        condition.disk_full   ? "full"
        : condition.disk_slow ? "slow"
                              : "ok",
        bool_name(status.store.full), state->keys, state->held, state->behind);
    say(s, out, ",\"dead\":[");
    bool first = true;
    for (uint16_t peer = 0; node && peer < dkv_node_map(node)->n_numbers; peer++) {
        if (!dkv_node_map(node)->members[peer].id || dkv_node_reach(node, peer) != DKV_REACH_DOWN)
            continue;
        say(s, out, "%s%u", first ? "" : ",", peer);
        first = false;
    }
    say(s, out, "]}");
}

static void say_cuts(dkv_scene *s) {
    say(s, &s->text, "],\"cuts\":[");
    bool first = true;
    for (uint16_t a = 0; a < s->n_nodes; a++) {
        for (uint16_t b = (uint16_t)(a + 1); b < s->n_nodes; b++) {
            bool are_here = s->nodes[a].is_member && s->nodes[b].is_member;
            if (!are_here || !dkv_world_is_cut(s->world, a, b)) continue;
            say(s, &s->text, "%s[%u,%u]", first ? "" : ",", a, b);
            first = false;
        }
    }
}

/* ---- the selected key ---- */

typedef struct held_value {
    dkv_version version;
    bool has_value, is_locked;
    dkv_buf value;
} held_value;

static void on_held(void *user, size_t key, int err, const dkv_record *record) {
    (void)key;
    held_value *held = user;
    if (err) return;
    held->version = record->version;
    dkv_record shown = *record;
    held->is_locked = dkv_record_unwrap_lock(&shown);
    held->has_value = shown.kind != DKV_KIND_TOMBSTONE;
    if (held->has_value && dkv_buf_append(&held->value, shown.value)) held->has_value = false;
}

static void say_key(dkv_scene *s) {
    held_value held[DKV_REPLICATION_MAX] = {0};
    const dkv_ring *ring = s->ring;
    const uint16_t *nodes = dkv_ring_replicas(ring, s->key_token);
    unsigned n = dkv_ring_replication(ring);
    dkv_version newest = {0};
    for (unsigned i = 0; i < n; i++) {
        /* A store that cannot be opened counts as empty. */
        dkv_world_look(s->world, nodes[i], dkv_hash_key(0, dkv_slice_of(s->key)), on_held,
                       &held[i]);
        if (dkv_version_cmp(held[i].version, newest) > 0) newest = held[i].version;
    }
    dkv_buf *out = &s->text;
    say(s, out, ",\"key\":{\"name\":");
    say_string(s, out, dkv_slice_of(s->key));
    say(s, out, ",\"position\":%.6f,\"settled\":%s,\"replicas\":[",
        (double)s->key_token / 18446744073709551616.0, bool_name(is_settled(s, s->key_token)));
    for (unsigned i = 0; i < n; i++) {
        say(s, out, "%s{\"node\":%u,\"newest\":%s,\"locked\":%s,\"value\":", i ? "," : "", nodes[i],
            bool_name(dkv_version_cmp(held[i].version, newest) == 0), bool_name(held[i].is_locked));
        if (held[i].has_value) {
            say_value(s, out, dkv_buf_slice(&held[i].value));
        } else {
            say(s, out, "null");
        }
        say(s, out, "}");
        dkv_buf_free(&held[i].value);
    }
    say(s, out, "]}");
}

/* ---- the functions of the header ---- */

/* The next four only keep the former observer informed, which may be a campaign. A scene must have
 * no `taken`, because that callback would outlive it. */
static uint32_t pass_publication(void *user, uint16_t node, const dkv_publication *publication) {
    const dkv_sim_observer *to = &((dkv_scene *)user)->former;
    return to->deliver ? to->deliver(to->user, node, publication) : 0;
}

static void pass_miss(void *user, uint16_t node) {
    const dkv_sim_observer *to = &((dkv_scene *)user)->former;
    if (to->miss) to->miss(to->user, node);
}

static bool has_subscribers(void *user, uint16_t node) {
    const dkv_sim_observer *to = &((dkv_scene *)user)->former;
    return to->has_subscribers && to->has_subscribers(to->user, node);
}

static void pass_reply(void *user, uint32_t id, const dkv_reply *reply) {
    const dkv_sim_observer *to = &((dkv_scene *)user)->former;
    if (to->broadcast_ended) to->broadcast_ended(to->user, id, reply);
}

int dkv_scene_new(dkv_world *world, int64_t start_ns, dkv_scene **out) {
    dkv_scene *s = calloc(1, sizeof *s);
    if (!s) return DKV_ERR_NO_MEMORY;
    s->world = world;
    s->start_ns = start_ns;
    if (follow(s) || dkv_scene_select(s, "visits")) {
        dkv_scene_del(s);
        return DKV_ERR_NO_MEMORY;
    }
    const dkv_sim_observer observer = {.user = s,
                                       .message = on_message,
                                       .departed = on_departure,
                                       .asked = on_asked,
                                       .answered = on_answered,
                                       .finished = on_finished,
                                       .noticed = on_notice,
                                       .deliver = pass_publication,
                                       .miss = pass_miss,
                                       .has_subscribers = has_subscribers,
                                       .broadcast_ended = pass_reply};
    s->former = dkv_world_observe(s->world, &observer);
    *out = s;
    return DKV_OK;
}

void dkv_scene_del(dkv_scene *s) {
    if (!s) return;
    dkv_world_observe(s->world, &s->former);
    for (size_t i = 0; i < s->keys.cap; i++) free(s->keys.slots[i].value);
    dkv_map_free(&s->keys);
    dkv_map_free(&s->requests);
    dkv_buf_free(&s->text);
    dkv_buf_free(&s->notices);
    dkv_buf_free(&s->answer);
    free(s->left.all);
    free(s->sent.all);
    free(s->waiting.all);
    dkv_ring_del(s->ring);
    dkv_ring_del(s->other);
    free(s->nodes);
    free(s->key);
    free(s);
}

int dkv_scene_select(dkv_scene *s, const char *key) {
    char *copy = strdup(key);
    if (!copy) return DKV_ERR_NO_MEMORY;
    free(s->key);
    s->key = copy;
    s->key_token = dkv_hash_key(0, dkv_slice_of(key)).token;
    return DKV_OK;
}

static void say_shares(dkv_scene *s, double *shares) {
    const dkv_ring *ring = s->ring;
    uint32_t n = dkv_ring_intervals(ring);
    for (uint32_t i = 0; i < n; i++) {
        uint64_t len = dkv_ring_end(ring, i) - dkv_ring_end(ring, i ? i - 1 : n - 1);
        shares[*dkv_ring_list(ring, i)] += (double)len / 18446744073709551616.0;
    }
    for (uint16_t i = 0; i < s->n_nodes; i++) {
        say(s, &s->text, "%s%.5f", i ? "," : "", shares[i]);
    }
}

static void say_owners(dkv_scene *s, const dkv_ring *ring, uint32_t parts) {
    for (uint32_t i = 0; i < parts; i++) {
        uint64_t middle = UINT64_MAX / parts * i + UINT64_MAX / parts / 2;
        say(s, &s->text, "%s%u", i ? "," : "[", *dkv_ring_replicas(ring, middle));
    }
    say(s, &s->text, "]");
}

static void say_teams(dkv_scene *s) {
    const dkv_cluster_map *map = dkv_world_map(s->world);
    const char *opening = "[";
    say(s, &s->text, ",\"teams\":[");
    for (int team = 0; team < (int)DKV_MEMBERS_MAX; team++) {
        unsigned n = 0;
        DKV_EACH_MEMBER(m, map) {
            if (map->members[m].leaves || dkv_member_team(&map->members[m]) != team) continue;
            say(s, &s->text, "%s%u", n++ ? "," : opening, m);
        }
        if (n == 0) continue;
        say(s, &s->text, "]");
        opening = ",[";
    }
    say(s, &s->text, "]");
}

const char *dkv_scene_ring(dkv_scene *s, uint32_t parts) {
    if (follow(s)) return NULL;
    const dkv_cluster_map *machines = dkv_world_machines(s->world);
    double *shares = calloc(s->n_nodes, sizeof *shares);
    if (!shares) return NULL;
    dkv_buf *out = &s->text;
    out->len = 0;
    say(s, out, "{\"epoch\":%" PRIu64 ",\"copies\":%u,\"nodes\":[", s->epoch,
        dkv_ring_replication(s->ring));
    for (uint16_t i = 0; i < s->n_nodes; i++) {
        say(s, out, "%s\"%s\"", i ? "," : "", machines->members[i].id);
    }
    say(s, out, "],\"shares\":[");
    say_shares(s, shares);
    free(shares);
    say(s, out, "],\"owners\":");
    say_owners(s, s->ring, parts);
    say(s, out, ",\"aim\":");
    if (s->is_filling) {
        say_owners(s, s->other, parts);
    } else {
        say(s, out, "null");
    }
    say_teams(s);
    say(s, out, "}");
    return finish(s);
}

static bool is_added(const dkv_cluster_map *map, uint16_t member) {
    const dkv_cluster_map *former = map->former;
    return member >= former->n_numbers || !former->members[member].id;
}

static void say_change(dkv_scene *s) {
    const dkv_cluster_map *map = dkv_world_map(s->world);
    dkv_buf *out = &s->text;
    if (map->move == DKV_MOVE_NONE) {
        say(s, out, "null");
        return;
    }
    say(s, out, "{\"step\":%d,\"done\":%.3f", (int)map->move,
        s->moving ? (double)s->moved / s->moving : 1.0);
    static const char *const names[] = {"adds", "removes", "waits"};
    for (int i = 0; i < 3; i++) {
        say(s, out, ",\"%s\":", names[i]);
        char before = '[';
        DKV_EACH_MEMBER(m, map) {
            const dkv_member *member = &map->members[m];
            bool answers = dkv_world_node(s->world, m) && !dkv_world_is_paused(s->world, m);
            bool is_meant = i == 0   ? is_added(map, m)
                            : i == 1 ? member->leaves
                                     : !answers && !member->lost;
            if (!is_meant) continue;
            say(s, out, "%c%u", before, m);
            before = ',';
        }
        say(s, out, before == '[' ? "[]" : "]");
    }
    say(s, out, "}");
}

const char *dkv_scene_look(dkv_scene *s) {
    if (follow(s) || compare(s)) return NULL;
    dkv_buf *out = &s->text;
    out->len = 0;
    say(s, out, "{\"us\":%" PRId64 ",\"epoch\":%" PRIu64 ",\"change\":", now_us(s), s->epoch);
    say_change(s);
    say(s, out, ",\"nodes\":[");
    for (uint16_t i = 0; i < s->n_nodes; i++) say_node(s, i);
    say_cuts(s);
    say(s, out, "],\"differing\":%u,\"writing\":%u", s->differing, s->writing);
    say(s, out,
        ",\"counts\":{\"reads\":%" PRIu64 ",\"writes\":%" PRIu64 ",\"failed_reads\":%" PRIu64
        ",\"failed_writes\":%" PRIu64 ",\"read_us\":%" PRId64 ",\"write_us\":%" PRId64 "}",
        s->reads, s->writes, s->failed_reads, s->failed_writes, s->read_us, s->write_us);
    say_key(s);
    say(s, out, ",\"answer\":");
    if (s->answer.len) {
        if (dkv_buf_append(out, dkv_buf_slice(&s->answer))) s->failed = true;
    } else {
        say(s, out, "null");
    }
    say(s, out, ",\"notices\":[");
    if (dkv_buf_append(out, dkv_buf_slice(&s->notices))) s->failed = true;
    s->notices.len = 0;
    say(s, out, "]}");
    return finish(s);
}

const char *dkv_scene_messages(dkv_scene *s) {
    dkv_buf *out = &s->text;
    out->len = 0;
    const char *before = "[";
    for (size_t i = 0; i < s->left.n; i++) {
        const flight *f = &s->left.all[i];
        if (f->kind == DKV_SCENE_HIDDEN) continue;
        say(s, out, "%s[%u,%u,%u,%u,%" PRIu32 ",%" PRId64 ",%" PRId64 "]", before, f->from, f->to,
            f->kind, f->flags, f->count, f->left_us, f->arrives_us);
        before = ",";
    }
    s->left.n = 0;
    say(s, out, *before == '[' ? "[]" : "]");
    return finish(s);
}
