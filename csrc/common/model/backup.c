#include "model/backup.h"

#define RECORD_HEAD 32u

int dkv_backup_add_item(dkv_buf *to, dkv_backup_item item) {
    uint8_t bytes[DKV_BACKUP_ITEM_BYTES];
    dkv_put_le64(bytes, item.hash.token);
    dkv_put_le64(bytes + 8, item.hash.tag);
    return dkv_buf_append(to, (dkv_slice){bytes, sizeof bytes});
}

const char *dkv_backup_why_invalid(const dkv_snapshot_request *asked) {
    size_t n = dkv_backup_items(asked->key);
    if (asked->database) return "a backup's question covers all databases, and must name none";
    if (asked->action == DKV_SNAPSHOT_SHARES)
        return asked->key.len ? "SHARES takes no items" : NULL;
    if (!n || n > DKV_BACKUP_ITEMS_MAX || asked->key.len % DKV_BACKUP_ITEM_BYTES) {
        return "a backup's question must have 1 to 2,048 items of 16 bytes";
    }
    for (size_t i = 1; i < n; i++) {
        dkv_key_hash before = dkv_backup_item_at(asked->key, i - 1).hash;
        if (dkv_key_hash_cmp(before, dkv_backup_item_at(asked->key, i).hash) >= 0) {
            return "the items of a backup's question must ascend";
        }
    }
    return NULL;
}

size_t dkv_backup_answer_bytes(const dkv_snapshot_request *asked) {
    uint64_t wish = asked->from.token;
    return wish && wish < DKV_BACKUP_ANSWER_BYTES ? (size_t)wish : DKV_BACKUP_ANSWER_BYTES;
}

static int add_length(dkv_buf *answer, size_t len) {
    uint8_t bytes[4];
    dkv_put_le32(bytes, (uint32_t)len);
    return dkv_buf_append(answer, (dkv_slice){bytes, sizeof bytes});
}

int dkv_backup_answer(dkv_buf *answer, dkv_slice result) {
    int err = add_length(answer, result.len);
    return err ? err : dkv_buf_append(answer, result);
}

int dkv_backup_answer_record(dkv_buf *answer, const dkv_record *record, bool with_value) {
    if (!record || record->kind != DKV_KIND_VALUE) return add_length(answer, 0);
    dkv_slice value = with_value ? record->value : (dkv_slice){0};
    uint8_t head[RECORD_HEAD];
    dkv_put_version(head, record->version);
    dkv_put_le64(head + 16, dkv_end_ms(record->expires_ms));
    dkv_put_le32(head + 24, (uint32_t)value.len);
    dkv_put_le16(head + 28, (uint16_t)record->key.len);
    head[30] = record->type;
    head[31] = record->database;
    int err = add_length(answer, sizeof head + record->key.len + value.len);
    if (!err) err = dkv_buf_append(answer, (dkv_slice){head, sizeof head});
    if (!err) err = dkv_buf_append(answer, record->key);
    return err ? err : dkv_buf_append(answer, value);
}

bool dkv_backup_next_result(dkv_slice *answer, dkv_slice *out) {
    if (answer->len < 4 || dkv_le32(answer->data) > answer->len - 4) return false;
    *out = (dkv_slice){answer->data + 4, dkv_le32(answer->data)};
    *answer = (dkv_slice){out->data + out->len, answer->len - 4 - out->len};
    return true;
}

void dkv_backup_put_sum(uint8_t to[DKV_BACKUP_SUM_BYTES], uint64_t count, dkv_digest digest) {
    dkv_put_le64(to, count);
    dkv_put_le64(to + 8, digest.lo);
    dkv_put_le64(to + 16, digest.hi);
}

int dkv_backup_add_entry(dkv_buf *to, dkv_key_hash hash, dkv_version version) {
    uint8_t bytes[DKV_BACKUP_ENTRY_BYTES];
    dkv_put_le64(bytes, hash.token);
    dkv_put_le64(bytes + 8, hash.tag);
    dkv_put_version(bytes + 16, version);
    return dkv_buf_append(to, (dkv_slice){bytes, sizeof bytes});
}

bool dkv_backup_next_record(dkv_slice *records, dkv_record *out) {
    if (records->len < RECORD_HEAD) return false;
    const uint8_t *head = records->data;
    size_t value_len = dkv_le32(head + 24), key_len = dkv_le16(head + 28);
    if (!key_len || key_len > DKV_KEY_MAX || head[31] >= DKV_DATABASES) return false;
    if (!dkv_type_fits(head[30], value_len)) return false;
    size_t len = RECORD_HEAD + key_len + value_len;
    if (len > records->len) return false;
    *out = (dkv_record){.database = head[31],
                        .key = {head + RECORD_HEAD, key_len},
                        .value = {head + RECORD_HEAD + key_len, value_len},
                        .version = dkv_version_at(head),
                        .type = head[30],
                        .expires_ms = dkv_le64(head + 16)};
    *records = (dkv_slice){head + len, records->len - len};
    return true;
}
