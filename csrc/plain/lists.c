/* Commands for many keys. Each key is a request of its own, so there is no isolation: other clients
 * may write some of the keys meanwhile.
 *
 * A list goes through its items once or several times:
 *
 *   MGET, EXISTS   reads each key
 *   MSET           writes each key
 *   DEL            reads each key, because clients expect the number of keys that existed, then
 *                  deletes each
 *   SCAN, KEYS     has no items; fetches one page of keys, or all
 *   FLUSHDB        fetches a page of keys, then deletes each, and so on
 *
 * If a request fails, the whole command fails. The error says how many keys were written. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/glob.h"
#include "plain/plain.h"

#define IN_FLIGHT_MAX 256u
#define VALUES_MAX 33554432u /* bytes of values in the answer to MGET */
#define KEYS_MAX 1000u       /* in the answer to KEYS */
#define COMPARED_BYTES 4u    /* see keep_matching */
#define CURSOR_SHIFT 11      /* some clients store a cursor as a double, which has 53 bits */

typedef dkv_plain_connection connection;

struct dkv_plain_list {
    connection *c;
    dkv_plain_list_kind kind;
    bool needs_page; /* the next items come from pages.c; otherwise: */
    dkv_op op;       /* what the current pass does with each item */
    dkv_buf text;    /* the arguments of the command, which the slices below borrow */
    dkv_slice *args; /* without the name */
    size_t n_args;
    size_t n; /* items */
    size_t begun;
    size_t answered;
    int64_t found;     /* keys that exist */
    dkv_slice *values; /* MGET: of each key, owned; without data: it does not exist */
    size_t written;    /* keys, in all passes */
    bool has_failed;
    dkv_reply error; /* the first one; `unknown` if the outcome of any write is unknown */
    char detail[DKV_DETAIL_MAX];
    dkv_plain_pages pages;
    uint64_t cursor;   /* SCAN: where the answer begins */
    dkv_slice pattern; /* SCAN, KEYS: borrows from `text` */
    size_t n_compared; /* keys of the page, and their bytes */
    size_t compared_bytes;
    dkv_buf matching; /* those that match, encoded */
    size_t n_matching;
};

void dkv_plain_list_give_up(dkv_plain_list *list) {
    for (size_t i = 0; list->values && i < list->n_args; i++) free((void *)list->values[i].data);
    free(list->values);
    list->values = NULL;
    if (!list->needs_page) dkv_buf_free(&list->text); /* pages borrow their prefix from it */
}

void dkv_plain_list_del(dkv_plain_list *list) {
    if (!list) return;
    dkv_plain_list_give_up(list);
    dkv_plain_pages_free(&list->pages);
    dkv_buf_free(&list->matching);
    dkv_buf_free(&list->text);
    free(list->args);
    free(list);
}

/* ---- the end ---- */

static void end(connection *c) {
    dkv_plain_list_del(c->list);
    c->list = NULL;
    c->list_bytes = 0;
}

static void fail(connection *c, const char *text) {
    dkv_plain_begin(c);
    dkv_plain_error(c, text);
    end(c);
}

static void answer_failure(connection *c) {
    dkv_plain_list *list = c->list;
    char text[DKV_PLAIN_ERROR_MAX], whole[DKV_PLAIN_ERROR_MAX + 64];
    list->error.detail = dkv_slice_of(list->detail);
    if (list->written) list->error.outcome = DKV_OUTCOME_UNKNOWN;
    dkv_plain_describe(&list->error, text);
    snprintf(whole, sizeof whole, "%s", text);
    if (list->kind == DKV_PLAIN_CLEAR) {
        snprintf(whole, sizeof whole, "%s (%zu keys were deleted)", text, list->written);
    } else if (dkv_op_writes(list->op) && list->n > 1) {
        snprintf(whole, sizeof whole, "%s (%zu of %zu keys were changed)", text, list->written,
                 list->n);
    }
    fail(c, whole);
}

