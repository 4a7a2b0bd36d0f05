/* Commands for many keys. Each key is a request of its own, so there is no isolation: other clients
 * may write some of the keys meanwhile.
 *
 *   MGET, MSET     gets or puts each key
 *   DEL, EXISTS    runs this command for each key, and adds the answers
 *   TOUCH          likewise
 *   SCAN, KEYS     fetches one page of keys, or all
 *   DBSIZE         fetches pages, and counts their keys
 *   RANDOMKEY      fetches pages from a random place of the ring on, and draws one of their keys
 *   FLUSHDB        fetches a page of keys, then deletes each, and so on
 *   FLUSHALL       does that for one database after the other
 *
 * DEL and MSET sort their keys to find repeated ones. That would hold up the node, so they take one
 * *portion* after the other.
 *
 * Deletions can fill a disk faster than merge frees it. So once a command has deleted a key, it
 * repeats the deletions that find no room, until none has succeeded for STUCK_MS.
 *
 * If any other request fails, the whole command fails. The error says how many keys were written.
 */
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/glob.h"
#include "base/plant.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

#define IN_FLIGHT_MAX 256u
#define STUCK_MS 30000u
#define PORTION_ARGS 65536u  /* an even number */
#define ANSWER_MAX 33554432u /* bytes of values for MGET */
#define COMPARED_BYTES 4u    /* see keep_matching */
#define CURSOR_SHIFT 11      /* some clients store a cursor as a double, which has 53 bits */
#define SEARCH_KEYS 500      /* SCAN joins pages until it has so many keys ... */
#define SEARCH_MS 100u       /* ... or for so long */
#define DRAW_KEYS 100        /* RANDOMKEY goes on until it has so many, or some after SEARCH_MS */
#define PAGE_MS 200u /* a page that takes longer has waited for a node that does not answer */

/* DBSIZE estimates the rest when it has counted so many keys, for so long. A page counts for at
 * most PAGE_MS: waiting makes no sample larger. */
static const struct {
    int64_t keys;
    uint64_t ms;
} samples[] = {{100000, 0}, {5000, 1000}, {0, 3000}};

typedef dkv_redis_session session;

typedef enum many_kind { MGET, MSET, DEL, EXISTS, TOUCH, SCAN, KEYS, COUNT, DRAW, CLEAR } many_kind;

typedef struct dkv_redis_many {
    many_kind kind;
    bool needs_page; /* the next items come from a page; otherwise: */
    dkv_op op;       /* what happens to each item */
    dkv_buf text;    /* the arguments of the command, which the slices below borrow */
    dkv_slice *args; /* without the name */
    size_t n_args;
    size_t n_taken;   /* by the portions so far */
    size_t n_keys;    /* of all portions, without the repetitions found so far */
    dkv_slice *items; /* their arguments; borrows from `args` */
    size_t n;         /* items */
    size_t begun;
    size_t n_refused;  /* of these items, for lack of room. The deleted ones have no data */
    size_t stuck_at;   /* `written` at the latest refusal ... */
    uint64_t stuck_ms; /* ... and the time of the first refusal with that number */
    dkv_buf command;   /* for the latest item */
    int64_t found;     /* keys that exist */
    dkv_slice *values; /* MGET: of each key, owned; without data: it is no string */
    size_t values_bytes;
    size_t written; /* keys, in all passes */
    bool has_failed;
    bool is_heavy;   /* MGET: it has failed for the size of its values */
    dkv_reply error; /* the first one; `unknown` if the outcome of any write is unknown */
    char detail[DKV_DETAIL_MAX];
    dkv_redis_pages pages;
    uint64_t cursor;       /* SCAN: where the answer begins. DRAW: the first token */
    bool has_wrapped;      /* DRAW: it has passed the end of the ring */
    dkv_slice pattern;     /* SCAN, KEYS: borrows from `text`, like the next one */
    dkv_slice type;        /* without data: any */
    size_t compared_bytes; /* of the page */
    dkv_buf matching;      /* the keys that match, encoded. DRAW: the drawn one */
    uint64_t began_ms;     /* COUNT: the latest page */
    uint64_t counted_ms;   /* see `samples` */
    uint8_t database;      /* of the items */
    uint8_t end_database;  /* CLEAR goes on with those below this one */
} many;

