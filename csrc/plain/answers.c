/* The answers of one connection, in the order of its commands. An answer goes into `out` if it is
 * the next one, and otherwise waits in its place of the ring buffer. */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"
#include "plain/plain.h"

#define ANSWERS_FIRST 8u

/* ---- the ring buffer ---- */

static dkv_plain_answer *answer_at(const dkv_plain_connection *c, uint64_t i) {
    return &c->answers[i & (c->cap_answers - 1)];
}

static bool grow(dkv_plain_connection *c) {
    uint32_t cap = c->cap_answers ? 2 * c->cap_answers : ANSWERS_FIRST;
    dkv_plain_answer *answers = calloc(cap, sizeof *answers);
    if (!answers) return false;
    for (uint64_t i = c->first_answer; i < c->next_answer; i++) {
        answers[i & (cap - 1)] = *answer_at(c, i);
    }
    free(c->answers);
    c->answers = answers;
    c->cap_answers = cap;
    return true;
}

/* Adds an answer that is due. NULL: there is no memory. */
static dkv_plain_answer *add(dkv_plain_connection *c) {
    bool is_full = c->next_answer - c->first_answer == c->cap_answers;
    if (is_full && !grow(c)) return NULL;
    dkv_plain_answer *answer = answer_at(c, c->next_answer++);
    *answer = (dkv_plain_answer){0};
    return answer;
}

/* If an answer is missing, the client takes each later one for the answer to another command. */
static void check(dkv_plain_connection *c, int err) {
    if (err) c->is_broken = true;
}

/* Counts the memory of an answer that waits for its turn. */
static void hold(dkv_plain_connection *c, dkv_plain_answer *answer) {
    c->held_bytes += answer->bytes.cap - answer->held;
    answer->held = answer->bytes.cap;
}

void dkv_plain_hold_last(dkv_plain_connection *c) {
    if (c->first_answer == c->next_answer) return;
    dkv_plain_answer *last = answer_at(c, c->next_answer - 1);
    if (last->done) hold(c, last);
}

/* Moves answers whose turn has come to `out`. */
static void move_done(dkv_plain_connection *c) {
    while (c->first_answer < c->next_answer && answer_at(c, c->first_answer)->done) {
        dkv_plain_answer *answer = answer_at(c, c->first_answer++);
        check(c, dkv_buf_append(&c->out, dkv_buf_slice(&answer->bytes)));
        c->held_bytes -= answer->held;
        dkv_buf_free(&answer->bytes);
    }
}

/* ---- answers that are known already ---- */

void dkv_plain_begin(dkv_plain_connection *c) {
    c->plain->round_bytes += DKV_PLAIN_REQUEST_BYTES;
    c->to = &c->out;
    if (c->first_answer == c->next_answer) return;
    dkv_plain_answer *answer = add(c);
    if (answer) {
        answer->done = true;
        c->to = &answer->bytes;
    } else {
        c->is_broken = true;
    }
}

void dkv_plain_status(dkv_plain_connection *c, const char *text) {
    check(c, dkv_resp_put_line(c->to, '+', dkv_slice_of(text)));
}

void dkv_plain_error(dkv_plain_connection *c, const char *text) {
    c->has_failed |= c->is_queueing;
    check(c, dkv_resp_put_line(c->to, '-', dkv_slice_of(text)));
}

void dkv_plain_number(dkv_plain_connection *c, int64_t number) {
    check(c, dkv_resp_put_number(c->to, ':', number));
}

void dkv_plain_bytes(dkv_plain_connection *c, dkv_slice bytes) {
    check(c, dkv_resp_put_string(c->to, bytes));
}

void dkv_plain_text(dkv_plain_connection *c, const char *text) {
    dkv_plain_bytes(c, dkv_slice_of(text));
}

void dkv_plain_null(dkv_plain_connection *c) {
    check(c, dkv_resp_put_null(c->to, c->protocol));
}

void dkv_plain_array(dkv_plain_connection *c, size_t n) {
    check(c, dkv_resp_put_number(c->to, '*', (int64_t)n));
}

void dkv_plain_map(dkv_plain_connection *c, size_t n_pairs) {
    bool has_maps = c->protocol == 3;
    check(c, dkv_resp_put_number(c->to, has_maps ? '%' : '*',
                                 (int64_t)(has_maps ? n_pairs : 2 * n_pairs)));
}

