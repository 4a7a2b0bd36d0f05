#include "page/play.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/rand.h"
#include "dkv_version.h"
#include "model/commands.h"
#include "page/changes.h"
#include "ring/team_plan.h"

#define NODES_MIN 3u
#define NODES_MAX 100u
#define MACHINES_MAX 200 /* with those that are added */
#define ARGS_MAX 4u
#define RATE_MAX 1000    /* operations per second of `load` */
#define CLOCK_MAX 864000 /* seconds by which a clock can be wrong: ten days */
#define TIME_MAX (INT64_C(1) << 50)
#define TIMEOUT_MS 3000u
#define KEY_NAME 32u /* bytes */
#define ID_MAX 16u
#define YOU 0u     /* the client of the steps */
#define CLIENTS 5u /* those of `load` are 1 to 5 */
#define SLOW_DISK_US 400000u
#define SECOND INT64_C(1000000000)

typedef struct step {
    int64_t at_us;
    char *text;          /* without the time */
    uint16_t n_machines; /* after it */
} step;

struct dkv_play {
    dkv_world *world;
    int64_t start_ns; /* the beginning, as a time of the world */
    bool keep;
    uint16_t n_nodes;
    unsigned copies;
    bool has_teams;
    bool is_room; /* the network of one room */
    uint64_t seed;
    int64_t moment_us;
    uint64_t moment_hash; /* 0: not given */

    step *steps;
    size_t n_steps, steps_cap;
    size_t next; /* the first one that is still to come */
    dkv_buf link;
    dkv_changes changes;

    struct {
        dkv_rand rand;
        int64_t next_ns; /* INT64_MAX: no operation */
        uint32_t per_s;
        dkv_level write_level, read_level;
        uint32_t writes[DKV_PLAY_KEYS]; /* of each key, which are also the values */
        bool leaves[DKV_PLAY_KEYS];     /* keys that a step has written: they are only read */
    } load;
};

/* ---- text ---- */

static int fail(char *why, const char *format, ...) {
    va_list args;
    va_start(args, format);
    vsnprintf(why, DKV_DETAIL_MAX, format, args);
    va_end(args);
    return DKV_ERR_INVALID;
}

static int append(dkv_buf *buf, const char *format, ...) {
    char text[64];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    return dkv_buf_append(buf, dkv_slice_of(text));
}

static bool is_word(dkv_slice text, const char *word) {
    return dkv_slice_eq(text, dkv_slice_of(word));
}

/* Takes the text up to `separator` or the end from *rest. False if nothing is left. */
static bool cut_off(dkv_slice *rest, char separator, dkv_slice *out) {
    if (!rest->data) return false;
    const uint8_t *end = rest->len ? memchr(rest->data, separator, rest->len) : NULL;
    *out = *rest;
    if (!end) {
        *rest = (dkv_slice){0};
        return true;
    }
    out->len = (size_t)(end - rest->data);
    *rest = (dkv_slice){end + 1, rest->len - out->len - 1};
    return true;
}

static bool read_number(dkv_slice text, int64_t min, int64_t max, int64_t *out) {
    size_t i = text.len > 0 && text.data[0] == '-';
    int64_t value = 0;
    if (i == text.len) return false;
    for (size_t j = i; j < text.len; j++) {
        if (text.data[j] < '0' || text.data[j] > '9' || value > TIME_MAX) return false;
        value = value * 10 + (text.data[j] - '0');
    }
    if (i) value = -value;
    if (value < min || value > max) return false;
    *out = value;
    return true;
}

