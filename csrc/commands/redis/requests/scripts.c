/* The scripts that a node remembers for EVALSHA, and scripts without a key.
 *
 * Requests carry the source, so only the client's node needs to know a script. The scripts of
 * SCRIPT LOAD and those of EVAL have the same limits, but each kind for itself. When a node has too
 * many of a kind, it evicts the one that was unused for longest. It forgets all when it stops.
 * Clients load a script again after NOSCRIPT.
 *
 * An eviction must not fail one command of a MULTI while the others are applied. So a MULTI keeps
 * a copy of each script that it names. Once a node has evicted a script, an unknown name may be
 * that one, and fails the whole MULTI.
 *
 * Only a run shows whether a script keeps to the one key that it declares. If it does not, the run
 * changes nothing, and is repeated as a transaction. The node remembers that as a habit. */
#include <ctype.h>
#include <stdlib.h>
#include <strings.h>

#include "base/hash.h"
#include "model/features.h"
#include "redis/answers/internal.h"
#include "redis/requests/internal.h"
#include "value/references.h"

#define SCRIPTS_MAX 1000u   /* of each kind, and in one MULTI */
#define BYTES_MAX 16777216u /* likewise */
#define NAME_LEN DKV_REDIS_SCRIPT_NAME_LEN

typedef dkv_redis_session session;

typedef enum kind { EVALUATED, LOADED, KINDS } kind;

typedef struct script {
    char name[NAME_LEN + 1];
    uint64_t used; /* the number of its latest use */
    dkv_buf source;
    dkv_redis_habit habit;
    kind kind;
} script;

typedef struct dkv_redis_scripts {
    size_t n;
    size_t n_of[KINDS], bytes_of[KINDS];
    uint64_t uses;
    bool has_evicted;
    script all[KINDS * SCRIPTS_MAX]; /* sorted by name */
} scripts;

/* In the scripts that a MULTI keeps, this comes before each source. */
typedef struct kept_script {
    char name[NAME_LEN];
    size_t len;
} kept_script;

/* ---- the cache ---- */

