#include "wire/resp.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"

#define HEAD_MAX 16u      /* bytes of "$1048576\r\n" and the like */
#define ARG_MIN 6u        /* bytes of an argument, which is at least "$0\r\n\r\n" */
#define NUMBER_DIGITS 20u /* of an int64_t, with its sign */

/* ---- reading ---- */

/* Reads "<type><digits>\r\n" at *at. Returns COMMAND and moves *at, or INCOMPLETE, or INVALID. */
static dkv_resp_result read_head(dkv_slice in, size_t *at, char type, uint64_t max, uint64_t *out) {
    const uint8_t *begin = in.data + *at, *end = in.data + in.len;
    const uint8_t *p = begin;
    uint64_t number = 0;
    if (p == end) return DKV_RESP_INCOMPLETE;
    if (*p++ != (uint8_t)type) return DKV_RESP_INVALID;
    while (p < end && *p >= '0' && *p <= '9' && number <= max) number = number * 10 + *p++ - '0';
    if (number > max || (size_t)(p - begin) > HEAD_MAX) return DKV_RESP_INVALID;
    if (p < end && (*p != '\r' || p == begin + 1)) return DKV_RESP_INVALID;
    if (end - p < 2) return DKV_RESP_INCOMPLETE;
    if (p[1] != '\n') return DKV_RESP_INVALID;
    *at = (size_t)(p + 2 - in.data);
    *out = number;
    return DKV_RESP_COMMAND;
}

static bool add_arg(dkv_resp_reader *reader, dkv_slice arg) {
    dkv_slice *grown = dkv_grow(reader->args, reader->n, &reader->cap, sizeof *grown);
    if (!grown) return false;
    reader->args = grown;
    reader->args[reader->n++] = arg;
    return true;
}

static dkv_resp_result skip_rest(dkv_resp_reader *reader, size_t at, dkv_resp_rest rest) {
    reader->rest_at = at;
    reader->rest = rest;
    return DKV_RESP_TOO_LONG;
}

/* `rest` is missing from `at` on. Without its bytes it is useless to read the command again. */
static dkv_resp_result await_rest(dkv_resp_reader *reader, dkv_slice in, size_t at,
                                  dkv_resp_rest rest) {
    size_t least = at + (size_t)rest.bytes + (size_t)rest.args * ARG_MIN;
    reader->rest_at = at;
    reader->rest = rest;
    reader->len = least > in.len ? least : in.len + 1;
    return DKV_RESP_INCOMPLETE;
}

static dkv_resp_result read_array(dkv_resp_reader *reader, dkv_slice in) {
    size_t at = 0;
    uint64_t n, len;
    dkv_resp_result result = read_head(in, &at, '*', DKV_RESP_SKIP_ARGS_MAX, &n);
    if (result == DKV_RESP_INCOMPLETE) return await_rest(reader, in, 0, (dkv_resp_rest){0});
    if (result != DKV_RESP_COMMAND) return result;
    if (n > DKV_RESP_ARGS_MAX) return skip_rest(reader, at, (dkv_resp_rest){(uint32_t)n, 0});
    for (uint64_t i = 0; i < n; i++) {
        size_t begin = at;
        result = read_head(in, &at, '$', DKV_RESP_SKIP_MAX, &len);
        if (result == DKV_RESP_INCOMPLETE) {
            return await_rest(reader, in, begin, (dkv_resp_rest){(uint32_t)(n - i), 0});
        }
        if (result != DKV_RESP_COMMAND) return result;
        dkv_resp_rest rest = {(uint32_t)(n - i - 1), len + 2};
        if (len > DKV_RESP_STRING_MAX || at + len > DKV_RESP_COMMAND_MAX) {
            return skip_rest(reader, at, rest);
        }
        if (in.len - at < len + 2) return await_rest(reader, in, at, rest);
        if (in.data[at + len] != '\r' || in.data[at + len + 1] != '\n') return DKV_RESP_INVALID;
        if (!add_arg(reader, (dkv_slice){in.data + at, len})) return DKV_RESP_INVALID;
        at += len + 2;
    }
    reader->len = at;
    return DKV_RESP_COMMAND;
}

static bool is_letter(uint8_t byte) {
    return (byte | 32) >= 'a' && (byte | 32) <= 'z';
}

static bool is_space(uint8_t byte) {
    return byte == ' ' || byte == '\t' || byte == '\r';
}