void dkv_redis_many_give_up(session *s) {
    many *m = s->many;
    for (size_t i = 0; m->values && i < m->n_args; i++) free((void *)m->values[i].data);
    free(m->values);
    m->values = NULL;
    dkv_buf_free(&m->matching);
    if (!m->needs_page) dkv_buf_free(&m->text); /* the pattern borrows from it */
}

void dkv_redis_many_end(session *s) {
    many *m = s->many;
    if (!m) return;
    dkv_redis_many_give_up(s);
    if (m->pages.owners) s->redis->port->end_pages(s, &m->pages);
    dkv_buf_free(&m->pages.keys);
    dkv_buf_free(&m->command);
    dkv_buf_free(&m->text);
    free(m->args);
    free(m);
    s->many = NULL;
    dkv_redis_end_timing(s);
    s->many_bytes = 0;
}

/* ---- failures ---- */

static bool writes(const many *m) {
    return m->kind == MSET || m->kind == DEL || m->kind == CLEAR;
}

static void note_failure(many *m, const dkv_reply *reply) {
    bool is_first = !m->has_failed;
    bool is_worse =
        reply->outcome == DKV_OUTCOME_UNKNOWN && m->error.outcome != DKV_OUTCOME_UNKNOWN;
    m->has_failed = true;
    if (!is_first && !is_worse) return;
    m->error = (dkv_reply){.err = reply->err, .outcome = reply->outcome};
    snprintf(m->detail, sizeof m->detail, "%.*s", (int)reply->detail.len,
             reply->detail.len ? (const char *)reply->detail.data : "");
}

static void note_error(many *m, int err, const char *why) {
    note_failure(m, &(dkv_reply){.err = err, .detail = dkv_slice_of(why)});
}

static void answer_failure(session *s) {
    many *m = s->many;
    char text[DKV_REDIS_ERROR_MAX], count[80] = "";
    m->error.detail = dkv_slice_of(m->detail);
    if (m->written) m->error.outcome = DKV_OUTCOME_UNKNOWN;
    dkv_redis_describe(s, &m->error, writes(m), text);
    if (m->kind == CLEAR) {
        snprintf(count, sizeof count, " (%zu keys were deleted)", m->written);
    } else if (writes(m) && m->n_keys > 1) {
        snprintf(count, sizeof count, " (%zu of %zu keys were changed)", m->written, m->n_keys);
    }
    if (m->written) { /* the detail may say that nothing was written */
        int word_len = (int)strcspn(text, " ");
        dkv_redis_fail(s, "%.*s the command has stopped halfway%s; for the part that has failed:%s",
                       word_len, text, count, text + word_len);
    } else {
        dkv_redis_fail(s, "%s%s", text, count);
    }
    dkv_redis_failures_note_latest(s);
    dkv_redis_many_end(s);
}

/* ---- portions ---- */

/* The order of the arguments in the command. */
static int compare_places(const void *a, const void *b) {
    const dkv_slice *one = a, *other = b;
    return (one->data > other->data) - (one->data < other->data);
}

/* Equal keys come together, in the order of the command. */
static int compare(const void *a, const void *b) {
    const dkv_slice *one = a, *other = b;
    if (one->len != other->len) return one->len < other->len ? -1 : 1;
    int order = one->len ? memcmp(one->data, other->data, one->len) : 0;
    return order ? order : compare_places(a, b);
}

static size_t args_per_key(const many *m) {
    return m->kind == MSET ? 2 : 1;
}

