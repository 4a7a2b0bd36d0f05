/* RESTORE either refuses a payload and changes nothing, or makes a value that commands can use and
 * whose DUMP is the same payload.
 *
 * The input is a payload without its checksum, which the target adds. */
#include "base/hash.h"
#include "fuzz.h"
#include "model/features.h"
#include "value/pages.h"
#include "value/value.h"

#define ARGS_MAX 24u

static uint64_t next_id;
static dkv_pages pages;
static dkv_value value;
static dkv_answers answers;

/* Commands for each type: the first ones make a value, and the second ones use all of it. */
static const char *const programs[][2] = {
    {"set k text", "append k x"},
    {"hset k a 1 b 2 c 3;hpexpire k 50 fields 2 a c", "hgetall k;hpersist k fields 1 a;hdel k c"},
    {"sadd k a b c d e f", "sadd k x;spop k 3;smembers k"},
    {"zadd k 1 a 1 b -inf c 2 d 3 e 4 f 5 g 6 h 7 i 8 j", "zadd k 0 a;zpopmin k 5;zrange k 0 -1"},
    {"rpush k a b a", "lpop k;lrange k 0 -1"},
    {"xadd k 1 f v;xadd k 2 f v g w;xgroup create k g 0;xreadgroup group g c streams k >;"
     "xgroup createconsumer k g d",
     "xinfo stream k full count 0;xtrim k maxlen 1;xgroup destroy k g;xinfo groups k"},
};

/* All pages are new ones. */
static dkv_slice find(void *user, uint64_t token, uint64_t id) {
    (void)user, (void)token, (void)id;
    FUZZ_CHECK(false && "a page is lacking");
    return (dkv_slice){0};
}

static void reset(void) {
    dkv_value_free(&value);
    dkv_pages_free(&pages);
    dkv_buf_free(&answers.encoded);
    next_id = 1;
    pages = (dkv_pages){find, NULL, &next_id, .leaf_bytes = 32};
}

/* The time is 0, so no field has expired. */
static dkv_answer run(dkv_args args) {
    dkv_context context = {.key = dkv_slice_of("k"),
                           .rand = &(dkv_rand){1},
                           .feature_level = DKV_FEATURE_LEVEL_MAX,
                           .pages = &pages};
    answers.encoded.len = 0;
    value.has_changed = false;
    dkv_pages_begin_run(&pages);
    dkv_value_run(&context, args, &value, &answers);
    dkv_slice list = dkv_buf_slice(&answers.encoded);
    FUZZ_CHECK(dkv_answers_check(list) == 1);
    return dkv_answers_next(&list);
}

/* Each command must succeed. Returns the bytes of the last answer. */
static dkv_slice run_all(const char *text) {
    dkv_slice at[ARGS_MAX];
    for (size_t n = 0;; text++) {
        at[n] = (dkv_slice){(const uint8_t *)text, strcspn(text, " ;")};
        text += at[n++].len;
        if (*text == ' ') continue;
        dkv_answer answer = run((dkv_args){at, n});
        FUZZ_CHECK(answer.kind != DKV_ANSWER_ERROR);
        if (!*text) return answer.bytes;
        n = 0;
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    uint8_t *bytes = malloc(size + 8);
    FUZZ_CHECK(bytes);
    if (size) memcpy(bytes, data, size);
    dkv_put_le64(bytes + size, dkv_checksum((dkv_slice){data, size}, 0));
    dkv_slice payload = {bytes, size + 8};
    dkv_slice restore[] = {dkv_slice_of("restore"), dkv_slice_of("k"), dkv_slice_of("0"), payload,
                           dkv_slice_of("replace")};
    reset();
    run_all(programs[size % (DKV_TYPE_LAST + 1)][0]);
    if (run((dkv_args){restore, 5}).kind == DKV_ANSWER_ERROR) {
        FUZZ_CHECK(!value.has_changed);
    } else {
        FUZZ_CHECK(dkv_slice_eq(run_all("dump k"), payload));
        run_all(programs[dkv_type_plain(value.type)][1]);
    }
    reset();
    free(bytes);
    return 0;
}

static void seeds(void) {
    for (size_t type = 0; type <= DKV_TYPE_LAST; type++) {
        reset();
        run_all(programs[type][0]);
        dkv_slice payload = run_all("dump k");
        fuzz_seed((dkv_slice){payload.data, payload.len - 8});
    }
    reset();
}

FUZZ_TARGET
