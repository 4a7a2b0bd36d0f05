#include "model/bundle.h"

#include "base/err.h"

#define ITEM_HEAD 50u
#define RECORD_HEAD 36u

int dkv_bundle_items_add(dkv_buf *items, const dkv_bundle_item *item) {
    const dkv_record *record = &item->record;
    uint8_t head[ITEM_HEAD + RECORD_HEAD], *more = head + ITEM_HEAD;
    dkv_put_le64(head, item->hash.token);
    dkv_put_le64(head + 8, item->hash.tag);
    dkv_put_version(head + 16, item->previous);
    dkv_put_version(head + 32, record->version);
    dkv_put_le16(head + 48, (uint16_t)record->key.len);
    dkv_put_version(more, item->last_write);
    dkv_put_le64(more + 16, record->expires_ms);
    dkv_put_le32(more + 24, (uint32_t)record->value.len);
    dkv_put_le32(more + 28, (uint32_t)item->pages.list.len);
    more[32] = record->database;
    more[33] = (uint8_t)record->kind;
    more[34] = record->type;
    more[35] = (uint8_t)item->pages.proof;
    size_t head_len = dkv_bundle_item_writes(item) ? sizeof head : ITEM_HEAD;
    size_t len = head_len + record->key.len + record->value.len + item->pages.list.len;
    if (items->len + len > DKV_BUNDLE_BYTES_MAX) return DKV_ERR_BUSY;
    int err = dkv_buf_reserve(items, len);
    if (!err) err = dkv_buf_append(items, (dkv_slice){head, head_len});
    if (!err) err = dkv_buf_append(items, record->key);
    if (!err) err = dkv_buf_append(items, record->value);
    return err ? err : dkv_buf_append(items, item->pages.list);
}

static bool cut(dkv_slice *from, size_t len, dkv_slice *out) {
    if (len > from->len) return false;
    *out = (dkv_slice){from->data, len};
    *from = (dkv_slice){from->data + len, from->len - len};
    return true;
}

static bool cut_record(dkv_slice *from, size_t key_len, dkv_bundle_item *out) {
    dkv_slice head;
    if (!cut(from, RECORD_HEAD, &head)) return false;
    out->last_write = dkv_version_at(head.data);
    out->record.expires_ms = dkv_le64(head.data + 16);
    out->record.database = head.data[32];
    out->record.kind = (dkv_kind)head.data[33];
    out->record.type = head.data[34];
    out->pages.proof = (dkv_pages_proof)head.data[35];
    return cut(from, key_len, &out->record.key) &&
           cut(from, dkv_le32(head.data + 24), &out->record.value) &&
           cut(from, dkv_le32(head.data + 28), &out->pages.list);
}

bool dkv_bundle_items_next(dkv_slice *items, dkv_bundle_item *out) {
    dkv_slice rest = *items, head;
    if (!cut(&rest, ITEM_HEAD, &head)) return false;
    *out = (dkv_bundle_item){.hash = {dkv_le64(head.data), dkv_le64(head.data + 8)},
                             .previous = dkv_version_at(head.data + 16),
                             .record.version = dkv_version_at(head.data + 32)};
    size_t key_len = dkv_le16(head.data + 48);
    if (key_len && !cut_record(&rest, key_len, out)) return false;
    *items = rest;
    return true;
}

static bool has_valid_record(const dkv_bundle_item *item) {
    const dkv_record *record = &item->record;
    bool has_life = record->value.len || record->expires_ms || record->type;
    if (record->kind != DKV_KIND_VALUE && (record->kind != DKV_KIND_TOMBSTONE || has_life))
        return false;
    return record->key.len <= DKV_KEY_MAX && record->database <= DKV_DATABASE_RESERVED &&
           dkv_type_fits(record->type, record->value.len) && item->pages.proof <= DKV_PAGES_ALL &&
           dkv_page_list_is_valid(item->pages.list) &&
           !dkv_key_hash_cmp(dkv_record_hash(record), item->hash);
}

bool dkv_bundle_items_are_valid(dkv_slice items) {
    dkv_hlc latest = 0;
    size_t n = 0;
    if (items.len > DKV_BUNDLE_BYTES_MAX) return false;
    for (dkv_bundle_item item; dkv_bundle_items_next(&items, &item); n++) {
        dkv_version ballot = item.record.version;
        if (!dkv_version_is_ballot(ballot) || ballot.hlc & DKV_HLC_FAR) return false;
        if (ballot.hlc <= latest) return false;
        if (dkv_bundle_item_writes(&item) && !has_valid_record(&item)) return false;
        latest = ballot.hlc;
    }
    return !items.len && n >= 1 && n <= DKV_BUNDLE_KEYS_MAX;
}