/* The requests of a portion run in any order, so each key gets only one, with its last value. */
static void take_portion(many *m) {
    size_t step = args_per_key(m), bytes = step * sizeof *m->args, left = m->n_args - m->n_taken;
    size_t n = (left < PORTION_ARGS ? left : PORTION_ARGS) / step;
    dkv_slice *items = m->items = m->args + m->n_taken;
    m->n_taken += n * step;
    m->n = m->begun = 0;
    qsort(items, n, bytes, compare);
    for (size_t i = 0; i < n; i++) {
        if (i + 1 < n && dkv_slice_eq(items[step * i], items[step * (i + 1)])) continue;
        memmove(&items[step * m->n++], &items[step * i], bytes);
    }
    if (m->kind == MSET) qsort(items, m->n, bytes, compare_places);
    m->n_keys -= n - m->n;
}

/* ---- items ---- */

static void keep_value(session *s, size_t i, dkv_slice value) {
    uint8_t *copy = malloc(value.len + 1);
    if (copy && value.len) memcpy(copy, value.data, value.len);
    s->many->values[i] = (dkv_slice){copy, value.len};
    s->many_bytes += value.len;
    s->many->values_bytes += value.len;
    if (copy && s->many->values_bytes <= ANSWER_MAX) return;
    s->many->is_heavy |= copy && dkv_redis_has_heavy(s);
    note_error(s->many, DKV_ERR_NO_MEMORY,
               "the values have more than 32 MiB: ask for fewer keys at once");
}

static void add_answer(many *m, dkv_slice answers) {
    dkv_answer answer = {0};
    if (dkv_answers_check(answers) == 1) answer = dkv_answers_next(&answers);
    if (answer.kind != DKV_ANSWER_INTEGER) {
        note_failure(m, &(dkv_reply){.err = DKV_ERR_INTERNAL, .detail = answer.bytes});
        return;
    }
    m->found += answer.number;
    if (m->kind == DEL) m->written += (size_t)answer.number;
}

static bool deletes(const many *m) {
    return m->kind == DEL || m->kind == CLEAR;
}

/* Whether the item is repeated. DEL could not count a key that it may have deleted already. */
static bool awaits_room(session *s, const dkv_reply *reply) {
    many *m = s->many;
    if (!deletes(m) || reply->err != DKV_ERR_NO_SPACE || !m->written) return false;
    if (m->kind == DEL && reply->outcome != DKV_OUTCOME_NOT_APPLIED) return false;
    uint64_t now_ms = dkv_redis_now_of(s).ms;
    if (m->stuck_at != m->written) m->stuck_ms = now_ms;
    m->stuck_at = m->written;
    return now_ms < m->stuck_ms + STUCK_MS;
}

/* Makes the refused items the only ones. */
static void take_refused(many *m) {
    size_t n = m->n;
    m->n = m->begun = m->n_refused = 0;
    for (size_t i = 0; i < n; i++) {
        if (m->items[i].data) m->items[m->n++] = m->items[i];
    }
}

void dkv_redis_many_reply(session *s, uint64_t id, const dkv_reply *reply) {
    many *m = s->many;
    bool is_nil = reply->err == DKV_ERR_NOT_FOUND || reply->err == DKV_ERR_WRONGTYPE;
    m->is_heavy |= m->kind == MGET && dkv_reply_needs_heavy(reply);
    if (awaits_room(s, reply)) {
        m->n_refused++;
        return;
    }
    if (deletes(m)) m->items[id] = (dkv_slice){0};
    if (reply->err && !is_nil) {
        note_failure(m, reply);
    } else if (dkv_op_has_commands(m->op)) {
        add_answer(m, reply->answers);
    } else if (writes(m)) {
        m->written++;
    } else if (!is_nil && !m->has_failed) {
        keep_value(s, (size_t)id, reply->value);
    }
}

/* The request for item `i`, without its commands. */
static dkv_request request_of(const session *s, size_t i) {
    const many *m = s->many;
    const dkv_slice *item = m->items + i * args_per_key(m);
    dkv_request request = {.op = m->op, .database = m->database, .key = item[0]};
    if (m->kind == MSET) request.value = item[1];
    request.local.is_quiet = m->kind == CLEAR;
    return request;
}

