#include "model/publication.h"

#include "base/hash.h"
#include "model/commands.h"
#include "model/notification.h"
#include "model/record.h"

#define STAMP_BYTES 32u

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

uint64_t dkv_stamp_key(uint8_t database, dkv_slice key) {
    return dkv_checksum(key, dkv_checksum((dkv_slice){&database, 1}, 0));
}

int dkv_stamps_add(dkv_buf *list, dkv_stamp stamp) {
    uint8_t bytes[STAMP_BYTES];
    dkv_put_le64(bytes, stamp.place);
    dkv_put_le64(bytes + 8, stamp.key);
    dkv_put_version(bytes + 16, stamp.version);
    return dkv_buf_append(list, (dkv_slice){bytes, sizeof bytes});
}

bool dkv_stamps_next(dkv_slice *list, dkv_stamp *out) {
    if (list->len < STAMP_BYTES) return false;
    *out = (dkv_stamp){dkv_le64(list->data + 8), dkv_version_at(list->data + 16),
                       dkv_le32(list->data)};
    *list = (dkv_slice){list->data + STAMP_BYTES, list->len - STAMP_BYTES};
    return true;
}

dkv_slice dkv_publications_take(dkv_slice *answers) {
    dkv_notifications_take(answers);
    if (!answers->len || answers->data[0] != DKV_ANSWER_PUBLICATIONS) return (dkv_slice){0};
    return dkv_answers_next(answers).bytes;
}