static void answer_values(connection *c) {
    dkv_plain_list *list = c->list;
    dkv_plain_array(c, list->n);
    for (size_t i = 0; i < list->n; i++) {
        if (list->values[i].data) {
            dkv_plain_bytes(c, list->values[i]);
        } else {
            dkv_plain_null(c);
        }
    }
}

/* ---- items ---- */

static void note_failure(dkv_plain_list *list, const dkv_reply *reply) {
    bool is_first = !list->has_failed;
    bool is_worse =
        reply->outcome == DKV_OUTCOME_UNKNOWN && list->error.outcome != DKV_OUTCOME_UNKNOWN;
    list->has_failed = true;
    if (!is_first && !is_worse) return;
    list->error = (dkv_reply){.err = reply->err, .outcome = reply->outcome};
    snprintf(list->detail, sizeof list->detail, "%.*s", (int)reply->detail.len,
             (const char *)reply->detail.data);
}

static void keep_value(dkv_plain_list *list, size_t i, dkv_slice value) {
    uint8_t *copy = malloc(value.len + 1);
    if (copy && value.len) memcpy(copy, value.data, value.len);
    list->values[i] = (dkv_slice){copy, value.len};
    list->c->list_bytes += value.len;
    dkv_reply failure = {.err = DKV_ERR_NO_MEMORY,
                         .detail = dkv_slice_of("the values have more than 32 MiB: ask for fewer "
                                                "keys at once")};
    if (!copy || list->c->list_bytes > VALUES_MAX) note_failure(list, &failure);
}

static void on_reply(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    connection *c = request->client;
    dkv_plain_list *list = c->list;
    (void)host;
    c->requests--;
    list->answered++;
    c->plain->round_bytes += reply->value.len;
    dkv_plain_activate(c);
    dkv_plain_note_version(c, reply->version);
    if (!dkv_op_writes(request->op)) dkv_plain_note_len(c, reply->value.len);
    if (reply->err && reply->err != DKV_ERR_NOT_FOUND) {
        note_failure(list, reply);
    } else if (dkv_op_writes(request->op)) {
        list->written++;
    } else if (!reply->err) {
        list->found++;
        if (list->values && !list->has_failed) keep_value(list, request->id, reply->value);
    }
}

/* Many requests are in flight, but not many large values. */
static bool has_many_in_flight(const connection *c) {
    size_t n = c->list->begun - c->list->answered;
    bool reads = !dkv_op_writes(c->list->op);
    const dkv_host *host = c->plain->host;
    if (n && host->request_bytes > host->request_bytes_max / 2) return true;
    return n >= IN_FLIGHT_MAX || (reads && dkv_plain_expects_much(c, n));
}

static void begin_items(connection *c) {
    static const dkv_front_end front_end = {on_reply, dkv_plain_is_awaited};
    dkv_plain_list *list = c->list;
    size_t step = list->kind == DKV_PLAIN_MSET ? 2 : 1;
    while (list->begun < list->n && !list->has_failed && !has_many_in_flight(c) &&
           !dkv_plain_delays(c)) {
        size_t i = list->begun++;
        dkv_slice value = step == 2 ? list->args[2 * i + 1] : (dkv_slice){0};
        dkv_plain_pass(c, &front_end, i, list->op, list->args[step * i], value);
    }
}

static void begin_pass(dkv_plain_list *list, dkv_op op, size_t n) {
    list->op = op;
    list->n = n;
    list->begun = list->answered = 0;
}

/* ---- pages of keys ---- */

/* Compares some more keys of the page, as many as may take a round: each byte of a key may have to
 * be compared with the whole pattern. Each pair of bytes counts as COMPARED_BYTES of values. */
static int keep_matching(connection *c) {
    dkv_plain_list *list = c->list;
    size_t pattern_len = list->pattern.len - list->pages.prefix.len;
    size_t bytes = 0;
    int err = DKV_OK;
    while (!err && list->n_compared < list->pages.n && bytes <= DKV_PLAIN_ROUND_BYTES) {
        dkv_slice key = {list->pages.text.data + list->compared_bytes,
                         list->pages.lengths[list->n_compared++]};
        list->compared_bytes += key.len;
        bytes += COMPARED_BYTES * key.len * pattern_len;
        if (!dkv_glob_matches(list->pattern, key)) continue;
        err = dkv_resp_put_string(&list->matching, key);
        list->n_matching++;
    }
    c->plain->round_bytes += bytes;
    return err;
}

