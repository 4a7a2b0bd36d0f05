#include "replica/notifier.h"

#include "replica/state.h"
#include "value/request.h"

_Static_assert(DKV_NOTIFIER_BATCH_BYTES >= DKV_NOTIFICATION_HEAD + DKV_KEY_MAX, "each one fits");

void dkv_notifier_free(dkv_notifier *notifier) {
    dkv_buf_free(&notifier->held.list);
    dkv_buf_free(&notifier->ready.list);
}

/* ---- collecting ---- */

static dkv_classes setting_of(const dkv_replica *replica) {
    return replica->settings.values.classes;
}

static bool knows_settings(const dkv_replica *replica, const dkv_moment *at) {
    return dkv_settings_are_fresh(&replica->settings, at->now_ns) ||
           (DKV_PLANTED(TRUST_OLD_SETTINGS) && replica->settings.is_known);
}

dkv_classes dkv_notifier_classes(const dkv_replica *replica, const dkv_moment *at) {
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_NOTIFICATIONS)) return 0;
    return knows_settings(replica, at) ? dkv_classes_on(setting_of(replica)) : DKV_CLASSES_ALL;
}

dkv_classes dkv_notifier_classes_for(const dkv_replica *replica, const dkv_moment *at,
                                     const dkv_request *asked) {
    dkv_classes classes = dkv_op_writes(asked->op) ? dkv_notifier_classes(replica, at) : 0;
    if (!classes || asked->local.is_quiet || asked->copies || asked->peer.is_step ||
        asked->database >= DKV_DATABASES)
        return 0;
    if (asked->op == DKV_OP_TRANSACTION && !dkv_commands_needs(asked->commands).writes) return 0;
    return classes & (dkv_classes)~DKV_CLASS_EVICTED;
}

void dkv_notifier_attach(dkv_replica *replica, const dkv_notifications *noted, dkv_buf *answers,
                         bool is_kept) {
    size_t len = DKV_ANSWER_HEAD + noted->list.len;
    bool fits =
        answers->len + len <= DKV_ANSWERS_BYTES_MAX && replica->kept_bytes + len <= KEPT_BYTES_MAX;
    if (noted->lost || (is_kept && !fits)) return;
    int err = dkv_answers_put_first(answers, DKV_ANSWER_NOTIFICATIONS, dkv_buf_slice(&noted->list));
    if (!err && is_kept) replica->kept_bytes += len;
}

/* ---- the queue ---- */

static void cut_front(dkv_buf *list, size_t len) {
    list->len -= len;
    if (list->len) {
        memmove(list->data, list->data + len, list->len);
    } else {
        dkv_buf_free(list);
    }
}

static void make_ready(dkv_replica *replica, dkv_notification one) {
    dkv_notifications *ready = &replica->notifier.ready;
    ready->wanted = dkv_classes_on(setting_of(replica));
    one.channels = setting_of(replica) & DKV_CLASSES_CHANNELS;
    dkv_notifications_add(ready, one);
}

static void await_read(dkv_replica *replica) {
    dkv_notifier *n = &replica->notifier;
    if (!n->awaited_read) n->awaited_read = replica->settings.n_begun + 1;
    n->has_later = replica->settings.n_begun >= n->awaited_read;
    if (!n->has_later) n->covered_bytes = n->held.list.len;
    dkv_settings_want(&replica->settings);
}

/* A node that stops begins no further read. */
void dkv_notifier_release(dkv_replica *replica, const dkv_moment *at) {
    dkv_notifier *n = &replica->notifier;
    if (!n->awaited_read) return;
    const dkv_settings_copy *copy = &replica->settings;
    bool is_final =
        knows_settings(replica, at) || (replica->is_stopping && copy->n_ended == copy->n_begun);
    if (!is_final && copy->n_ended < n->awaited_read) return;
    size_t len = is_final ? n->held.list.len : n->covered_bytes;
    dkv_slice list = {n->held.list.data, len};
    for (dkv_notification one; dkv_notifications_next(&list, &one);) make_ready(replica, one);
    cut_front(&n->held.list, len);
    n->ready.lost |=
        copy->is_known ? n->held.lost & dkv_classes_on(setting_of(replica)) : DKV_CLASSES_ALL;
    n->awaited_read = 0;
    bool goes_on = n->has_later && !is_final;
    if (n->ready.lost || !goes_on) n->held.lost = 0;
    if (goes_on) await_read(replica);
}

static bool must_hold(const dkv_replica *replica, const dkv_moment *at) {
    return replica->notifier.awaited_read || !knows_settings(replica, at);
}

static void add(dkv_replica *replica, const dkv_moment *at, dkv_notification one) {
    if (must_hold(replica, at)) {
        replica->notifier.held.wanted = DKV_CLASSES_ALL;
        dkv_notifications_add(&replica->notifier.held, one);
        await_read(replica);
    } else {
        make_ready(replica, one);
    }
}

static void lose(dkv_replica *replica, const dkv_moment *at, dkv_classes classes) {
    if (DKV_PLANTED(HIDE_GAP)) return;
    if (must_hold(replica, at)) {
        replica->notifier.held.lost |= classes;
        await_read(replica);
    } else {
        replica->notifier.ready.lost |= classes & dkv_classes_on(setting_of(replica));
    }
}