/* ---- errors ---- */

/* Clients decide by the first word whether to repeat a command. go-redis and redis-py do so after
 * TRYAGAIN, and go-redis after NOREPLICAS. Nobody repeats an UNKNOWN write. */
static const char *prefix_of(const dkv_reply *reply) {
    if (reply->outcome == DKV_OUTCOME_UNKNOWN) return "UNKNOWN";
    switch (reply->err) {
    case DKV_ERR_UNAVAILABLE:
    case DKV_ERR_DEADLINE: return "NOREPLICAS";
    case DKV_ERR_BUSY: return "TRYAGAIN";
    case DKV_ERR_NO_SPACE:
    case DKV_ERR_NO_MEMORY: return "OOM";
    case DKV_ERR_PERMISSION: return "NOPERM";
    case DKV_ERR_UNAUTHENTICATED: return "NOAUTH";
    default: return "ERR";
    }
}

void dkv_plain_describe(const dkv_reply *reply, char *text) {
    dkv_slice detail = reply->detail;
    if (!detail.len) detail = dkv_slice_of(dkv_err_sentence(reply->err));
    snprintf(text, DKV_PLAIN_ERROR_MAX, "%s %.*s", prefix_of(reply), (int)detail.len,
             (const char *)detail.data);
}

/* ---- requests for one key ---- */

void dkv_plain_note_version(dkv_plain_connection *c, dkv_version version) {
    if (dkv_version_cmp(version, c->last_seen) > 0) c->last_seen = version;
}

void dkv_plain_note_len(dkv_plain_connection *c, size_t len) {
    c->expected_len -= c->expected_len / 8;
    if (c->expected_len < len) c->expected_len = len;
    c->recent_len -= c->recent_len / 8;
    if (c->recent_len < len) c->recent_len = len;
}

/* TTL and its relatives. Redis rounds to seconds, too. */
static int64_t end_of(dkv_plain_kind kind, const dkv_reply *reply) {
    if (reply->err) return -2;
    if (!reply->expires_ms) return -1;
    bool is_end = kind == DKV_PLAIN_END || kind == DKV_PLAIN_PEND;
    uint64_t ms = is_end ? reply->expires_ms : reply->ttl_ms;
    bool is_in_ms = kind == DKV_PLAIN_PTTL || kind == DKV_PLAIN_PEND;
    return (int64_t)(is_in_ms ? ms : (ms + 500) / 1000);
}

static bool is_answer(dkv_plain_kind kind, int err) {
    if (err == DKV_ERR_CONDITION) return kind >= DKV_PLAIN_IF;
    return !err || (err == DKV_ERR_NOT_FOUND && kind != DKV_PLAIN_OK);
}

static int put_reply(const dkv_plain_connection *c, dkv_plain_kind kind, const dkv_reply *reply,
                     dkv_buf *to) {
    char text[DKV_PLAIN_ERROR_MAX];
    bool is_found = !reply->err;
    if (kind == DKV_PLAIN_SUM && reply->err == DKV_ERR_INVALID) { /* clients know this text */
        return dkv_buf_append(to, dkv_slice_of("-ERR value is not an integer or out of range\r\n"));
    }
    if (!is_answer(kind, reply->err)) {
        dkv_plain_describe(reply, text);
        return dkv_resp_put_line(to, '-', dkv_slice_of(text));
    }
    switch (kind) {
    case DKV_PLAIN_VALUE:
        return is_found ? dkv_resp_put_string(to, reply->value)
                        : dkv_resp_put_null(to, c->protocol);
    case DKV_PLAIN_OK: return dkv_buf_append(to, dkv_slice_of("+OK\r\n"));
    case DKV_PLAIN_LENGTH: return dkv_resp_put_number(to, ':', (int64_t)reply->value.len);
    case DKV_PLAIN_EXISTS: return dkv_resp_put_number(to, ':', is_found);
    case DKV_PLAIN_TYPE:
        return dkv_resp_put_line(to, '+', dkv_slice_of(is_found ? "string" : "none"));
    case DKV_PLAIN_TTL:
    case DKV_PLAIN_PTTL:
    case DKV_PLAIN_END:
    case DKV_PLAIN_PEND: return dkv_resp_put_number(to, ':', end_of(kind, reply));
    case DKV_PLAIN_IF:
        return is_found ? dkv_buf_append(to, dkv_slice_of("+OK\r\n"))
                        : dkv_resp_put_null(to, c->protocol);
    case DKV_PLAIN_DONE: return dkv_resp_put_number(to, ':', is_found);
    case DKV_PLAIN_HAD_END: return dkv_resp_put_number(to, ':', is_found && reply->expires_ms);
    case DKV_PLAIN_PREVIOUS:
        return reply->was_present ? dkv_resp_put_string(to, reply->value)
                                  : dkv_resp_put_null(to, c->protocol);
    case DKV_PLAIN_NEW_LENGTH:
    case DKV_PLAIN_SUM: return dkv_resp_put_number(to, ':', reply->number);
    }
    return DKV_ERR_INTERNAL;
}

