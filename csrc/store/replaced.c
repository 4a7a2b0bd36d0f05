#include "store/replaced.h"

#include <stdlib.h>

/* The same name can have the same tag in two databases (base/hash.h), so the token counts too. The
 * bits that select the list stay, as dkv_replaced_prefetch expects. */
static uint64_t tag_of(dkv_key_hash hash) {
    return hash.tag ^ hash.token * DKV_REPLACED_LISTS;
}

static dkv_replaced_list *list_of(dkv_replaced_table *table, uint64_t tag) {
    return &table->lists[tag % DKV_REPLACED_LISTS];
}

/* The entry with this number; NULL if it was overwritten or never existed. */
static const dkv_replaced_entry *entry_at(const dkv_replaced_table *table, uint64_t number) {
    if (!number || table->last - number >= DKV_REPLACED_MAX) return NULL;
    return &table->entries[number % DKV_REPLACED_MAX];
}

/* The key's latest entry (`after` NULL), or the one before `after`. */
static const dkv_replaced_entry *entry_before(const dkv_replaced_table *table, uint64_t tag,
                                              const dkv_replaced_entry *after) {
    uint64_t number = after ? after->before : table->lists[tag % DKV_REPLACED_LISTS].newest;
    const dkv_replaced_entry *entry = entry_at(table, number);
    while (entry && entry->tag != tag) entry = entry_at(table, entry->before);
    return entry;
}

static bool make_table(dkv_replaced *replaced) {
    if (!replaced->table) replaced->table = calloc(1, sizeof *replaced->table);
    if (!replaced->table) replaced->is_blind = true;
    return replaced->table != NULL;
}

static void note_forgotten(dkv_replaced_list *list, dkv_version version) {
    if (version.hlc > list->forgotten) list->forgotten = version.hlc;
}

void dkv_replaced_add(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (!make_table(replaced)) return;
    dkv_replaced_table *table = replaced->table;
    dkv_replaced_list *list = list_of(table, tag_of(hash));
    dkv_replaced_entry *entry = &table->entries[++table->last % DKV_REPLACED_MAX];
    note_forgotten(list_of(table, entry->tag), entry->version);
    *entry = (dkv_replaced_entry){version, tag_of(hash), list->newest};
    list->newest = table->last;
    /* The table is too large for the processor's nearest caches. */
    __builtin_prefetch(&table->entries[(table->last + 8) % DKV_REPLACED_MAX]);
    __builtin_prefetch(list_of(table, table->entries[(table->last + 1) % DKV_REPLACED_MAX].tag));
}

void dkv_replaced_forget(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (make_table(replaced)) note_forgotten(list_of(replaced->table, tag_of(hash)), version);
}

dkv_held dkv_replaced_find(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (replaced->is_blind) return DKV_HELD_UNKNOWN;
    if (!replaced->table) return DKV_NOT_HELD;
    const dkv_replaced_entry *entry = entry_before(replaced->table, tag_of(hash), NULL);
    while (entry && dkv_version_cmp(entry->version, version) > 0) {
        entry = entry_before(replaced->table, tag_of(hash), entry);
    }
    if (entry && dkv_version_cmp(entry->version, version) == 0) return DKV_HELD;
    bool is_forgotten = version.hlc <= list_of(replaced->table, tag_of(hash))->forgotten;
    return is_forgotten ? DKV_HELD_UNKNOWN : DKV_NOT_HELD;
}

bool dkv_replaced_had_weak(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (!replaced->table) return false;
    const dkv_replaced_entry *entry = entry_before(replaced->table, tag_of(hash), NULL);
    while (entry && dkv_version_cmp(entry->version, version) > 0) {
        if (entry->version.hlc & DKV_HLC_WEAK) return true;
        entry = entry_before(replaced->table, tag_of(hash), entry);
    }
    return false;
}

void dkv_replaced_free(dkv_replaced *replaced) {
    free(replaced->table);
    *replaced = (dkv_replaced){0};
}
