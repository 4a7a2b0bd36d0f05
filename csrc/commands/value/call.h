/* What the function of a command works with: its arguments, the value, and its answer.
 *
 * The function checks its arguments and opens the value in the same order as Redis, so that it
 * gives the same error if several things are wrong. It changes the value last, in one step. If it
 * changes several values, only the first change may fail, except for lack of memory.
 *
 * The first failure replaces all that the command has answered. From then on, the functions of this
 * header neither answer nor change anything. Those that return a bool return false if they fail. */
#ifndef DKV_VALUE_CALL_H
#define DKV_VALUE_CALL_H

#include "model/features.h"
#include "value/items.h"
#include "value/value.h"

/* The bits of dkv_command.variant. */
enum {
    DKV_IN_MS = 1,    /* times: not in seconds */
    DKV_ABSOLUTE = 2, /* times: since 1970, not from now */
    DKV_REVERSE = 4,  /* from the last item to the first; numbers: downwards */
    DKV_BY_SCORE = 8, /* ranges: not by place */
    DKV_BY_NAME = 16, /* ranges: not by place */
    DKV_ONLY_EXISTING = 32,
    DKV_STORES = 64,        /* the result replaces the value of the first key */
    DKV_HAS_PATTERNS = 128, /* its options BY and GET may name further keys */
};

/* The work of common steps. */
#define DKV_WORK_COMMAND 200u
#define DKV_WORK_VISIT 5u      /* a look at an item, or at a word of a string */
#define DKV_WORK_ITEM 20u      /* checking an item, or answering with it */
#define DKV_WORK_EDIT 100u     /* inserting or removing an item, without moving the others */
#define DKV_WORK_SORT 500u     /* sorting an item, or converting its number */
#define DKV_BYTES_PER_WORK 16u /* copying or comparing */

/* All zero unless the opened value is a hash with fields that expire (value/fields.h). */
typedef struct dkv_opened_fields {
    bool have_ends;
    size_t n_expired;       /* that are still stored */
    uint64_t now_ms;        /* by which they have expired */
    const uint32_t *living; /* NULL, or the places of the others, for random choices */
} dkv_opened_fields;

struct dkv_call {
    const dkv_context *context;
    const dkv_command *command;
    const dkv_slice *arg; /* arg[0] is the name */
    size_t n;             /* of arguments */
    dkv_slice key;        /* whose value this is: the first one, until dkv_call_turn */
    uint8_t database;     /* of that key */
    dkv_value *value;
    dkv_value *only; /* private: that of context->key, if the context has no keyspace */
    dkv_items items; /* private; see "the items" below. Of a tree, it has only type and count */
    struct dkv_sequence *tree; /* private: NULL, or the sequences of value/tree.h */
    dkv_opened_fields fields;
    dkv_answers *answers;
    size_t answer_at; /* where the answer of this command begins */
    bool has_failed;
    bool lacks_page;        /* that is why it has failed, so it looks for further ones */
    bool has_changed;       /* the bytes of a value */
    bool has_written;       /* anything of a key, also its end or its deletion */
    bool has_notified;      /* see value/notify.h */
    uint64_t earlier_work;  /* the part of `work` that other commands have done */
    uint64_t work;          /* see dkv_value. Each loop over the value adds to it */
    uint64_t spent_work;    /* the part of `work` that the budget knows */
    size_t room_bytes;      /* its part of dkv_budget.command_bytes */
    dkv_buf edits;          /* see value/edit.h */
    struct dkv_room *rooms; /* from dkv_call_room */
    const char *advice;     /* for dkv_fail_too_much; NULL: that of the opened type */
};

static inline bool dkv_call_is(const dkv_call *call, unsigned variant) {
    return call->command->variant & variant;
}

static inline const dkv_limits *dkv_call_limits(const dkv_call *call) {
    return dkv_limits_of(call->context);
}

bool dkv_call_spend(dkv_call *call, size_t new_bytes, size_t room_bytes);

/* Tells the budget, if there is one, of the work so far, and of memory that the command fills. The
 * run may pause here. Fails if it must end. */
static inline bool dkv_call_pause(dkv_call *call, size_t new_bytes) {
    return !call->context->budget || dkv_call_spend(call, new_bytes, 0);
}

/* The same for memory that the command frees before it ends. */
static inline bool dkv_call_reserve(dkv_call *call, size_t bytes) {
    return !call->context->budget || dkv_call_spend(call, bytes, bytes);
}

/* qsort, with pauses. */
void dkv_call_sort(dkv_call *call, void *all, size_t n, size_t bytes_each,
                   int (*compare)(const void *, const void *));