static bool has_value(dkv_plain_kind kind) {
    return kind == DKV_PLAIN_VALUE || kind == DKV_PLAIN_PREVIOUS;
}

static void on_reply(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_plain_connection *c = request->client;
    (void)host;
    c->requests--;
    c->plain->writers.unanswered -= dkv_op_writes(request->op);
    dkv_plain_activate(c);
    if (c->socket.fd < 0) return;
    dkv_plain_answer *answer = answer_at(c, request->id);
    c->values_due -= has_value(answer->kind);
    c->fetches_due -= answer->fetches;
    bool is_next = request->id == c->first_answer;
    dkv_buf *to = is_next ? &c->out : &answer->bytes;
    size_t before = to->len;
    dkv_plain_note_version(c, reply->version);
    check(c, put_reply(c, answer->kind, reply, to));
    dkv_plain_note_len(c, to->len - before);
    answer->done = true;
    c->plain->round_bytes += reply->value.len;
    if (!is_next) {
        hold(c, answer);
        return;
    }
    c->first_answer++;
    move_done(c);
}

/* A client that has closed its side may still read. But it may also have given a write up. */
bool dkv_plain_is_awaited(const dkv_running *request) {
    const dkv_plain_connection *c = request->client;
    return c->socket.fd >= 0 && !(dkv_op_writes(request->op) && dkv_socket_has_hung_up(&c->socket));
}

static const dkv_front_end front_end = {on_reply, dkv_plain_is_awaited};

/* Whether the request must wait for an unanswered one with the same key. */
static bool conflicts(const dkv_plain_connection *c, uint64_t key_sum, bool writes) {
    for (uint64_t i = c->first_answer; i < c->next_answer; i++) {
        const dkv_plain_answer *answer = answer_at(c, i);
        if (!answer->done && answer->key_sum == key_sum && (writes || answer->writes)) return true;
    }
    return false;
}

/* The level of a get or a write, see dkv_plain_decided. */
static dkv_level level_of(dkv_plain *plain, const dkv_request *request) {
    int64_t now_ns = plain->host->now_ns;
    bool is_decided = dkv_request_is_decided(request), writes = dkv_op_writes(request->op);
    dkv_level usual = writes ? plain->write_level : DKV_LEVEL_DEFAULT;
    if (!is_decided && (writes || now_ns >= plain->decided_until_ns)) return usual;
    uint64_t sum = dkv_checksum(request->key, 0);
    dkv_plain_decided *found = &plain->decided[sum % DKV_PLAIN_DECIDED];
    if (is_decided) {
        plain->decided_until_ns = now_ns + dkv_ns_of_ms(DKV_PLAIN_DECIDED_MS);
        *found = (dkv_plain_decided){sum, plain->decided_until_ns};
        return usual;
    }
    return found->key_sum == sum && now_ns < found->until_ns ? DKV_LEVEL_QUORUM : usual;
}

/* Whether the client has probably given the next request up: it has closed the connection while
 * the request was held up, by an earlier one or because this node was paused. The client may have
 * written the key again since, so a write must not begin now. A client that closes its side after
 * a long pipeline gives nothing up, as long as the pipeline moves on. */