static int hex_digit(uint8_t c) {
    if (c >= '0' && c <= '9') return c - '0';
    c |= 0x20;
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

static bool read_hash(dkv_slice text, uint64_t *out) {
    uint64_t value = 0;
    for (size_t i = 0; i < text.len; i++) {
        int digit = hex_digit(text.data[i]);
        if (digit < 0) return false;
        value = value << 4 | (uint64_t)digit;
    }
    *out = value;
    return text.len == 16;
}

/* ---- the arguments of a step ---- */

typedef struct argument {
    int64_t number; /* of a node: its index */
    dkv_slice text; /* decoded in place */
} argument;

typedef struct arguments {
    unsigned n;
    argument all[ARGS_MAX];
} arguments;

/* Replaces %XX by bytes. */
static bool decode(dkv_slice *text, char *bytes) {
    size_t len = 0;
    for (size_t i = 0; i < text->len; i++) {
        int byte = text->data[i];
        if (byte == '%') {
            if (i + 2 >= text->len) return false;
            int high = hex_digit(text->data[i + 1]), low = hex_digit(text->data[i + 2]);
            if (high < 0 || low < 0) return false;
            byte = high << 4 | low;
            i += 2;
        }
        bytes[len++] = (char)byte;
    }
    *text = (dkv_slice){(const uint8_t *)bytes, len};
    return true;
}

/* The index of `text` in a list that ends with NULL. */
static bool choose(dkv_slice text, const char *const *names, int64_t first, int64_t *out) {
    for (int64_t i = 0; names[i]; i++) {
        if (!is_word(text, names[i])) continue;
        *out = first + i;
        return true;
    }
    return false;
}

static const char *const level_names[] = {"one", "quorum", "all", NULL};
static const char *const disk_names[] = {"ok", "slow", "full", NULL};
enum { DISK_OK, DISK_SLOW, DISK_FULL };

/* Reads an argument of one kind; verbs[] lists the kinds. */
static bool read_argument(char kind, uint16_t n_machines, argument *a) {
    switch (kind) {
    case 'n':
        if (!read_number(a->text, 1, n_machines, &a->number)) return false;
        a->number--;
        return true;
    case 'r': return read_number(a->text, 0, RATE_MAX, &a->number);
    case 'c': return read_number(a->text, -CLOCK_MAX * 1000, CLOCK_MAX * 1000, &a->number);
    case 'l': return choose(a->text, level_names, DKV_LEVEL_ONE, &a->number);
    case 'd': return choose(a->text, disk_names, DISK_OK, &a->number);
    case 'k': return a->text.len >= 1 && a->text.len <= DKV_SHORT_KEY_MAX;
    case 'g': return a->text.len == n_machines;
    default: return a->text.len <= DKV_VALUE_MAX;
    }
}

/* ---- the steps ---- */

static void schedule_load(dkv_play *play) {
    uint64_t thousandths = 250 + dkv_rand_below(&play->load.rand, 1500);
    play->load.next_ns =
        play->load.per_s
            ? dkv_world_now(play->world) + (int64_t)thousandths * (SECOND / 1000) / play->load.per_s
            : INT64_MAX;
}

static int begin_load(dkv_play *play, const arguments *a) {
    play->load.per_s = (uint32_t)a->all[0].number;
    play->load.write_level = (dkv_level)a->all[1].number;
    play->load.read_level = (dkv_level)a->all[2].number;
    schedule_load(play);
    return DKV_OK;
}

static const char *key_name(size_t key, char name[KEY_NAME]) {
    snprintf(name, KEY_NAME, key ? "cart-%zu" : "visits", key);
    return name;
}

/* The other clients must not overwrite what the steps write. */
static void leave_key(dkv_play *play, dkv_slice written) {
    char name[KEY_NAME];
    for (size_t key = 0; key < DKV_PLAY_KEYS; key++) {
        if (is_word(written, key_name(key, name))) play->load.leaves[key] = true;
    }
}

static int ask(dkv_play *play, dkv_op op, dkv_slice value, const arguments *a, unsigned level) {
    if (dkv_op_writes(op)) leave_key(play, a->all[0].text);
    dkv_request request = {.op = op,
                           .level = (dkv_level)a->all[level].number,
                           .timeout_ms = TIMEOUT_MS,
                           .key = a->all[0].text,
                           .value = value};
    int via = a->n > level + 1 ? (int)a->all[level + 1].number : DKV_SIM_ANY;
    uint64_t number;
    return dkv_world_submit(play->world, YOU, via, &request, &number);
}

static int put(dkv_play *play, const arguments *a) {
    return ask(play, DKV_OP_PUT, a->all[1].text, a, 2);
}

static int get(dkv_play *play, const arguments *a) {
    return ask(play, DKV_OP_GET, (dkv_slice){0}, a, 1);
}

static int delete (dkv_play *play, const arguments *a) {
    return ask(play, DKV_OP_DELETE, (dkv_slice){0}, a, 1);
}

static int transfer(dkv_play *play, const arguments *a) {
    dkv_buf commands = {0};
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < 2; i++) {
        dkv_slice words[] = {dkv_slice_of(i ? "INCRBY" : "DECRBY"), a->all[i].text, a->all[2].text};
        leave_key(play, a->all[i].text);
        err = dkv_commands_add(&commands, (dkv_args){words, 3});
    }
    dkv_request request = {.op = DKV_OP_TRANSACTION,
                           .timeout_ms = TIMEOUT_MS,
                           .is_strict = true,
                           .key = a->all[0].text,
                           .commands = dkv_buf_slice(&commands)};
    uint64_t number;
    if (!err) err = dkv_world_submit(play->world, YOU, (int)a->all[3].number, &request, &number);
    dkv_buf_free(&commands);
    return err;
}

