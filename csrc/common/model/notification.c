#include "model/notification.h"

#include "model/commands.h"
#include "model/record.h"

#define HAS_STAMP 128u
#define STAMP_BYTES 8u

static const struct {
    char letter;
    dkv_classes classes;
} alphabet[] = {
    {'A', DKV_CLASSES_ALL},    {'g', DKV_CLASS_GENERIC}, {'$', DKV_CLASS_STRING},
    {'l', DKV_CLASS_LIST},     {'s', DKV_CLASS_SET},     {'h', DKV_CLASS_HASH},
    {'z', DKV_CLASS_ZSET},     {'x', DKV_CLASS_EXPIRED}, {'e', DKV_CLASS_EVICTED},
    {'t', DKV_CLASS_STREAM},   {'d', DKV_CLASS_MODULE},  {'K', DKV_CLASS_KEYSPACE},
    {'E', DKV_CLASS_KEYEVENT},
};
#define N_LETTERS (sizeof alphabet / sizeof *alphabet)

const char *dkv_classes_parse(dkv_slice letters, dkv_classes *out) {
    dkv_classes classes = 0;
    for (size_t at = 0; at < letters.len; at++) {
        char letter = (char)letters.data[at];
        if (letter == 'n' || letter == 'm')
            return "dkv has no events for new keys (n) and for misses (m)";
        size_t i = 0;
        while (i < N_LETTERS && alphabet[i].letter != letter) i++;
        if (i == N_LETTERS) return "the classes of events are the letters in 'Ag$lshzxetdKE'";
        classes |= alphabet[i].classes;
    }
    *out = classes;
    return NULL;
}

const char *dkv_classes_text(dkv_classes classes, char text[DKV_CLASSES_TEXT]) {
    size_t len = 0;
    for (size_t i = 0; i < N_LETTERS; i++) {
        if ((classes & alphabet[i].classes) != alphabet[i].classes) continue;
        text[len++] = alphabet[i].letter;
        classes ^= alphabet[i].classes;
    }
    text[len] = 0;
    return text;
}

#define ROW(kind, name, class) {name, DKV_CLASS_##class},
static const struct {
    const char *name;
    dkv_classes classes;
} kinds[] = {{"", 0}, DKV_NOTIFICATION_KINDS(ROW)};

const char *dkv_notification_name(dkv_notification_kind kind) {
    return kinds[kind].name;
}

dkv_classes dkv_notification_class(dkv_notification_kind kind) {
    return kinds[kind].classes;
}

void dkv_notifications_add(dkv_notifications *to, dkv_notification one) {
    size_t len = DKV_NOTIFICATION_HEAD + one.key.len + (one.stamp ? STAMP_BYTES : 0);
    if (!(to->wanted & kinds[one.kind].classes) || one.database >= DKV_DATABASES) return;
    if (to->list.len + len > DKV_NOTIFICATIONS_BYTES_MAX || dkv_buf_reserve(&to->list, len)) {
        to->lost |= kinds[one.kind].classes;
        return;
    }
    uint8_t *head = to->list.data + to->list.len;
    head[0] = (uint8_t)one.kind;
    head[1] = one.database;
    head[2] = (uint8_t)(one.channels | (one.stamp ? HAS_STAMP : 0));
    dkv_put_le16(head + 3, (uint16_t)one.key.len);
    memcpy(head + DKV_NOTIFICATION_HEAD, one.key.data, one.key.len);
    if (one.stamp) dkv_put_le64(head + len - STAMP_BYTES, one.stamp);
    to->list.len += len;
}

bool dkv_notifications_next(dkv_slice *list, dkv_notification *out) {
    if (list->len < DKV_NOTIFICATION_HEAD) return false;
    const uint8_t *head = list->data;
    size_t left = list->len - DKV_NOTIFICATION_HEAD;
    dkv_slice key = {head + DKV_NOTIFICATION_HEAD, dkv_le16(head + 3)};
    size_t len = key.len + (head[2] & HAS_STAMP ? STAMP_BYTES : 0);
    if (!head[0] || head[0] >= sizeof kinds / sizeof *kinds || head[1] >= DKV_DATABASES ||
        !key.len || key.len > DKV_KEY_MAX || len > left) {
        return false;
    }
    *out = (dkv_notification){head[0], head[1], key, (uint8_t)(head[2] & ~HAS_STAMP),
                              len > key.len ? dkv_le64(key.data + key.len) : 0};
    *list = (dkv_slice){key.data + len, left - len};
    return true;
}

dkv_slice dkv_notifications_take(dkv_slice *answers) {
    if (!answers->len || answers->data[0] != DKV_ANSWER_NOTIFICATIONS) return (dkv_slice){0};
    return dkv_answers_next(answers).bytes;
}