/* Reads a word of an inline command. Returns false if it has quotes that do not enclose it. */
static bool read_word(const uint8_t **p, const uint8_t *end, dkv_slice *word) {
    uint8_t quote = **p == '"' || **p == '\'' ? **p : 0;
    const uint8_t *from = *p + (quote != 0), *to = from;
    while (to < end && (quote ? *to != quote : !is_space(*to))) {
        if (quote ? *to == '\\' : *to == '"' || *to == '\'') return false;
        to++;
    }
    *word = (dkv_slice){from, (size_t)(to - from)};
    *p = to + (quote != 0);
    return !quote || (to < end && (*p == end || is_space(**p)));
}

static dkv_resp_result read_line(dkv_resp_reader *reader, dkv_slice in) {
    size_t most = in.len < DKV_RESP_LINE_MAX ? in.len : DKV_RESP_LINE_MAX;
    const uint8_t *p = in.data, *end = memchr(in.data, '\n', most);
    if (!is_letter(*p) && *p != '\r' && *p != '\n') return DKV_RESP_INVALID;
    if (!end) {
        reader->len = in.len + 1;
        return most < DKV_RESP_LINE_MAX ? DKV_RESP_INCOMPLETE : DKV_RESP_INVALID;
    }
    reader->is_inline = true;
    reader->len = (size_t)(end - in.data) + 1;
    while (p < end && is_space(*p)) p++;
    while (p < end) {
        dkv_slice word = {p, 0};
        if (!read_word(&p, end, &word) || !add_arg(reader, word)) return DKV_RESP_INVALID;
        while (p < end && is_space(*p)) p++;
    }
    return DKV_RESP_COMMAND;
}

dkv_resp_result dkv_resp_read(dkv_resp_reader *reader, dkv_slice in) {
    reader->n = 0;
    reader->len = 1;
    reader->is_inline = false;
    if (!in.len) return DKV_RESP_INCOMPLETE;
    return in.data[0] == '*' ? read_array(reader, in) : read_line(reader, in);
}

size_t dkv_resp_skip(dkv_resp_rest *rest, dkv_slice in) {
    size_t at = 0;
    while (at < in.len && (rest->bytes || rest->args)) {
        if (rest->bytes) {
            size_t some = in.len - at < rest->bytes ? in.len - at : (size_t)rest->bytes;
            rest->bytes -= some;
            at += some;
            continue;
        }
        uint64_t len;
        dkv_resp_result result = read_head(in, &at, '$', DKV_RESP_SKIP_MAX, &len);
        if (result == DKV_RESP_INCOMPLETE) break;
        if (result != DKV_RESP_COMMAND) return SIZE_MAX;
        rest->args--;
        rest->bytes = len + 2;
    }
    return at;
}

/* ---- replies ---- */

int dkv_resp_put_line(dkv_buf *out, char type, dkv_slice text) {
    int err = dkv_buf_reserve(out, text.len + 3);
    if (err) return err;
    uint8_t *to = out->data + out->len;
    *to++ = (uint8_t)type;
    for (size_t i = 0; i < text.len; i++) *to++ = text.data[i] < ' ' ? ' ' : text.data[i];
    *to++ = '\r';
    *to++ = '\n';
    out->len += text.len + 3;
    return DKV_OK;
}

/* Writes the head of a reply. There is room for it. */
static void put_head(dkv_buf *out, char type, int64_t number) {
    uint8_t digits[NUMBER_DIGITS];
    size_t n = 0;
    uint64_t rest = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    do {
        digits[n++] = (uint8_t)('0' + rest % 10);
        rest /= 10;
    } while (rest);
    uint8_t *to = out->data + out->len;
    *to++ = (uint8_t)type;
    if (number < 0) *to++ = '-';
    while (n) *to++ = digits[--n];
    *to++ = '\r';
    *to++ = '\n';
    out->len = (size_t)(to - out->data);
}

int dkv_resp_put_number(dkv_buf *out, char type, int64_t number) {
    int err = dkv_buf_reserve(out, NUMBER_DIGITS + 3);
    if (!err) put_head(out, type, number);
    return err;
}

int dkv_resp_put_string(dkv_buf *out, dkv_slice text) {
    int err = dkv_buf_reserve(out, text.len + NUMBER_DIGITS + 5);
    if (err) return err;
    put_head(out, '$', (int64_t)text.len);
    if (text.len) memcpy(out->data + out->len, text.data, text.len);
    memcpy(out->data + out->len + text.len, "\r\n", 2);
    out->len += text.len + 2;
    return DKV_OK;
}

int dkv_resp_put_null(dkv_buf *out, unsigned protocol) {
    return dkv_buf_append(out, dkv_slice_of(protocol == 3 ? "_\r\n" : "$-1\r\n"));
}
