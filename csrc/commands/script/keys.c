/* KEYS and SCAN in a script, answered from the session's listings (value/listings.h).
 *
 * Each missing listing costs another run, so a script asks for more than it needs right now:
 *
 * 1. SCAN asks for a part of the ring, so that one step is cheap in a large database. Each further
 *    part is GROWTH times as long.
 * 2. After NARROW_MAX listings, it asks for all keys with the common prefix of its last two
 *    patterns. That prefix only gets shorter, so even a script with random patterns ends. */
#include <inttypes.h>
#include <stdio.h>

#include "base/glob.h"
#include "base/hash.h"
#include "script/libraries.h"
#include "value/listings.h"

#define COUNT_DEFAULT 1000u /* scripts often `unpack` a page, which fails at about 8,000 keys */
#define GROWTH 8u
#define NARROW_MAX 100u
#define HASH_STEPS 20u

#define SYNTAX "ERR syntax error"

/* In the arena. */
typedef struct dkv_script_listing {
    struct dkv_script_listing *next;
    dkv_key_search search;
    dkv_slice error;
    size_t n;
    dkv_slice keys[];
} listing;

/* ---- listings ---- */

static dkv_slice take_arg(dkv_slice *list) {
    dkv_slice arg = {list->data + 4, dkv_le32(list->data)};
    *list = (dkv_slice){arg.data + arg.len, list->len - 4 - arg.len};
    return arg;
}

/* Returns the first listing, or NULL. Only the first call of a run decodes them. */
static const listing *read_listings(dkv_machine *machine) {
    dkv_slice left = machine->run.listings;
    listing **next = &machine->run.first_listing;
    if (*next) return *next;
    bool is_list = dkv_commands_check(left) >= 0;
    while (left.len) {
        if (!is_list || dkv_le32(left.data) < 2)
            dkv_machine_stop(machine, "ERR the last argument of the script is no list of keys");
        size_t n = dkv_le32(left.data) - 2;
        dkv_machine_charge(machine, 1 + n);
        left = (dkv_slice){left.data + 4, left.len - 4};
        listing *l = *next = dkv_machine_allocate(machine, sizeof *l + n * sizeof *l->keys);
        *l = (listing){.search = dkv_key_search_read(take_arg(&left)), .n = n};
        l->error = take_arg(&left);
        for (size_t i = 0; i < n; i++) l->keys[i] = take_arg(&left);
        next = &l->next;
    }
    return machine->run.first_listing;
}

/* The length of the literal prefix that both patterns share. */
static size_t common_prefix(dkv_slice a, dkv_slice b) {
    size_t most = dkv_glob_prefix(a), len = 0;
    while (len < most && len < b.len && a.data[len] == b.data[len]) len++;
    return len;
}

static bool is_partial(const listing *l) {
    return l->search.most && l->n >= l->search.most;
}

/* Whether the listing has all wanted keys, as far as it goes. Stops the run if it has failed. */
static bool covers(dkv_machine *machine, const listing *l, const dkv_key_search *wanted) {
    dkv_slice own = l->search.pattern;
    dkv_machine_charge(machine, 1 + own.len / 4);
    if (l->search.type != wanted->type || l->search.cursor > wanted->cursor) return false;
    bool is_wider = common_prefix(own, wanted->pattern) + 1 == own.len &&
                    own.data[own.len - 1] == '*' && !is_partial(l);
    if (!is_wider && !dkv_slice_eq(own, wanted->pattern)) return false;
    if (l->error.len) dkv_machine_stop_for(machine, l->error);
    return true;
}

/* Leaves the encoded search in machine->texts. */
static _Noreturn void stop_for_listing(dkv_machine *machine, dkv_key_search wanted) {
    const listing *last = machine->run.first_listing;
    size_t n = 1;
    for (; last && last->next; last = last->next) n++;
    bool widens = last && n >= NARROW_MAX;
    if (widens) {
        wanted.pattern.len = common_prefix(last->search.pattern, wanted.pattern);
        wanted.cursor = wanted.most = 0;
    }
    machine->texts.len = 0;
    if (dkv_key_search_write(&wanted, &machine->texts) ||
        dkv_buf_append(&machine->texts, dkv_slice_of(widens ? "*" : "")))
        dkv_machine_stop_without_memory(machine);
    machine->run.needs_listing = true;
    dkv_machine_stop(machine, DKV_NEEDS_LISTING);
}

