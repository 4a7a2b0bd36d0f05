/* The steps of a series:
 *
 *   new -> attached      dkv_outbox_attach
 *   attached -> end      dkv_outbox_add: its request has failed, or has published nothing
 *   attached -> replied  dkv_outbox_add; also from new
 *   replied -> queued    enqueue_ready
 *   queued -> end        dkv_outbox_end: for the last of its publications */
#include "pubsub/outbox.h"

#include <stdlib.h>

#include "base/err.h"
#include "replica/reply.h"

#define FLYING_MAX 1048576u
#define COUNT_BYTES 4u /* see dkv_reply.receivers */

typedef struct dkv_series {
    dkv_ordered ordered;     /* first */
    struct dkv_series *next; /* in the queue */
    uint64_t handle;
    int64_t asked_ns;
    bool has_reply;
    dkv_reply reply; /* without names */
    dkv_kept_names holding, missing;
    uint8_t *replied;             /* owns the list of its scripts, and the answers */
    dkv_slice scripted, attached; /* the publications that have not left ... */
    size_t n_unsent;              /* ... and their number */
    size_t n_flying;
    size_t long_bytes; /* counted in the outbox */
    size_t n_attached; /* that have left */
    uint8_t bytes[];   /* the receivers of the attached list, and that list */
} series;

/* Leaves the stamps in *list. */
static size_t skip_publications(dkv_slice *list) {
    size_t n = 0;
    for (dkv_publication one; dkv_publications_next(list, &one);) n++;
    return n;
}

static size_t count(dkv_slice list) {
    return skip_publications(&list);
}

static dkv_slice copy_to(uint8_t *to, dkv_slice from) {
    if (from.len) memcpy(to, from.data, from.len);
    return (dkv_slice){to, from.len};
}

/* NULL if there is no memory. */
static series *series_new(uint64_t handle, dkv_slice attached) {
    size_t n = count(attached);
    series *s = malloc(sizeof *s + n * COUNT_BYTES + attached.len);
    if (!s) return NULL;
    *s = (series){.handle = handle, .n_unsent = n};
    s->attached = copy_to(s->bytes + n * COUNT_BYTES, attached);
    return s;
}

/* Accepts NULL. */
static void series_del(dkv_outbox *outbox, series *s) {
    if (!s) return;
    dkv_commit_order_remove(&outbox->order, &s->ordered);
    outbox->long_bytes -= s->long_bytes;
    dkv_pooled_release(s->reply.pooled);
    free(s->replied);
    free(s);
}

/* NO_MEMORY. */
static int keep_reply(series *s, dkv_slice list, const dkv_reply *reply) {
    bool copies = reply && !reply->pooled;
    s->replied = malloc(1 + list.len + (copies ? reply->answers.len : 0));
    if (!s->replied) return DKV_ERR_NO_MEMORY;
    s->scripted = copy_to(s->replied, list);
    s->has_reply = reply != NULL;
    if (!reply) return DKV_OK;
    s->reply = *reply;
    s->reply.detail = (dkv_slice){0};
    if (!copies) dkv_pooled_hold(reply->pooled);
    if (copies) s->reply.answers = copy_to(s->replied + list.len, reply->answers);
    dkv_kept_names_add(&s->holding, &reply->holding);
    dkv_kept_names_add(&s->missing, &reply->missing);
    return DKV_OK;
}

static void enqueue_ready(dkv_outbox *outbox) {
    for (series *s; (s = (series *)dkv_commit_order_next(&outbox->order));) {
        *(outbox->first ? &outbox->last->next : &outbox->first) = s;
        outbox->last = s;
    }
}

/* ---- in and out ---- */

