#include "model/publication.h"

#include "model/commands.h"
#include "model/notification.h"
#include "model/record.h"

int dkv_publications_add(dkv_buf *list, const dkv_publication *publication) {
    uint8_t head[] = {publication->database, publication->is_sharded};
    dkv_slice parts[] = {{head, sizeof head}, publication->channel, publication->payload};
    return dkv_commands_add(list, (dkv_args){parts, 3});
}

static bool take_part(dkv_slice *list, size_t most, dkv_slice *out) {
    if (list->len < 4) return false;
    *out = (dkv_slice){list->data + 4, dkv_le32(list->data)};
    if (out->len > most || out->len > list->len - 4) return false;
    *list = (dkv_slice){out->data + out->len, list->len - 4 - out->len};
    return true;
}

bool dkv_publications_next(dkv_slice *list, dkv_publication *out) {
    if (list->len < 4) return false;
    dkv_slice head, rest = {list->data + 4, list->len - 4};
    if (!take_part(&rest, 2, &head) || head.len != 2 || head.data[0] >= DKV_DATABASES ||
        !take_part(&rest, DKV_CHANNEL_MAX, &out->channel) ||
        !take_part(&rest, DKV_LONG_MAX, &out->payload)) {
        return false;
    }
    out->pooled = NULL;
    out->database = head.data[0];
    out->is_sharded = head.data[1];
    out->kind = DKV_PUBLICATION_DELIVERS;
    *list = rest;
    return true;
}

dkv_slice dkv_publications_take(dkv_slice *answers) {
    dkv_notifications_take(answers);
    if (!answers->len || answers->data[0] != DKV_ANSWER_PUBLICATIONS) return (dkv_slice){0};
    return dkv_answers_next(answers).bytes;
}