static inline void dkv_call_sort_items(dkv_call *call, dkv_item *items, size_t n) {
    dkv_call_sort(call, items, n, sizeof *items, dkv_item_order);
}

/* Whether there is an argument at this place, and it is this word. */
static inline bool dkv_call_has(const dkv_call *call, size_t at, const char *word) {
    return at < call->n && dkv_slice_is_word(call->arg[at], word);
}

/* Zeroed memory for `n` things that lasts until the command ends, or NULL after a failure. */
void *dkv_call_room(dkv_call *call, size_t n, size_t bytes_each);

void dkv_call_end(dkv_call *call);

/* ---- failures; all return false ---- */

bool dkv_fail(dkv_call *call, const char *format, ...) __attribute__((format(printf, 2, 3)));
bool dkv_fail_syntax(dkv_call *call);
bool dkv_fail_arity(dkv_call *call);
bool dkv_fail_type(dkv_call *call);

/* Redis would have run the command, so a program may rely on it, and later commands must not run
 * (value/request.h). That holds for this function, and for all failures below. */
bool dkv_fail_limit(dkv_call *call, const char *format, ...) __attribute__((format(printf, 2, 3)));
bool dkv_fail_memory(dkv_call *call);
bool dkv_fail_size(dkv_call *call);
bool dkv_fail_answer_size(dkv_call *call);
bool dkv_fail_invalid(dkv_call *call);
bool dkv_fail_item_size(dkv_call *call);

/* For an option that is later than its command. Fails unless the cluster has the feature. */
bool dkv_call_needs(dkv_call *call, dkv_feature feature, const char *option);

/* A string or leaf with more bytes is long (value/long.h). Tiny pages make this limit tiny too. */
size_t dkv_short_bytes(const dkv_context *context);

static inline bool dkv_is_long(const dkv_context *context, uint64_t len) {
    return len > dkv_short_bytes(context);
}

/* Fails unless the request may make or join a long string or leaf. */
bool dkv_long_is_allowed(dkv_call *call);

/* A collection would be too large to stay flat, and cannot become a tree. */
bool dkv_fail_flat_size(dkv_call *call);

/* The command would read or change too much of a large collection. */
bool dkv_fail_too_much(dkv_call *call);

/* Stops the command like a failure, but its answer is nil; see value/pages.h. */
void dkv_call_lack_page(dkv_call *call);

/* Fails if the command has done more than dkv_limits.command_work. The run may pause here. */
bool dkv_call_has_time_for(dkv_call *call, const char *cure);

static inline bool dkv_call_has_time(dkv_call *call) {
    return dkv_call_has_time_for(call, "name fewer keys");
}

/* The arguments of "%.*s" for the beginning of a slice. */
#define DKV_QUOTED(slice) \
    (int)((slice).len < 128 ? (slice).len : 128), (slice).len ? (const char *)(slice).data : ""

/* ---- arguments ---- */

bool dkv_arg_integer(dkv_call *call, size_t at, int64_t *out);

/* An integer other than INT64_MIN. */
bool dkv_arg_negatable(dkv_call *call, size_t at, int64_t *out);

/* Fails with this error if the argument is no integer, or is below `least`. */
bool dkv_arg_at_least(dkv_call *call, size_t at, int64_t least, const char *error, int64_t *out);

/* Whether the command can turn to the keys from `from` on, in steps of `step`. */
bool dkv_arg_keys(dkv_call *call, size_t from, size_t step);

/* ---- answers ---- */

void dkv_say(dkv_call *call, dkv_answer answer);
void dkv_say_nil(dkv_call *call);
void dkv_say_ok(dkv_call *call);
void dkv_say_integer(dkv_call *call, int64_t number);
void dkv_say_size(dkv_call *call, size_t size);
void dkv_say_double(dkv_call *call, double real);
void dkv_say_bytes(dkv_call *call, dkv_slice bytes);

/* Begins an ARRAY, SET, MAP or PAIRS of `n` answers. Returns its place for dkv_say_count. */
size_t dkv_say_many(dkv_call *call, dkv_answer_kind kind, size_t n);

/* Corrects that number afterwards. */
void dkv_say_count(dkv_call *call, size_t place, size_t n);

/* ---- the value ---- */

/* Turns to the value of the key in this argument, without opening it. Noted edits are dropped,
 * and the items of the former key are out of reach. */
bool dkv_call_turn(dkv_call *call, size_t at);
bool dkv_call_turn_to(dkv_call *call, uint8_t database, dkv_slice key);

/* The position of the key on the ring, to which its pages belong. */
uint64_t dkv_call_token(const dkv_call *call);

/* Fails if the key has another type than the command's row, or bytes that are not valid. Also
 * returns false if the command has failed before. */