void dkv_outbox_attach(dkv_outbox *outbox, int64_t now_ns, uint64_t handle,
                       const dkv_request *request) {
    size_t long_bytes =
        request->local.publications.len > DKV_VALUE_MAX ? request->local.publications.len : 0;
    if (long_bytes && outbox->long_bytes >= DKV_OUTBOX_LONG_MAX) return;
    series *s = series_new(handle, request->local.publications);
    if (!s || dkv_map_set(&outbox->by_handle, handle, s)) {
        series_del(outbox, s);
        return;
    }
    s->asked_ns = now_ns;
    s->long_bytes = long_bytes;
    outbox->long_bytes += long_bytes;
    dkv_commit_order_begin(&outbox->order, &s->ordered, request);
}

int dkv_outbox_add(dkv_outbox *outbox, const dkv_moment *at, dkv_slice list, uint64_t handle,
                   const dkv_reply *reply) {
    series *s = dkv_map_remove(&outbox->by_handle, handle);
    if (!s) s = series_new(handle, (dkv_slice){0});
    dkv_slice stamps = list;
    if (s) s->n_unsent += skip_publications(&stamps);
    bool publishes = s && s->n_unsent && !(reply && reply->err);
    int err = s ? DKV_OK : DKV_ERR_NO_MEMORY;
    if (publishes) err = keep_reply(s, list, reply);
    if (publishes && !err) {
        dkv_commit_order_hold(&outbox->order, &s->ordered, at->now_ns, stamps, s->reply.version);
    } else {
        series_del(outbox, s);
        if (reply) at->effects->reply(at->effects->user, handle, reply);
    }
    enqueue_ready(outbox);
    return err;
}

void dkv_outbox_tick(dkv_outbox *outbox, int64_t now_ns) {
    while (dkv_outbox_next_timer(outbox) <= now_ns) {
        dkv_commit_order_tick(&outbox->order, now_ns);
        enqueue_ready(outbox);
    }
}

bool dkv_outbox_next(dkv_outbox *outbox, dkv_publication *publication, dkv_outgoing *out) {
    series *s = outbox->first;
    if (!s) return false;
    dkv_slice scripted = s->scripted, attached = s->attached;
    bool is_attached = !dkv_publications_next(&scripted, publication);
    if (is_attached) dkv_publications_next(&attached, publication);
    size_t bytes = dkv_outgoing_bytes(publication);
    if (outbox->flying_bytes && outbox->flying_bytes + bytes > FLYING_MAX) return false;
    outbox->flying_bytes += bytes;
    *out = (dkv_outgoing){s, is_attached ? s->bytes + s->n_attached++ * COUNT_BYTES : NULL, bytes,
                          s->asked_ns};
    s->scripted = scripted;
    s->attached = attached;
    s->n_flying++;
    if (!--s->n_unsent) outbox->first = s->next;
    return true;
}

void dkv_outbox_fail(dkv_outgoing one, const dkv_reply *failure) {
    dkv_pooled_release(one.series->reply.pooled);
    one.series->reply = *failure;
}

void dkv_outbox_end(dkv_outbox *outbox, const dkv_moment *at, dkv_outgoing one,
                    uint32_t receivers) {
    series *s = one.series;
    outbox->flying_bytes -= one.bytes;
    if (one.receivers) dkv_put_le32(one.receivers, receivers);
    if (--s->n_flying || s->n_unsent) return;
    s->reply.holding = dkv_kept_names_get(&s->holding);
    s->reply.missing = dkv_kept_names_get(&s->missing);
    s->reply.receivers = (dkv_slice){s->bytes, s->n_attached * COUNT_BYTES};
    if (at && s->has_reply) at->effects->reply(at->effects->user, s->handle, &s->reply);
    series_del(outbox, s);
}

void dkv_outbox_free(dkv_outbox *outbox) {
    for (size_t i = 0; i < outbox->by_handle.cap; i++)
        series_del(outbox, outbox->by_handle.slots[i].value);
    enqueue_ready(outbox);
    dkv_outbox_tick(outbox, INT64_MAX - 1);
    for (series *s = outbox->first, *next; s; s = next) {
        next = s->next;
        series_del(outbox, s);
    }
    dkv_map_free(&outbox->by_handle);
    dkv_map_free(&outbox->order.keys);
}