/* The place of the first script whose name is not before this one. */
static size_t place_of(const scripts *known, const char *name) {
    size_t low = 0, high = known->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (strncasecmp(known->all[middle].name, name, NAME_LEN) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static script *find(scripts *known, dkv_slice name) {
    if (!known || name.len != NAME_LEN) return NULL;
    size_t at = place_of(known, (const char *)name.data);
    if (at == known->n || !dkv_slice_is_word(name, known->all[at].name)) return NULL;
    known->all[at].used = ++known->uses;
    return &known->all[at];
}

/* If there is no such script, *n is the number of the others. */
static dkv_slice find_kept(session *s, const dkv_buf *kept, dkv_slice name, size_t *n) {
    kept_script each;
    for (size_t at = 0; name.len == NAME_LEN && at < kept->len; at += sizeof each + each.len) {
        memcpy(&each, kept->data + at, sizeof each);
        if (!strncasecmp(each.name, (const char *)name.data, NAME_LEN))
            return (dkv_slice){kept->data + at + sizeof each, each.len};
        s->redis->work_bytes += sizeof each;
        ++*n;
    }
    return (dkv_slice){0};
}

dkv_slice dkv_redis_script_find(session *s, dkv_slice name) {
    size_t n = 0;
    const script *found = find(s->redis->scripts, name);
    if (found) return dkv_buf_slice(&found->source);
    return find_kept(s, s->exec ? &s->exec->scripts : &s->queue.scripts, name, &n);
}

static script *find_source(dkv_redis *redis, dkv_slice source) {
    char name[NAME_LEN + 1];
    if (!redis->scripts) return NULL;
    redis->interpreter->name(source, name);
    redis->work_bytes += source.len;
    return find(redis->scripts, dkv_slice_of(name));
}

dkv_redis_habit dkv_redis_script_habit(session *s, const dkv_redis_command *command) {
    if (command->function) return command->function->habit;
    dkv_slice text = command->args.at[1];
    const script *found =
        command->source.data ? find(s->redis->scripts, text) : find_source(s->redis, text);
    return found ? found->habit : DKV_REDIS_UNTRIED;
}

/* The function that the source of an EVAL calls, if the node still has this code; or NULL. */
static dkv_function *function_of(const dkv_redis *redis, dkv_slice source) {
    const dkv_redis_copy *copy = redis->libraries.copy;
    dkv_slice name, code;
    if (!copy || !dkv_function_call_read(source, &name, &code)) return NULL;
    dkv_function *found = dkv_functions_find(&copy->index, name);
    return found && dkv_slice_eq(found->code, code) ? found : NULL;
}

void dkv_redis_scripts_learn(session *s, dkv_slice list, size_t n, dkv_redis_habit habit) {
    dkv_buf room = {0};
    dkv_args args;
    for (; n && !dkv_commands_next(&list, &room, &args); n--) {
        const dkv_command *row = dkv_command_find(args.at[0]);
        if (!row || !row->is_script) continue;
        dkv_function *function = function_of(s->redis, args.at[1]);
        script *found = function ? NULL : find_source(s->redis, args.at[1]);
        if (function && function->habit != DKV_REDIS_STRAYS) function->habit = (uint8_t)habit;
        if (found && found->habit != DKV_REDIS_STRAYS) found->habit = habit;
    }
    dkv_buf_free(&room);
}

static void evict_oldest(scripts *known, kind of) {
    script *oldest = known->all, *end = known->all + known->n;
    for (script *each = known->all; each < end; each++) {
        if (each->kind == of && (oldest->kind != of || each->used < oldest->used)) oldest = each;
    }
    known->n_of[of]--;
    known->bytes_of[of] -= oldest->source.len;
    dkv_buf_free(&oldest->source);
    memmove(oldest, oldest + 1, (size_t)(end - oldest - 1) * sizeof *oldest);
    known->n--;
    known->has_evicted = true;
}

/* Counts one more script of this kind, which may move all others. */
static void make_room(scripts *known, kind of, size_t len) {
    while (known->n_of[of] == SCRIPTS_MAX || known->bytes_of[of] + len > BYTES_MAX)
        evict_oldest(known, of);
    known->n_of[of]++;
    known->bytes_of[of] += len;
}

static int remember(dkv_redis *redis, const char *name, dkv_slice source, kind of) {
    script fresh = {.habit = DKV_REDIS_UNTRIED, .kind = of};
    if (!redis->scripts) redis->scripts = calloc(1, sizeof *redis->scripts);
    scripts *known = redis->scripts;
    if (!known || dkv_buf_enlarge(&fresh.source, source.len + 1)) return DKV_ERR_NO_MEMORY;
    dkv_buf_append(&fresh.source, source); /* there is room */
    memcpy(fresh.name, name, NAME_LEN);
    fresh.used = ++known->uses;
    make_room(known, of, source.len);
    size_t at = place_of(known, name);
    memmove(known->all + at + 1, known->all + at, (known->n++ - at) * sizeof fresh);
    known->all[at] = fresh;
    return DKV_OK;
}

/* SCRIPT LOAD names a script that the node knows from EVAL. */
static void promote(scripts *known, const char *name, size_t len) {
    make_room(known, LOADED, len);
    known->n_of[EVALUATED]--;
    known->bytes_of[EVALUATED] -= len;
    known->all[place_of(known, name)].kind = LOADED;
}

size_t dkv_redis_scripts_count(const dkv_redis *redis) {
    return redis->scripts ? redis->scripts->n : 0;
}

void dkv_redis_scripts_free(dkv_redis *redis) {
    scripts *known = redis->scripts;
    for (size_t i = 0; known && i < known->n; i++) dkv_buf_free(&known->all[i].source);
    free(known);
    redis->scripts = NULL;
}

/* Sets `name`. Returns false if the source does not compile; then `error` has the answer. */
static bool load(session *s, dkv_slice source, kind of, char name[NAME_LEN + 1],
                 dkv_answers *error) {
    dkv_redis *redis = s->redis;
    redis->interpreter->name(source, name);
    const script *found = find(redis->scripts, dkv_slice_of(name));
    if (found) {
        if (found->kind == EVALUATED && of == LOADED)
            promote(redis->scripts, name, found->source.len);
        return true;
    }
    redis->work_bytes += 64 * source.len; /* compiling is much slower than copying */
    if (!redis->interpreter->check(source, error)) return false;
    dkv_redis_check(s, remember(redis, name, source, of));
    return true;
}

/* Remembers the script of an EVAL, if the client may run it and it compiles. */
static void note(session *s, dkv_slice source) {
    char why[DKV_DETAIL_MAX], name[NAME_LEN + 1];
    dkv_answers ignored = {0};
    if (!s->redis->interpreter) return;
    if (!dkv_redis_may(s, DKV_REDIS_RUNS_SCRIPTS, (dkv_slice){0}, why)) return;
    load(s, source, EVALUATED, name, &ignored);
    dkv_buf_free(&ignored.encoded);
}

/* ---- EVAL, EVALSHA and FCALL ---- */

/* The source argument of the EVAL that an EVALSHA or FCALL becomes. */
static dkv_slice source_of(session *s, const dkv_redis_command *command, dkv_buf *room) {
    if (!command->function && !command->source_at) return command->source;
    if (command->source_at) dkv_redis_check(s, dkv_reference_write(command->source_at - 1, room));
    if (command->function) {
        dkv_slice line[] = {dkv_slice_of(DKV_CALL_MARK), command->function->name,
                            dkv_slice_of("\n")};
        for (size_t i = 0; i < sizeof line / sizeof *line; i++)
            dkv_redis_check(s, dkv_buf_append(room, line[i]));
    }
    if (!command->source_at) dkv_redis_check(s, dkv_buf_append(room, command->source));
    return dkv_buf_slice(room);
}

void dkv_redis_encode(session *s, const dkv_redis_command *command, dkv_buf *list) {
    dkv_args args = command->args;
    if (!command->source.data) {
        if (command->row && command->row->is_script) note(s, args.at[1]);
        dkv_redis_check(s, dkv_commands_add(list, args));
        return;
    }
    dkv_slice *at = malloc(args.n * sizeof *at);
    s->is_broken |= !at;
    if (!at) return;
    memcpy(at, args.at, args.n * sizeof *at);
    at[0] = dkv_slice_of(command->row->name);
    dkv_buf room = {0};
    at[1] = source_of(s, command, &room);
    dkv_redis_check(s, dkv_commands_add(list, (dkv_args){at, args.n}));
    dkv_buf_free(&room);
    free(at);
}

/* Returns true if it has answered with an error. */
static bool refuse(session *s) {
    char why[DKV_DETAIL_MAX];
    if (!s->redis->interpreter) return dkv_redis_fail(s, "ERR this build of dkv runs no scripts");
    if (dkv_redis_may(s, DKV_REDIS_RUNS_SCRIPTS, (dkv_slice){0}, why)) return false;
    return dkv_redis_fail(s, "NOPERM %s", why);
}

bool dkv_redis_script_run(session *s, const dkv_redis_command *command) {
    dkv_buf list = {0}, room = {0};
    dkv_args args;
    dkv_lack lack;
    lack.kind = DKV_LACKS_NOTHING;
    if (refuse(s)) return true;
    dkv_redis_encode(s, command, &list);
    dkv_slice left = dkv_buf_slice(&list);
    if (!s->is_broken) dkv_redis_check(s, dkv_commands_next(&left, &room, &args));
    if (!s->is_broken) {
        uint64_t time_us = dkv_redis_give_time_us(s);
        /* A command with a key makes it a transaction, whose coordinator checks the level. */
        dkv_context context = {.feature_level = DKV_FEATURE_LEVEL_MAX,
                               .known_level = dkv_redis_now_of(s).feature_level,
                               .now_ms = dkv_redis_now_of(s).ms,
                               .time_us = &time_us,
                               .rand = &s->redis->rand,
                               .run_script = s->redis->interpreter->run,
                               .lack = &lack};
        dkv_answers answer = {0};
        dkv_redis_run_timed(s, command->row, &context, args, &answer);
        s->redis->work_bytes += DKV_REDIS_ROUND_BYTES;
        if (lack.kind) {
            dkv_redis_scripts_learn(s, dkv_buf_slice(&list), 1, DKV_REDIS_STRAYS);
        } else {
            dkv_redis_begin(s);
            dkv_redis_answer(s, &answer);
            if (answer.is_at_limit) dkv_redis_failures_note_latest(s);
        }
        dkv_buf_free(&answer.encoded);
    }
    dkv_buf_free(&list);
    dkv_buf_free(&room);
    return !lack.kind;
}

bool dkv_redis_no_script(session *s, dkv_args args) {
    (void)args;
    return refuse(s) || dkv_redis_fail(s, "NOSCRIPT No matching script. Please use EVAL.");
}

/* ---- MULTI ---- */

/* Returns true if it has answered with an error. */
static bool keep(session *s, dkv_slice name, dkv_slice source) {
    dkv_buf *kept = &s->queue.scripts;
    size_t n = 0;
    if (find_kept(s, kept, name, &n).data) return false;
    if (n == SCRIPTS_MAX || kept->len - n * sizeof(kept_script) + source.len > BYTES_MAX) {
        return dkv_redis_fail(s, "ERR a MULTI can name at most 1,000 scripts with 16 MiB");
    }
    kept_script head = {.len = source.len};
    memcpy(head.name, name.data, NAME_LEN);
    dkv_redis_check(s, dkv_buf_reserve(kept, sizeof head + source.len));
    if (s->is_broken) return false;
    dkv_buf_append(kept, (dkv_slice){(const uint8_t *)&head, sizeof head}); /* there is room */
    dkv_buf_append(kept, source);
    s->redis->work_bytes += source.len;
    return false;
}

bool dkv_redis_script_enqueue(session *s, const dkv_redis_command *command) {
    dkv_args args = command->args;
    if (command->function || dkv_redis_is(command, DKV_REDIS_NAMES_FUNCTION)) {
        s->queue.has_calls = true;
        return !command->function && s->pin.error && dkv_redis_fail(s, "%s", s->pin.error);
    }
    if (command->source.data) return keep(s, args.at[1], command->source);
    if (dkv_redis_is(command, DKV_REDIS_NAMES_SCRIPT)) {
        const scripts *known = s->redis->scripts;
        return known && known->has_evicted && dkv_redis_no_script(s, args);
    }
    /* A later command of this MULTI may name these. */
    if (command->row && command->row->is_script) note(s, args.at[1]);
    if (command->own && command->own->begin == dkv_redis_script && args.n == 3 &&
        dkv_redis_has(args, 1, "LOAD"))
        note(s, args.at[2]);
    return false;
}

/* Identifies a source without reading it. An EXEC pins the libraries, so their code stays put. */
typedef struct seen_source {
    char id[NAME_LEN]; /* the name of a script, or the address of a library's code */
    uint32_t index;
} seen_source;

uint32_t dkv_redis_find_earlier_source(session *s, dkv_lru *seen, const dkv_redis_command *command,
                                       uint32_t index) {
    if (command->source.len <= NAME_LEN) return 0;
    seen_source own = {.index = index};
    if (command->function) {
        memcpy(own.id, &command->source.data, sizeof command->source.data);
    } else {
        for (size_t i = 0; i < NAME_LEN; i++)
            own.id[i] = (char)tolower(command->args.at[1].data[i]);
    }
    uint64_t sum = dkv_checksum((dkv_slice){(const uint8_t *)own.id, NAME_LEN}, 0);
    seen_source *entry = dkv_lru_get(seen, sum);
    if (entry) return memcmp(entry->id, own.id, NAME_LEN) == 0 ? 1 + entry->index : 0;
    entry = dkv_lru_add(seen, sum, sizeof own, BYTES_MAX);
    s->is_broken |= !entry;
    if (entry) *entry = own;
    return 0;
}

/* ---- SCRIPT ---- */

static bool script_load(session *s, dkv_args args) {
    char name[NAME_LEN + 1];
    dkv_answers error = {0};
    dkv_redis_begin(s);
    if (load(s, args.at[2], LOADED, name, &error)) {
        dkv_redis_text(s, name);
    } else {
        dkv_redis_answer(s, &error);
    }
    dkv_buf_free(&error.encoded);
    return true;
}

static bool script_exists(session *s, dkv_args args) {
    dkv_redis_begin(s);
    dkv_redis_array(s, args.n - 2);
    for (size_t i = 2; i < args.n; i++) {
        dkv_redis_number(s, find(s->redis->scripts, args.at[i]) != NULL);
    }
    return true;
}

static bool script_flush(session *s, dkv_args args) {
    bool has_mode = dkv_redis_has(args, 2, "SYNC") || dkv_redis_has(args, 2, "ASYNC");
    if (args.n != 2u + has_mode) {
        return dkv_redis_fail(s, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
    dkv_redis_scripts_free(s->redis);
    return dkv_redis_say_ok(s);
}

bool dkv_redis_script(session *s, dkv_args args) {
    if (refuse(s)) return true;
    if (dkv_redis_has(args, 1, "LOAD")) return script_load(s, args);
    if (dkv_redis_has(args, 1, "EXISTS")) return script_exists(s, args);
    if (dkv_redis_has(args, 1, "FLUSH")) return script_flush(s, args);
    return dkv_redis_fail(s, "NOTBUSY No scripts in execution right now."); /* KILL */
}
