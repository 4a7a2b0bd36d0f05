#include "value/keyspace.h"

#include "base/err.h"
#include "model/features.h"
#include "model/request.h"
#include "value/call.h"
#include "value/long.h"
#include "value/pages.h"
#include "value/references.h"
#include "value/request.h"
#include "value/stream_reads.h"
#include "value/void.h"

#define SOURCE_BYTES_PER_WORK 4u /* to find the compiled script */

/* ---- the keys that commands name ---- */

typedef struct walk {
    dkv_args args;
    dkv_named_key named;
    dkv_key_visit *visit;
    void *user;
    int result;
} walk;

static void visit_range(walk *w, size_t from, size_t to, size_t step) {
    for (size_t at = from; at < to && !w->result; at += step) {
        w->named.key = w->args.at[at];
        if (dkv_key_is_valid(w->named.key)) w->result = w->visit(w->user, &w->named);
    }
}

static void visit_one(walk *w, size_t at) {
    visit_range(w, at, at + 1, 1);
}

/* Returns false if the number before the keys is wrong, so that the command fails. */
static bool visit_counted(walk *w, size_t from) {
    int64_t n;
    if (!dkv_slice_is_number(w->args.at[from - 1], &n) || n < 1 || (uint64_t)n > w->args.n - from)
        return false;
    visit_range(w, from, from + (size_t)n, 1);
    return true;
}

static void visit_sort(walk *w, size_t options_at) {
    size_t store_at = 0;
    for (size_t at = options_at; at + 1 < w->args.n; at++) {
        dkv_slice word = w->args.at[at];
        if (dkv_slice_is_word(word, "store") || dkv_slice_is_word(word, "storedist")) {
            store_at = ++at;
        } else if (dkv_slice_is_word(word, "by") || dkv_slice_is_word(word, "get")) {
            at++;
        }
    }
    if (store_at) visit_one(w, store_at);
}

static void visit_copy(walk *w) {
    for (size_t at = 3; at + 1 < w->args.n; at++) {
        if (dkv_slice_is_word(w->args.at[at], "db"))
            dkv_database_read(w->args.at[++at], &w->named.database);
    }
    visit_one(w, 2);
}

/* A value that looks like an option only makes the answer more cautious. */
static bool is_sure_to_change(const dkv_command *command, dkv_args args) {
    if (!command->always_changes) return false;
    for (size_t at = 2; command->type == DKV_TYPE_STREAM && at < args.n; at++) {
        if (dkv_slice_is_word(args.at[at], "nomkstream")) return false;
    }
    for (size_t at = 3; at < args.n; at++) {
        if (dkv_slice_is_word(args.at[at], "nx") || dkv_slice_is_word(args.at[at], "xx"))
            return false;
        if (dkv_slice_is_word(args.at[at], "ifeq") || dkv_slice_is_word(args.at[at], "ifne"))
            return false;
    }
    return true;
}

int dkv_command_keys(const dkv_command *command, uint8_t database, dkv_args args,
                     dkv_key_visit *visit, void *user) {
    walk w = {args,
              {database,
               {0},
               dkv_command_reads(command, args),
               command->writes,
               command->is_script,
               is_sure_to_change(command, args)},
              visit,
              user,
              0};
    size_t first = command->key_at;
    if (dkv_command_is_help(command, args)) return 0;
    if (command->keys == DKV_KEYS_COUNTED) {
        if (!visit_counted(&w, first) && !command->is_script) visit_one(&w, first);
        return w.result;
    }
    size_t streams_at = command->keys == DKV_KEYS_STREAMS ? dkv_stream_keys_at(args) : 0;
    if (streams_at) {
        visit_range(&w, streams_at, (streams_at + args.n) / 2, 1);
        return w.result;
    }
    w.named.writes &= command->keys != DKV_KEYS_COPY;
    visit_one(&w, first);
    w.named.writes = command->writes && !(command->variant & DKV_STORES);
    switch ((dkv_key_places)command->keys) {
    case DKV_KEYS_TWO: visit_one(&w, first + 1); break;
    case DKV_KEYS_REST: visit_range(&w, first + 1, args.n, 1); break;
    case DKV_KEYS_PAIRS: visit_range(&w, first + 2, args.n, 2); break;
    case DKV_KEYS_BUT_LAST: visit_range(&w, first + 1, args.n - 1, 1); break;
    case DKV_KEYS_TARGET: visit_counted(&w, first + 2); break;
    case DKV_KEYS_SORT: visit_sort(&w, (size_t)-command->arity); break;
    case DKV_KEYS_COPY: visit_copy(&w); break;
    case DKV_KEYS_MOVE:
        if (!dkv_database_read(args.at[2], &w.named.database)) visit_one(&w, first);
        break;
    default: break;
    }
    return w.result;
}

/* A value that looks like an option only makes the answer more cautious. */
bool dkv_command_has_patterns(const dkv_command *command, dkv_args args) {
    for (size_t at = 3; command->variant & DKV_HAS_PATTERNS && at < args.n; at++) {
        dkv_slice option = args.at[at - 1], value = args.at[at];
        bool is_pattern = dkv_slice_is_word(option, "by") || dkv_slice_is_word(option, "get");
        if (is_pattern && value.len && memchr(value.data, '*', value.len)) return true;
    }
    return false;
}

static bool is_select(dkv_args args) {
    return args.n == 2 && dkv_slice_is_word(args.at[0], "select");
}

