/* Commands and their answers, as requests and replies carry them. Only value/ knows what a
 * command means; coordinators and codecs pass these bytes on.
 *
 * All integers are little-endian. A list of commands is one command after the other:
 *
 *     number of arguments       4   at least 1; as in Redis, the first one is the name
 *     for each: length          4
 *               bytes
 *
 * A list of answers is one answer after the other. Each begins with one byte, its dkv_answer_kind:
 *
 *     NIL, NIL_ARRAY            nothing else
 *     INTEGER, DOUBLE           8 bytes
 *     BYTES, STATUS, ERROR      4 bytes length, the bytes; likewise PUBLICATIONS, NOTIFICATIONS
 *     ARRAY to BY_KEY, POINT    4 bytes number of answers, these answers
 *
 * Bytes from the network must pass dkv_commands_check or dkv_answers_check before they are read. */
#ifndef DKV_MODEL_COMMANDS_H
#define DKV_MODEL_COMMANDS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"

#define DKV_ANSWER_DEPTH_MAX 32u /* arrays within arrays */

/* The arguments of one command, with its name in at[0]. The slices borrow. */
typedef struct dkv_args {
    const dkv_slice *at;
    size_t n;
} dkv_args;

/* Appends a command to a list. NO_MEMORY leaves the list unchanged. */
int dkv_commands_add(dkv_buf *list, dkv_args args);

/* The number of commands, or PROTOCOL if the bytes are no list of commands. */
int dkv_commands_check(dkv_slice list);

/* Takes the first command from a list that is not empty. `args` borrows from the list, and from
 * `room`, which the caller frees. Returns NO_MEMORY or 0. */
int dkv_commands_next(dkv_slice *list, dkv_buf *room, dkv_args *args);

/* The same, but returns only the name of the command. */
dkv_slice dkv_commands_skip(dkv_slice *list);

/* Whether the first command has this word, in any case, as an argument from place `from` on. */
bool dkv_commands_have_option(dkv_slice list, size_t from, const char *word);

typedef enum dkv_answer_kind {
    DKV_ANSWER_NIL = 0,
    DKV_ANSWER_NIL_ARRAY = 1, /* differs from NIL only in RESP2 */
    DKV_ANSWER_INTEGER = 2,
    DKV_ANSWER_DOUBLE = 3, /* text in RESP2 */
    DKV_ANSWER_BYTES = 4,
    DKV_ANSWER_STATUS = 5, /* such as OK */
    DKV_ANSWER_ERROR = 6,  /* begins with a word such as ERR or WRONGTYPE */
    DKV_ANSWER_ARRAY = 7,
    DKV_ANSWER_SET = 8,
    DKV_ANSWER_MAP = 9,     /* name, value, name, value, ... */
    DKV_ANSWER_PAIRS = 10,  /* the same; an array of pairs in RESP3, a flat array in RESP2 */
    DKV_ANSWER_BY_KEY = 11, /* the same; a map in RESP3, an array of pairs in RESP2. Level 3 */
    DKV_ANSWER_PUBLICATIONS = 12,  /* only between nodes, see model/publication.h. Level 3 */
    DKV_ANSWER_POINT = 13,         /* an array of a longitude and a latitude. Level 3 */
    DKV_ANSWER_NOTIFICATIONS = 14, /* only between nodes, see model/notification.h. Level 4 */
} dkv_answer_kind;

#define DKV_DOUBLE_TEXT 32u

/* A DOUBLE as Redis writes it: with the fewest digits, or in a POINT with 17 decimals. */
void dkv_double_text(double real, bool is_in_point, char text[DKV_DOUBLE_TEXT]);

/* One answer. The items of an array follow it in the list. */
typedef struct dkv_answer {
    dkv_answer_kind kind;
    int64_t number;  /* INTEGER */
    double real;     /* DOUBLE */
    dkv_slice bytes; /* BYTES, STATUS, ERROR; borrows */
    uint32_t n;      /* ARRAY to BY_KEY, POINT: how many answers belong to it, names included */
} dkv_answer;

/* A list of answers that grows. All zero is an empty one. */
typedef struct dkv_answers {
    dkv_buf encoded;
    bool lacks_memory; /* an answer is missing, so the list is useless */
    bool is_at_limit;  /* the last answer is an error that Redis lacks; see value/request.h */
    bool is_too_large; /* and a heavy request would not get it (model/weight.h) */
} dkv_answers;

void dkv_answers_add(dkv_answers *answers, dkv_answer answer);

#define DKV_ANSWER_HEAD 5u /* of an answer with bytes */

/* Puts such an answer before a list, which may be very long. NO_MEMORY. */
int dkv_answers_put_first(dkv_buf *list, dkv_answer_kind kind, dkv_slice bytes);

/* The number of answers without their items, or PROTOCOL if the bytes are no list of answers. */
int dkv_answers_check(dkv_slice list);

/* Takes the first answer from a list that is not empty, and leaves its items there. */
dkv_answer dkv_answers_next(dkv_slice *list);

#endif
