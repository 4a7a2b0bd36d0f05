#include "campaign/workloads/scripts.h"

#include <assert.h>

#include "value/functions.h"
#include "value/keyspace.h"
#include "value/pages.h"

#define DIGIT_AT (sizeof DKV_VARIANT - 1)

dkv_slice dkv_scripts_vary(const char *script, uint8_t digit, char room[DKV_SCRIPT_BYTES_MAX]) {
    assert(strlen(script) < DKV_SCRIPT_BYTES_MAX);
    memcpy(room, script, strlen(script) + 1);
    room[DIGIT_AT] = (char)('0' + digit);
    return dkv_slice_of(room);
}

static uint8_t variant_of(dkv_slice source) {
    return (uint8_t)(source.data[DIGIT_AT] - '0');
}

/* Spaces may follow the script. */
static bool is_variant(dkv_slice source, const char *script) {
    char room[DKV_SCRIPT_BYTES_MAX];
    while (source.len && source.data[source.len - 1] == ' ') source.len--;
    return source.len > DIGIT_AT &&
           dkv_slice_eq(source, dkv_scripts_vary(script, variant_of(source), room));
}

/* A script that runs. */
typedef struct run {
    const dkv_context *context;
    dkv_value *value;
    const dkv_slice *keys, *argv;
    dkv_answers *answers; /* of the script */
    dkv_answers latest;   /* of its latest command */
} run;

/* redis.call. The answer borrows until the next call. */
static dkv_answer call(run *r, dkv_args args) {
    r->latest.encoded.len = 0;
    if (r->latest.is_too_large) return (dkv_answer){.kind = DKV_ANSWER_NIL};
    if (r->context->keyspace) {
        dkv_keyspace_run_one(r->context, args, &r->latest);
    } else {
        dkv_value_run(r->context, args, r->value, &r->latest);
    }
    r->answers->lacks_memory |= r->latest.lacks_memory;
    dkv_slice list = dkv_buf_slice(&r->latest.encoded);
    return r->latest.lacks_memory ? (dkv_answer){.kind = DKV_ANSWER_NIL} : dkv_answers_next(&list);
}

#define CALL(r, name, ...)                                               \
    call((r), (dkv_args){(dkv_slice[]){dkv_slice_of(name), __VA_ARGS__}, \
                         1 + sizeof((dkv_slice[]){__VA_ARGS__}) / sizeof(dkv_slice)})

static void imitate_typed(run *r, uint8_t variant) {
    dkv_answer n = CALL(r, "RPUSH", r->keys[0], r->argv[0]);
    dkv_answers_add(r->answers, n);
    if (n.number > variant) CALL(r, "LPOP", r->keys[0]);
}

static void imitate_add(run *r) {
    CALL(r, "LPUSH", r->keys[0], r->argv[0]);
    CALL(r, "SET", r->keys[1], r->argv[1]);
    dkv_answers_add(r->answers, CALL(r, "INCR", r->keys[2]));
}

/* If the key of the body is out of reach, the caller discards the answer, and runs this again. */
static void imitate_move(run *r) {
    dkv_answer id = CALL(r, "LINDEX", r->keys[0], dkv_slice_of("-1"));
    bool has_job = id.kind == DKV_ANSWER_BYTES;
    dkv_answers_add(r->answers, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = has_job ? 2 : 0});
    if (!has_job) return;
    dkv_answers_add(r->answers, id);
    dkv_buf key = {0};
    r->answers->lacks_memory |= dkv_buf_append(&key, r->argv[0]) || dkv_buf_append(&key, id.bytes);
    dkv_answer body = CALL(r, "GET", dkv_buf_slice(&key));
    dkv_answers_add(r->answers, body);
    dkv_buf_free(&key);
    if (body.kind == DKV_ANSWER_ERROR) return;
    CALL(r, "LMOVE", r->keys[0], r->argv[1], dkv_slice_of("RIGHT"), dkv_slice_of("LEFT"));
}

/* Returns false unless the command loads or calls DKV_LIBRARY. */
static bool imitate_library(dkv_args args, dkv_answers *answers) {
    dkv_slice name, code = args.at[1];
    if (dkv_function_call_read(code, &name, &code)) {
        int digit = code.data[code.len - sizeof " end)"] - '0';
        dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = digit});
        return true;
    }
    if (!dkv_slice_is_word(args.at[0], DKV_FUNCTION_COMMAND)) return false;
    dkv_slice parts[] = {{code.data + strlen("#!lua name="), 1}, {0}, {&(uint8_t){0}, 1}};
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
        dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = parts[i]});
    return true;
}

void dkv_scripts_imitate(const dkv_context *context, dkv_args args, dkv_value *value,
                         dkv_answers *answers) {
    if (imitate_library(args, answers)) return;
    int64_t n_keys = 0;
    dkv_slice_is_number(args.at[2], &n_keys);
    dkv_value draft = *value;
    size_t answer_at = answers->encoded.len;
    bool has_draft = dkv_is_light(context) && !context->keyspace; /* a transaction fails whole */
    draft.own = (dkv_buf){0};
    if (has_draft && context->pages) dkv_pages_keep(context->pages);
    run r = {context, has_draft ? &draft : value, args.at + 3, args.at + 3 + n_keys,
             .answers = answers};
    if (is_variant(args.at[1], DKV_TYPED_SCRIPT)) {
        imitate_typed(&r, variant_of(args.at[1]));
    } else if (is_variant(args.at[1], DKV_READ_SCRIPT)) {
        dkv_slice index = {args.at[1].data + DIGIT_AT, 1};
        dkv_answers_add(answers, CALL(&r, "LINDEX", r.keys[0], index));
    } else if (dkv_slice_eq(args.at[1], dkv_slice_of(DKV_ADD_SCRIPT))) {
        imitate_add(&r);
    } else {
        assert(dkv_slice_eq(args.at[1], dkv_slice_of(DKV_MOVE_SCRIPT)));
        imitate_move(&r);
    }
    if (r.latest.is_too_large) {
        answers->encoded.len = answer_at;
        dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_ERROR,
                                              .bytes = dkv_slice_of("ERR too large")});
        answers->is_at_limit = answers->is_too_large = true;
        dkv_value_free(&draft);
    } else if (has_draft) {
        dkv_value_adopt(value, &draft);
    }
    dkv_buf_free(&r.latest.encoded);
}