static void begin_item(session *s) {
    many *m = s->many;
    dkv_request request = request_of(s, m->begun);
    if (!request.key.len) {
        m->begun++; /* the empty key is absent */
        return;
    }
    if (dkv_op_has_commands(m->op)) {
        const char *name = m->kind == DEL ? "del" : m->kind == TOUCH ? "touch" : "exists";
        dkv_slice args[] = {dkv_slice_of(name), request.key};
        m->command.len = 0;
        dkv_redis_check(s, dkv_commands_add(&m->command, (dkv_args){args, 2}));
        request.commands = dkv_buf_slice(&m->command);
    }
    if (!s->is_broken) dkv_redis_submit(s, m->begun++, &request);
}

static void answer_success(session *s) {
    const many *m = s->many;
    dkv_redis_begin(s);
    if (m->kind == MGET) dkv_redis_array(s, m->n);
    for (size_t i = 0; m->kind == MGET && i < m->n; i++) {
        if (m->values[i].data) {
            dkv_redis_bytes(s, m->values[i]);
        } else {
            dkv_redis_null(s);
        }
    }
    if (m->kind == DRAW && m->found) dkv_redis_bytes(s, dkv_buf_slice(&m->matching));
    if (m->kind == DRAW && !m->found) dkv_redis_null(s);
    if (m->kind == MSET || m->kind == CLEAR) dkv_redis_status(s, "OK");
    if (m->kind == DEL || m->kind == EXISTS || m->kind == TOUCH || m->kind == COUNT)
        dkv_redis_number(s, m->found);
    dkv_redis_many_end(s);
}

/* The transaction is heavy from the start, because a light one would need a majority. */
static void get_as_transaction(session *s) {
    many *m = s->many;
    memmove(m->args + 1, m->args, m->n_args * sizeof *m->args); /* there is room */
    m->args[0] = dkv_slice_of("mget");
    dkv_redis_command mget = {.args = {m->args, m->n_args + 1},
                              .row = dkv_command_find(m->args[0])};
    dkv_redis_batch *batch = dkv_redis_batch_new(s, (dkv_slice){0});
    if (batch) dkv_redis_batch_add(s, batch, &mget);
    dkv_redis_many_end(s);
    if (batch) batch->is_transaction = batch->is_heavy = true;
    dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, 1);
}

/* Lets the listing begin again, in the next database of the client. False if there is none. */
static bool turn_to_next_database(session *s) {
    many *m = s->many;
    do {
        if (++m->database >= m->end_database) return false;
    } while (!dkv_redis_has_database(s, m->database));
    m->pages.request.database = m->database;
    m->pages.request.from = (dkv_key_hash){0};
    m->pages.is_last = false;
    return true;
}

/* Returns false if it must wait. */
static bool go_on_with_items(session *s) {
    many *m = s->many;
    if (m->begun < m->n && !m->has_failed) {
        if (s->in_flight >= IN_FLIGHT_MAX || !dkv_redis_may_go_on(s)) return false;
        begin_item(s);
    } else if (s->in_flight) {
        return false;
    } else if (m->is_heavy) {
        get_as_transaction(s);
    } else if (m->has_failed) {
        answer_failure(s);
    } else if (m->n_refused) {
        take_refused(m);
    } else if ((m->kind == DEL || m->kind == MSET) && m->n_taken < m->n_args) {
        take_portion(m);
    } else if (m->kind == CLEAR && (!m->pages.is_last || turn_to_next_database(s))) {
        m->needs_page = true;
    } else {
        answer_success(s);
    }
    return true;
}

/* ---- pages of keys ---- */

int dkv_redis_pages_add(dkv_redis_pages *pages, dkv_slice key, dkv_type type) {
    uint8_t head[DKV_REDIS_KEY_HEAD] = {[2] = (uint8_t)type};
    if (key.len > DKV_KEY_MAX || (unsigned)type > DKV_TYPE_LAST) return DKV_ERR_PROTOCOL;
    if (dkv_buf_reserve(&pages->keys, DKV_REDIS_KEY_HEAD + key.len)) return DKV_ERR_NO_MEMORY;
    dkv_put_le16(head, (uint16_t)key.len);
    dkv_buf_append(&pages->keys, (dkv_slice){head, DKV_REDIS_KEY_HEAD}); /* there is room */
    dkv_buf_append(&pages->keys, key);
    pages->n++;
    return DKV_OK;
}

