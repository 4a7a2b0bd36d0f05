/* redis.call("KEYS", pattern), see value/listings.h. */
#include "base/glob.h"
#include "script/libraries.h"
#include "value/listings.h"

static dkv_slice take_arg(dkv_slice *list) {
    dkv_slice arg = {list->data + 4, dkv_le32(list->data)};
    *list = (dkv_slice){arg.data + arg.len, list->len - 4 - arg.len};
    return arg;
}

/* Sets *rest to the encoded arguments that follow the pattern. False if it was not listed. */
static bool find_listing(dkv_slice listings, dkv_slice pattern, dkv_slice *rest) {
    while (listings.len) {
        dkv_slice one = listings;
        if (!dkv_slice_eq(dkv_commands_skip(&listings), pattern)) continue;
        *rest = (dkv_slice){one.data + 4, one.len - listings.len - 4};
        take_arg(rest);
        return rest->len;
    }
    return false;
}

/* The script may have created or deleted the keys that have a copy. Returns the number of the keys,
 * and adds them to `answers` unless that is NULL. */
static uint32_t say_keys(dkv_machine *machine, dkv_slice pattern, dkv_slice listed,
                         dkv_answers *answers) {
    const dkv_context *context = machine->run.context;
    dkv_keyspace *keyspace = context->keyspace;
    uint32_t n = 0;
    while (listed.len) {
        dkv_answer key = {.kind = DKV_ANSWER_BYTES, .bytes = take_arg(&listed)};
        keyspace->work = 0;
        bool has_copy = dkv_keyspace_copy(keyspace, context->database, key.bytes);
        dkv_machine_charge(machine, 1 + keyspace->work / DKV_WORK_PER_STEP);
        if (has_copy) continue;
        if (answers) dkv_answers_add(answers, key);
        n++;
    }
    for (const dkv_copy *copy = keyspace->copies; copy < keyspace->copies + keyspace->n; copy++) {
        dkv_machine_charge(machine, 1 + pattern.len * copy->key.len / DKV_BYTES_PER_STEP);
        if (copy->database != context->database || !copy->value->is_present) continue;
        if (!dkv_glob_matches(pattern, copy->key)) continue;
        if (answers)
            dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = copy->key});
        n++;
    }
    return n;
}

const char *dkv_script_list_keys(dkv_machine *machine, dkv_slice pattern) {
    dkv_slice listings = machine->run.listings, listed;
    uint8_t prefix[DKV_KEY_MAX];
    dkv_slice wild = pattern;
    dkv_glob_take_prefix(&wild, prefix, sizeof prefix);
    if (wild.len > DKV_PATTERN_MAX)
        dkv_machine_stop_at_limit(machine, DKV_PATTERN_MAX, "bytes for the pattern of KEYS");
    dkv_machine_charge(machine, listings.len / DKV_BYTES_PER_STEP);
    int n_listings = dkv_commands_check(listings);
    if (n_listings < 0) return "ERR the last argument of the script is no list of keys";
    if (!find_listing(listings, pattern, &listed)) {
        if (n_listings >= DKV_LISTINGS_MAX)
            dkv_machine_stop_at_limit(machine, DKV_LISTINGS_MAX, "patterns for KEYS");
        machine->answers.encoded.len = 0;
        dkv_answers_add(&machine->answers,
                        (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = pattern});
        if (machine->answers.lacks_memory) dkv_machine_stop_without_memory(machine);
        machine->run.needs_listing = true;
        dkv_machine_stop(machine, DKV_NEEDS_LISTING);
    }
    dkv_slice error = take_arg(&listed);
    if (error.len) dkv_machine_stop_for(machine, error);
    uint32_t n = say_keys(machine, pattern, listed, NULL);
    dkv_answers_add(&machine->answers, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = n});
    say_keys(machine, pattern, listed, &machine->answers);
    return NULL;
}

void dkv_script_ask_for_listing(const dkv_machine *machine, dkv_answers *answers) {
    dkv_slice kept = dkv_buf_slice(&machine->answers.encoded);
    dkv_buf text = {0};
    answers->lacks_memory |=
        dkv_mark(&text, DKV_NEEDS_LISTING) || dkv_buf_append(&text, dkv_answers_next(&kept).bytes);
    dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_ERROR, .bytes = dkv_buf_slice(&text)});
    dkv_buf_free(&text);
}
