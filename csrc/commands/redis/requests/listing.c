/* Lists the keys for a script that calls KEYS or SCAN, see value/listings.h. The script is in a
 * batch that has stopped. With many keys, that becomes a heavy request like any other long one. */
#include <stdio.h>
#include <stdlib.h>

#include "base/glob.h"
#include "redis/answers/internal.h"
#include "redis/requests/internal.h"
#include "value/listings.h"

typedef dkv_redis_session session;

typedef struct dkv_redis_listing {
    dkv_redis_pages pages;
    size_t compared_bytes; /* of the page */
    dkv_buf keys;          /* that match, each encoded as an argument */
    uint32_t n_keys;
    char error[DKV_REDIS_ERROR_MAX]; /* "": none */
    size_t script_at;                /* in the commands of the batch */
    dkv_key_search search;
    dkv_slice encoded; /* that search; its bytes follow the struct */
} listing;

void dkv_redis_pages_choose(dkv_redis_pages *pages, uint8_t database, dkv_slice pattern) {
    size_t len = dkv_glob_take_prefix(&pattern, pages->prefix, sizeof pages->prefix);
    pages->wild_len = pattern.len;
    pages->request.prefix = (dkv_slice){pages->prefix, len};
    pages->request.any_type = true;
    pages->request.database = database;
}

static bool read_need(const session *s, const dkv_reply *reply, uint32_t *place, dkv_slice *search,
                      uint8_t room[DKV_DETAIL_MAX]) {
    if (reply->err) {
        return reply->outcome != DKV_OUTCOME_UNKNOWN &&
               dkv_listing_detail_read(reply->detail, place, search, room);
    }
    dkv_slice answers = reply->answers;
    if (!answers.len || answers.data[0] != DKV_ANSWER_ERROR) return false;
    /* Below feature level 5, such a request has had an effect. */
    if (reply->receivers.len || (s->exec && s->exec->terms.id.len)) return false;
    return dkv_answers_check(answers) == 1 && dkv_listing_find_need(answers, place, search);
}

/* Sets `script_at`, and returns the database that the commands before the script have selected. */
static uint8_t find_script(session *s, const dkv_redis_batch *batch, uint32_t place) {
    uint8_t database = batch->database;
    dkv_slice left = {batch->commands.data + batch->commands_at,
                      batch->commands.len - batch->commands_at};
    dkv_buf room = {0};
    dkv_args args = {0};
    for (; place && !s->is_broken; place--) {
        dkv_redis_check(s, dkv_commands_next(&left, &room, &args));
        if (!s->is_broken && args.n == 2 && dkv_slice_is_word(args.at[0], "select"))
            dkv_database_read(args.at[1], &database);
    }
    dkv_buf_free(&room);
    s->listing->script_at = batch->commands.len - left.len;
    return database;
}

bool dkv_redis_listing_begin(session *s, const dkv_redis_batch *batch, const dkv_reply *reply) {
    char why[DKV_DETAIL_MAX];
    uint8_t room[DKV_DETAIL_MAX];
    uint32_t place;
    dkv_slice encoded;
    if (!s->redis->port->next_page || !read_need(s, reply, &place, &encoded, room) ||
        place >= batch->n_unrun)
        return false;
    listing *l = s->listing = calloc(1, sizeof *l + encoded.len);
    if (!l) return false;
    memcpy(l + 1, encoded.data, encoded.len);
    s->many_bytes = sizeof *l + encoded.len;
    l->encoded = (dkv_slice){(uint8_t *)(l + 1), encoded.len};
    l->search = dkv_key_search_read(l->encoded);
    uint8_t database = find_script(s, batch, place);
    dkv_redis_pages_choose(&l->pages, database, l->search.pattern);
    l->pages.request.from.token = l->search.cursor << DKV_CURSOR_SHIFT;
    if (!dkv_redis_may_in(s, database, DKV_REDIS_LISTS, l->pages.request.prefix, why))
        snprintf(l->error, sizeof l->error, "NOPERM %s", why);
    return true;
}

void dkv_redis_listing_end(session *s) {
    listing *l = s->listing;
    if (!l) return;
    if (l->pages.owners) s->redis->port->end_pages(s, &l->pages);
    dkv_buf_free(&l->pages.keys);
    dkv_buf_free(&l->keys);
    free(l);
    s->listing = NULL;
    s->many_bytes = 0;
}