static dkv_slice key_at(const uint8_t *head) {
    return (dkv_slice){head + DKV_REDIS_KEY_HEAD, dkv_le16(head)};
}

/* Compares some more keys of the page, as many as may take a round: each byte of a key may have to
 * be compared with the whole pattern. Each pair of bytes counts as COMPARED_BYTES of values. */
static void keep_matching(session *s) {
    many *m = s->many;
    size_t bytes = 0, before = m->matching.cap;
    while (m->compared_bytes < m->pages.keys.len && bytes <= DKV_REDIS_ROUND_BYTES) {
        const uint8_t *head = m->pages.keys.data + m->compared_bytes;
        dkv_slice key = key_at(head);
        m->compared_bytes += DKV_REDIS_KEY_HEAD + key.len;
        bytes += COMPARED_BYTES * key.len * m->pages.wild_len;
        if (m->type.data && !dkv_slice_is_word(m->type, dkv_type_name(head[2]))) continue;
        if (!dkv_glob_matches(m->pattern, key)) continue;
        dkv_redis_check(s, dkv_resp_put_string(&m->matching, key));
        m->found++;
    }
    s->many_bytes += m->matching.cap - before;
    s->redis->work_bytes += bytes;
}

static void answer_keys(session *s) {
    many *m = s->many;
    char cursor[24];
    dkv_redis_begin(s);
    if (m->kind == SCAN) {
        uint64_t next = m->pages.is_last ? 0 : m->pages.request.from.token >> CURSOR_SHIFT;
        snprintf(cursor, sizeof cursor, "%" PRIu64, next);
        dkv_redis_array(s, 2);
        dkv_redis_text(s, cursor);
    }
    dkv_redis_array(s, (size_t)m->found);
    dkv_redis_check(s, dkv_buf_append(s->to, dkv_buf_slice(&m->matching)));
    dkv_redis_many_end(s);
}

static void match_page(session *s) {
    many *m = s->many;
    keep_matching(s);
    if (m->compared_bytes < m->pages.keys.len) return;
    m->pages.has_page = false;
    m->compared_bytes = 0;
    /* The next cursor must be larger than the last one, or the client would get this page again. */
    bool is_ahead = m->pages.request.from.token >> CURSOR_SHIFT > m->cursor;
    bool has_searched =
        m->found >= SEARCH_KEYS || dkv_redis_now_of(s).ms >= m->began_ms + SEARCH_MS;
    if (m->matching.len > dkv_redis_client_bytes(&s->redis->limits) / 4) {
        note_error(m, DKV_ERR_INVALID,
                   "KEYS found more keys than fit in a quarter of limits.client_memory: use SCAN");
        answer_failure(s);
    } else if (m->pages.is_last || (m->kind == SCAN && is_ahead && has_searched)) {
        answer_keys(s);
    }
}

static bool has_sample(session *s) {
    many *m = s->many;
    uint64_t now_ms = dkv_redis_now_of(s).ms;
    uint64_t page_ms = now_ms > m->began_ms ? now_ms - m->began_ms : 0;
    m->counted_ms += page_ms < PAGE_MS ? page_ms : PAGE_MS;
    m->began_ms = now_ms;
    for (size_t i = 0; i < sizeof samples / sizeof *samples; i++) {
        if (m->found >= samples[i].keys && m->counted_ms >= samples[i].ms) return true;
    }
    return false;
}

/* The index knows neither keys nor their ends, so only a listing is exact. Hashes spread the keys
 * evenly, so a part of the ring tells how many there are. If the number in the index fits that
 * estimate, it is probably exact. */