int dkv_commands_keys(uint8_t database, dkv_slice commands, dkv_key_visit *visit, void *user) {
    dkv_buf room = {0};
    dkv_args args;
    int result = 0;
    while (commands.len && !result && !(result = dkv_commands_next(&commands, &room, &args))) {
        const dkv_command *command = dkv_command_find(args.at[0]);
        if (is_select(args)) dkv_database_read(args.at[1], &database);
        if (command && dkv_command_fits(command, args))
            result = dkv_command_keys(command, database, args, visit, user);
    }
    dkv_buf_free(&room);
    return result;
}

/* ---- drafts ---- */

bool dkv_drafts_begin(dkv_keyspace *drafts, const dkv_keyspace *real, dkv_buf *room) {
    if (dkv_buf_reserve(room, (real->n + 1) * (sizeof(dkv_original) + sizeof(bool)))) return false;
    dkv_original *originals = (dkv_original *)room->data;
    *drafts = (dkv_keyspace){.copies = real->copies,
                             .n = real->n,
                             .index = real->index,
                             .strays = real->strays,
                             .budget = real->budget,
                             .originals = originals,
                             .has_original = (bool *)(originals + real->n)};
    memset(drafts->has_original, 0, real->n * sizeof(bool));
    return true;
}

void dkv_drafts_end(dkv_keyspace *drafts, bool keeps) {
    for (size_t i = 0; i < drafts->n_originals; i++) {
        dkv_original *original = &drafts->originals[i];
        if (keeps) dkv_value_adopt(&original->value, original->draft);
        if (!keeps) dkv_value_free(original->draft);
        *original->draft = original->value;
    }
}

/* ---- running ---- */

void dkv_keyspace_run_one(const dkv_context *context, dkv_args args, dkv_answers *answers) {
    dkv_value none = {0}; /* the command turns to its keys itself */
    dkv_value_run(context, args, &none, answers);
    context->keyspace->work += none.work;
}

/* The size of the request does not bound the sources of references, so they count as work. */
static void run_resolved(const dkv_context *context, dkv_references *references, dkv_args args,
                         dkv_answers *answers) {
    int64_t len = dkv_references_resolve(references, &args);
    if (len < 0) {
        answers->lacks_memory = true;
        return;
    }
    dkv_keyspace_run_one(context, args, answers);
    uint64_t work = (uint64_t)len / SOURCE_BYTES_PER_WORK;
    context->keyspace->work += work;
    if (context->budget) context->budget->work += work;
}

static void run_select(dkv_context *context, dkv_slice number, dkv_answers *answers) {
    const char *error = dkv_database_read(number, &context->database);
    dkv_answers_add(answers, (dkv_answer){.kind = error ? DKV_ANSWER_ERROR : DKV_ANSWER_STATUS,
                                          .bytes = dkv_slice_of(error ? error : "OK")});
}

static void close_strings(dkv_context *context, dkv_answers *answers) {
    const dkv_keyspace *keyspace = context->keyspace;
    for (size_t i = 0; i < keyspace->n && !answers->is_at_limit; i++) {
        context->key = keyspace->copies[i].key;
        context->database = keyspace->copies[i].database;
        dkv_long_close_string(context, keyspace->copies[i].value, answers);
    }
}

bool dkv_keyspace_run(dkv_keyspace *keyspace, const dkv_context *context, uint8_t database,
                      dkv_slice commands, uint64_t work_max, dkv_answers *answers) {
    const dkv_limits *limits = dkv_limits_of(context);
    dkv_context inner = *context;
    inner.database = database;
    inner.keyspace = keyspace;
    dkv_buf room = {0};
    dkv_args args;
    size_t before = answers->encoded.len;
    const dkv_slice all = commands;
    dkv_references references = {.commands = all};
    bool passes_limits = false;
    keyspace->keeps_machine = true;
    while (commands.len && !context->lack->kind && !answers->lacks_memory &&
           !answers->is_at_limit && !dkv_keyspace_is_full(keyspace, limits) &&
           keyspace->work <= work_max && answers->encoded.len - before <= limits->answers_bytes &&
           dkv_budget_spend(context->budget, 0)) {
        size_t answer_at = answers->encoded.len;
        if (dkv_commands_next(&commands, &room, &args)) {
            answers->lacks_memory = true;
        } else if (is_select(args)) {
            run_select(&inner, args.at[1], answers);
        } else if (args.n == 2 && dkv_slice_is_word(args.at[0], "echo")) {
            dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = args.at[1]});
        } else if (dkv_void_is_command(context, args)) {
            dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_STATUS, .bytes = args.at[1]});
        } else {
            run_resolved(&inner, &references, args, answers);
        }
        if (answers->is_too_large) break;
        if (answers->is_at_limit && !passes_limits)
            passes_limits = !dkv_commands_fail_together(all);
        if (answers->is_at_limit && passes_limits) dkv_pass_limit(answers, answer_at);
    }
    dkv_buf_free(&room);
    dkv_references_free(&references);
    if (keyspace->machine) keyspace->free_machine(keyspace->machine);
    keyspace->machine = NULL;
    keyspace->keeps_machine = false;
    if (context->budget && !context->lack->kind && !dkv_pages_lack(context->pages))
        close_strings(&inner, answers);
    return !commands.len && !context->lack->kind && !answers->lacks_memory && !answers->is_at_limit;
}
