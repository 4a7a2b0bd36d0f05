/* The Redis protocol, RESP 2 and 3: finds commands in received bytes, and writes replies.
 *
 *   *2\r\n$3\r\nGET\r\n$3\r\nkey\r\n    a command: an array of strings, its arguments
 *   GET key\r\n                         the same, *inline*: typed by hand, or from a browser
 *
 * Valid commands:
 * 1. An array has at most DKV_RESP_ARGS_MAX arguments. Lengths are decimal, without sign. Each
 *    length and each string ends with \r\n.
 * 2. An inline command begins with a letter, a space or a quote, and has at most DKV_RESP_LINE_MAX
 *    bytes. Spaces separate its arguments. An argument may end with a part in quotes. Between
 *    double quotes, \n, \x0a and the like are escapes; between single ones, only \' is.
 * 3. Empty arrays and empty lines are ignored.
 * Everything else is INVALID, and ends the connection: nobody knows where the next command begins.
 *
 * A command that is well-formed, but too long, or that has too many arguments, is skipped, so that
 * the client gets an error instead of a broken connection. */
#ifndef DKV_WIRE_RESP_H
#define DKV_WIRE_RESP_H

#include "model/commands.h"

#define DKV_RESP_ARGS_MAX (DKV_RESP_COMMAND_MAX / 6) /* an argument has at least so many bytes */
/* For so many arguments, the reader believes the head of an array, and keeps its room. */
#define DKV_RESP_ARGS_USUAL 65536u
#define DKV_RESP_SKIP_ARGS_MAX 2147483647u /* an array that claims to be longer is INVALID */
#define DKV_RESP_LINE_MAX 65536u           /* as in Redis */
#define DKV_RESP_STRING_MAX 1048576u       /* bytes in an argument: the longest value */
#define DKV_RESP_COMMAND_MAX 16777216u     /* bytes in a command */
#define DKV_RESP_LONG_MAX (129u << 20)     /* with `allows_long`: of both */
#define DKV_RESP_SKIP_MAX 536870912u       /* a string that claims to be longer is INVALID */

typedef enum dkv_resp_result {
    DKV_RESP_COMMAND,    /* a command was found; `n` is 0 if there is nothing to do */
    DKV_RESP_INCOMPLETE, /* more bytes are needed: `len` in all, or more */
    DKV_RESP_TOO_LONG,   /* the command or a string is too long: go on with dkv_resp_skip */
    DKV_RESP_INVALID,
} dkv_resp_result;

/* What is left of a command that is skipped. */
typedef struct dkv_resp_rest {
    uint32_t args;  /* that follow */
    uint64_t bytes; /* of the current one */
} dkv_resp_rest;

/* All zero is valid. The caller frees `args`. */
typedef struct dkv_resp_reader {
    dkv_slice *args; /* of the command that was found last; borrow from its bytes or `words` */
    size_t n;
    size_t cap;
    bool is_inline;
    bool allows_long; /* the caller sets it */
    size_t len;       /* COMMAND: the bytes that were read; INCOMPLETE: those that are needed */
    /* After TOO_LONG, and after INCOMPLETE if the head of an array was read: dkv_resp_skip can skip
     * the command from byte `rest_at` on. */
    dkv_resp_rest rest;
    size_t rest_at;
    const char *why;                  /* after INVALID */
    uint8_t words[DKV_RESP_LINE_MAX]; /* of an inline command, without quotes and escapes */
} dkv_resp_reader;

/* Looks for a command at the beginning of `in`. Without memory for the arguments the result is
 * INVALID. */
dkv_resp_result dkv_resp_read(dkv_resp_reader *reader, dkv_slice in);

/* Frees the room for an unusual number of arguments. The command that was found last is gone. */
void dkv_resp_trim(dkv_resp_reader *reader);

/* Skips the rest of a command as far as `in` contains it, and returns the length of that part. When
 * nothing is left, `rest` is all zero. SIZE_MAX: the rest is invalid. */
size_t dkv_resp_skip(dkv_resp_rest *rest, dkv_slice in);

/* ---- replies; NO_MEMORY leaves the buffer unchanged ---- */

/* A line: `type` is '+' for a status, '-' for an error. Control characters become spaces. */
int dkv_resp_put_line(dkv_buf *out, char type, dkv_slice text);

/* `type` is ':' for a number, '*' for the head of an array, '%' for that of a map. */
int dkv_resp_put_number(dkv_buf *out, char type, int64_t number);

int dkv_resp_put_string(dkv_buf *out, dkv_slice text);

/* `protocol` is 2 or 3. */
int dkv_resp_put_null(dkv_buf *out, unsigned protocol);

/* A text of several lines for people: a string, or in RESP 3 a verbatim one. */
int dkv_resp_put_lines(dkv_buf *out, dkv_slice text, unsigned protocol);

/* Takes the first answer from a list (model/commands.h) that is valid and not empty, and writes it
 * with its items. After NO_MEMORY, a part may have been written. */
int dkv_resp_put_answer(dkv_buf *out, dkv_slice *answers, unsigned protocol);

/* How far an answer is written. All zero: none has begun. */
typedef struct dkv_resp_writer {
    unsigned depth;
    dkv_slice string; /* the rest of one */
    struct {
        uint32_t left; /* items */
        bool has_pairs, is_point;
    } open[DKV_ANSWER_DEPTH_MAX + 1];
} dkv_resp_writer;

static inline bool dkv_resp_is_unfinished(const dkv_resp_writer *w) {
    return w->depth || w->string.len;
}

/* The same, but stops when `out` has about this length. */
int dkv_resp_put_part(dkv_buf *out, dkv_slice *answers, unsigned protocol, dkv_resp_writer *w,
                      size_t until_len);

#endif
