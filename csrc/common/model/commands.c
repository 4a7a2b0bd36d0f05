#include "model/commands.h"

#include <limits.h>
#include <stdio.h>

#include "base/decimal.h"
#include "base/err.h"

static const uint8_t *take(dkv_slice *list, size_t len) {
    const uint8_t *taken = list->data;
    list->data += len;
    list->len -= len;
    return taken;
}

static dkv_slice take_bytes(dkv_slice *list) {
    size_t len = dkv_le32(take(list, 4));
    return (dkv_slice){take(list, len), len};
}

static bool begins_with_bytes(dkv_slice list) {
    return list.len >= 4 && dkv_le32(list.data) <= list.len - 4;
}

/* The buffer has room. */
static void put_count(dkv_buf *buf, size_t count) {
    dkv_put_le32(buf->data + buf->len, (uint32_t)count);
    buf->len += 4;
}

static void put_bytes(dkv_buf *buf, dkv_slice bytes) {
    put_count(buf, bytes.len);
    if (bytes.len) memcpy(buf->data + buf->len, bytes.data, bytes.len);
    buf->len += bytes.len;
}

int dkv_commands_add(dkv_buf *list, dkv_args args) {
    size_t len = 4;
    for (size_t i = 0; i < args.n; i++) len += 4 + args.at[i].len;
    if (dkv_buf_reserve(list, len)) return DKV_ERR_NO_MEMORY;
    put_count(list, args.n);
    for (size_t i = 0; i < args.n; i++) put_bytes(list, args.at[i]);
    return 0;
}

int dkv_commands_check(dkv_slice list) {
    int count = 0;
    for (; list.len; count++) {
        uint32_t n = list.len < 4 ? 0 : dkv_le32(take(&list, 4));
        if (!n || count == INT_MAX) return DKV_ERR_PROTOCOL;
        for (; n; n--) {
            if (!begins_with_bytes(list)) return DKV_ERR_PROTOCOL;
            take_bytes(&list);
        }
    }
    return count;
}

int dkv_commands_next(dkv_slice *list, dkv_buf *room, dkv_args *args) {
    size_t n = dkv_le32(list->data);
    room->len = 0;
    if (dkv_buf_reserve(room, n * sizeof(dkv_slice))) return DKV_ERR_NO_MEMORY;
    take(list, 4);
    dkv_slice *at = (dkv_slice *)room->data;
    for (size_t i = 0; i < n; i++) at[i] = take_bytes(list);
    *args = (dkv_args){at, n};
    return 0;
}

dkv_slice dkv_commands_skip(dkv_slice *list) {
    size_t n = dkv_le32(take(list, 4));
    dkv_slice name = take_bytes(list);
    while (--n) take_bytes(list);
    return name;
}

bool dkv_commands_have_option(dkv_slice list, size_t from, const char *word) {
    size_t n = dkv_le32(take(&list, 4));
    for (size_t at = 0; at < n; at++) {
        if (dkv_slice_is_word(take_bytes(&list), word) && at >= from) return true;
    }
    return false;
}

static bool has_number(unsigned kind) {
    return kind == DKV_ANSWER_INTEGER || kind == DKV_ANSWER_DOUBLE;
}

static bool has_bytes(unsigned kind) {
    return (kind >= DKV_ANSWER_BYTES && kind <= DKV_ANSWER_ERROR) ||
           kind == DKV_ANSWER_PUBLICATIONS || kind == DKV_ANSWER_NOTIFICATIONS;
}

static bool has_items(unsigned kind) {
    return kind >= DKV_ANSWER_ARRAY && !has_bytes(kind);
}

void dkv_double_text(double real, bool is_in_point, char text[DKV_DOUBLE_TEXT]) {
    if (!is_in_point || !(real >= -180 && real <= 180)) {
        dkv_decimal_text(real, text);
        return;
    }
    int len = snprintf(text, DKV_DOUBLE_TEXT, "%.17f", real);
    while (text[len - 1] == '0') len--;
    text[text[len - 1] == '.' ? len - 1 : len] = 0;
}

void dkv_answers_add(dkv_answers *answers, dkv_answer answer) {
    dkv_buf *buf = &answers->encoded;
    if (dkv_buf_reserve(buf, 9 + answer.bytes.len)) {
        answers->lacks_memory = true;
        return;
    }
    buf->data[buf->len++] = (uint8_t)answer.kind;
    if (has_bytes(answer.kind)) put_bytes(buf, answer.bytes);
    if (has_items(answer.kind)) put_count(buf, answer.n);
    if (!has_number(answer.kind)) return;
    uint64_t bits = (uint64_t)answer.number;
    if (answer.kind == DKV_ANSWER_DOUBLE) memcpy(&bits, &answer.real, sizeof bits);
    dkv_put_le64(buf->data + buf->len, bits);
    buf->len += 8;
}

int dkv_answers_put_first(dkv_buf *list, dkv_answer_kind kind, dkv_slice bytes) {
    size_t added = DKV_ANSWER_HEAD + bytes.len, len = list->len + added;
    if (len > list->cap && dkv_buf_enlarge(list, len)) return DKV_ERR_NO_MEMORY;
    memmove(list->data + added, list->data, list->len);
    list->data[0] = (uint8_t)kind;
    list->len = 1;
    put_bytes(list, bytes);
    list->len = len;
    return DKV_OK;
}

static bool begins_with_answer(dkv_slice list) {
    if (!list.len) return false;
    unsigned kind = *take(&list, 1);
    if (has_number(kind)) return list.len >= 8;
    if (has_bytes(kind)) return begins_with_bytes(list);
    if (!has_items(kind)) return true;
    if (kind > DKV_ANSWER_POINT || list.len < 4) return false;
    return kind < DKV_ANSWER_MAP || dkv_le32(list.data) % 2 == 0;
}

int dkv_answers_check(dkv_slice list) {
    uint32_t left[DKV_ANSWER_DEPTH_MAX + 1] = {0}; /* items that each open array still lacks */
    unsigned depth = 0;
    int count = 0;
    while (list.len || depth) {
        if (!begins_with_answer(list) || count == INT_MAX) return DKV_ERR_PROTOCOL;
        uint32_t n = dkv_answers_next(&list).n;
        if (depth) {
            left[depth]--;
        } else {
            count++;
        }
        if (n && depth == DKV_ANSWER_DEPTH_MAX) return DKV_ERR_PROTOCOL;
        if (n) left[++depth] = n;
        while (depth && !left[depth]) depth--;
    }
    return count;
}

dkv_answer dkv_answers_next(dkv_slice *list) {
    dkv_answer answer = {.kind = *take(list, 1)};
    if (has_bytes(answer.kind)) answer.bytes = take_bytes(list);
    if (has_items(answer.kind)) answer.n = dkv_le32(take(list, 4));
    uint64_t bits = has_number(answer.kind) ? dkv_le64(take(list, 8)) : 0;
    if (answer.kind == DKV_ANSWER_INTEGER) answer.number = (int64_t)bits;
    if (answer.kind == DKV_ANSWER_DOUBLE) memcpy(&answer.real, &bits, sizeof bits);
    return answer;
}