static void answer_keys(connection *c) {
    dkv_plain_list *list = c->list;
    char cursor[24];
    dkv_plain_begin(c);
    if (list->kind == DKV_PLAIN_SCAN) {
        uint64_t next = list->pages.is_last ? 0 : list->pages.next.token >> CURSOR_SHIFT;
        snprintf(cursor, sizeof cursor, "%" PRIu64, next);
        dkv_plain_array(c, 2);
        dkv_plain_text(c, cursor);
    }
    dkv_plain_array(c, list->n_matching);
    c->is_broken |= dkv_buf_append(c->to, dkv_buf_slice(&list->matching)) != DKV_OK;
    end(c);
}

/* Makes the keys of the page the items of the list. */
static int take_page(dkv_plain_list *list) {
    dkv_slice *args = calloc(list->pages.n + 1, sizeof *args);
    if (!args) return DKV_ERR_NO_MEMORY;
    dkv_buf text = list->text;
    list->text = list->pages.text;
    list->pages.text = text;
    free(list->args);
    list->args = args;
    const uint8_t *at = list->text.data;
    for (size_t i = 0; i < list->pages.n; i++) {
        list->args[i] = (dkv_slice){at, list->pages.lengths[i]};
        at += list->pages.lengths[i];
    }
    list->needs_page = false;
    begin_pass(list, DKV_OP_DELETE, list->pages.n);
    return DKV_OK;
}

/* The next cursor must be larger than the last one, or the client would get the same page again. */
static bool is_complete(const dkv_plain_list *list) {
    bool is_ahead = list->pages.next.token >> CURSOR_SHIFT > list->cursor;
    return list->pages.is_last || (list->kind == DKV_PLAIN_SCAN && is_ahead);
}

/* A page has come. */
static void use_page(connection *c) {
    dkv_plain_list *list = c->list;
    if (list->kind == DKV_PLAIN_CLEAR) {
        list->pages.has_page = false;
        c->is_broken |= take_page(list) != DKV_OK;
        return;
    }
    c->is_broken |= keep_matching(c) != DKV_OK;
    if (list->n_compared < list->pages.n) return;
    list->pages.has_page = false;
    list->n_compared = list->compared_bytes = 0;
    if (list->kind == DKV_PLAIN_KEYS && list->n_matching > KEYS_MAX) {
        fail(c, "ERR KEYS found more than 1,000 keys: use SCAN");
    } else if (is_complete(list)) {
        answer_keys(c);
    }
}

/* Returns false if the next page has not come yet, or if the rest must wait for the next round. */
static bool go_on_with_pages(connection *c) {
    dkv_plain_pages *pages = &c->list->pages;
    bool is_new = pages->has_page && !c->list->n_compared;
    if (pages->is_asking) return false;
    if (pages->err) {
        note_failure(c->list, &(dkv_reply){.err = pages->err, .detail = dkv_slice_of(pages->why)});
        answer_failure(c);
    } else if (!is_new && dkv_plain_delays(c)) {
        return false;
    } else if (pages->has_page) {
        use_page(c);
    } else {
        dkv_plain_pages_ask(pages);
    }
    return true;
}

/* ---- all lists ---- */

static void answer_success(connection *c) {
    const dkv_plain_list *list = c->list;
    dkv_plain_begin(c);
    switch (list->kind) {
    case DKV_PLAIN_MGET: answer_values(c); break;
    case DKV_PLAIN_DEL:
    case DKV_PLAIN_COUNT: dkv_plain_number(c, list->found); break;
    default: dkv_plain_status(c, "OK");
    }
    end(c);
}