void dkv_notifier_announce(dkv_replica *replica, const dkv_moment *at, dkv_slice list) {
    for (dkv_notification one; dkv_notifications_next(&list, &one);) add(replica, at, one);
}

dkv_slice dkv_notifier_next_batch(const dkv_notifier *notifier, bool *has_gap) {
    dkv_slice batch = dkv_buf_slice(&notifier->ready.list);
    *has_gap = notifier->ready.lost;
    if (!batch.len) return batch;
    batch.data += notifier->taken_bytes;
    batch.len -= notifier->taken_bytes;
    if (batch.len <= DKV_NOTIFIER_BATCH_BYTES) return batch;
    dkv_slice rest = {batch.data, DKV_NOTIFIER_BATCH_BYTES};
    for (dkv_notification one; dkv_notifications_next(&rest, &one);) continue;
    return (dkv_slice){batch.data, DKV_NOTIFIER_BATCH_BYTES - rest.len};
}

/* Moves a long queue only now and then. */
void dkv_notifier_drop_batch(dkv_notifier *notifier, dkv_slice batch) {
    notifier->ready.lost = 0;
    notifier->taken_bytes += batch.len;
    if (notifier->taken_bytes < notifier->ready.list.len / 8) return;
    cut_front(&notifier->ready.list, notifier->taken_bytes);
    notifier->taken_bytes = 0;
}

bool dkv_notifier_is_busy(const dkv_replica *replica) {
    return replica->notifier.awaited_read || dkv_notifier_is_ready(&replica->notifier) ||
           (replica->counts.requests && dkv_classes_on(setting_of(replica)));
}

/* ---- replies ---- */

/* Whether the client has sent the write without a condition, even if it has got one since. */
static bool is_ordinary(const dkv_request *asked) {
    return !dkv_request_is_decided(asked) || asked->local.is_plain;
}

static bool has_end(const dkv_request *asked) {
    return asked->op == DKV_OP_PUT && !asked->keeps_end && (asked->ttl_ms || asked->expires_ms);
}

static dkv_notification_kind kind_of(const dkv_request *asked, const dkv_reply *reply) {
    if (asked->op == DKV_OP_INCREMENT) return DKV_NOTIFY_INCRBY;
    if (asked->op == DKV_OP_DELETE) {
        if (!reply->was_present && !is_ordinary(asked)) return DKV_NOTIFY_NOTHING;
        return asked->local.announces ? asked->local.announces : DKV_NOTIFY_DEL;
    }
    if (asked->appends) return DKV_NOTIFY_APPEND;
    if (!asked->keeps_value) return DKV_NOTIFY_SET;
    return has_end(asked) || !reply->expires_ms ? DKV_NOTIFY_NOTHING : DKV_NOTIFY_PERSIST;
}

/* Rule 7. */
static uint64_t stamp_of(const dkv_replica *replica, const dkv_request *asked,
                         const dkv_reply *reply, dkv_notification_kind kind) {
    if (reply->err || !(asked->peer.notifies & DKV_CLASS_EXPIRED)) return 0;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_STAMPS)) return 0;
    bool renews = kind == DKV_NOTIFY_SET && is_ordinary(asked);
    return renews || kind == DKV_NOTIFY_EXPIRED ? reply->version.hlc : 0;
}

/* Rule 4. */
static void note_write(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked,
                       const dkv_reply *reply) {
    dkv_notification_kind kinds[] = {reply->was_expired ? DKV_NOTIFY_EXPIRED : DKV_NOTIFY_NOTHING,
                                     kind_of(asked, reply),
                                     has_end(asked) ? DKV_NOTIFY_EXPIRE : DKV_NOTIFY_NOTHING};
    if (asked->local.announces == DKV_NOTIFY_HEXPIRED &&
        (kinds[0] || kinds[1])) { /* the last field */
        kinds[0] = DKV_NOTIFY_HEXPIRED;
        kinds[1] = DKV_NOTIFY_DEL;
    }
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        if (dkv_notification_class(kinds[i]) & asked->peer.notifies)
            add(replica, at,
                (dkv_notification){kinds[i], .database = asked->database, .key = asked->key,
                                   .stamp = stamp_of(replica, asked, reply, kinds[i])});
    }
}

void dkv_notifier_note_reply(dkv_replica *replica, const dkv_moment *at, reply_to to,
                             const dkv_request *asked, const dkv_reply *reply) {
    bool is_unknown = reply->outcome == DKV_OUTCOME_UNKNOWN;
    if ((to.link && to.link != NOBODY) || asked->database >= DKV_DATABASES) return;
    if ((reply->outcome != DKV_OUTCOME_APPLIED && !is_unknown) || reply->is_repeated) return;
    if (reply->stale) return; /* this try has lost, and the client sends another one */
    if (DKV_PLANTED(NOTIFY_ONLY_AWAITED) && !asked->local.announces &&
        !at->effects->is_awaited(at->effects->user, to.id))
        return;
    dkv_slice answers = reply->has_answers ? reply->answers : (dkv_slice){0};
    dkv_slice list = dkv_notifications_take(&answers);
    if (list.data) {
        dkv_notifier_announce(replica, at, list);
    } else if (dkv_op_has_answers(asked->op) || (is_unknown && !is_ordinary(asked))) {
        lose(replica, at, asked->peer.notifies);
    } else {
        note_write(replica, at, asked, reply);
    }
}
