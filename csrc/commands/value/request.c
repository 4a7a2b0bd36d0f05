#include "value/request.h"

#include <stdio.h>

#include "value/listings.h"

bool dkv_command_reads(const dkv_command *command, dkv_args args) {
    static const char *const ends[] = {"ex", "px", "exat", "pxat"};
    if (command->effect != DKV_EFFECT_SETS) return command->reads;
    for (size_t i = 0; args.n == DKV_SET_OPTIONS_AT + 2 && i < sizeof ends / sizeof *ends; i++) {
        if (dkv_slice_is_word(args.at[DKV_SET_OPTIONS_AT], ends[i])) return false;
    }
    return args.n != DKV_SET_OPTIONS_AT;
}

/* For the first command of a valid list, which has this row. */
static bool first_reads(const dkv_command *command, dkv_slice list) {
    dkv_buf room = {0};
    dkv_args args;
    if (command->effect != DKV_EFFECT_SETS) return command->reads;
    bool reads = dkv_commands_next(&list, &room, &args) || dkv_command_reads(command, args);
    dkv_buf_free(&room);
    return reads;
}

dkv_needs dkv_commands_needs(dkv_slice commands) {
    if (dkv_commands_check(commands) < 0) {
        dkv_needs all = {.reads = true, .writes = true, .is_script = true};
        dkv_writes_add(&all.room, DKV_EFFECT_STORES, false);
        return all;
    }
    dkv_needs needs = {0};
    while (commands.len) {
        const dkv_slice from_here = commands;
        const dkv_command *command = dkv_command_find(dkv_commands_skip(&commands));
        if (!command) continue;
        dkv_effect effect = command->effect;
        if (effect == DKV_EFFECT_SETS)
            effect =
                dkv_effect_of_set(dkv_commands_have_option(from_here, DKV_SET_OPTIONS_AT, "nx"));
        needs.reads = needs.reads || first_reads(command, from_here);
        needs.writes |= command->writes;
        if (command->writes) dkv_writes_add(&needs.room, effect, command->is_script);
        needs.is_script |= command->is_script;
        if (command->level > needs.level) needs.level = command->level;
    }
    needs.reads |= !needs.writes;
    return needs;
}

bool dkv_commands_fail_together(dkv_slice commands) {
    return dkv_commands_check(commands) > 1 && dkv_commands_needs(commands).writes;
}

/* The request for a listing has a mark of its own, and ends with its pattern. */
static bool is_marked(dkv_slice error) {
    const size_t len = sizeof DKV_AT_LIMIT - 1;
    dkv_slice pattern;
    return dkv_is_marked(error, DKV_NEEDS_LISTING, &pattern) ||
           (error.len >= len && memcmp(error.data + error.len - len, DKV_AT_LIMIT, len) == 0);
}

void dkv_pass_limit(dkv_answers *answers, size_t at) {
    dkv_buf *encoded = &answers->encoded;
    answers->is_at_limit = answers->is_too_large = false;
    if (answers->lacks_memory) return;
    dkv_slice last = {encoded->data + at, encoded->len - at};
    dkv_slice error = dkv_answers_next(&last).bytes, mark = dkv_slice_of(DKV_AT_LIMIT);
    if (is_marked(error)) return;
    answers->lacks_memory = dkv_buf_append(encoded, mark) != DKV_OK;
    if (!answers->lacks_memory)
        dkv_put_le32(encoded->data + at + 1, (uint32_t)(error.len + mark.len));
}

bool dkv_has_passed_limit(dkv_slice answers) {
    while (answers.len) {
        dkv_answer answer = dkv_answers_next(&answers);
        if (answer.kind == DKV_ANSWER_ERROR && is_marked(answer.bytes)) return true;
    }
    return false;
}

void dkv_stop_note(dkv_stop *stop, dkv_slice error, const char *lead) {
    char text[sizeof stop->message];
    size_t len = error.len < sizeof text ? error.len : sizeof text - 1;
    for (size_t i = 0; i < len; i++) { /* a client may have chosen these bytes */
        text[i] = (char)(error.data[i] < ' ' ? ' ' : error.data[i] > '~' ? '?' : error.data[i]);
    }
    text[len] = 0;
    int code_len = (int)strcspn(text, " ");
    *stop = (dkv_stop){.is_current = true};
    snprintf(stop->code, sizeof stop->code, "%.*s", code_len, text);
    snprintf(stop->message, sizeof stop->message, "%s%s", lead,
             text + code_len + (text[code_len] != 0));
}

int dkv_stop_at_limit(dkv_stop *stop, dkv_slice answers, const char **why) {
    if (!stop->is_current) { /* otherwise it is that of a script, which need not run again */
        dkv_slice error = {0};
        while (answers.len) error = dkv_answers_next(&answers).bytes;
        dkv_stop_note(stop, error, "none of these commands has changed anything: ");
    }
    *why = stop->message;
    return strcmp(stop->code, "OOM") == 0 ? DKV_ERR_NO_MEMORY : DKV_ERR_INVALID;
}
