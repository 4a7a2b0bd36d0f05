#include "value/listings.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"

/* A client that cannot list sees this after DKV_NEEDS_LISTING. */
#define OF_SCAN "that of a SCAN, which follows the same rule:"

int dkv_key_search_write(const dkv_key_search *search, dkv_buf *to) {
    dkv_slice rest;
    if (search->cursor || search->most || search->type ||
        dkv_is_marked(search->pattern, OF_SCAN, &rest)) {
        char numbers[64];
        snprintf(numbers, sizeof numbers, "%" PRIu64 " %" PRIu64 " %" PRIu64 " ", search->cursor,
                 search->most, search->type);
        if (dkv_mark(to, OF_SCAN) || dkv_buf_append(to, dkv_slice_of(numbers)))
            return DKV_ERR_NO_MEMORY;
    }
    return dkv_buf_append(to, search->pattern);
}

static uint64_t take_number(dkv_slice *text) {
    uint64_t number = 0;
    while (text->len) {
        unsigned digit = (unsigned)text->data[0] - '0';
        *text = (dkv_slice){text->data + 1, text->len - 1};
        if (digit > 9) break;
        number = number * 10 + digit;
    }
    return number;
}

dkv_key_search dkv_key_search_read(dkv_slice bytes) {
    dkv_key_search search = {.pattern = bytes};
    if (!dkv_is_marked(bytes, OF_SCAN, &search.pattern)) return search;
    search.cursor = take_number(&search.pattern);
    search.most = take_number(&search.pattern);
    search.type = take_number(&search.pattern);
    return search;
}