static void count_page(session *s) {
    many *m = s->many;
    m->pages.has_page = false;
    m->found += (int64_t)m->pages.n;
    if (!m->pages.is_last) {
        if (!has_sample(s)) return;
        double part = ((double)m->pages.request.from.token + 1) / 0x1p64;
        double estimate = (double)m->found / part, doubt = 3 * sqrt((double)m->found + 1) / part;
        double indexed = (double)dkv_redis_facts_of(s).keys[m->database];
        m->found = (int64_t)(indexed <= estimate + doubt ? indexed : estimate);
    }
    answer_success(s);
}

/* Each key that the listing meets has the same chance. It goes around the ring at most once. */
static void draw_from_page(session *s) {
    many *m = s->many;
    dkv_redis_pages *pages = &m->pages;
    bool is_round = m->has_wrapped && (pages->is_last || pages->request.from.token >= m->cursor);
    for (size_t at = 0; at < pages->keys.len;) {
        dkv_slice key = key_at(pages->keys.data + at);
        at += DKV_REDIS_KEY_HEAD + key.len;
        if (is_round && dkv_hash_key(m->database, key).token >= m->cursor) break;
        if (dkv_rand_below(&s->redis->rand, (uint64_t)++m->found)) continue;
        m->matching.len = 0;
        dkv_redis_check(s, dkv_buf_append(&m->matching, key));
    }
    pages->has_page = false;
    bool is_late = dkv_redis_now_of(s).ms >= m->began_ms + SEARCH_MS;
    if (is_round || m->found >= (is_late ? 1 : DRAW_KEYS)) {
        answer_success(s);
    } else if (pages->is_last) {
        pages->request.from = (dkv_key_hash){0};
        pages->is_last = false;
        m->has_wrapped = true;
    }
}

/* Makes the keys of the page the items. */
static void take_page(session *s) {
    many *m = s->many;
    dkv_slice *args = calloc(m->pages.n + 1, sizeof *args);
    s->is_broken |= !args;
    if (!args) return;
    dkv_buf text = m->text;
    m->text = m->pages.keys;
    m->pages.keys = text;
    free(m->args);
    m->items = m->args = args;
    const uint8_t *head = m->text.data;
    for (size_t i = 0; i < m->pages.n; i++) {
        m->args[i] = key_at(head);
        head += DKV_REDIS_KEY_HEAD + m->args[i].len;
    }
    m->pages.has_page = m->needs_page = false;
    m->n = m->pages.n;
    m->begun = 0;
}

static void fail_listing(session *s) {
    many *m = s->many;
    if (m->kind == COUNT) { /* as in release 0.1.0, there is always an answer */
        m->found = (int64_t)dkv_redis_facts_of(s).keys[m->database];
        answer_success(s);
        return;
    }
    note_error(m, m->pages.err, m->pages.why);
    answer_failure(s);
}

/* Returns false if it must wait. */
static bool go_on_with_pages(session *s) {
    many *m = s->many;
    dkv_redis_pages *pages = &m->pages;
    bool is_new = pages->has_page && !m->compared_bytes;
    if (pages->is_asking) return false;
    if (pages->err) {
        fail_listing(s);
    } else if (!is_new && !dkv_redis_may_go_on(s)) {
        return false;
    } else if (!pages->has_page) {
        pages->keys.len = pages->n = 0;
        s->redis->port->next_page(s, pages);
    } else if (m->kind == CLEAR) {
        take_page(s);
    } else if (m->kind == COUNT) {
        count_page(s);
    } else if (m->kind == DRAW) {
        draw_from_page(s);
    } else {
        match_page(s);
    }
    return true;
}

bool dkv_redis_many_continue(session *s) {
    while (s->many && !s->is_broken) {
        if (!(s->many->needs_page ? go_on_with_pages(s) : go_on_with_items(s))) return false;
    }
    return true;
}

/* ---- the beginning ---- */