void dkv_script_ask_for_listing(const dkv_machine *machine, dkv_answers *answers) {
    dkv_buf text = {0};
    answers->lacks_memory |=
        dkv_mark(&text, DKV_NEEDS_LISTING) || dkv_buf_append(&text, dkv_buf_slice(&machine->texts));
    dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_ERROR, .bytes = dkv_buf_slice(&text)});
    dkv_buf_free(&text);
}

/* ---- one call ---- */

typedef struct walk {
    dkv_machine *machine;
    dkv_key_search wanted;
    size_t wild_len; /* of the pattern, after its literal prefix */
    const listing *listing;
} walk;

static walk begin_walk(dkv_machine *machine, dkv_key_search wanted) {
    uint8_t prefix[DKV_KEY_MAX];
    dkv_slice wild = wanted.pattern;
    dkv_glob_take_prefix(&wild, prefix, sizeof prefix);
    if (wild.len > DKV_PATTERN_MAX)
        dkv_machine_stop_at_limit(machine, DKV_PATTERN_MAX,
                                  "bytes for the pattern of KEYS or SCAN");
    return (walk){machine, wanted, wild.len, read_listings(machine)};
}

static bool matches(const walk *w, dkv_slice key) {
    dkv_machine_charge(w->machine, 1 + (1 + w->wild_len) * key.len / DKV_BYTES_PER_STEP);
    return dkv_glob_matches(w->wanted.pattern, key);
}

static bool has_wanted_type(const walk *w, const dkv_value *value) {
    return value->is_present && (!w->wanted.type || !strcmp(dkv_type_name(value->type),
                                                            dkv_types[w->wanted.type - 1].name));
}

/* The script may have deleted or replaced a listed key. Even a trial run must see that, or a loop
 * that deletes keys until none is left would not end. */
static bool is_wanted(const walk *w, dkv_slice key) {
    const dkv_context *context = w->machine->run.context;
    if (!matches(w, key)) return false;
    context->keyspace->work = 0;
    const dkv_copy *copy = dkv_keyspace_copy(context->keyspace, context->database, key);
    dkv_machine_charge(w->machine, context->keyspace->work / DKV_WORK_PER_STEP);
    const dkv_value *value = copy ? copy->value : NULL;
    dkv_strays *strays = context->keyspace->strays;
    if (!value && strays && strays->n) {
        dkv_machine_charge(w->machine, HASH_STEPS + key.len / 4);
        value = strays->peek(strays, context->database, key);
    }
    return !value || has_wanted_type(w, value);
}

static uint64_t cursor_of(const walk *w, dkv_slice key) {
    dkv_machine_charge(w->machine, HASH_STEPS + key.len / 4);
    return dkv_hash_key(w->machine->run.context->database, key).token >> DKV_CURSOR_SHIFT;
}

/* The place of the first listed key that is not before the cursor. */
static size_t place_of(const walk *w, uint64_t cursor) {
    size_t low = 0, high = w->listing->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (cursor_of(w, w->listing->keys[middle]) < cursor) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static bool is_listed(const walk *w, dkv_slice key) {
    uint64_t cursor = cursor_of(w, key);
    for (size_t i = place_of(w, cursor); i < w->listing->n; i++) {
        if (dkv_slice_eq(w->listing->keys[i], key)) return true;
        if (cursor_of(w, w->listing->keys[i]) != cursor) break;
    }
    return false;
}

static void say(const walk *w, dkv_slice bytes) {
    dkv_answers_add(&w->machine->answers, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = bytes});
}

static void say_array(dkv_machine *machine, uint32_t n) {
    dkv_answers_add(&machine->answers, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = n});
    if (machine->answers.lacks_memory) dkv_machine_stop_without_memory(machine);
}

/* Adds the keys that the script has created, also in a trial run, and returns their number. */
static uint32_t say_created(const walk *w) {
    const dkv_context *context = w->machine->run.context;
    uint32_t n = 0;
    dkv_strays *strays = context->keyspace->strays;
    size_t n_copies = context->keyspace->n, n_keys = n_copies + (strays ? strays->n : 0);
    dkv_machine_charge(w->machine, n_keys / 2);
    for (size_t i = 0; i < n_keys; i++) {
        dkv_copy copy =
            i < n_copies ? context->keyspace->copies[i] : strays->at(strays, i - n_copies);
        if (!copy.value || !copy.value->has_changed || copy.database != context->database) continue;
        if (!has_wanted_type(w, copy.value) || !matches(w, copy.key)) continue;
        if (is_listed(w, copy.key)) continue;
        say(w, copy.key);
        n++;
    }
    return n;
}

