#include "value/functions.h"

#include <stdlib.h>
#include <strings.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/features.h"
#include "value/call.h"

#define STAMP_BYTES 8u

const char *const dkv_function_flags[] = {"no-writes", "allow-oom", "allow-stale", "no-cluster",
                                          "allow-cross-slot-keys"};

static dkv_slice after(dkv_slice bytes, size_t len) {
    return (dkv_slice){bytes.data + len, bytes.len - len};
}

/* ---- the string ---- */

static dkv_slice take_argument(dkv_slice *left) {
    dkv_slice taken = {left->data + 4, dkv_le32(left->data)};
    *left = after(*left, 4 + taken.len);
    return taken;
}

bool dkv_libraries_next(dkv_slice *all, dkv_library *out) {
    if (!all->len || dkv_le32(all->data) < 2) return false;
    out->n_functions = (dkv_le32(all->data) - 2) / 3;
    out->functions = after(*all, 4);
    out->name = take_argument(&out->functions);
    out->code = take_argument(&out->functions);
    size_t stamp_len = dkv_le32(all->data) % 3 == 0 ? STAMP_BYTES : 0;
    dkv_commands_skip(all);
    out->stamp = (dkv_slice){all->data - stamp_len, stamp_len};
    return true;
}

bool dkv_library_next(dkv_library *library, dkv_function *out) {
    if (!library->n_functions) return false;
    library->n_functions--;
    *out = (dkv_function){.name = take_argument(&library->functions), .code = library->code};
    out->description = take_argument(&library->functions);
    dkv_slice flags = take_argument(&library->functions);
    if (flags.len) out->flags = flags.data[0];
    return true;
}

static int by_name(const void *left, const void *right) {
    dkv_slice a = ((const dkv_function *)left)->name, b = ((const dkv_function *)right)->name;
    if (a.len != b.len) return a.len < b.len ? -1 : 1;
    return strncasecmp((const char *)a.data, (const char *)b.data, a.len);
}

int dkv_functions_index(dkv_slice all, dkv_buf *index) {
    dkv_function one;
    for (dkv_library library; dkv_libraries_next(&all, &library);) {
        while (dkv_library_next(&library, &one)) {
            if (dkv_buf_append(index, (dkv_slice){(const uint8_t *)&one, sizeof one}))
                return DKV_ERR_NO_MEMORY;
        }
    }
    if (index->len) qsort(index->data, index->len / sizeof one, sizeof one, by_name);
    return DKV_OK;
}

dkv_function *dkv_functions_find(const dkv_buf *index, dkv_slice name) {
    dkv_function one = {.name = name};
    if (!index->len) return NULL;
    return bsearch(&one, index->data, index->len / sizeof one, sizeof one, by_name);
}

/* ---- first lines ---- */

bool dkv_function_name_is_valid(dkv_slice name) {
    for (size_t i = 0; i < name.len; i++) {
        unsigned c = name.data[i];
        if ((c | 32) - 'a' >= 26 && c - '0' >= 10 && c != '_') return false;
    }
    return name.len;
}

/* Takes these letters from the beginning of the text, if it has them in any case. */
static bool take_start(dkv_slice *text, const char *start) {
    size_t len = strlen(start);
    if (text->len < len || !dkv_slice_is_word((dkv_slice){text->data, len}, start)) return false;
    *text = after(*text, len);
    return true;
}

static bool take_line(dkv_slice *text, dkv_slice *line) {
    const uint8_t *end = memchr(text->data, '\n', text->len);
    if (!end) return false;
    *line = (dkv_slice){text->data, (size_t)(end - text->data)};
    *text = after(*text, line->len + 1);
    return true;
}

static dkv_slice take_word(dkv_slice *line) {
    dkv_slice word = {line->data, 0};
    while (word.len < line->len && word.data[word.len] > ' ') word.len++;
    *line = after(*line, word.len);
    while (line->len && line->data[0] <= ' ') *line = after(*line, 1);
    return word;
}

static dkv_slice unquoted(dkv_slice word) {
    bool is_quoted = word.len >= 2 && (word.data[0] == '"' || word.data[0] == '\'') &&
                     word.data[word.len - 1] == word.data[0];
    return is_quoted ? (dkv_slice){word.data + 1, word.len - 2} : word;
}