/* Copies the arguments, because their buffer is used again. */
static int copy_args(session *s, dkv_args args) {
    many *m = s->many;
    size_t len = 0;
    for (size_t i = 1; i < args.n; i++) len += args.at[i].len;
    m->n_args = args.n - 1;
    m->args = calloc(args.n, sizeof *m->args);
    int err = dkv_buf_reserve(&m->text, len + 1);
    if (err || !m->args) return DKV_ERR_NO_MEMORY;
    for (size_t i = 0; i < m->n_args; i++) {
        m->args[i] = (dkv_slice){m->text.data + m->text.len, args.at[i + 1].len};
        dkv_buf_append(&m->text, args.at[i + 1]); /* there is room */
    }
    s->many_bytes = sizeof *m + m->text.cap + m->n_args * sizeof *m->args;
    return DKV_OK;
}

static bool read_cursor(dkv_slice text, uint64_t *out) {
    uint64_t number = 0;
    for (size_t i = 0; i < text.len; i++) {
        unsigned digit = (unsigned)text.data[i] - '0';
        number = number * 10 + digit;
        if (digit > 9 || number > UINT64_MAX >> CURSOR_SHIFT) return false;
    }
    *out = number;
    return text.len > 0;
}

/* SCAN cursor [MATCH pattern] [COUNT number] [TYPE type]. Returns an error, or NULL. The cursor is
 * the beginning of the position on the ring; COUNT is only a hint, and a page has a good size. */
static const char *read_scan(many *m) {
    if (!read_cursor(m->args[0], &m->cursor)) return "ERR invalid cursor";
    m->pages.request.from.token = m->cursor << CURSOR_SHIFT;
    for (size_t i = 1; i < m->n_args; i += 2) {
        int64_t count;
        if (i + 1 == m->n_args) return DKV_REDIS_SYNTAX;
        if (dkv_slice_is_word(m->args[i], "MATCH")) {
            m->pattern = m->args[i + 1];
        } else if (dkv_slice_is_word(m->args[i], "TYPE")) {
            m->type = m->args[i + 1];
        } else if (dkv_slice_is_word(m->args[i], "COUNT")) {
            if (!dkv_slice_is_number(m->args[i + 1], &count)) return DKV_REDIS_NO_INTEGER;
            if (count < 1) return DKV_REDIS_SYNTAX;
        } else {
            return DKV_REDIS_SYNTAX;
        }
    }
    return NULL;
}

/* Returns true if it has answered with an error. Other nodes trust this one and do not know the
 * client, so this one checks the rights for all pages. */
static bool prepare_pages(session *s) {
    many *m = s->many;
    char why[DKV_DETAIL_MAX];
    m->needs_page = true;
    m->pattern = m->kind == KEYS ? m->args[0] : dkv_slice_of("*");
    m->began_ms = dkv_redis_now_of(s).ms;
    const char *error = m->kind == SCAN ? read_scan(m) : NULL;
    if (m->kind == DRAW) m->pages.request.from.token = m->cursor = dkv_rand_next(&s->redis->rand);
    dkv_redis_pages_choose(&m->pages, s->database, m->pattern);
    if (m->pages.wild_len > DKV_PATTERN_MAX) error = "ERR the pattern is too long";
    if (!s->redis->port->next_page) error = "ERR this node cannot list keys";
    if (error) return dkv_redis_fail(s, "%s", error);
    m->pages.only_counts = m->kind == COUNT;
    unsigned right = m->kind == CLEAR ? DKV_REDIS_CLEARS : DKV_REDIS_LISTS;
    if (m->pages.only_counts && dkv_redis_may_count(s, m->database)) return false;
    if (dkv_redis_may(s, right, m->pages.request.prefix, why)) return false;
    return dkv_redis_fail(s, "NOPERM %s", why);
}

/* The same for items. Nothing is written if one of the keys is invalid, or the user may not write
 * it. */
