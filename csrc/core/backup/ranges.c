/* Finds the keys in which the ledger differs from the snapshot. */
#include "backup/internal.h"

#define FAN 4u
#define FEW 32u       /* listing so many versions costs about as much as four more sums */
#define DENSE_FEW 32u /* times as many are listed if the counts show that many of them differ */
#define LEAF_ENTRIES 64u

/* Returns the place of a result on which enough nodes agree, and sets *holders to them. Returns -1
 * if there is none. */
static int find_agreed(const results *got, voters *holders) {
    for (int i = 0; i < got->from.n; i++) {
        voters same = {.needed = 1};
        for (int k = i; k < got->from.n; k++) {
            if (dkv_slice_eq(got->of[i], got->of[k])) same.nodes[same.n++] = got->from.nodes[k];
        }
        if (same.n < got->from.needed) continue;
        if (got->from.needed > 1) *holders = same; /* otherwise they have agreed before */
        return i;
    }
    return -1;
}

static void note_covered(dkv_backup_round *round, const job *j) {
    round->covered += (double)(j->item.range.last - j->item.range.first) / 0x1p64;
}

static int divide(dkv_backup_round *round, const job *j) {
    uint64_t first = j->item.range.first, last = j->item.range.last, width = (last - first) / FAN;
    if (first == last) return DKV_ERR_PROTOCOL; /* no token has so many keys */
    for (;; first += width + 1) {
        bool is_last = last - first <= width;
        job part = {.item.range = {first, is_last ? last : first + width}, .voters = j->voters};
        int err = dkv_backup_push(&round->waiting[DKV_SNAPSHOT_SUMS], part);
        if (err || is_last) return err;
    }
}

int dkv_backup_got_sums(dkv_backup_round *round, job *j, results *got) {
    uint64_t first = j->item.range.first, last = j->item.range.last;
    dkv_saved_sum own = dkv_index_saved(&round->options.ledger->keys, first, last);
    uint64_t least = own.count, most = own.count;
    for (unsigned i = 0; i < got->from.n; i++) {
        if (got->of[i].len != DKV_BACKUP_SUM_BYTES) return DKV_ERR_PROTOCOL;
        uint64_t count = dkv_le64(got->of[i].data);
        if (count < least) least = count;
        if (count > most) most = count;
    }
    uint8_t bytes[DKV_BACKUP_SUM_BYTES];
    dkv_backup_put_sum(bytes, own.count, own.digest);
    int agreed = find_agreed(got, &j->voters);
    if (agreed >= 0 && dkv_slice_eq(got->of[agreed], (dkv_slice){bytes, sizeof bytes})) {
        note_covered(round, j);
        return DKV_OK;
    }
    uint64_t few = round->options.few ? round->options.few : FEW;
    if (least <= most / 2) few *= DENSE_FEW;
    if (most > few && first < last) return divide(round, j);
    j->count = agreed < 0 ? UNKNOWN_COUNT : (uint32_t)dkv_le64(got->of[agreed].data);
    return dkv_backup_push(&round->waiting[DKV_SNAPSHOT_VERSIONS], *j);
}

/* ---- versions ---- */

static int list_own(const dkv_backup_ledger *ledger, dkv_backup_item item, dkv_buf *out) {
    dkv_index_entry page[LEAF_ENTRIES];
    dkv_key_hash from = {item.range.first, 0};
    do {
        size_t n = dkv_index_page(&ledger->keys, from, page, LEAF_ENTRIES);
        if (!n) break;
        for (size_t i = 0; i < n && page[i].hash.token <= item.range.last; i++) {
            if (dkv_backup_add_entry(out, page[i].hash, page[i].version)) return DKV_ERR_NO_MEMORY;
        }
        from = page[n - 1].hash;
    } while (from.token <= item.range.last && dkv_key_hash_next(&from));
    return DKV_OK;
}

/* The lowest hash at the beginning of any list. False if all are empty. */
static bool find_lowest(const results *lists, dkv_slice own, dkv_key_hash *out) {
    bool is_found = own.len;
    if (own.len) *out = dkv_backup_hash_at(own.data);
    for (unsigned i = 0; i < lists->from.n; i++) {
        if (!lists->of[i].len) continue;
        dkv_key_hash hash = dkv_backup_hash_at(lists->of[i].data);
        if (!is_found || dkv_key_hash_cmp(hash, *out) < 0) *out = hash;
        is_found = true;
    }
    return is_found;
}

/* Takes the first entry if it has this hash. Otherwise returns nothing. */
static dkv_slice take_entry(dkv_slice *list, dkv_key_hash hash) {
    if (!list->len || dkv_key_hash_cmp(dkv_backup_hash_at(list->data), hash)) return (dkv_slice){0};
    dkv_slice entry = {list->data, DKV_BACKUP_ENTRY_BYTES};
    *list = (dkv_slice){list->data + entry.len, list->len - entry.len};
    return entry;
}

/* Rule 4. */
static int compare_key(dkv_backup_round *round, job key, const results *entries, dkv_slice own) {
    int agreed = find_agreed(entries, &key.voters);
    key.voters.needed = 1;
    if (agreed < 0) return dkv_backup_push(&round->waiting[DKV_SNAPSHOT_RESOLVE], key);
    if (dkv_slice_eq(entries->of[agreed], own)) return DKV_OK;
    if (!entries->of[agreed].len) return dkv_backup_save_deletion(round, key.item.hash);
    return dkv_backup_push(&round->waiting[DKV_SNAPSHOT_RECORDS], key);
}

int dkv_backup_got_versions(dkv_backup_round *round, job *j, results *got) {
    for (unsigned i = 0; i < got->from.n; i++) {
        size_t len = got->of[i].len;
        if (len == 1) return divide(round, j);
        bool fits = j->count == UNKNOWN_COUNT || j->count == len / DKV_BACKUP_ENTRY_BYTES;
        if (!fits || len % DKV_BACKUP_ENTRY_BYTES) return DKV_ERR_PROTOCOL;
    }
    dkv_buf listed = {0};
    int err = list_own(round->options.ledger, j->item, &listed);
    dkv_slice own = dkv_buf_slice(&listed);
    results entries = {.from = got->from};
    for (job key = {.voters = j->voters}; !err && find_lowest(got, own, &key.item.hash);) {
        for (unsigned i = 0; i < got->from.n; i++) {
            entries.of[i] = take_entry(&got->of[i], key.item.hash);
        }
        err = compare_key(round, key, &entries, take_entry(&own, key.item.hash));
    }
    dkv_buf_free(&listed);
    note_covered(round, j);
    return err;
}