/* Adds an array with a part of the listing. Created keys belong to the first part. */
static void say_keys(const walk *w, size_t first, size_t end) {
    dkv_buf *encoded = &w->machine->answers.encoded;
    say_array(w->machine, 0);
    size_t count_at = encoded->len - 4;
    uint32_t n = w->wanted.cursor ? 0 : say_created(w);
    for (size_t i = first; i < end; i++) {
        if (!is_wanted(w, w->listing->keys[i])) continue;
        say(w, w->listing->keys[i]);
        n++;
    }
    dkv_put_le32(encoded->data + count_at, n);
}

void dkv_script_list_keys(dkv_machine *machine, dkv_slice pattern) {
    walk w = begin_walk(machine, (dkv_key_search){.pattern = pattern});
    while (w.listing && (!covers(machine, w.listing, &w.wanted) || is_partial(w.listing)))
        w.listing = w.listing->next;
    if (!w.listing) stop_for_listing(machine, w.wanted);
    say_keys(&w, 0, w.listing->n);
}

/* ---- SCAN ---- */

/* Returns false if the listing ends too early. Keys with equal cursors stay in one page. */
static bool say_page(const walk *w, uint64_t count) {
    const listing *l = w->listing;
    size_t first = place_of(w, w->wanted.cursor), end = first;
    for (; count && end < l->n; end++) count -= is_wanted(w, l->keys[end]);
    while (end < l->n && cursor_of(w, l->keys[end]) == cursor_of(w, l->keys[end - 1])) end++;
    if (end == l->n && is_partial(l)) return false;
    char next[24];
    snprintf(next, sizeof next, "%" PRIu64, end < l->n ? cursor_of(w, l->keys[end]) : 0);
    say_array(w->machine, 2);
    say(w, dkv_slice_of(next));
    say_keys(w, first, end);
    return true;
}

#define UNKNOWN_TYPE UINT64_MAX

static uint64_t read_type(dkv_slice name) {
    for (unsigned type = 0; type <= DKV_TYPE_LAST; type++) {
        if (dkv_slice_is_word(name, dkv_type_name((dkv_type)type))) return 1 + type;
    }
    return UNKNOWN_TYPE;
}

static const char *read_scan(dkv_args args, dkv_key_search *wanted, uint64_t *count) {
    int64_t number;
    if (!dkv_slice_is_number(args.at[1], &number) ||
        (uint64_t)number > UINT64_MAX >> DKV_CURSOR_SHIFT)
        return "ERR invalid cursor";
    wanted->cursor = (uint64_t)number;
    for (size_t i = 2; i < args.n; i += 2) {
        if (i + 1 == args.n) return SYNTAX;
        if (dkv_slice_is_word(args.at[i], "MATCH")) {
            wanted->pattern = args.at[i + 1];
        } else if (dkv_slice_is_word(args.at[i], "TYPE")) {
            wanted->type = read_type(args.at[i + 1]);
        } else if (dkv_slice_is_word(args.at[i], "COUNT")) {
            if (!dkv_slice_is_number(args.at[i + 1], &number))
                return "ERR value is not an integer or out of range";
            if (number < 1) return SYNTAX;
            *count = (uint64_t)number;
        } else {
            return SYNTAX;
        }
    }
    return NULL;
}

const char *dkv_script_scan(dkv_machine *machine, dkv_args args) {
    dkv_key_search wanted = {.pattern = dkv_slice_of("*")};
    uint64_t count = COUNT_DEFAULT;
    const char *error = read_scan(args, &wanted, &count);
    if (error) return error;
    walk w = begin_walk(machine, wanted);
    if (wanted.type == UNKNOWN_TYPE) {
        say_array(machine, 2);
        say(&w, dkv_slice_of("0"));
        say_array(machine, 0);
        return NULL;
    }
    wanted.most = 1 + (count > COUNT_DEFAULT ? count : COUNT_DEFAULT);
    for (; w.listing; w.listing = w.listing->next) {
        if (!covers(machine, w.listing, &wanted)) continue;
        if (say_page(&w, count)) return NULL;
        if (wanted.most < GROWTH * w.listing->n) wanted.most = GROWTH * w.listing->n;
    }
    stop_for_listing(machine, wanted);
}