bool dkv_call_open(dkv_call *call);
bool dkv_call_open_as(dkv_call *call, dkv_type type);

/* Fails for the empty key. Commands can turn to it, but it is always absent. Each change checks
 * this, so only a command that stores several keys needs to ask. */
bool dkv_call_can_store(dkv_call *call, dkv_slice key);

/* Declares that value->own has the new value. The key keeps its end. */
void dkv_call_changed(dkv_call *call, dkv_type type);

/* Takes `bytes` as the new value, also if it fails. The former ones last until the command ends.
 * The key keeps its end. */
bool dkv_call_take(dkv_call *call, dkv_type type, dkv_buf *bytes);

/* Replaces the value with a string. The key keeps its end. */
bool dkv_call_put(dkv_call *call, dkv_slice bytes);

/* Pads the opened string with zeros if it has fewer than `len` bytes. Returns its bytes, which the
 * command may change, or NULL after a failure. */
uint8_t *dkv_call_widen(dkv_call *call, uint64_t len);

/* Replaces the value and its end with those of another key, which the command has opened. */
void dkv_call_assign(dkv_call *call, const dkv_value *other);

void dkv_call_delete(dkv_call *call);

/* Gives a present key its own end; 0: none. See dkv_value for `ttl_ms`. */
void dkv_call_set_end(dkv_call *call, uint64_t end_ms, uint64_t ttl_ms);

/* What an end without a countdown needs in addition, if it comes from a time to live. */
uint64_t dkv_call_doubt_ms(const dkv_call *call);

/* Lets the key live for ever. */
void dkv_call_persist(dkv_call *call);

/* ---- the items of the opened collection ----
 *
 * Commands reach items only through these functions and value/edit.h, so they do not know how a
 * collection is stored. A function that takes a call that is not const may stop the command, like
 * dkv_fail: then an item is empty, and a loop over the places must end. The slices of an item last
 * until its collection changes, also after dkv_call_turn. */

/* The type as which the value was opened, even if the key is absent. */
static inline dkv_type dkv_call_type(const dkv_call *call) {
    return call->items.type;
}

static inline size_t dkv_call_count(const dkv_call *call) {
    return call->items.n;
}

/* The same without expired fields. */
static inline size_t dkv_call_count_living(const dkv_call *call) {
    return call->items.n - call->fields.n_expired;
}

/* The bytes of the whole collection in the format of value/items.h. */
uint64_t dkv_call_size(const dkv_call *call);

dkv_item dkv_call_tree_item(dkv_call *call, size_t at);

/* `at` is below the count. The places in a hash or set have no order that commands know. */
static inline dkv_item dkv_call_item(dkv_call *call, size_t at) {
    return call->tree ? dkv_call_tree_item(call, at) : dkv_items_at(&call->items, at);
}

/* Faster than dkv_call_item. */
static inline dkv_slice dkv_call_name(dkv_call *call, size_t at) {
    return call->tree ? dkv_call_tree_item(call, at).name : dkv_items_name(&call->items, at);
}

/* Whether the items are in pages, so that the command should not visit more than it must. */
static inline bool dkv_call_is_large(const dkv_call *call) {
    return call->tree;
}

/* Says that the command will read `n` items. Returns whether it can. */
bool dkv_call_want(dkv_call *call, size_t at, size_t n);

/* Fails if there are too many items for dkv_call_list. */
bool dkv_call_can_list(dkv_call *call);

/* Fills `to` with all items, in the order of value/items.h. */
bool dkv_call_list(dkv_call *call, dkv_item *to);

/* Both, with memory from dkv_call_room, and without expired fields. NULL after a failure. */
dkv_item *dkv_call_all(dkv_call *call);

/* Whether Redis would give the collection its compact encoding: it has few items, no name or value
 * is longer than 64 bytes, and the members of a set above 128 are integers. */
bool dkv_call_is_compact(dkv_call *call);

/* The searches are those of value/items.h. They find no expired field. */
bool dkv_call_find(dkv_call *call, dkv_slice name, size_t *at);
void dkv_call_find_all(dkv_call *call, dkv_named *names, size_t n);
size_t dkv_call_place(dkv_call *call, dkv_item item);
size_t dkv_call_count_below(dkv_call *call, dkv_limit limit);

/* For a command that opens several collections before it reads them. The fields are private. */
typedef struct dkv_opened {
    dkv_slice key;
    dkv_value *value;
    dkv_items items;
    struct dkv_sequence *tree;
} dkv_opened;

dkv_opened dkv_call_opened(const dkv_call *call);

/* Turns back to a collection that has not changed since, and opens it to read. It cannot fail. */
void dkv_call_reopen(dkv_call *call, const dkv_opened *opened);

#endif