bool dkv_function_call_read(dkv_slice source, dkv_slice *name, dkv_slice *code) {
    if (!take_start(&source, DKV_CALL_MARK) || !take_line(&source, name)) return false;
    *code = source;
    return true;
}

/* Reads "#!lua name=NAME". *name begins without data. */
static bool read_name(dkv_call *call, dkv_slice code, dkv_slice *name) {
    dkv_slice line;
    if (!take_start(&code, "#!")) return dkv_fail(call, "ERR Missing library metadata");
    if (!take_line(&code, &line)) return dkv_fail(call, "ERR Invalid library metadata");
    dkv_slice engine = take_word(&line);
    while (line.len) {
        dkv_slice word = unquoted(take_word(&line));
        if (!take_start(&word, "name="))
            return dkv_fail(call, "ERR Invalid metadata value given: %.*s", DKV_QUOTED(word));
        if (name->data) {
            return dkv_fail(call,
                            "ERR Invalid metadata value, name argument was given multiple times");
        }
        *name = unquoted(word);
    }
    if (!name->data) return dkv_fail(call, "ERR Library name was not given");
    if (!dkv_function_name_is_valid(*name)) return dkv_fail(call, DKV_FUNCTION_BAD_NAME);
    return dkv_slice_is_word(engine, "lua") ||
           dkv_fail(call, "ERR Engine '%.*s' not found", DKV_QUOTED(engine));
}

/* ---- the command ---- */

/* Copies the libraries with other names. Returns the one with this name, or all zero. */
static dkv_library copy_others(dkv_call *call, dkv_slice name, dkv_buf *to) {
    dkv_slice left = call->value->bytes;
    dkv_library library, found = {0};
    for (dkv_slice entry = left; dkv_libraries_next(&left, &library); entry = left) {
        entry.len -= left.len;
        if (dkv_slice_eq(library.name, name)) {
            found = library;
        } else if (!DKV_PLANTED(LOSE_LIBRARY) && dkv_buf_append(to, entry)) {
            dkv_fail_memory(call);
        }
    }
    return found;
}

/* `found`: the answers of the interpreter. */
static bool add_entry(dkv_call *call, const dkv_library *library, dkv_slice found, dkv_buf *to) {
    if (!found.len) return dkv_fail(call, "ERR No functions registered");
    if (found.data[0] == DKV_ANSWER_ERROR) {
        dkv_slice error = dkv_answers_next(&found).bytes;
        return dkv_fail(call, "%.*s", (int)error.len, (const char *)error.data);
    }
    size_t n = 2 + (size_t)dkv_answers_check(found);
    dkv_slice *at = dkv_call_room(call, n + 1, sizeof *at);
    if (!at) return false;
    at[0] = library->name;
    at[1] = library->code;
    for (size_t i = 2; i < n; i++) at[i] = dkv_answers_next(&found).bytes;
    if (library->stamp.len) at[n++] = library->stamp;
    if (dkv_commands_add(to, (dkv_args){at, n})) return dkv_fail_memory(call);
    return to->len <= DKV_VALUE_MAX ||
           dkv_fail(
               call,
               "ERR all libraries together have at most 1 MiB, with a list of their functions");
}

static bool has_unique_names(dkv_call *call, dkv_slice all) {
    dkv_buf index = {0};
    if (dkv_functions_index(all, &index)) dkv_fail_memory(call);
    const dkv_function *at = (const dkv_function *)index.data;
    for (size_t i = 1; i < index.len / sizeof *at; i++) {
        if (by_name(&at[i - 1], &at[i])) continue;
        dkv_slice later = at[i].name.data > at[i - 1].name.data ? at[i].name : at[i - 1].name;
        dkv_fail(call, "ERR Function %.*s already exists", DKV_QUOTED(later));
    }
    dkv_buf_free(&index);
    return !call->has_failed;
}

static bool has_stamps(const dkv_call *call) {
    return dkv_has(call->context->feature_level, DKV_FEATURE_LOAD_STAMPS);
}

static void say_loaded(dkv_call *call, const dkv_library *library) {
    if (has_stamps(call))
        dkv_answers_add(call->answers, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = 2});
    dkv_say_bytes(call, library->name);
    if (has_stamps(call)) dkv_say_bytes(call, library->stamp);
}