static void put_count(session *s, dkv_buf *to, size_t n) {
    uint8_t bytes[4];
    dkv_put_le32(bytes, (uint32_t)n);
    dkv_redis_check(s, dkv_buf_append(to, (dkv_slice){bytes, sizeof bytes}));
}

static void put_arg(session *s, dkv_buf *to, dkv_slice arg) {
    put_count(s, to, arg.len);
    dkv_redis_check(s, dkv_buf_append(to, arg));
}

static void compare_key(session *s) {
    listing *l = s->listing;
    const uint8_t *head = l->pages.keys.data + l->compared_bytes;
    dkv_slice key = {head + DKV_REDIS_KEY_HEAD, dkv_le16(head)};
    l->compared_bytes += DKV_REDIS_KEY_HEAD + key.len;
    s->redis->work_bytes += 4 * key.len * l->pages.wild_len;
    if (l->search.type && l->search.type != 1u + head[2]) return;
    if (!dkv_glob_matches(l->search.pattern, key)) return;
    put_arg(s, &l->keys, key);
    l->n_keys++;
    s->many_bytes += 4 + key.len;
}

/* The listings are one argument of the script. */
static size_t bytes_max(session *s) {
    return dkv_redis_has_heavy(s) ? DKV_LONG_MAX : DKV_VALUE_MAX;
}

/* Adds the result to the last argument of the script. */
static void attach(session *s, dkv_redis_batch *batch) {
    listing *l = s->listing;
    dkv_slice before = {batch->commands.data + batch->commands_at,
                        l->script_at - batch->commands_at};
    dkv_slice later = {batch->commands.data + l->script_at, batch->commands.len - l->script_at},
              earlier = {0};
    dkv_buf room = {0}, last = {0}, commands = {0};
    dkv_args args = {0};
    dkv_redis_check(s, dkv_commands_next(&later, &room, &args) || dkv_mark(&last, DKV_LISTINGS));
    if (args.n > 3) args.n -= dkv_is_marked(args.at[args.n - 1], DKV_LISTINGS, &earlier);
    if (earlier.len + l->keys.len > bytes_max(s)) {
        snprintf(l->error, sizeof l->error,
                 "ERR the listed keys exceed the %zu MiB of an argument: run one SCAN step in each "
                 "call of the script",
                 bytes_max(s) >> 20);
    }
    if (l->error[0]) l->keys.len = l->n_keys = 0;
    dkv_redis_check(s, dkv_buf_append(&last, earlier));
    put_count(s, &last, 2u + l->n_keys);
    put_arg(s, &last, l->encoded);
    put_arg(s, &last, dkv_slice_of(l->error));
    dkv_redis_check(s, dkv_buf_append(&last, dkv_buf_slice(&l->keys)));
    dkv_buf_free(&l->keys);
    dkv_redis_check(s, dkv_buf_append(&commands, before));
    put_count(s, &commands, args.n + 1);
    for (size_t i = 0; i < args.n; i++) put_arg(s, &commands, args.at[i]);
    put_arg(s, &commands, dkv_buf_slice(&last));
    dkv_redis_check(s, dkv_buf_append(&commands, later));
    dkv_buf_free(&batch->commands);
    batch->commands = commands;
    batch->commands_at = 0;
    s->redis->work_bytes += commands.len;
    dkv_redis_batch_count(s, batch);
    dkv_buf_free(&room);
    dkv_buf_free(&last);
}

bool dkv_redis_listing_continue(session *s, dkv_redis_batch *batch) {
    listing *l = s->listing;
    dkv_redis_pages *pages = &l->pages;
    size_t room = bytes_max(s);
    while (!l->error[0] && l->keys.len <= room && (!l->search.most || l->n_keys < l->search.most)) {
        if (pages->is_asking || s->is_broken || !dkv_redis_may_go_on(s)) return false;
        if (pages->err) {
            dkv_reply failure = {.err = pages->err, .detail = dkv_slice_of(pages->why)};
            dkv_redis_describe(s, &failure, false, l->error);
        } else if (pages->has_page && l->compared_bytes < pages->keys.len) {
            compare_key(s);
        } else if (pages->has_page && pages->is_last) {
            break;
        } else {
            pages->has_page = false;
            pages->keys.len = pages->n = l->compared_bytes = 0;
            s->redis->port->next_page(s, pages);
        }
    }
    attach(s, batch);
    dkv_redis_listing_end(s);
    return !s->is_broken;
}
