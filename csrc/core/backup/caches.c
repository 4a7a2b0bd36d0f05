#include "backup/caches.h"

#include "base/err.h"

#define PAGE_ENTRIES 64u

_Static_assert(DKV_DATABASES <= 16, "each database needs a bit");

/* ---- labels ---- */

uint64_t dkv_backup_label_of(const dkv_record *record) {
    uint64_t expires_s = record->expires_ms / 1000;
    if (expires_s > UINT32_MAX) expires_s = UINT32_MAX;
    if (record->expires_ms && !expires_s) expires_s = 1;
    return expires_s | (uint64_t)(record->database + 1u) << 32;
}

static bool is_in(const dkv_index_entry *entry, unsigned databases) {
    uint64_t number = entry->location >> 33;
    return number && number <= DKV_DATABASES && (databases >> (number - 1) & 1);
}

bool dkv_backup_is_in(const dkv_backup_ledger *ledger, dkv_key_hash hash, uint16_t databases) {
    dkv_index_entry entry;
    return databases && dkv_index_get(&ledger->keys, hash, &entry) && is_in(&entry, databases);
}

/* Visits all keys, of which the caller may remove those that it has seen. All zero begins. */
typedef struct walk {
    dkv_index_entry page[PAGE_ENTRIES];
    size_t n, at;
} walk;

static const dkv_index_entry *next(const dkv_backup_ledger *ledger, walk *w) {
    if (w->at == w->n) {
        dkv_key_hash from = w->n ? w->page[w->n - 1].hash : (dkv_key_hash){0};
        if (w->n && !dkv_key_hash_next(&from)) return NULL;
        w->n = dkv_index_page(&ledger->keys, from, w->page, PAGE_ENTRIES);
        w->at = 0;
    }
    return w->n ? &w->page[w->at++] : NULL;
}

/* ---- omitting ---- */

int dkv_backup_omit(dkv_backup_ledger *ledger, dkv_key_hash hash, const dkv_record *record) {
    dkv_index_entry old;
    bool has_old = dkv_index_get(&ledger->keys, hash, &old);
    if (record) {
        dkv_index_entry entry = {hash, record->version, dkv_backup_label_of(record) << 1};
        int err = dkv_index_put(&ledger->keys, &entry);
        if (err) return err;
        ledger->unsaved.count++;
        dkv_digest_add(&ledger->unsaved.digest, dkv_index_digest_of(&entry));
    } else {
        dkv_index_remove(&ledger->keys, hash);
    }
    if (has_old) {
        ledger->unsaved.count--;
        dkv_digest_sub(&ledger->unsaved.digest, dkv_index_digest_of(&old));
    }
    return DKV_OK;
}

int dkv_backup_set_caches(dkv_backup_ledger *ledger, uint16_t caches, bool omits,
                          dkv_buf *deletions) {
    uint16_t omitted = omits ? caches : 0;
    unsigned changing = omitted ^ ledger->omitted;
    walk w = {0};
    int err = DKV_OK;
    for (const dkv_index_entry *entry; changing && !err && (entry = next(ledger, &w));) {
        if (is_in(entry, changing & omitted)) {
            err = dkv_backup_add_entry(deletions, entry->hash, (dkv_version){0});
            dkv_index_remove(&ledger->keys, entry->hash);
        } else if (is_in(entry, changing)) {
            err = dkv_backup_omit(ledger, entry->hash, NULL);
        }
    }
    ledger->caches = caches;
    ledger->omitted = omitted;
    return err;
}

/* ---- counting ---- */

dkv_saved_sum dkv_backup_saved_sum(const dkv_backup_ledger *ledger) {
    dkv_saved_sum sum = {ledger->keys.total.count - ledger->unsaved.count,
                         ledger->keys.total.digest};
    dkv_digest_sub(&sum.digest, ledger->unsaved.digest);
    return sum;
}

dkv_backup_census dkv_backup_count(const dkv_backup_ledger *ledger, dkv_backup_caches caches,
                                   uint64_t time_ms) {
    unsigned whole = caches.whole | ledger->omitted;
    if (whole == ledger->omitted && !ledger->has_expiry) {
        uint64_t count = dkv_backup_saved_sum(ledger).count;
        return (dkv_backup_census){count, count};
    }
    dkv_backup_census census = {0};
    walk w = {0};
    for (const dkv_index_entry *entry; (entry = next(ledger, &w));) {
        uint32_t expires_s = (uint32_t)(entry->location >> 1);
        if (is_in(entry, expires_s ? whole | caches.expiring : whole)) continue;
        census.alive += !expires_s || expires_s > time_ms / 1000;
        census.lasting += !expires_s;
    }
    return census;
}
