/* Runs scripts on one value, and shows their answers as text. */
#ifndef DKV_TESTS_SCRIPT_WORLD_H
#define DKV_TESTS_SCRIPT_WORLD_H

#include "check.h"
#include "script/script.h"

#define NOW_MS 1700000000123u

static dkv_value stored;     /* of the key "k" */
static uint64_t script_seed; /* of each run */
static char shown[2000];

/* "3" is an integer, "'a'" bytes, "+OK" a status, "-ERR" an error, "[1,nil]" an array. */
static inline void show(FILE *to, dkv_slice *list) {
    dkv_answer answer = dkv_answers_next(list);
    int len = answer.bytes.len < 400 ? (int)answer.bytes.len : 400;
    switch (answer.kind) {
    case DKV_ANSWER_NIL:
    case DKV_ANSWER_NIL_ARRAY: fputs("nil", to); break;
    case DKV_ANSWER_INTEGER: fprintf(to, "%" PRId64, answer.number); break;
    case DKV_ANSWER_DOUBLE: fprintf(to, "double %g", answer.real); break;
    case DKV_ANSWER_BYTES: fprintf(to, "'%.*s'", len, answer.bytes.data); break;
    case DKV_ANSWER_STATUS: fprintf(to, "+%.*s", len, answer.bytes.data); break;
    case DKV_ANSWER_ERROR: fprintf(to, "-%.*s", len, answer.bytes.data); break;
    default:
        fputs(answer.kind == DKV_ANSWER_MAP   ? "map["
              : answer.kind == DKV_ANSWER_SET ? "set["
                                              : "[",
              to);
        for (uint32_t i = 0; i < answer.n; i++) {
            if (i) fputc(',', to);
            show(to, list);
        }
        fputc(']', to);
    }
}

/* Frees the answers. */
static inline const char *show_one(dkv_answers *answers) {
    dkv_slice list = dkv_buf_slice(&answers->encoded);
    CHECK(dkv_answers_check(list) == 1);
    FILE *to = fmemopen(shown, sizeof shown - 1, "w");
    show(to, &list);
    fclose(to);
    dkv_buf_free(&answers->encoded);
    return shown;
}

/* The words end with NULL. */
static inline const char *run_words(const char *key, const char *const *words) {
    dkv_slice at[10];
    size_t n = 0;
    for (; words[n]; n++) at[n] = dkv_slice_of(words[n]);
    dkv_context context = {.key = dkv_slice_of(key),
                           .now_ms = NOW_MS,
                           .rand = &(dkv_rand){script_seed},
                           .run_script = dkv_script_run};
    dkv_answers answers = {0};
    dkv_value_run(&context, (dkv_args){at, n}, &stored, &answers);
    return show_one(&answers);
}

#define RUN(...) run_words("k", (const char *const[]){__VA_ARGS__, NULL})

static inline const char *eval(const char *source) {
    return RUN("EVAL", source, "1", "k");
}

/* An expected error need only be a part of the real one. */
static inline bool is(const char *got, const char *expected) {
    bool fits =
        *expected == '-' ? *got == '-' && strstr(got, expected + 1) : !strcmp(got, expected);
    if (!fits) printf("expected %s\n but got %s\n", expected, got);
    return fits;
}

typedef struct script_case {
    const char *source, *expected;
} script_case;

/* Each case begins without a value. */
static inline void check_cases(const script_case *cases, size_t n) {
    size_t wrong = 0;
    for (size_t i = 0; i < n; i++) {
        dkv_value_free(&stored);
        if (is(eval(cases[i].source), cases[i].expected)) continue;
        printf("    from %s\n", cases[i].source);
        wrong++;
    }
    CHECK(wrong == 0);
}

#define CHECK_CASES(cases) check_cases(cases, sizeof(cases) / sizeof *(cases))

#endif