/* `all` has the other libraries. */
static void store(dkv_call *call, dkv_slice name, dkv_slice code, dkv_buf *all) {
    uint8_t stamp[STAMP_BYTES];
    dkv_put_le64(stamp, dkv_rand_next(call->context->rand));
    dkv_library library = {name, code, .stamp = {stamp, has_stamps(call) ? sizeof stamp : 0}};
    dkv_answers found = {0};
    dkv_slice words[] = {call->arg[0], code};
    call->context->run_script(call->context, (dkv_args){words, 2}, call->value, &found);
    if (found.lacks_memory) {
        dkv_fail_memory(call);
    } else if (add_entry(call, &library, dkv_buf_slice(&found.encoded), all) &&
               has_unique_names(call, dkv_buf_slice(all)) &&
               dkv_call_put(call, dkv_buf_slice(all))) {
        say_loaded(call, &library);
    }
    dkv_buf_free(&found.encoded);
}

static void load(dkv_call *call, dkv_buf *all) {
    dkv_slice name = {0}, code = call->arg[call->n - 1];
    for (size_t i = 3; i + 1 < call->n; i++) {
        if (!dkv_call_has(call, i, "replace"))
            dkv_fail(call, "ERR Unknown option given: %.*s", DKV_QUOTED(call->arg[i]));
    }
    if (!call->context->run_script) dkv_fail(call, "ERR this build of dkv cannot run scripts");
    if (!read_name(call, code, &name)) return;
    dkv_library previous = copy_others(call, name, all);
    if (previous.name.len && call->n == 4)
        dkv_fail(call, "ERR Library '%.*s' already exists", DKV_QUOTED(name));
    if (call->has_failed || !call->context->run_script) return;
    if (dkv_slice_eq(previous.code, code)) {
        if (DKV_PLANTED(RELOAD_EARLY)) previous.stamp.len = 0;
        say_loaded(call, &previous);
    } else {
        store(call, name, code, all);
    }
}

/* Changes nothing if the library has been replaced since. */
static void confirm(dkv_call *call, dkv_buf *all) {
    dkv_slice whole = call->value->bytes, left = whole;
    dkv_library library;
    for (size_t at = 0; dkv_libraries_next(&left, &library); at = whole.len - left.len) {
        if (!library.stamp.len || !dkv_slice_eq(library.stamp, call->arg[3])) continue;
        dkv_slice before = {whole.data, whole.len - left.len - 4 - STAMP_BYTES};
        if (dkv_buf_append(all, before) || dkv_buf_append(all, left)) {
            dkv_fail_memory(call);
            return;
        }
        dkv_put_le32(all->data + at, dkv_le32(all->data + at) - 1);
        break;
    }
    if (!all->len || dkv_call_put(call, dkv_buf_slice(all))) dkv_say_ok(call);
}

static void delete_one(dkv_call *call, dkv_buf *all) {
    if (!copy_others(call, call->arg[3], all).name.len) dkv_fail(call, "ERR Library not found");
    if (dkv_call_put(call, dkv_buf_slice(all))) dkv_say_ok(call);
}

static void flush(dkv_call *call) {
    if (call->n != 3u + (dkv_call_has(call, 3, "async") || dkv_call_has(call, 3, "sync"))) {
        dkv_fail(call, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
        return;
    }
    if (call->value->is_present) dkv_call_delete(call);
    dkv_say_ok(call);
}

void dkv_run_function(dkv_call *call) {
    dkv_buf all = {0};
    if (call->database != DKV_DATABASE_RESERVED)
        dkv_fail(call, "ERR this command is only for dkv itself: use FUNCTION");
    if (!dkv_call_open(call)) return;
    if (dkv_call_has(call, 2, "flush")) {
        flush(call);
    } else if (dkv_commands_check(call->value->bytes) < 0) {
        dkv_fail_invalid(call);
    } else if (dkv_call_has(call, 2, "load") && call->n >= 4) {
        load(call, &all);
    } else if (dkv_call_has(call, 2, "delete") && call->n == 4) {
        delete_one(call, &all);
    } else if (dkv_call_has(call, 2, "confirm") && call->n == 4) {
        confirm(call, &all);
    } else {
        dkv_fail_syntax(call);
    }
    dkv_buf_free(&all);
}