/* All items of the pass are answered. */
static void end_pass(connection *c) {
    dkv_plain_list *list = c->list;
    if (list->has_failed) {
        answer_failure(c);
    } else if (list->kind == DKV_PLAIN_DEL && !dkv_op_writes(list->op)) {
        begin_pass(list, DKV_OP_DELETE, list->n);
    } else if (list->kind == DKV_PLAIN_CLEAR && !list->pages.is_last) {
        list->needs_page = true;
    } else {
        answer_success(c);
    }
}

/* Returns false if some items are unanswered. */
static bool go_on_with_items(connection *c) {
    begin_items(c);
    const dkv_plain_list *list = c->list;
    bool all_begun = list->begun == list->n || list->has_failed;
    if (!all_begun || list->answered < list->begun) return false;
    end_pass(c);
    return true;
}

void dkv_plain_list_continue(connection *c) {
    bool goes_on = true;
    while (goes_on && c->list && !c->is_broken) {
        goes_on = c->list->needs_page ? go_on_with_pages(c) : go_on_with_items(c);
    }
}

/* ---- the beginning ---- */

/* Copies the arguments, because the buffer of the connection is used again. */
static int copy_args(dkv_plain_list *list) {
    const dkv_resp_reader *reader = &list->c->plain->reader;
    size_t len = 0;
    for (size_t i = 1; i < reader->n; i++) len += reader->args[i].len;
    list->n_args = reader->n - 1;
    list->args = calloc(list->n_args + 1, sizeof *list->args);
    int err = dkv_buf_reserve(&list->text, len + 1);
    if (err || !list->args) return DKV_ERR_NO_MEMORY;
    for (size_t i = 0; i < list->n_args; i++) {
        dkv_slice arg = reader->args[i + 1];
        list->args[i] = (dkv_slice){list->text.data + list->text.len, arg.len};
        dkv_buf_append(&list->text, arg); /* there is room */
    }
    list->c->list_bytes = list->text.cap + list->n_args * sizeof *list->args;
    return DKV_OK;
}

/* Any order will do. */
static int compare(const void *a, const void *b) {
    const dkv_slice *one = a, *other = b;
    if (one->len != other->len) return one->len < other->len ? -1 : 1;
    return one->len ? memcmp(one->data, other->data, one->len) : 0;
}

/* DEL counts each key once. */
static void remove_duplicates(dkv_plain_list *list) {
    size_t n = 0;
    qsort(list->args, list->n_args, sizeof *list->args, compare);
    for (size_t i = 0; i < list->n_args; i++) {
        if (n && dkv_slice_eq(list->args[n - 1], list->args[i])) continue;
        list->args[n++] = list->args[i];
    }
    list->n_args = n;
}

static bool read_number(dkv_slice text, uint64_t *out) {
    uint64_t number = 0;
    for (size_t i = 0; i < text.len; i++) {
        unsigned digit = (unsigned)text.data[i] - '0';
        if (digit > 9 || number > (UINT64_MAX - digit) / 10) return false;
        number = number * 10 + digit;
    }
    *out = number;
    return text.len > 0;
}

/* SCAN cursor [MATCH pattern] [COUNT number] [TYPE type]. Returns the reason of an error, or
 * NULL. The cursor is the beginning of the position on the ring; COUNT is only a hint, and a page
 * has a good size. */
static const char *read_scan(dkv_plain_list *list) {
    uint64_t ignored;
    bool is_number = read_number(list->args[0], &list->cursor);
    if (!is_number || list->cursor > UINT64_MAX >> CURSOR_SHIFT) return "ERR invalid cursor";
    list->pages.next.token = list->cursor << CURSOR_SHIFT;
    for (size_t i = 1; i < list->n_args; i += 2) {
        dkv_slice value = i + 1 < list->n_args ? list->args[i + 1] : (dkv_slice){0};
        if (dkv_slice_is_word(list->args[i], "MATCH") && value.data) {
            list->pattern = value;
        } else if (dkv_slice_is_word(list->args[i], "TYPE") && value.data) {
            if (!dkv_slice_is_word(value, "string")) return "ERR dkv has only strings";
        } else if (!dkv_slice_is_word(list->args[i], "COUNT") || !read_number(value, &ignored)) {
            return "ERR syntax error: SCAN cursor [MATCH pattern] [COUNT number]";
        }
    }
    return NULL;
}

