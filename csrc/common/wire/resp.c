#include "wire/resp.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "model/commands.h"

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
    size_t n = rest.args < DKV_RESP_ARGS_USUAL ? rest.args : DKV_RESP_ARGS_USUAL;
    size_t least = at + (size_t)rest.bytes + n * ARG_MIN;
    reader->rest_at = at;
    reader->rest = rest;
    reader->len = least > in.len ? least : in.len + 1;
    return DKV_RESP_INCOMPLETE;
}

static dkv_resp_result read_array(dkv_resp_reader *reader, dkv_slice in) {
    size_t at = 0;
    uint64_t n, len;
    reader->why = "invalid multibulk length";
    dkv_resp_result result = read_head(in, &at, '*', DKV_RESP_SKIP_ARGS_MAX, &n);
    if (result == DKV_RESP_INCOMPLETE) return await_rest(reader, in, 0, (dkv_resp_rest){0});
    if (result != DKV_RESP_COMMAND) return result;
    if (n > DKV_RESP_ARGS_MAX) return skip_rest(reader, at, (dkv_resp_rest){(uint32_t)n, 0});
    for (uint64_t i = 0; i < n; i++) {
        size_t begin = at;
        reader->why = at < in.len && in.data[at] != '$' ? "expected '$'" : "invalid bulk length";
        result = read_head(in, &at, '$', DKV_RESP_SKIP_MAX, &len);
        if (result == DKV_RESP_INCOMPLETE) {
            return await_rest(reader, in, begin, (dkv_resp_rest){(uint32_t)(n - i), 0});
        }
        if (result != DKV_RESP_COMMAND) return result;
        dkv_resp_rest rest = {(uint32_t)(n - i - 1), len + 2};
        if ((len > DKV_RESP_STRING_MAX || at + len > DKV_RESP_COMMAND_MAX) &&
            (!reader->allows_long || at + len > DKV_RESP_LONG_MAX)) {
            return skip_rest(reader, at, rest);
        }
        if (in.len - at < len + 2) return await_rest(reader, in, at, rest);
        if (in.data[at + len] != '\r' || in.data[at + len + 1] != '\n') return DKV_RESP_INVALID;
        if (!add_arg(reader, (dkv_slice){in.data + at, (size_t)len})) return DKV_RESP_INVALID;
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

static int hex_value(uint8_t byte) {
    if (byte >= '0' && byte <= '9') return byte - '0';
    return (byte | 32) >= 'a' && (byte | 32) <= 'f' ? (byte | 32) - 'a' + 10 : -1;
}

/* Reads what follows a backslash between double quotes: at least one byte. */
static uint8_t read_escape(const uint8_t **p, const uint8_t *end) {
    const uint8_t *at = (*p)++;
    if (*at == 'x' && end - at > 2 && hex_value(at[1]) >= 0 && hex_value(at[2]) >= 0) {
        *p += 2;
        return (uint8_t)(16 * hex_value(at[1]) + hex_value(at[2]));
    }
    switch (*at) {
    case 'n': return '\n';
    case 'r': return '\r';
    case 't': return '\t';
    case 'b': return '\b';
    case 'a': return '\a';
    default: return *at;
    }
}

/* Copies a word of an inline command to *to. Returns false if its quotes do not end with it. */
static bool read_word(const uint8_t **p, const uint8_t *end, uint8_t **to) {
    while (*p < end && !is_space(**p) && **p != '"' && **p != '\'') *(*to)++ = *(*p)++;
    if (*p == end || is_space(**p)) return true;
    uint8_t quote = *(*p)++;
    while (*p < end && **p != quote) {
        uint8_t byte = *(*p)++;
        bool escapes = byte == '\\' && *p < end && (quote == '"' || **p == quote);
        *(*to)++ = escapes ? read_escape(p, end) : byte;
    }
    return *p < end && (++*p == end || is_space(**p));
}

static dkv_resp_result read_line(dkv_resp_reader *reader, dkv_slice in) {
    size_t most = in.len < DKV_RESP_LINE_MAX ? in.len : DKV_RESP_LINE_MAX;
    const uint8_t *p = in.data, *end = memchr(in.data, '\n', most);
    reader->why = "this port speaks the Redis protocol";
    if (!is_letter(*p) && !is_space(*p) && *p != '\n' && *p != '"' && *p != '\'') {
        return DKV_RESP_INVALID;
    }
    if (!end) {
        reader->why = "too big inline request";
        reader->len = in.len + 1;
        return most < DKV_RESP_LINE_MAX ? DKV_RESP_INCOMPLETE : DKV_RESP_INVALID;
    }
    reader->is_inline = true;
    reader->len = (size_t)(end - in.data) + 1;
    reader->why = "unbalanced quotes in request";
    while (p < end && is_space(*p)) p++;
    for (uint8_t *to = reader->words; p < end;) {
        const uint8_t *word = to;
        if (!read_word(&p, end, &to)) return DKV_RESP_INVALID;
        if (!add_arg(reader, (dkv_slice){word, (size_t)(to - word)})) return DKV_RESP_INVALID;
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

void dkv_resp_trim(dkv_resp_reader *reader) {
    if (reader->cap <= DKV_RESP_ARGS_USUAL) return;
    free(reader->args);
    reader->args = NULL;
    reader->n = reader->cap = 0;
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

int dkv_resp_put_lines(dkv_buf *out, dkv_slice text, unsigned protocol) {
    if (protocol != 3) return dkv_resp_put_string(out, text);
    int err = dkv_buf_reserve(out, text.len + NUMBER_DIGITS + 9);
    if (err) return err;
    put_head(out, '=', (int64_t)text.len + 4);
    dkv_buf_append(out, dkv_slice_of("txt:")); /* there is room */
    dkv_buf_append(out, text);
    return dkv_buf_append(out, dkv_slice_of("\r\n"));
}

static int put_double(dkv_buf *out, double real, bool is_in_point, unsigned protocol) {
    char text[DKV_DOUBLE_TEXT];
    dkv_double_text(real, is_in_point, text);
    return protocol == 3 ? dkv_resp_put_line(out, ',', dkv_slice_of(text))
                         : dkv_resp_put_string(out, dkv_slice_of(text));
}

/* Writes an answer without its items. */
static int put_one(dkv_buf *out, const dkv_answer *answer, bool is_in_point, unsigned protocol) {
    bool is_3 = protocol == 3;
    switch (answer->kind) {
    case DKV_ANSWER_NIL: return dkv_resp_put_null(out, protocol);
    case DKV_ANSWER_NIL_ARRAY: return dkv_buf_append(out, dkv_slice_of(is_3 ? "_\r\n" : "*-1\r\n"));
    case DKV_ANSWER_INTEGER: return dkv_resp_put_number(out, ':', answer->number);
    case DKV_ANSWER_DOUBLE: return put_double(out, answer->real, is_in_point, protocol);
    case DKV_ANSWER_PUBLICATIONS:
    case DKV_ANSWER_NOTIFICATIONS:
    case DKV_ANSWER_BYTES: return dkv_resp_put_string(out, answer->bytes);
    case DKV_ANSWER_STATUS: return dkv_resp_put_line(out, '+', answer->bytes);
    case DKV_ANSWER_ERROR: return dkv_resp_put_line(out, '-', answer->bytes);
    case DKV_ANSWER_POINT:
    case DKV_ANSWER_ARRAY: return dkv_resp_put_number(out, '*', answer->n);
    case DKV_ANSWER_SET: return dkv_resp_put_number(out, is_3 ? '~' : '*', answer->n);
    case DKV_ANSWER_MAP: return dkv_resp_put_number(out, is_3 ? '%' : '*', answer->n >> is_3);
    case DKV_ANSWER_PAIRS: return dkv_resp_put_number(out, '*', answer->n >> is_3);
    case DKV_ANSWER_BY_KEY: return dkv_resp_put_number(out, is_3 ? '%' : '*', answer->n / 2);
    }
    return DKV_ERR_INTERNAL;
}

static int continue_string(dkv_buf *out, dkv_slice *rest, size_t until_len) {
    size_t room = out->len < until_len ? until_len - out->len : 1;
    dkv_slice part = {rest->data, rest->len < room ? rest->len : room};
    *rest = (dkv_slice){rest->data + part.len, rest->len - part.len};
    int err = dkv_buf_append(out, part);
    return err || rest->len ? err : dkv_buf_append(out, dkv_slice_of("\r\n"));
}

int dkv_resp_put_part(dkv_buf *out, dkv_slice *answers, unsigned protocol, dkv_resp_writer *w,
                      size_t until_len) {
    if (w->string.len) return continue_string(out, &w->string, until_len);
    do {
        dkv_answer answer = dkv_answers_next(answers);
        bool is_item = w->depth > 0;
        bool begins_pair =
            is_item && w->open[w->depth].has_pairs && w->open[w->depth].left % 2 == 0;
        int err = begins_pair ? dkv_resp_put_number(out, '*', 2) : DKV_OK;
        if (!err && answer.kind == DKV_ANSWER_BYTES && out->len + answer.bytes.len > until_len &&
            answer.bytes.len) {
            w->string = answer.bytes;
            err = dkv_resp_put_number(out, '$', (int64_t)answer.bytes.len);
        } else if (!err) {
            err = put_one(out, &answer, is_item && w->open[w->depth].is_point, protocol);
        }
        if (!err && answer.n && w->depth == DKV_ANSWER_DEPTH_MAX) err = DKV_ERR_PROTOCOL;
        if (err) return err;
        if (is_item) w->open[w->depth].left--;
        if (answer.n) {
            w->open[++w->depth].left = answer.n;
            w->open[w->depth].is_point = answer.kind == DKV_ANSWER_POINT;
            w->open[w->depth].has_pairs =
                answer.kind == (protocol == 3 ? DKV_ANSWER_PAIRS : DKV_ANSWER_BY_KEY);
        }
        while (w->depth && !w->open[w->depth].left) w->depth--;
    } while (w->depth && !w->string.len && out->len < until_len);
    return DKV_OK;
}

int dkv_resp_put_answer(dkv_buf *out, dkv_slice *answers, unsigned protocol) {
    dkv_resp_writer writer;
    writer.depth = 0;
    writer.string.len = 0;
    return dkv_resp_put_part(out, answers, protocol, &writer, SIZE_MAX);
}
