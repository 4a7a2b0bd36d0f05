#include "redis/answers/inbox.h"

#include <stdlib.h>

#include "redis/internal.h"

#define PORTION_BYTES 262144u

typedef dkv_redis_session session;

/* A payload that belongs between two bytes of the inbox. */
typedef struct dkv_inbox_long {
    struct dkv_inbox_long *next;
    dkv_pooled *payload;
    size_t before; /* bytes of the inbox */
    size_t moved;  /* bytes of the payload */
} inbox_long;

static bool is_answering(const session *s) {
    return dkv_redis_has_due(s) || s->many || s->exec;
}

bool dkv_inbox_is_moving(const session *s) {
    return s->subscriber.longs && !s->subscriber.longs->before;
}

dkv_buf *dkv_inbox_target(session *s, bool is_long) {
    bool waits = is_long || is_answering(s) || dkv_inbox_has_any(s);
    return waits || s->replies != DKV_REDIS_REPLIES_ON ? &s->subscriber.inbox : &s->out;
}

bool dkv_inbox_has_room(const session *s, const dkv_pooled *payload) {
    uint64_t len = payload->bytes.len, held = 0;
    for (const inbox_long *one = s->subscriber.longs; one; one = one->next) {
        held += one->payload->bytes.len;
    }
    return held <= DKV_LONG_MAX &&
           dkv_pool_fits(payload->pool, payload->pool->used_bytes - len, len);
}

int dkv_inbox_add_long(session *s, dkv_pooled *payload) {
    dkv_buf *inbox = &s->subscriber.inbox;
    inbox_long *one = malloc(sizeof *one), **link = &s->subscriber.longs;
    if (!one || dkv_resp_put_number(inbox, '$', (int64_t)payload->bytes.len)) {
        free(one);
        return DKV_ERR_NO_MEMORY;
    }
    while (*link) link = &(*link)->next;
    *one = (inbox_long){.payload = dkv_pooled_hold(payload), .before = inbox->len};
    *link = one;
    s->n_pooled++;
    return dkv_buf_append(inbox, dkv_slice_of("\r\n"));
}

static void drop_first(session *s) {
    inbox_long *first = s->subscriber.longs;
    s->subscriber.longs = first->next;
    s->n_pooled--;
    dkv_pooled_release(first->payload);
    free(first);
}

/* Moves the bytes before the first long payload. */
static void move_short(session *s) {
    dkv_buf *inbox = &s->subscriber.inbox;
    size_t len = s->subscriber.longs ? s->subscriber.longs->before : inbox->len;
    dkv_redis_check(s, dkv_buf_append(&s->out, (dkv_slice){inbox->data, len}));
    inbox->len -= len;
    if (inbox->len) memmove(inbox->data, inbox->data + len, inbox->len);
    if (!inbox->len) dkv_buf_free(inbox);
    for (inbox_long *one = s->subscriber.longs; one; one = one->next) one->before -= len;
}

static void move_long(session *s, size_t most) {
    inbox_long *first = s->subscriber.longs;
    const dkv_buf *bytes = &first->payload->bytes;
    size_t len = bytes->len - first->moved < most ? bytes->len - first->moved : most;
    dkv_redis_check(s, dkv_buf_append(&s->out, (dkv_slice){bytes->data + first->moved, len}));
    s->redis->work_bytes += len;
    first->moved += len;
    if (first->moved < bytes->len) return;
    drop_first(s);
    move_short(s);
}

void dkv_inbox_move(session *s) {
    if (dkv_inbox_is_moving(s)) {
        move_long(s, PORTION_BYTES);
    } else if (!is_answering(s)) {
        move_short(s);
    }
    /* A reply of the node could otherwise put its answer into the middle of a payload. */
    while (dkv_inbox_is_moving(s) && (s->pop || s->watch.n_asked)) move_long(s, SIZE_MAX);
}

bool dkv_inbox_holds_others_up(const session *s) {
    const dkv_pool *pool = s->subscriber.longs ? s->subscriber.longs->payload->pool : NULL;
    return pool && (pool->n_waiting || pool->used_bytes > pool->max_bytes / 2);
}

void dkv_inbox_free(session *s) {
    while (s->subscriber.longs) drop_first(s);
    dkv_buf_free(&s->subscriber.inbox);
}
