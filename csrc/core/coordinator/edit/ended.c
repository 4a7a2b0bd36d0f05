#include "coordinator/edit/ended.h"

#include "model/field_ends.h"

/* The end of remains tells what they announce. */
#define KEY_REMAINS_MS 1u
#define FIELDS_REMAINS_MS 2u

static bool ends_with_field(const dkv_record *record) {
    dkv_field_ends ends;
    if (DKV_PLANTED(LAST_FIELD_AS_KEY)) return false;
    if (record->kind != DKV_KIND_VALUE) return record->type == DKV_TYPE_HASH;
    if (dkv_field_ends_read(record->type, record->value, &ends)) return ends.ends_record;
    return !record->value.len && record->expires_ms == FIELDS_REMAINS_MS;
}

dkv_notification_kind dkv_ended_kind(const dkv_record *record) {
    return ends_with_field(record) ? DKV_NOTIFY_HEXPIRED : DKV_NOTIFY_EXPIRED;
}

dkv_classes dkv_ended_classes(dkv_notification_kind kind) {
    return kind == DKV_NOTIFY_HEXPIRED ? DKV_CLASSES_OF_FIELDS : dkv_notification_class(kind);
}

void dkv_ended_notify(dkv_notifications *to, const dkv_record *record) {
    dkv_notification one = {dkv_ended_kind(record), .database = record->database,
                            .key = record->key};
    dkv_notifications_add(to, one);
    if (one.kind != DKV_NOTIFY_HEXPIRED) return;
    one.kind = DKV_NOTIFY_DEL;
    dkv_notifications_add(to, one);
}

dkv_state dkv_ended_state(const dkv_record *record) {
    return (dkv_state){.type = ends_with_field(record) ? DKV_TYPE_HASH : DKV_TYPE_STRING,
                       .end = record->expires_ms};
}

dkv_record dkv_record_remains(const dkv_record *root) {
    return (dkv_record){.database = root->database,
                        .key = root->key,
                        .version = root->version,
                        .kind = DKV_KIND_VALUE,
                        .expires_ms = ends_with_field(root) ? FIELDS_REMAINS_MS : KEY_REMAINS_MS};
}
