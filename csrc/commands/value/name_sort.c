/* A radix sort that begins with the first byte (American flag sort). Each pass puts the items on
 * *piles* by one byte of their names. It recurses only into piles that are not the largest, so the
 * depth is at most log2(n). The time is linear in the bytes of the names. */
#include "value/name_sort.h"

#include <assert.h>

#include "base/plant.h"
#include "value/call.h"

#define FEW 16u       /* items, for which an insertion sort is quicker than a pass */
#define PILES 257u    /* the first one has the names that end before the byte */
#define SKIPS_MAX 64u /* bytes in one pass. A late item can make the whole search useless */

/* Pile `p` has the places from starts[p] up to starts[p + 1]. */
typedef struct piles {
    uint32_t starts[PILES + 1];
} piles;

static void count_item(dkv_budget *budget) {
    if (!DKV_PLANTED(SORT_WITHOUT_PAUSE)) dkv_budget_spend(budget, DKV_WORK_ITEM);
}

static unsigned pile_of(const dkv_item *item, size_t at) {
    return at < item->name.len ? item->name.data[at] + 1u : 0;
}

static uint32_t size_of(const piles *made, unsigned p) {
    return made->starts[p + 1] - made->starts[p];
}

/* All names share their first `from` bytes. Returns a length that they share too. */
static size_t skip_shared(const dkv_item *items, size_t n, size_t from, dkv_budget *budget) {
    dkv_slice first = items->name;
    size_t len = first.len < from + SKIPS_MAX ? first.len : from + SKIPS_MAX;
    for (size_t i = 1; i < n && len > from; i++) {
        dkv_slice name = items[i].name;
        size_t at = from;
        while (at < len && at < name.len && name.data[at] == first.data[at]) at++;
        len = at;
        count_item(budget);
    }
    return len;
}

/* Moves each item to the pile for its byte `at`. */
static void make_piles(dkv_item *items, size_t n, size_t at, dkv_budget *budget, piles *made) {
    *made = (piles){0};
    for (size_t i = 0; i < n; i++) {
        made->starts[pile_of(&items[i], at) + 1]++;
        count_item(budget);
    }
    for (unsigned p = 0; p < PILES; p++) made->starts[p + 1] += made->starts[p];
    piles next = *made; /* the first place of each pile that may still have a stranger */
    for (unsigned p = 0; p < PILES; p++) {
        while (next.starts[p] < made->starts[p + 1]) {
            dkv_item *from = &items[next.starts[p]], item = *from;
            dkv_item *to = &items[next.starts[pile_of(from, at)]++];
            *from = *to;
            *to = item;
            count_item(budget);
        }
    }
}

static void sort_by_insertion(dkv_item *items, size_t n, dkv_budget *budget) {
    for (size_t i = 1; i < n; i++) {
        dkv_item item = items[i];
        size_t to = i;
        for (; to && dkv_name_cmp(items[to - 1].name, item.name) > 0; to--)
            items[to] = items[to - 1];
        items[to] = item;
        count_item(budget);
    }
}

/* All names share their first `at` bytes. Those on pile 0 are equal. */
static void sort_from(dkv_item *items, size_t n, size_t at, dkv_budget *budget) {
    for (; n > FEW; at++) {
        piles made;
        at = skip_shared(items, n, at, budget);
        make_piles(items, n, at, budget, &made);
        unsigned largest = 1;
        for (unsigned p = 2; p < PILES; p++) {
            if (size_of(&made, p) > size_of(&made, largest)) largest = p;
        }
        for (unsigned p = 1; p < PILES; p++) {
            if (p != largest && size_of(&made, p) > 1)
                sort_from(items + made.starts[p], size_of(&made, p), at + 1, budget);
        }
        items += made.starts[largest];
        n = size_of(&made, largest);
    }
    sort_by_insertion(items, n, budget);
}

void dkv_name_sort(dkv_item *items, size_t n, dkv_budget *budget) {
    assert(n <= UINT32_MAX);
    sort_from(items, n, 0, budget);
}