static uint16_t node_of(const arguments *a) {
    return (uint16_t)a->all[0].number;
}

static int kill_node(dkv_play *play, const arguments *a) {
    dkv_world_kill(play->world, node_of(a));
    return DKV_OK;
}

static int cut_power(dkv_play *play, const arguments *a) {
    dkv_world_power_cut(play->world, node_of(a));
    return DKV_OK;
}

static int start_node(dkv_play *play, const arguments *a) {
    return dkv_world_start(play->world, node_of(a));
}

static int pause_node(dkv_play *play, const arguments *a) {
    dkv_world_pause(play->world, node_of(a));
    return DKV_OK;
}

static int resume_node(dkv_play *play, const arguments *a) {
    dkv_world_resume(play->world, node_of(a));
    return DKV_OK;
}

static int set_disk(dkv_play *play, const arguments *a) {
    uint16_t node = node_of(a);
    int64_t disk = a->all[1].number;
    uint64_t bytes = dkv_world_disk_bytes(play->world, node);
    dkv_world_capacity(play->world, node, disk == DISK_FULL ? bytes + 1 : 0);
    dkv_world_slow_disk(play->world, node, disk == DISK_SLOW ? SLOW_DISK_US : 0, 0);
    return DKV_OK;
}

static int wipe(dkv_play *play, const arguments *a) {
    uint16_t node = node_of(a);
    dkv_world_kill(play->world, node);
    dkv_world_slow_disk(play->world, node, 0, 0); /* the new disk is a good one */
    int err = dkv_world_wipe(play->world, node);
    return err ? err : dkv_world_start(play->world, node);
}

static int set_clock(dkv_play *play, const arguments *a) {
    dkv_world_skew(play->world, node_of(a), a->all[1].number);
    return DKV_OK;
}

static void cut_pair(dkv_play *play, uint16_t a, uint16_t b) {
    if (a == b || dkv_world_is_cut(play->world, a, b)) return;
    dkv_world_cut(play->world, a, b);
    dkv_world_cut(play->world, b, a);
}

static int cut(dkv_play *play, const arguments *a) {
    cut_pair(play, node_of(a), (uint16_t)a->all[1].number);
    return DKV_OK;
}

static int split(dkv_play *play, const arguments *a) {
    const uint8_t *letters = a->all[0].text.data;
    for (uint16_t i = 0; i < a->all[0].text.len; i++) {
        for (uint16_t j = 0; j < i; j++) {
            if (letters[i] != letters[j]) cut_pair(play, i, j);
        }
    }
    return DKV_OK;
}

static int heal(dkv_play *play, const arguments *a) {
    (void)a;
    dkv_world_heal(play->world);
    return DKV_OK;
}

/* With as many digits for all, the order of the ids is that of the numbers. */
static void name_node(const dkv_play *play, unsigned number, char id[ID_MAX]) {
    int digits = play->n_nodes < 10 ? 1 : play->n_nodes < 100 ? 2 : 3;
    snprintf(id, ID_MAX, "n%0*u", digits, number);
}

/* `removes`: a node that the new one replaces, or NOBODY. */
static int add_replacement(dkv_play *play, uint16_t removes) {
    uint16_t adds = dkv_world_machines(play->world)->n_numbers;
    char id[ID_MAX];
    name_node(play, adds + 1u, id);
    int err = dkv_world_add_machine(play->world, &(dkv_member){.id = id});
    if (err) return err;
    dkv_world_tell_space(play->world, adds, true);
    return dkv_changes_add(&play->changes, play->world, (dkv_wanted_change){adds, removes});
}