/* Returns an error, which may be in `text` (DKV_PLAIN_ERROR_MAX bytes), or NULL. Other nodes trust
 * this one and do not know the client, so this one checks the rights for all pages. */
static const char *prepare_pages(dkv_plain_list *list, char *text) {
    const char *error = NULL;
    char why[DKV_DETAIL_MAX];
    if (!dkv_plain_pages_begin(&list->pages, list->c)) {
        return "TRYAGAIN too many clients of this node are listing keys";
    }
    list->needs_page = true;
    list->pattern = dkv_slice_of("*");
    if (list->kind == DKV_PLAIN_SCAN) error = read_scan(list);
    if (list->kind == DKV_PLAIN_KEYS) list->pattern = list->args[0];
    list->pages.prefix = (dkv_slice){list->pattern.data, dkv_glob_prefix(list->pattern)};
    if (list->pattern.len > DKV_KEY_MAX) error = "ERR the pattern is longer than any key";
    if (error) return error;
    dkv_action action = list->kind == DKV_PLAIN_CLEAR ? DKV_ACTION_CLEAR : DKV_ACTION_LIST_KEYS;
    const connection *c = list->c;
    if (dkv_host_may(c->plain->host, &c->caller, action, list->pages.prefix, why)) return NULL;
    snprintf(text, DKV_PLAIN_ERROR_MAX, "NOPERM %s", why);
    return text;
}

/* So that nothing is written if one of the keys is invalid, or the user may not write it. Returns
 * an error, which is in `text`, or NULL. */
static const char *check_writes(const dkv_plain_list *list, char *text) {
    const connection *c = list->c;
    char why[DKV_DETAIL_MAX];
    bool is_set = list->kind == DKV_PLAIN_MSET;
    for (size_t i = 0; i < list->n; i++) {
        dkv_request request = {.op = is_set ? DKV_OP_PUT : DKV_OP_DELETE,
                               .key = list->args[is_set ? 2 * i : i]};
        if (is_set) request.value = list->args[2 * i + 1];
        const char *code = "ERR";
        if (!dkv_request_check(&request, why)) {
            if (dkv_host_may(c->plain->host, &c->caller, DKV_ACTION_WRITE, request.key, why))
                continue;
            code = "NOPERM";
        }
        snprintf(text, DKV_PLAIN_ERROR_MAX, "%s %s", code, why);
        return text;
    }
    return NULL;
}

void dkv_plain_list_begin(connection *c, dkv_plain_list_kind kind) {
    dkv_plain_list *list = calloc(1, sizeof *list);
    char text[DKV_PLAIN_ERROR_MAX];
    const char *error = NULL;
    c->list = list;
    if (!list) {
        c->is_broken = true;
        return;
    }
    list->c = c;
    list->kind = kind;
    c->is_broken |= copy_args(list) != DKV_OK;
    if (c->is_broken) return;
    if (kind == DKV_PLAIN_DEL) remove_duplicates(list);
    if (kind >= DKV_PLAIN_SCAN) {
        error = prepare_pages(list, text);
    } else {
        begin_pass(list, kind == DKV_PLAIN_MSET ? DKV_OP_PUT : DKV_OP_GET,
                   kind == DKV_PLAIN_MSET ? list->n_args / 2 : list->n_args);
        if (kind == DKV_PLAIN_MSET || kind == DKV_PLAIN_DEL) error = check_writes(list, text);
    }
    if (kind == DKV_PLAIN_MGET) {
        list->values = calloc(list->n, sizeof *list->values);
        c->is_broken |= !list->values;
    }
    if (error) {
        fail(c, error);
    } else {
        dkv_plain_list_continue(c);
    }
}
