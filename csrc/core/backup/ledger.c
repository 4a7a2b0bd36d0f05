#include "backup/ledger.h"

#include "base/err.h"
#include "base/plant.h"

void dkv_backup_ledger_free(dkv_backup_ledger *ledger) {
    dkv_index_free(&ledger->keys);
    dkv_index_free(&ledger->pages);
}

dkv_version dkv_backup_ledger_version(const dkv_backup_ledger *ledger, dkv_key_hash hash) {
    dkv_index_entry entry;
    return dkv_index_get(&ledger->keys, hash, &entry) ? entry.version : (dkv_version){0};
}

bool dkv_backup_ledger_has_page(const dkv_backup_ledger *ledger, dkv_key_hash name) {
    dkv_index_entry entry;
    return dkv_index_get(&ledger->pages, name, &entry);
}

static int set(dkv_backup_ledger *ledger, dkv_key_hash hash, dkv_version version, uint64_t label) {
    if (dkv_version_is_none(version)) {
        dkv_index_remove(&ledger->keys, hash);
        return DKV_OK;
    }
    if (DKV_PLANTED(BACKUP_BY_VERSION) &&
        dkv_version_cmp(version, dkv_backup_ledger_version(ledger, hash)) < 0) {
        return DKV_OK;
    }
    ledger->has_expiry |= (uint32_t)label != 0;
    return dkv_index_put(&ledger->keys, &(dkv_index_entry){hash, version, label << 1});
}

int dkv_backup_ledger_apply(dkv_backup_ledger *ledger, dkv_slice entries, dkv_slice page_ids) {
    return dkv_backup_ledger_add(ledger,
                                 &(dkv_backup_batch){.entries = entries, .page_ids = page_ids});
}

static uint64_t label_at(dkv_slice labels, size_t i) {
    if (!labels.len) return 0;
    const uint8_t *label = labels.data + i * DKV_BACKUP_LABEL_BYTES;
    return dkv_le32(label) | (uint64_t)label[4] << 32;
}

int dkv_backup_ledger_add(dkv_backup_ledger *ledger, const dkv_backup_batch *batch) {
    dkv_slice entries = batch->entries, page_ids = batch->page_ids, labels = batch->labels;
    size_t n = entries.len / DKV_BACKUP_ENTRY_BYTES;
    if (labels.len && labels.len != n * DKV_BACKUP_LABEL_BYTES) return DKV_ERR_INVALID;
    if (entries.len % DKV_BACKUP_ENTRY_BYTES || page_ids.len % DKV_BACKUP_ITEM_BYTES) {
        return DKV_ERR_INVALID;
    }
    dkv_index_entry page = {
        .location = dkv_location_pack((dkv_location){.tombstone = true, .is_tree = true})};
    int err = DKV_OK;
    for (size_t i = 0; i < dkv_backup_items(page_ids) && !err; i++) {
        page.hash = dkv_backup_item_at(page_ids, i).hash;
        err = dkv_index_put(&ledger->pages, &page);
    }
    for (size_t i = 0; i < n && !err; i++) {
        const uint8_t *entry = entries.data + i * DKV_BACKUP_ENTRY_BYTES;
        err =
            set(ledger, dkv_backup_hash_at(entry), dkv_version_at(entry + 16), label_at(labels, i));
    }
    return err;
}

/* Takes the first record, and also sets its bytes. No batch has a lock. */
static bool next_record(dkv_slice *records, dkv_record *out, dkv_slice *bytes) {
    *bytes = *records;
    if (!dkv_backup_next_record(records, out)) return false;
    bytes->len -= records->len;
    return !dkv_type_is_unfinished(out->type) && !dkv_version_is_none(out->version);
}

int dkv_backup_ledger_select(const dkv_backup_ledger *ledger, dkv_slice records,
                             dkv_backup_ledger *seen, dkv_buf *out) {
    int err = DKV_OK;
    while (records.len && !err) {
        dkv_record record;
        dkv_slice bytes;
        if (!next_record(&records, &record, &bytes)) return DKV_ERR_INVALID;
        dkv_key_hash hash = dkv_record_hash(&record);
        if (dkv_version_cmp(dkv_backup_ledger_version(ledger, hash), record.version)) continue;
        if (!dkv_version_is_none(dkv_backup_ledger_version(seen, hash))) continue;
        err = set(seen, hash, record.version, 0);
        if (!err) err = dkv_buf_append(out, bytes);
    }
    return err;
}

int dkv_backup_ledger_classify(const dkv_backup_ledger *ledger, dkv_slice entries,
                               dkv_slice records, const dkv_backup_ledger_difference *to) {
    int err = entries.len % DKV_BACKUP_ENTRY_BYTES ? DKV_ERR_INVALID : DKV_OK;
    for (size_t at = 0; at < entries.len && !err; at += DKV_BACKUP_ENTRY_BYTES) {
        dkv_key_hash hash = dkv_backup_hash_at(entries.data + at);
        dkv_version saved = dkv_backup_ledger_version(ledger, hash);
        dkv_record record = {0};
        dkv_slice bytes = {0};
        bool lives = !dkv_version_is_none(dkv_version_at(entries.data + at + 16));
        if (lives && !next_record(&records, &record, &bytes)) return DKV_ERR_INVALID;
        lives &= !record.expires_ms || record.expires_ms > to->time_ms;
        if (!dkv_version_is_none(saved)) {
            err = set(lives ? to->changed : to->missing, hash, saved, 0);
        } else if (lives) {
            err = dkv_buf_append(to->surplus, bytes);
        }
    }
    return err;
}