static int add_node(dkv_play *play, const arguments *a) {
    (void)a;
    return add_replacement(play, DKV_CHANGE_NOBODY);
}

static int replace_node(dkv_play *play, const arguments *a) {
    return add_replacement(play, node_of(a));
}

static int remove_node(dkv_play *play, const arguments *a) {
    const dkv_wanted_change wanted = {DKV_CHANGE_NOBODY, node_of(a)};
    return dkv_changes_add(&play->changes, play->world, wanted);
}

static int cancel(dkv_play *play, const arguments *a) {
    (void)a;
    dkv_changes_cancel(play->world);
    return DKV_OK;
}

/* Each kind of argument has a letter: Node, Rate or amount, Level, Disk, Clock, Key, Value, Groups.
 * The arguments after a space may be left out. */
static const struct verb {
    const char *name;
    const char *kinds;
    int (*perform)(dkv_play *play, const arguments *a);
    bool adds; /* a machine */
} verbs[] = {
    {"load", "rll", begin_load, false},
    {"put", "kvl n", put, false},
    {"get", "kl n", get, false},
    {"delete", "kl n", delete, false},
    {"transfer", "kkrn", transfer, false},
    {"kill", "n", kill_node, false},
    {"power", "n", cut_power, false},
    {"start", "n", start_node, false},
    {"pause", "n", pause_node, false},
    {"resume", "n", resume_node, false},
    {"wipe", "n", wipe, false},
    {"disk", "nd", set_disk, false},
    {"clock", "nc", set_clock, false},
    {"cut", "nn", cut, false},
    {"split", "g", split, false},
    {"heal", "", heal, false},
    {"add", "", add_node, true},
    {"replace", "n", replace_node, true},
    {"remove", "n", remove_node, false},
    {"cancel", "", cancel, false},
};

/* Reads a step. `bytes` has room for all arguments. NULL if it breaks a rule. */
static const struct verb *read_step(const char *text, uint16_t n_machines, char *bytes,
                                    arguments *out) {
    dkv_slice rest = dkv_slice_of(text), name;
    cut_off(&rest, ',', &name);
    const struct verb *verb = NULL;
    for (size_t i = 0; i < sizeof verbs / sizeof *verbs; i++) {
        if (is_word(name, verbs[i].name)) verb = &verbs[i];
    }
    if (!verb) return NULL;
    out->n = 0;
    for (const char *kind = verb->kinds; *kind; kind++) {
        if (*kind == ' ') {
            if (!rest.data) break;
            continue;
        }
        argument *a = &out->all[out->n++];
        if (!cut_off(&rest, ',', &a->text) || !decode(&a->text, bytes)) return NULL;
        bytes += a->text.len;
        if (!read_argument(*kind, n_machines, a)) return NULL;
    }
    bool is_good = !rest.data && n_machines + verb->adds <= MACHINES_MAX;
    return is_good ? verb : NULL;
}

/* How many machines there are before the step with this index. */
static uint16_t machines_before(const dkv_play *play, size_t index) {
    return index ? play->steps[index - 1].n_machines : play->n_nodes;
}

/* Performs a step, or only checks it and counts the machines after it. Errors: INVALID, NO_MEMORY,
 * and those of the world. */
static int perform(dkv_play *play, step *one, uint16_t n_machines, bool only_check) {
    char *bytes = malloc(strlen(one->text) + 1);
    if (!bytes) return DKV_ERR_NO_MEMORY;
    arguments a;
    const struct verb *verb = read_step(one->text, n_machines, bytes, &a);
    int err = !verb ? DKV_ERR_INVALID : only_check ? DKV_OK : verb->perform(play, &a);
    if (verb) one->n_machines = n_machines + verb->adds;
    free(bytes);
    return err;
}

