#include "redis/answers/roster.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"

dkv_roster *dkv_rosters_find(const dkv_rosters *table, dkv_slice name) {
    dkv_roster *one = dkv_map_get(&table->by_sum, dkv_checksum(name, table->secret));
    while (one && !dkv_slice_eq(one->name, name)) one = one->next;
    return one;
}

dkv_roster *dkv_rosters_next(const dkv_rosters *table, const dkv_roster *one, size_t *at) {
    dkv_roster *next = one ? one->next : NULL;
    while (!next && *at < table->by_sum.cap) next = table->by_sum.slots[(*at)++].value;
    return next;
}

static dkv_roster *roster_new(dkv_rosters *table, dkv_slice name) {
    uint64_t sum = dkv_checksum(name, table->secret);
    dkv_roster *next = dkv_map_get(&table->by_sum, sum), *one = malloc(sizeof *one + name.len);
    if (!one || dkv_map_set(&table->by_sum, sum, one)) {
        free(one);
        return NULL;
    }
    *one = (dkv_roster){
        .next = next, .number = ++table->last_number, .name = {(uint8_t *)(one + 1), name.len}};
    if (name.len) memcpy(one + 1, name.data, name.len);
    return one;
}

int dkv_rosters_add(dkv_rosters *table, dkv_slice name, dkv_roster_entry *entry, dkv_rand rand) {
    if (!table->by_sum.len) table->secret = dkv_rand_next(&rand);
    dkv_roster *one = dkv_rosters_find(table, name);
    if (!one) one = roster_new(table, name);
    if (!one) return DKV_ERR_NO_MEMORY;
    entry->roster = one;
    entry->next = NULL;
    entry->prev = one->last;
    *(one->last ? &one->last->next : &one->first) = entry;
    one->last = entry;
    one->n++;
    return DKV_OK;
}

void dkv_roster_move_before(dkv_roster_entry *entry, dkv_roster_entry *earlier) {
    entry->prev->next = entry->next;
    *(entry->next ? &entry->next->prev : &entry->roster->last) = entry->prev;
    entry->prev = earlier->prev;
    entry->next = earlier;
    entry->prev->next = earlier->prev = entry;
}

static void roster_del(dkv_rosters *table, dkv_roster *one) {
    uint64_t sum = dkv_checksum(one->name, table->secret);
    dkv_roster *before = dkv_map_get(&table->by_sum, sum);
    if (before == one) {
        dkv_map_remove(&table->by_sum, sum);
        if (one->next) dkv_map_set(&table->by_sum, sum, one->next); /* there is room now */
    } else {
        while (before->next != one) before = before->next;
        before->next = one->next;
    }
    free(one);
    if (!table->by_sum.len) dkv_map_free(&table->by_sum);
}

void dkv_rosters_remove(dkv_rosters *table, dkv_roster_entry *entry) {
    dkv_roster *one = entry->roster;
    if (!one) return;
    *(entry->prev ? &entry->prev->next : &one->first) = entry->next;
    *(entry->next ? &entry->next->prev : &one->last) = entry->prev;
    entry->roster = NULL;
    if (--one->n == 0) roster_del(table, one);
}
