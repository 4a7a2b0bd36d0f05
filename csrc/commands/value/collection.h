/* What the commands for hashes, sets, sorted sets and lists share. */
#ifndef DKV_VALUE_COLLECTION_H
#define DKV_VALUE_COLLECTION_H

#include "value/edit.h"

/* Some adjacent items. */
typedef struct dkv_span {
    size_t at;
    size_t n;
} dkv_span;

/* The items from `first` to `last` among `n`. Negative places count from the end. */
dkv_span dkv_span_of(int64_t first, int64_t last, size_t n);

/* At most `most` items at the beginning, or at the end. */
dkv_span dkv_span_at_side(bool is_end, int64_t most, size_t n);

/* The part of a span that remains after LIMIT. A negative count is no limit. */
dkv_span dkv_span_limit(dkv_span span, uint64_t offset, int64_t count, bool is_reverse);

/* The place of the span's i-th item. */
static inline size_t dkv_span_place(dkv_span span, size_t i, bool is_reverse) {
    return is_reverse ? span.at + span.n - 1 - i : span.at + i;
}

/* Answers with an item's name, and then with its value or score if `is_whole`. */
void dkv_say_item(dkv_call *call, dkv_item item, bool is_whole);

/* Answers with an array of this kind. MAP and PAIRS have whole items. */
void dkv_say_span(dkv_call *call, dkv_answer_kind kind, dkv_span span, bool is_reverse);

/* Opens the hash or set, and answers with all items in the order of their names. */
void dkv_say_all(dkv_call *call, dkv_answer_kind kind, bool only_values);

/* Opens the hash, set or sorted set, and looks up the arguments from `from` on, in steps of `step`.
 * Returns *n of them, sorted by name and then as they came, or NULL after a failure. */
dkv_named *dkv_collection_look_up(dkv_call *call, size_t from, size_t step, size_t *n);

/* The same for each argument after the key, but in the order of the arguments. */
dkv_named *dkv_collection_look_up_each(dkv_call *call);

/* Opens the hash or set, and gives it the names, or pairs of name and value, from argument 2 on.
 * Returns how many names are new. */
size_t dkv_collection_add(dkv_call *call);

/* SREM and ZREM, and HDEL if no field expires. */
void dkv_run_remove_names(dkv_call *call);

/* The place of a living item. The opened collection has some. */
size_t dkv_collection_random_place(dkv_call *call);

/* Answers with `count` different random items, or with all if there are fewer. */
void dkv_collection_draw(dkv_call *call, dkv_answer_kind kind, int64_t count, bool removes);

/* Reads the optional count of a pop, which is argument 2. */
bool dkv_arg_pop_count(dkv_call *call, int64_t *count);

/* Reads one of two words. Sets *is_end if it is the second one. */
bool dkv_arg_side(dkv_call *call, size_t at, const char *beginning, const char *end, bool *is_end);

/* Checks the timeout of a blocking pop. */
bool dkv_arg_timeout(dkv_call *call, size_t at);

/* Begins LMPOP or ZMPOP: reads the arguments, opens the first value that has items, and answers up
 * to the array of the items. Returns false if there is nothing more to do. */
bool dkv_collection_begin_mpop(dkv_call *call, const char *beginning, const char *end,
                               dkv_span *span, bool *is_end);

#endif