/* Adds a step to the end of the list. It follows the first `n_before` of them. */
static int add_step(dkv_play *play, int64_t at_us, dkv_slice text, size_t n_before, char *why) {
    step *steps = dkv_grow(play->steps, play->n_steps, &play->steps_cap, sizeof *steps);
    char *copy = malloc(text.len + 1);
    if (steps) play->steps = steps;
    if (!steps || !copy) {
        free(copy);
        return DKV_ERR_NO_MEMORY;
    }
    if (text.len) memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    step added = {.at_us = at_us, .text = copy};
    int err = perform(play, &added, machines_before(play, n_before), true);
    if (err) {
        fail(why, "this is not a step: %.200s", copy);
        free(copy);
        return err;
    }
    play->steps[play->n_steps++] = added;
    return DKV_OK;
}

static void drop_steps(dkv_play *play, size_t from) {
    while (play->n_steps > from) free(play->steps[--play->n_steps].text);
}

/* ---- the work of the other clients ---- */

static int submit_load(dkv_play *play) {
    dkv_rand *rand = &play->load.rand;
    uint32_t client = 1 + (uint32_t)dkv_rand_below(rand, CLIENTS);
    bool reads = dkv_rand_below(rand, 10) < 7;
    bool is_first = dkv_rand_below(rand, 5) == 0; /* so that one key changes often */
    size_t key = is_first ? 0 : (size_t)dkv_rand_below(rand, DKV_PLAY_KEYS);
    char name[KEY_NAME], value[16];
    reads |= play->load.leaves[key];
    if (!reads) play->load.writes[key]++;
    snprintf(value, sizeof value, "%" PRIu32, play->load.writes[key]);
    dkv_request request = {.op = reads ? DKV_OP_GET : DKV_OP_PUT,
                           .level = reads ? play->load.read_level : play->load.write_level,
                           .timeout_ms = TIMEOUT_MS,
                           .key = dkv_slice_of(key_name(key, name)),
                           .value = dkv_slice_of(reads ? "" : value)};
    schedule_load(play);
    uint64_t op;
    return dkv_world_submit(play->world, client, DKV_SIM_ANY, &request, &op);
}

/* Writes all keys and waits until every replica has them. */
static int fill(dkv_play *play) {
    int err = DKV_OK;
    uint64_t op = 0;
    for (size_t key = 0; !err && key < DKV_PLAY_KEYS; key++) {
        char name[KEY_NAME];
        dkv_request request = {.op = DKV_OP_PUT,
                               .level = DKV_LEVEL_ALL,
                               .key = dkv_slice_of(key_name(key, name)),
                               .value = dkv_slice_of("0")};
        err = dkv_world_submit(play->world, 1 + (uint32_t)(key % CLIENTS), DKV_SIM_ANY, &request,
                               &op);
    }
    for (uint64_t i = 0; !err && i <= op; i++) err = dkv_world_run_until_done(play->world, i);
    /* Up to a whole second, and at least one more. */
    int64_t now = dkv_world_now(play->world);
    play->start_ns = (now / SECOND + 2) * SECOND;
    return err ? err : dkv_world_run_for(play->world, play->start_ns - now);
}

/* ---- links ---- */

static int read_steps(dkv_play *play, dkv_slice text, char *why) {
    dkv_slice one, time;
    while (cut_off(&text, ';', &one)) {
        if (one.len == 0) continue;
        int64_t at_us, last = play->n_steps ? play->steps[play->n_steps - 1].at_us : 0;
        dkv_slice whole = one;
        if (!cut_off(&one, ',', &time) || !read_number(time, last, TIME_MAX, &at_us)) {
            return fail(why, "this step does not begin with a time, or comes too late: %.*s",
                        (int)(whole.len < 200 ? whole.len : 200), (const char *)whole.data);
        }
        int err = add_step(play, at_us, one, play->n_steps, why);
        if (err) return err;
    }
    return DKV_OK;
}

