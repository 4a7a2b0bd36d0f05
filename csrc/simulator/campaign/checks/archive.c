#include "campaign/checks/archive.h"

#include "base/err.h"
#include "model/page_list.h"
#include "value/dump.h"

#define MALFORMED "has a malformed batch"

void dkv_archive_free(dkv_archive *a) {
    dkv_index_free(&a->record_at);
    dkv_index_free(&a->page_at);
    dkv_buf *all[] = {&a->entries, &a->page_ids, &a->records, &a->pages};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) dkv_buf_free(all[i]);
}

static dkv_slice from(const dkv_buf *buf, uint64_t at) {
    return at < buf->len ? (dkv_slice){buf->data + at, buf->len - (size_t)at} : (dkv_slice){0};
}

static dkv_slice find_page(void *user, uint64_t token, uint64_t id) {
    const dkv_archive *a = user;
    dkv_index_entry entry;
    dkv_tree_page page = {0};
    if (dkv_index_get(&a->page_at, (dkv_key_hash){token, id}, &entry)) {
        dkv_slice rest = from(&a->pages, entry.location / 2);
        dkv_page_list_next(&rest, &page);
    }
    return page.bytes;
}

typedef struct walk {
    dkv_archive *archive;
    uint64_t token;
} walk;

static int visit(void *user, const dkv_child *child) {
    walk *w = user;
    dkv_slice page = find_page(w->archive, w->token, child->id);
    return page.len ? dkv_children_visit(child->height, page, visit, w) : DKV_ERR_NOT_FOUND;
}

static bool is_whole(dkv_archive *a, const dkv_record *record) {
    dkv_root root;
    walk w = {a, dkv_record_hash(record).token};
    if (!dkv_type_is_root(record->type)) return true;
    if (!dkv_root_read(record->value, &root)) return false;
    for (int i = 0; i <= (dkv_type_plain(record->type) == DKV_TYPE_STREAM); i++) {
        dkv_slice top = root.parts[i].top;
        if (top.len && dkv_children_visit(top.data[0], top, visit, &w)) return false;
    }
    return true;
}

static const char *add_pages(dkv_archive *a, const dkv_backup_batch *batch) {
    size_t at = a->pages.len - batch->pages.len;
    for (size_t i = 0; i < dkv_backup_items(batch->page_ids) && !a->err; i++) {
        dkv_key_hash name = dkv_backup_item_at(batch->page_ids, i).hash;
        dkv_slice rest = from(&a->pages, at + 8);
        dkv_tree_page page;
        if (!dkv_page_list_next(&rest, &page) || page.id != name.tag) return MALFORMED;
        if (find_page(a, name.token, name.tag).len) return "has saved a page twice";
        a->err = dkv_index_put(&a->page_at, &(dkv_index_entry){name, .location = 2 * (at + 8)});
        at = a->pages.len - rest.len;
    }
    return NULL;
}

static const char *add_records(dkv_archive *a, const dkv_backup_batch *batch) {
    dkv_slice rest = batch->records;
    for (size_t at = 0; at < batch->entries.len && !a->err; at += DKV_BACKUP_ENTRY_BYTES) {
        const uint8_t *bytes = batch->entries.data + at;
        dkv_index_entry entry = {dkv_backup_hash_at(bytes), dkv_version_at(bytes + 16),
                                 2 * (a->records.len - rest.len)};
        dkv_record record;
        if (dkv_version_is_none(entry.version)) {
            if (!dkv_index_remove(&a->record_at, entry.hash)) return "has deleted a key twice";
            continue;
        }
        if (!dkv_backup_next_record(&rest, &record)) return MALFORMED;
        if (!is_whole(a, &record)) return "has saved a root before its pages";
        a->err = dkv_index_put(&a->record_at, &entry);
    }
    return NULL;
}

const char *dkv_archive_add(dkv_archive *a, const dkv_backup_batch *batch) {
    if (!a->err) a->err = dkv_buf_append(&a->entries, batch->entries);
    if (!a->err) a->err = dkv_buf_append(&a->page_ids, batch->page_ids);
    if (!a->err) a->err = dkv_buf_append(&a->records, batch->records);
    if (!a->err) a->err = dkv_buf_append(&a->pages, batch->pages);
    const char *fault = add_pages(a, batch);
    return fault ? fault : add_records(a, batch);
}

static bool has_value(dkv_archive *a, const dkv_record *saved, dkv_slice value, dkv_slice dump) {
    if (dump.len) return dkv_slice_eq(saved->value, (dkv_slice){dump.data + 1, dump.len - 1});
    if (!dkv_type_is_root(saved->type)) return dkv_slice_eq(saved->value, value);
    if (!dkv_flat_bytes(saved->type, saved->value)) return !value.len;
    dkv_pages pages = {.find = find_page, .user = a};
    dkv_buf flat = {0};
    dkv_pages_begin_run(&pages);
    bool is_same =
        !dkv_flat_write(saved, &pages, &flat) && dkv_slice_eq(dkv_buf_slice(&flat), value);
    dkv_buf_free(&flat);
    dkv_pages_free(&pages);
    return is_same;
}

const char *dkv_archive_compare(dkv_archive *a, const dkv_record *listed, dkv_slice dump) {
    dkv_index_entry entry;
    dkv_record saved;
    if (!dkv_index_get(&a->record_at, dkv_record_hash(listed), &entry)) return "lacks a key";
    dkv_slice rest = from(&a->records, entry.location / 2);
    if (!dkv_backup_next_record(&rest, &saved)) return MALFORMED;
    if (dkv_version_cmp(saved.version, listed->version)) return "has another version of a key";
    if (saved.expires_ms != listed->expires_ms) return "has another expiry time for a key";
    bool is_same = dkv_type_plain(saved.type) == dkv_type_plain(listed->type) &&
                   has_value(a, &saved, listed->value, dump);
    return is_same ? NULL : "has another value for a key";
}

const char *dkv_archive_restore(dkv_archive *a, const dkv_backup_ledger *ledger, uint64_t time_ms,
                                uint64_t n_listed) {
    dkv_backup_ledger seen = {0};
    dkv_buf chosen = {0};
    uint64_t n_live = 0;
    if (!a->err)
        a->err = dkv_backup_ledger_select(ledger, dkv_buf_slice(&a->records), &seen, &chosen);
    dkv_slice rest = dkv_buf_slice(&chosen);
    for (dkv_record record; dkv_backup_next_record(&rest, &record);) {
        n_live += !record.expires_ms || record.expires_ms > time_ms;
    }
    bool is_same = dkv_digest_eq(seen.keys.total.digest, a->record_at.total.digest);
    dkv_backup_ledger_free(&seen);
    dkv_buf_free(&chosen);
    if (!is_same) return "restores other records than the latest ones";
    return n_live == n_listed ? NULL : "has a key that its snapshot lacks";
}
