#include "store/replaced.h"

#include <stdlib.h>
#include <string.h>

#include "base/plant.h"

/* The same name can have the same tag in two databases (base/hash.h), so the token counts too. The
 * bits that select the list stay, as dkv_replaced_prefetch expects. */
static uint64_t tag_of(dkv_key_hash hash) {
    return hash.tag ^ hash.token * DKV_REPLACED_LISTS;
}

static dkv_replaced_list *list_of(dkv_replaced_table *table, uint64_t tag) {
    return &table->lists[tag % DKV_REPLACED_LISTS];
}

static size_t place_of(const dkv_replaced_table *table, uint64_t number) {
    return (size_t)(number & (table->cap - 1));
}

/* The entry with this number; NULL if it was overwritten or never existed. */
static const dkv_replaced_entry *entry_at(const dkv_replaced_table *table, uint64_t number) {
    if (!number || table->last - number >= table->n) return NULL;
    return &table->entries[place_of(table, number)];
}

/* The key's latest entry (`after` NULL), or the one before `after`. */
static const dkv_replaced_entry *entry_before(const dkv_replaced_table *table, uint64_t tag,
                                              const dkv_replaced_entry *after) {
    uint64_t number = after ? after->before : table->lists[tag % DKV_REPLACED_LISTS].newest;
    const dkv_replaced_entry *entry = entry_at(table, number);
    while (entry && entry->tag != tag) entry = entry_at(table, entry->before);
    return entry;
}

static dkv_replaced_table *table_new(uint64_t cap) {
    dkv_replaced_table *table = calloc(1, sizeof *table + (size_t)cap * sizeof *table->entries);
    if (table) table->cap = cap;
    return table;
}

static bool make_table(dkv_replaced *replaced) {
    if (!replaced->table) replaced->table = table_new(DKV_REPLACED_MAX);
    if (!replaced->table) replaced->is_blind = true;
    return replaced->table != NULL;
}

static void note_forgotten(dkv_replaced_list *list, dkv_version version) {
    if (version.hlc > list->forgotten) list->forgotten = version.hlc;
}

/* Without memory, the table stays as it is. */
static void resize(dkv_replaced *replaced, uint64_t cap) {
    dkv_replaced_table *old = replaced->table, *table = table_new(cap);
    if (!table) return;
    memcpy(table->lists, old->lists, sizeof table->lists);
    table->last = old->last;
    table->n = old->n < cap ? old->n : cap;
    for (uint64_t age = 0; age < old->n; age++) {
        const dkv_replaced_entry *entry = &old->entries[place_of(old, old->last - age)];
        if (age < cap) {
            table->entries[place_of(table, old->last - age)] = *entry;
        } else {
            note_forgotten(list_of(table, entry->tag), entry->version);
        }
    }
    free(old);
    replaced->table = table;
}

void dkv_replaced_let_grow(dkv_replaced *replaced, bool may_grow) {
    replaced->may_grow = may_grow;
    if (!may_grow && replaced->table && replaced->table->cap > DKV_REPLACED_MAX)
        resize(replaced, DKV_REPLACED_MAX);
}

void dkv_replaced_add(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (!make_table(replaced)) return;
    uint64_t cap = replaced->table->cap;
    if (replaced->may_grow && replaced->table->n == cap && cap < DKV_REPLACED_GROWN_MAX)
        resize(replaced, 2 * cap);
    dkv_replaced_table *table = replaced->table;
    table->n += table->n < table->cap;
    dkv_replaced_list *list = list_of(table, tag_of(hash));
    dkv_replaced_entry *entry = &table->entries[place_of(table, ++table->last)];
    note_forgotten(list_of(table, entry->tag), entry->version);
    *entry = (dkv_replaced_entry){version, tag_of(hash), list->newest};
    list->newest = table->last;
    /* The table is too large for the processor's nearest caches. */
    __builtin_prefetch(&table->entries[place_of(table, table->last + 8)]);
    __builtin_prefetch(list_of(table, table->entries[place_of(table, table->last + 1)].tag));
}

void dkv_replaced_forget(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (make_table(replaced)) note_forgotten(list_of(replaced->table, tag_of(hash)), version);
}

void dkv_replaced_give_away(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (!make_table(replaced)) return;
    dkv_replaced_list *list = list_of(replaced->table, tag_of(hash));
    if (version.hlc > list->given_away) list->given_away = version.hlc;
    if (DKV_PLANTED(FORGET_WITH_SURPLUS)) note_forgotten(list, version);
}

dkv_held dkv_replaced_find(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version) {
    if (replaced->is_blind) return DKV_HELD_UNKNOWN;
    if (!replaced->table) return DKV_NOT_HELD;
    const dkv_replaced_entry *entry = entry_before(replaced->table, tag_of(hash), NULL);
    while (entry && dkv_version_cmp(entry->version, version) > 0) {
        entry = entry_before(replaced->table, tag_of(hash), entry);
    }
    if (entry && dkv_version_cmp(entry->version, version) == 0) return DKV_HELD;
    const dkv_replaced_list *list = list_of(replaced->table, tag_of(hash));
    bool is_forgotten = version.hlc <= list->forgotten || version.hlc <= list->given_away;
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

static bool is_sought(const dkv_replaced_search *search, dkv_version version) {
    return dkv_version_cmp(version, search->before) < 0 &&
           (dkv_version_is_ballot(version) || !dkv_version_cmp(version, search->also));
}

bool dkv_replaced_latest(const dkv_replaced *replaced, dkv_key_hash hash,
                         const dkv_replaced_search *search, dkv_version *out) {
    dkv_replaced_table *table = replaced->table;
    if (replaced->is_blind) return false;
    if (table && list_of(table, tag_of(hash))->forgotten > search->after) return false;
    const dkv_replaced_entry *entry = table ? entry_before(table, tag_of(hash), NULL) : NULL;
    while (entry && entry->version.hlc > search->after && !is_sought(search, entry->version)) {
        entry = entry_before(table, tag_of(hash), entry);
    }
    *out = entry && entry->version.hlc > search->after ? entry->version : (dkv_version){0};
    return true;
}

void dkv_replaced_free(dkv_replaced *replaced) {
    free(replaced->table);
    *replaced = (dkv_replaced){0};
}