/* Reads everything except the steps, which depend on the number of nodes. */
static int read_options(dkv_play *play, dkv_slice link, dkv_slice *steps, char *why) {
    dkv_slice one, name;
    int64_t nodes = 5, copies = 0, teams = 0, seed = 1;
    while (cut_off(&link, '&', &one)) {
        dkv_slice value = one;
        cut_off(&value, '=', &name);
        bool is_good = value.data || one.len == 0;
        if (is_word(name, "nodes")) is_good = read_number(value, NODES_MIN, NODES_MAX, &nodes);
        if (is_word(name, "copies")) {
            is_good = read_number(value, 1, DKV_REPLICATION_MAX, &copies);
        }
        if (is_word(name, "teams")) is_good = read_number(value, 0, 1, &teams);
        if (is_word(name, "seed")) is_good = read_number(value, 0, TIME_MAX, &seed);
        if (is_word(name, "at")) is_good = read_number(value, 0, TIME_MAX, &play->moment_us);
        if (is_word(name, "trace")) is_good = read_hash(value, &play->moment_hash);
        if (is_word(name, "net")) {
            play->is_room = is_word(value, "room");
            is_good = play->is_room || is_word(value, "world");
        }
        if (is_word(name, "do")) *steps = value;
        if (!is_good) {
            return fail(why, "the link has a wrong value: %.*s",
                        (int)(one.len < 200 ? one.len : 200), (const char *)one.data);
        }
    }
    if (copies > nodes) return fail(why, "%d nodes cannot hold %d copies", (int)nodes, (int)copies);
    play->n_nodes = (uint16_t)nodes;
    play->copies = copies ? (unsigned)copies : 3;
    play->has_teams = teams == 1;
    play->seed = (uint64_t)seed;
    return DKV_OK;
}

/* ---- creating a play ---- */

static int make_map(const dkv_play *play, dkv_cluster_map **out) {
    dkv_cluster_map *map;
    int err = dkv_cluster_map_new("play", (uint8_t)play->copies, &map);
    if (err) return err;
    for (unsigned i = 1; !err && i <= play->n_nodes; i++) {
        char id[ID_MAX];
        name_node(play, i, id);
        err = dkv_cluster_map_add(map, &(dkv_member){.id = id});
    }
    if (!err && play->has_teams) err = dkv_teams_plan(map, (dkv_team_options){0});
    if (err) {
        dkv_cluster_map_del(map);
    } else {
        *out = map;
    }
    return err;
}

static int make_world(dkv_play *play) {
    dkv_cluster_map *map;
    int err = make_map(play, &map);
    if (err) return err;
    dkv_world_options options = {.seed = play->seed,
                                 .map = map,
                                 .segment_bytes = 65536,
                                 .in_sync = true,
                                 .sends_last_seen = true,
                                 .keep_trace = play->keep};
    if (!play->is_room) {
        options.net.latency = (dkv_latency){.low_us = 60000, .high_us = 120000};
        /* An attempt may take two round trips. */
        options.timing.attempt_ms = options.hedge_ms = 480;
    }
    err = dkv_world_new(&options, &play->world);
    dkv_cluster_map_del(map);
    for (uint16_t i = 0; !err && i < play->n_nodes; i++) {
        dkv_world_tell_space(play->world, i, true);
    }
    return err;
}

int dkv_play_new(const char *link, bool keep, dkv_play **out, char *why) {
    dkv_play *play = calloc(1, sizeof *play);
    if (!play) return DKV_ERR_NO_MEMORY;
    play->keep = keep;
    play->load.next_ns = play->changes.next_ns = INT64_MAX;
    dkv_slice steps = {0};
    int err = read_options(play, dkv_slice_of(link), &steps, why);
    if (!err) err = read_steps(play, steps, why);
    if (!err) err = make_world(play);
    if (!err) err = fill(play);
    if (err) {
        dkv_play_del(play);
        return err;
    }
    play->load.rand.state = play->seed ^ UINT64_C(0x6c6f6164);
    *out = play;
    return DKV_OK;
}

void dkv_play_del(dkv_play *play) {
    if (!play) return;
    drop_steps(play, 0);
    free(play->steps);
    dkv_buf_free(&play->link);
    dkv_changes_free(&play->changes);
    dkv_world_del(play->world);
    free(play);
}

dkv_world *dkv_play_release(dkv_play *play) {
    dkv_world *world = play->world;
    play->world = NULL;
    dkv_play_del(play);
    return world;
}

/* ---- time ---- */

int64_t dkv_play_now_us(const dkv_play *play) {
    return (dkv_world_now(play->world) - play->start_ns) / 1000;
}

