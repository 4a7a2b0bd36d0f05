#include "value/listings.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/glob.h"

/* A client that cannot list sees this after DKV_NEEDS_LISTING. */
#define OF_SCAN "that of a SCAN, which follows the same rule:"

/* No script can forge this, because a detail never quotes a tab. The place, a space and the search
 * follow. In the search, "%N " stands for the byte N. */
#define DETAIL "a script can call KEYS or SCAN only through the Redis port:\t"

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

/* ---- in a transaction with other effects ---- */

/* Returns false if only the beginning of the bytes fits. Leaves room for one more character. */
static bool append_escaped(char detail[DKV_DETAIL_MAX], dkv_slice bytes) {
    size_t len = strlen(detail);
    for (size_t i = 0; i < bytes.len; i++) {
        uint8_t byte = bytes.data[i];
        bool is_plain = byte >= ' ' && byte <= '~' && byte != '%';
        if (len + sizeof "%255 *" > DKV_DETAIL_MAX) return false;
        len += (size_t)snprintf(detail + len, sizeof "%255 ", is_plain ? "%c" : "%%%d ", byte);
    }
    return true;
}

void dkv_listing_detail_write(uint32_t place, dkv_slice search, char detail[DKV_DETAIL_MAX]) {
    size_t len = (size_t)snprintf(detail, DKV_DETAIL_MAX, DETAIL "%" PRIu32 " ", place);
    if (append_escaped(detail, search)) return;
    dkv_key_search wide = dkv_key_search_read(search);
    snprintf(detail + len, DKV_DETAIL_MAX - len, OF_SCAN "%%0 0 0 %" PRIu64 " ", wide.type);
    append_escaped(detail, (dkv_slice){wide.pattern.data, dkv_glob_prefix(wide.pattern)});
    memcpy(detail + strlen(detail), "*", sizeof "*");
}

bool dkv_listing_detail_read(dkv_slice detail, uint32_t *place, dkv_slice *search,
                             uint8_t room[DKV_DETAIL_MAX]) {
    const size_t start = sizeof DETAIL - 1;
    if (detail.len < start || detail.len > DKV_DETAIL_MAX ||
        memcmp(detail.data, DETAIL, start) != 0)
        return false;
    dkv_slice left = {detail.data + start, detail.len - start};
    *place = (uint32_t)take_number(&left);
    *search = (dkv_slice){room, 0};
    while (left.len) {
        uint8_t byte = left.data[0];
        left = (dkv_slice){left.data + 1, left.len - 1};
        room[search->len++] = byte == '%' ? (uint8_t)take_number(&left) : byte;
    }
    return true;
}

bool dkv_listing_find_need(dkv_slice answers, uint32_t *place, dkv_slice *search) {
    for (*place = 0; answers.len; ++*place) {
        dkv_answer answer = dkv_answers_next(&answers);
        if (answer.kind == DKV_ANSWER_ERROR &&
            dkv_is_marked(answer.bytes, DKV_NEEDS_LISTING, search))
            return true;
        for (uint64_t items = answer.n; items; items--) items += dkv_answers_next(&answers).n;
    }
    return false;
}