static bool is_given_up(dkv_plain_connection *c) {
    int64_t now_ns = c->plain->host->now_ns;
    if (c->is_late || now_ns - c->passed_ns >= dkv_ns_of_ms(DKV_PLAIN_LATE_MS)) {
        c->is_late = dkv_socket_silence_ms(&c->socket) >= DKV_PLAIN_LATE_MS;
    }
    c->passed_ns = now_ns;
    return c->is_late && dkv_socket_has_hung_up(&c->socket);
}

/* If the node is paused during a write, the client may give up and write the key again. The time
 * limit keeps the first write from getting a later version than the second. */
static uint64_t begin_by_ms(const dkv_host *host) {
    return dkv_node_time(host->node, host->now_ns, host->wall_ms) + DKV_BEGIN_MS;
}

static void pass(dkv_plain_connection *c, const dkv_front_end *front, uint64_t id,
                 const dkv_request *asked) {
    dkv_request request = *asked;
    bool writes = dkv_op_writes(request.op);
    request.level = level_of(c->plain, &request);
    request.timeout_ms = DKV_PLAIN_TIMEOUT_MS;
    request.wait_ms = DKV_PLAIN_WAIT_MS;
    request.last_seen = c->last_seen;
    if (writes) request.begin_by_ms = begin_by_ms(c->plain->host);
    request.failover = !writes; /* this node's own copy is the nearest one */
    dkv_plain_writers_note(c, writes);
    unsigned earlier = c->requests++;
    c->plain->requests++;
    c->plain->round_bytes += request.value.len + DKV_PLAIN_REQUEST_BYTES;
    dkv_running running = {.front_end = front, .client = c, .id = id, .op = request.op};
    if (is_given_up(c) && writes) {
        dkv_host_refuse(c->plain->host, &running, DKV_ERR_BUSY,
                        "the client closed the connection while this write was held up; "
                        "nothing was changed");
        return;
    }
    dkv_host_request(c->plain->host, running, &c->caller, &request);
    /* The node may read the value from its disk at the end of this round. */
    if (!writes && c->requests > earlier) c->plain->round_bytes += c->expected_len;
}

void dkv_plain_pass(dkv_plain_connection *c, const dkv_front_end *front, uint64_t id, dkv_op op,
                    dkv_slice key, dkv_slice value) {
    pass(c, front, id, &(dkv_request){.op = op, .key = key, .value = value});
}

/* Whether the request probably gets a long value from another node. */
static bool fetches_long(const dkv_plain_connection *c, const dkv_request *request) {
    if (c->recent_len <= DKV_SOCKET_LARGE || dkv_op_writes(request->op)) return false;
    const dkv_placement *placement = dkv_node_placement(c->plain->host->node);
    unsigned place = dkv_placement_own_place(placement, dkv_hash_key(request->key).token);
    return place >= dkv_ring_replication(placement->ring);
}

/* Puts the connection into plain->long_readers if others come first. Returns true if it did. */
static bool joins_long_readers(dkv_plain_connection *c) {
    dkv_plain *plain = c->plain;
    bool others_come_first = plain->long_readers.first || plain->long_due >= DKV_PLAIN_LONG_DUE_MAX;
    if (c->has_waited || !others_come_first) return false;
    dkv_plain_postpone(&plain->long_readers, c);
    c->is_delayed = true;
    return true;
}

bool dkv_plain_request(dkv_plain_connection *c, dkv_plain_kind kind, const dkv_request *request) {
    dkv_slice key = request->key;
    bool writes = dkv_op_writes(request->op), is_first = c->first_answer == c->next_answer;
    uint64_t key_sum = is_first ? 0 : dkv_checksum(key, 0);
    if (!is_first && conflicts(c, key_sum, writes)) return false;
    bool fetches = fetches_long(c, request);
    if (fetches && joins_long_readers(c)) return false;
    uint64_t number = c->next_answer;
    dkv_plain_answer *answer = add(c);
    if (!answer) {
        check(c, DKV_ERR_NO_MEMORY);
        return true;
    }
    answer->kind = kind;
    answer->writes = writes;
    c->plain->writers.unanswered += writes;
    answer->fetches = fetches;
    c->values_due += has_value(kind);
    c->fetches_due += fetches;
    pass(c, &front_end, number, request);
    /* Most gets are answered already, and need no checksum. */
    bool is_answered = c->first_answer > number;
    if (!is_answered) answer->key_sum = is_first ? dkv_checksum(key, 0) : key_sum;
    return true;
}