static int64_t time_of(const dkv_play *play, int64_t us) {
    return play->start_ns + us * 1000;
}

/* When the next step is due. */
static int64_t step_time(const dkv_play *play) {
    return play->next < play->n_steps ? time_of(play, play->steps[play->next].at_us) : INT64_MAX;
}

/* When anything is due. */
static int64_t next_time(const dkv_play *play) {
    int64_t due = step_time(play);
    if (play->load.next_ns < due) due = play->load.next_ns;
    return play->changes.next_ns < due ? play->changes.next_ns : due;
}

/* Does one thing that is due at this time: an operation of the other clients, something for a
 * change of the cluster, or else the next step. */
static int do_next(dkv_play *play, int64_t due) {
    if (play->load.next_ns == due) return submit_load(play);
    if (play->changes.next_ns == due) return dkv_changes_act(&play->changes, play->world);
    /* A node that cannot start stays down, now as in the original run. */
    size_t next = play->next++;
    int err = perform(play, &play->steps[next], machines_before(play, next), false);
    return err == DKV_ERR_NO_MEMORY ? err : DKV_OK;
}

int dkv_play_run(dkv_play *play, int64_t until_us, uint32_t max_events) {
    dkv_world *world = play->world;
    int64_t end = time_of(play, until_us);
    for (;;) {
        int64_t due = next_time(play);
        int64_t stop = due < end ? due : end;
        while (dkv_world_run_some(world, stop, DKV_WORLD_NO_OP, 256)) {
            if (max_events < 256) return 1;
            max_events -= 256;
        }
        int64_t now = dkv_world_now(world);
        int err = dkv_world_run_for(world, stop > now ? stop - now : 0);
        if (!err && due <= end) err = do_next(play, due);
        if (!play->keep) dkv_world_forget_ops(world);
        if (err || due > end) return err;
    }
}

/* Runs up to the next whole microsecond, the unit of all times in links. */
static int complete(dkv_play *play) {
    int64_t now = dkv_world_now(play->world) - play->start_ns;
    return dkv_play_run(play, (now + 999) / 1000, UINT32_MAX);
}

int dkv_play_do(dkv_play *play, const char *text, char *why) {
    int err = complete(play);
    if (err) return err;
    size_t n = play->n_steps;
    err = add_step(play, dkv_play_now_us(play), dkv_slice_of(text), play->next, why);
    if (err) return err;
    step added = play->steps[n];
    play->n_steps = n;
    drop_steps(play, play->next);
    play->steps[play->n_steps++] = added;
    return complete(play);
}

/* ---- links to a moment ---- */

const char *dkv_play_link(dkv_play *play, bool all) {
    dkv_buf *link = &play->link;
    link->len = 0;
    int err = complete(play);
    if (!err) {
        err = append(link, "v=" DKV_VERSION "&nodes=%u&copies=%u&net=%s", play->n_nodes,
                     play->copies, play->is_room ? "room" : "world");
    }
    if (!err && play->has_teams) err = append(link, "&teams=1");
    if (!err) err = append(link, "&seed=%" PRIu64, play->seed);
    if (!err) err = append(link, "&at=%" PRId64, dkv_play_now_us(play));
    if (!err) err = append(link, "&trace=%016" PRIx64, dkv_world_trace(play->world)->hash);
    size_t n = all ? play->n_steps : play->next;
    for (size_t i = 0; !err && i < n; i++) {
        err = append(link, "%s%" PRId64 ",", i ? ";" : "&do=", play->steps[i].at_us);
        if (!err) err = dkv_buf_append(link, dkv_slice_of(play->steps[i].text));
    }
    if (!err) err = dkv_buf_append(link, (dkv_slice){(const uint8_t *)"", 1});
    return err ? NULL : (const char *)link->data;
}

int64_t dkv_play_moment_us(const dkv_play *play) {
    return play->moment_us;
}

bool dkv_play_agrees(const dkv_play *play) {
    return !play->moment_hash || play->moment_hash == dkv_world_trace(play->world)->hash;
}

/* ---- looking ---- */

dkv_world *dkv_play_world(const dkv_play *play) {
    return play->world;
}

int64_t dkv_play_start_ns(const dkv_play *play) {
    return play->start_ns;
}