static bool prepare_items(session *s) {
    many *m = s->many;
    char why[DKV_DETAIL_MAX];
    unsigned rights = DKV_REDIS_WRITES | (m->kind == DEL ? DKV_REDIS_READS : 0);
    m->items = m->args;
    m->n = m->n_keys = m->n_args / args_per_key(m);
    if (m->kind == MGET) {
        m->values = calloc(m->n_args + 1, sizeof *m->values);
        s->is_broken |= !m->values;
        s->many_bytes += m->n_args * sizeof *m->values;
    }
    for (size_t i = 0; writes(m) && i < m->n; i++) {
        dkv_request request = request_of(s, i);
        if (m->kind == DEL && !request.key.len) continue;
        request.op = DKV_OP_PUT;
        bool is_invalid = dkv_request_check(&request, why);
        const char *error = dkv_redis_key_error(s, request.key);
        if (is_invalid || error) {
            dkv_redis_failures_note_latest(s);
            return is_invalid ? dkv_redis_fail(s, "ERR %s", why) : dkv_redis_fail(s, "%s", error);
        }
        if (dkv_redis_may(s, rights, request.key, why)) continue;
        return dkv_redis_fail(s, "NOPERM %s", why);
    }
    if (writes(m)) take_portion(m);
    return false;
}

static bool begin(session *s, dkv_args args, many_kind kind, dkv_op op) {
    if (dkv_redis_has_due(s)) return false;
    s->many = calloc(1, sizeof *s->many);
    s->is_broken |= !s->many || copy_args(s, args);
    if (s->is_broken) return true;
    s->many->kind = kind;
    s->many->op = op;
    s->many->pages.deletes = kind == CLEAR;
    s->many->database = s->database;
    s->n_writes += writes(s->many);
    if (kind >= SCAN ? prepare_pages(s) : prepare_items(s)) dkv_redis_many_end(s);
    return true;
}

bool dkv_redis_mget(session *s, dkv_args args) {
    return begin(s, args, MGET, DKV_OP_GET);
}

bool dkv_redis_mset(session *s, dkv_args args) {
    return args.n % 2 ? begin(s, args, MSET, DKV_OP_PUT) : dkv_redis_fail_arity(s, "mset");
}

bool dkv_redis_del(session *s, dkv_args args) {
    return begin(s, args, DEL, DKV_OP_COMMAND);
}

bool dkv_redis_exists(session *s, dkv_args args) {
    return begin(s, args, EXISTS, DKV_OP_QUERY);
}

bool dkv_redis_touch(session *s, dkv_args args) {
    return begin(s, args, TOUCH, DKV_OP_QUERY);
}

bool dkv_redis_scan(session *s, dkv_args args) {
    return begin(s, args, SCAN, DKV_OP_GET);
}

bool dkv_redis_keys(session *s, dkv_args args) {
    return begin(s, args, KEYS, DKV_OP_GET);
}

bool dkv_redis_dbsize(session *s, dkv_args args) {
    return begin(s, args, COUNT, DKV_OP_GET);
}

bool dkv_redis_random_key(session *s, dkv_args args) {
    return begin(s, args, DRAW, DKV_OP_GET);
}

bool dkv_redis_flush(session *s, dkv_args args) {
    bool has_mode = dkv_redis_has(args, 1, "ASYNC") || dkv_redis_has(args, 1, "SYNC");
    if (args.n != 1u + has_mode) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    return begin(s, args, CLEAR, DKV_OP_DELETE);
}

/* Prefixes are the same in all databases of a user, so the rights for the selected one decide. */
bool dkv_redis_flush_all(session *s, dkv_args args) {
    if (DKV_PLANTED(FLUSH_LIBRARIES)) {
        dkv_slice words[] = {dkv_slice_of("FUNCTION"), dkv_slice_of("FLUSH")};
        return dkv_redis_function_change(s, (dkv_args){words, 2});
    }
    if (!dkv_redis_flush(s, args)) return false;
    many *m = s->many;
    if (!m || s->is_broken) return true;
    m->database = 0;
    while (m->database < s->database && !dkv_redis_has_database(s, m->database)) m->database++;
    m->pages.request.database = m->database;
    bool has_others = dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_DATABASES);
    m->end_database = has_others ? DKV_DATABASES : 1;
    return true;
}
