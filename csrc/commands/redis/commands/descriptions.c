/* COMMAND describes the commands by the rows of their tables: commands.c, subcommands.c,
 * value/table.c and value/subcommands.c. Cluster clients learn from it where the keys are.
 *
 * It gives no tips, because they would make cluster clients send DBSIZE or MGET to every node. */
#include <assert.h>
#include <ctype.h>
#include <stdio.h>

#include "base/glob.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "value/stream_reads.h"
#include "value/subcommands.h"

#define NAME_BYTES 48u
#define WORDS_MAX 6u     /* flags or categories of one command */
#define PATTERN_MAX 256u /* bytes: matching takes time */
#define NAMES_MAX 1024u  /* after INFO or DOCS, whose answers are much longer than the names */

typedef dkv_redis_session session;

/* ---- groups ---- */

typedef struct group {
    const char *name;     /* in COMMAND DOCS */
    const char *category; /* without its @; may be NULL */
    const char *subject;  /* of its commands */
    int type;             /* a row of this type belongs to it, unless another group names the row */
    const char *members;  /* further ones, between spaces; a * stands for any letters */
} group;

#define NO_TYPE (-2)

static const group groups[] = {
    {"bitmap", "bitmap", "the bits of strings", NO_TYPE, " bit* getbit setbit "},
    {"cluster", NULL, "the cluster", NO_TYPE, " cluster readonly readwrite "},
    {"connection", "connection", "this connection or others", NO_TYPE,
     " auth client echo hello ping quit reset select "},
    {"generic", "keyspace", "keys of any type", DKV_ANY_TYPE, " keys randomkey scan "},
    {"generic", NULL, "a list, set or sorted set, in order", NO_TYPE, " sort* "},
    {"generic", "connection", "the copies of earlier writes", NO_TYPE, " wait* "},
    {"geo", "geo", "places in a sorted set", NO_TYPE, " geo* "},
    {"hash", "hash", "a hash", DKV_TYPE_HASH, " "},
    {"hyperloglog", "hyperloglog", "estimates of distinct items", NO_TYPE, " pf* "},
    {"list", "list", "lists", DKV_TYPE_LIST, " "},
    {"pubsub", "pubsub", "channels", NO_TYPE, " *publish *subscribe pubsub "},
    {"scripting", "scripting", "Lua scripts", NO_TYPE, " eval* fcall* *function script "},
    {"sentinel", NULL, "the master for Sentinel clients", NO_TYPE, " sentinel "},
    {"server", "keyspace", "all keys", NO_TYPE, " dbsize flush* "},
    {"set", "set", "sets", DKV_TYPE_SET, " "},
    {"sorted-set", "sortedset", "sorted sets", DKV_TYPE_SORTED_SET, " zdiff* zinter* zunion* "},
    {"stream", "stream", "streams", DKV_TYPE_STREAM, " "},
    {"string", "string", "strings", DKV_TYPE_STRING, " mget mset* psetex set setex setnx "},
    {"transactions", "transaction", "a transaction", NO_TYPE, " discard exec multi *watch "},
    {"server", NULL, "this node", NO_TYPE, " memory "}, /* and all others */
};

static bool is_member(const group *g, const char *name) {
    for (const char *at = g->members + 1, *end; *at; at = end + 1) {
        end = strchr(at, ' ');
        dkv_slice pattern = {(const uint8_t *)at, (size_t)(end - at)};
        if (dkv_glob_matches(pattern, dkv_slice_of(name))) return true;
    }
    return false;
}

static const group *group_of(const char *name, const dkv_command *row) {
    const group *end = groups + sizeof groups / sizeof *groups, *found = end - 1;
    for (const group *g = groups; g < end; g++) {
        if (is_member(g, name)) return g;
        if (row && row->type == g->type) found = g;
    }
    return found;
}

/* ---- entries ---- */

/* A command or a subcommand. */
typedef struct entry {
    char name[NAME_BYTES]; /* "": there is no such command */
    const char *command;   /* the part of the name before the | */
    const group *group;
    int arity;
    unsigned flags;            /* those of dkv_redis_own */
    const dkv_command *row;    /* NULL: it has none, or its keys are those of its subcommands */
    const dkv_command *shared; /* that row of its subcommands, or NULL */
    bool reads, writes;
    uint8_t key_at; /* 0: it has no keys */
    uint8_t keys;   /* a dkv_key_places */
} entry;

static void take_row(entry *e, const dkv_command *row) {
    e->row = row;
    e->reads = row->reads;
    e->writes = row->writes;
    e->key_at = row->key_at;
    e->keys = row->keys;
}

static void take_own(entry *e, const dkv_redis_own *own) {
    e->writes = own->flags & DKV_REDIS_IS_WRITE;
    e->reads = own->right == DKV_REDIS_LISTS;
    e->key_at = own->key_step || own->flags & DKV_REDIS_IS_SHARDED;
    e->keys = own->arity < 0 ? DKV_KEYS_REST : DKV_KEYS_ONE;
}

/* One of the rows may be NULL. */
static entry entry_of(const dkv_redis_own *own, const dkv_command *row) {
    if (own && own->flags & DKV_REDIS_NAMES_SCRIPT) row = dkv_redis_row_of_script(own);
    entry e = {.command = own ? own->name : row->name,
               .arity = row ? row->arity : own->arity,
               .flags = own ? own->flags : 0};
    snprintf(e.name, sizeof e.name, "%s", e.command);
    e.group = group_of(e.command, row);
    if (row && row->has_subcommands) {
        e.shared = row;
        e.arity = -2;
    } else if (row) {
        take_row(&e, row);
    } else {
        take_own(&e, own);
    }
    return e;
}

static entry child_of(const entry *parent, const char *name, int arity, unsigned flags) {
    entry e = {.command = parent->command, .group = parent->group, .arity = arity, .flags = flags};
    snprintf(e.name, sizeof e.name, "%s|%s", parent->command, name);
    e.writes = flags & DKV_REDIS_IS_WRITE;
    if (parent->shared && arity != 2) take_row(&e, parent->shared); /* HELP has no key */
    return e;
}

/* Sets *child to the next subcommand. *at is 0 at first. Returns false after the last one. */
static bool next_child(const entry *parent, size_t *at, entry *child) {
    while (parent->shared && *at < dkv_subcommands_n) {
        const dkv_subcommand *row = &dkv_subcommands[(*at)++];
        bool is_own = parent->flags & DKV_REDIS_HAS_FREQ && strcmp(row->name, "freq") == 0;
        if (strcmp(row->command, parent->command) != 0 || !(row->run || is_own)) continue;
        *child = child_of(parent, row->name, row->arity, 0);
        return true;
    }
    while (parent->flags & DKV_REDIS_HAS_SUBCOMMANDS && !parent->shared &&
           dkv_redis_subcommands[*at].name) {
        const dkv_redis_subcommand *row = &dkv_redis_subcommands[(*at)++];
        if (strcmp(row->command, parent->command) != 0) continue;
        *child = child_of(parent, row->name, row->arity, row->flags);
        return true;
    }
    return false;
}

static size_t count_children(const entry *parent) {
    entry child;
    size_t n = 0;
    for (size_t at = 0; next_child(parent, &at, &child);) n++;
    return n;
}

static entry find_child(const entry *parent, dkv_slice name) {
    entry child;
    for (size_t at = 0; next_child(parent, &at, &child);) {
        if (dkv_slice_is_word(name, strchr(child.name, '|') + 1)) return child;
    }
    return (entry){0};
}

/* The name may have a | and a subcommand. */
static entry find(dkv_redis_owns owns, dkv_slice name) {
    const uint8_t *bar = name.len ? memchr(name.data, '|', name.len) : NULL;
    dkv_slice first = {name.data, bar ? (size_t)(bar - name.data) : name.len};
    const dkv_redis_own *own = dkv_redis_owns_find(owns, first);
    const dkv_command *row = dkv_command_find(first);
    if (!own && !row) return (entry){0};
    entry e = entry_of(own, row);
    return bar ? find_child(&e, (dkv_slice){bar + 1, name.len - first.len - 1}) : e;
}

/* Like next_child, for all commands. */
static bool next_command(dkv_redis_owns owns, size_t *at, entry *e) {
    while (*at < owns.n + dkv_commands_n) {
        size_t i = (*at)++;
        dkv_slice name = dkv_slice_of(i < owns.n ? owns.at[i].name : dkv_commands[i - owns.n].name);
        if (i >= owns.n && dkv_redis_owns_find(owns, name)) continue;
        *e = find(owns, name);
        assert(e->group && "the name comes from one of the tables");
        return true;
    }
    return false;
}

static size_t count_commands(dkv_redis_owns owns) {
    size_t n = owns.n;
    for (size_t i = 0; i < dkv_commands_n; i++)
        n += !dkv_redis_owns_find(owns, dkv_slice_of(dkv_commands[i].name));
    return n;
}

/* ---- flags and categories ---- */

typedef struct words {
    const char *at[WORDS_MAX];
    size_t n;
} words;

static void add_if(words *list, bool holds, const char *word) {
    if (holds) list->at[list->n++] = word;
}

static void put_words(session *s, words list, const char *before) {
    char text[NAME_BYTES];
    dkv_redis_set(s, list.n);
    for (size_t i = 0; i < list.n; i++) {
        snprintf(text, sizeof text, "%s%s", before, list.at[i]);
        dkv_redis_status(s, text);
    }
}

static bool is_script(const entry *e) {
    return e->row && e->row->is_script;
}

/* Whether its arguments say where the keys are. */
static bool has_movable_keys(const entry *e) {
    return e->keys == DKV_KEYS_COUNTED || e->keys == DKV_KEYS_TARGET || e->keys == DKV_KEYS_SORT ||
           e->keys == DKV_KEYS_STREAMS;
}

/* Such a command has no subject of its own. */
static bool has_only_children(const entry *e) {
    return e->shared || (e->flags & DKV_REDIS_HAS_SUBCOMMANDS && e->arity != -1);
}

static bool is_help(const entry *e) {
    const char *bar = strchr(e->name, '|');
    return bar && strcmp(bar, "|help") == 0;
}

static words flags_of(const entry *e) {
    words list = {0};
    bool has_channels = strcmp(e->group->name, "pubsub") == 0;
    add_if(&list, e->writes && !is_script(e), "write");
    add_if(&list, e->reads && !e->writes, "readonly");
    add_if(&list, e->flags & DKV_REDIS_IS_ADMIN, "admin");
    add_if(&list, has_channels && !has_only_children(e) && !is_help(e), "pubsub");
    add_if(&list, e->row && e->row->blocks, "blocking");
    add_if(&list, e->flags & DKV_REDIS_IS_FOR_STRANGERS, "no_auth");
    add_if(&list, has_movable_keys(e), "movablekeys");
    return list;
}

static words categories_of(const entry *e) {
    words list = {0};
    bool clears = e->writes && !e->key_at && !strchr(e->name, '|');
    if (has_only_children(e)) return list;
    add_if(&list, e->writes && !is_script(e), "write");
    add_if(&list, e->reads && !e->writes && !is_script(e), "read");
    add_if(&list, e->group->category && !is_help(e), e->group->category);
    add_if(&list, e->row && e->row->blocks, "blocking");
    add_if(&list, e->flags & DKV_REDIS_IS_ADMIN, "admin");
    add_if(&list, e->flags & DKV_REDIS_IS_ADMIN || clears, "dangerous");
    return list;
}

/* What the command may do with a key at most. */
static words key_flags_of(bool reads, bool writes) {
    words list = {0};
    add_if(&list, true, !writes ? "RO" : reads ? "RW" : "OW");
    add_if(&list, reads, "access");
    add_if(&list, writes, "update");
    return list;
}

/* ---- INFO ---- */

/* Of the keys that have fixed places: the last one after the first, or from the end if negative. */
static int last_key_of(const entry *e) {
    switch (e->keys) {
    case DKV_KEYS_TWO:
    case DKV_KEYS_COPY: return 1;
    case DKV_KEYS_REST:
    case DKV_KEYS_PAIRS: return -1;
    case DKV_KEYS_BUT_LAST: return -2;
    default: return 0;
    }
}

static int key_step_of(const entry *e) {
    return e->keys == DKV_KEYS_PAIRS ? 2 : 1;
}

static bool has_fixed_keys(const entry *e) {
    return e->key_at && e->keys != DKV_KEYS_COUNTED && e->keys != DKV_KEYS_STREAMS;
}

static void put_named(session *s, const char *name, int number) {
    dkv_redis_text(s, name);
    dkv_redis_number(s, number);
}

/* One of the two halves of a key specification. `n` pairs follow. */
static void begin_half(session *s, const char *half, const char *type, size_t n) {
    dkv_redis_text(s, half);
    dkv_redis_map(s, 2);
    dkv_redis_pair(s, "type", type);
    dkv_redis_text(s, "spec");
    dkv_redis_map(s, n);
}

static void begin_specification(session *s, const entry *e) {
    words channel = {{"not_key"}, 1};
    bool is_channel = e->flags & DKV_REDIS_IS_SHARDED;
    dkv_redis_map(s, 3);
    dkv_redis_text(s, "flags");
    put_words(s, is_channel ? channel : key_flags_of(e->reads, e->writes), "");
}

static void put_index(session *s, int at) {
    begin_half(s, "begin_search", "index", 1);
    put_named(s, "index", at);
}

static void put_range(session *s, int last, int step, int limit) {
    begin_half(s, "find_keys", "range", 3);
    put_named(s, "lastkey", last);
    put_named(s, "keystep", step);
    put_named(s, "limit", limit);
}

static void put_specifications(session *s, const entry *e) {
    dkv_redis_set(s, (size_t)has_fixed_keys(e) + has_movable_keys(e));
    if (has_fixed_keys(e)) {
        begin_specification(s, e);
        put_index(s, e->key_at);
        put_range(s, last_key_of(e), key_step_of(e), 0);
    }
    if (!has_movable_keys(e)) return;
    begin_specification(s, e);
    if (e->keys == DKV_KEYS_STREAMS) {
        begin_half(s, "begin_search", "keyword", 2);
        dkv_redis_pair(s, "keyword", "STREAMS");
        put_named(s, "startfrom", e->key_at - 1);
        put_range(s, -1, 1, 2);
    } else if (e->keys == DKV_KEYS_SORT) {
        begin_half(s, "begin_search", "unknown", 0);
        begin_half(s, "find_keys", "unknown", 0);
    } else {
        put_index(s, e->keys == DKV_KEYS_TARGET ? e->key_at + 1 : e->key_at - 1);
        begin_half(s, "find_keys", "keynum", 3);
        put_named(s, "keynumidx", 0);
        put_named(s, "firstkey", 1);
        put_named(s, "keystep", 1);
    }
}

/* All but the last element, the subcommands. */
static void begin_info(session *s, const entry *e) {
    int first = has_fixed_keys(e) ? e->key_at : 0, last = last_key_of(e);
    s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES;
    dkv_redis_array(s, 10);
    dkv_redis_text(s, e->name);
    dkv_redis_number(s, e->arity);
    put_words(s, flags_of(e), "");
    dkv_redis_number(s, first);
    dkv_redis_number(s, !first ? 0 : last < 0 ? last : first + last);
    dkv_redis_number(s, first ? key_step_of(e) : 0);
    put_words(s, categories_of(e), "@");
    dkv_redis_set(s, 0);
    put_specifications(s, e);
}

static void put_info(session *s, const entry *e) {
    entry child;
    size_t n = count_children(e);
    begin_info(s, e);
    (n ? dkv_redis_array : dkv_redis_set)(s, n);
    for (size_t at = 0; next_child(e, &at, &child);) {
        begin_info(s, &child);
        dkv_redis_set(s, 0);
    }
}

/* `names` may be empty, for all commands. */
static bool answer_info(session *s, dkv_redis_owns owns, dkv_args names) {
    entry e;
    dkv_redis_begin(s);
    dkv_redis_array(s, names.n ? names.n : count_commands(owns));
    for (size_t at = 0; !names.n && next_command(owns, &at, &e);) put_info(s, &e);
    for (size_t i = 0; i < names.n; i++) {
        e = find(owns, names.at[i]);
        if (e.name[0]) {
            put_info(s, &e);
        } else {
            dkv_redis_null(s);
        }
    }
    return true;
}

/* ---- DOCS ---- */

static void begin_docs(session *s, const entry *e, bool has_children) {
    char summary[96];
    const char *verb = is_script(e) ? "Runs"
                       : e->writes  ? "Changes"
                       : e->reads   ? "Reads"
                                    : "Concerns";
    snprintf(summary, sizeof summary, "%s %s%s.", verb, e->group->subject,
             e->row && e->row->blocks ? ", and can wait for items" : "");
    s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES;
    dkv_redis_text(s, e->name);
    dkv_redis_map(s, 2u + has_children);
    dkv_redis_pair(s, "summary", is_help(e) ? "Lists the subcommands." : summary);
    dkv_redis_pair(s, "group", e->group->name);
}

static void put_docs(session *s, const entry *e) {
    entry child;
    size_t n = count_children(e);
    begin_docs(s, e, n);
    if (!n) return;
    dkv_redis_text(s, "subcommands");
    dkv_redis_map(s, n);
    for (size_t at = 0; next_child(e, &at, &child);) begin_docs(s, &child, false);
}

static bool answer_docs(session *s, dkv_redis_owns owns, dkv_args names) {
    entry e;
    size_t n = names.n ? 0 : count_commands(owns);
    for (size_t i = 0; i < names.n; i++) n += find(owns, names.at[i]).name[0] != 0;
    dkv_redis_begin(s);
    dkv_redis_map(s, n);
    for (size_t at = 0; !names.n && next_command(owns, &at, &e);) put_docs(s, &e);
    for (size_t i = 0; i < names.n; i++) {
        e = find(owns, names.at[i]);
        if (e.name[0]) put_docs(s, &e);
    }
    return true;
}

/* ---- LIST ---- */

typedef struct filter {
    enum { ALL, PATTERN, CATEGORY, MODULE } kind;
    dkv_slice text; /* a pattern has no capitals */
} filter;

static bool passes(filter f, const entry *e) {
    if (f.kind == PATTERN) return dkv_glob_matches(f.text, dkv_slice_of(e->name));
    words categories = categories_of(e);
    for (size_t i = 0; f.kind == CATEGORY && i < categories.n; i++) {
        if (dkv_slice_is_word(f.text, categories.at[i])) return true;
    }
    return f.kind == ALL;
}

/* Returns how many names pass the filter. */
static size_t put_names(session *s, dkv_redis_owns owns, filter f, bool only_counts) {
    size_t n = 0;
    entry parent;
    for (size_t at = 0; next_command(owns, &at, &parent);) {
        entry e = parent;
        size_t child_at = 0;
        do {
            s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES / 8;
            if (!passes(f, &e)) continue;
            if (!only_counts) dkv_redis_text(s, e.name);
            n++;
        } while (next_child(&parent, &child_at, &e));
    }
    return n;
}

/* COMMAND LIST [FILTERBY kind text] */
static bool answer_list(session *s, dkv_redis_owns owns, dkv_args args) {
    uint8_t pattern[PATTERN_MAX];
    filter f = {ALL, args.at[args.n - 1]};
    if (args.n == 5 && dkv_redis_has(args, 2, "FILTERBY")) {
        if (dkv_redis_has(args, 3, "PATTERN")) f.kind = PATTERN;
        if (dkv_redis_has(args, 3, "ACLCAT")) f.kind = CATEGORY;
        if (dkv_redis_has(args, 3, "MODULE")) f.kind = MODULE;
    }
    if (args.n > 2 && f.kind == ALL) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    if (f.kind == PATTERN) {
        if (f.text.len > PATTERN_MAX)
            return dkv_redis_fail(s, "ERR this pattern has at most 256 bytes");
        for (size_t i = 0; i < f.text.len; i++) pattern[i] = (uint8_t)tolower(f.text.data[i]);
        f.text.data = pattern;
    }
    dkv_redis_begin(s);
    dkv_redis_array(s, put_names(s, owns, f, true));
    put_names(s, owns, f, false);
    return true;
}

/* ---- GETKEYS ---- */

typedef struct key_list {
    session *to; /* NULL: only counts */
    bool has_flags;
    size_t n;
} key_list;

static int put_key(void *user, const dkv_named_key *key) {
    key_list *list = user;
    list->n++;
    if (!list->to) return 0;
    if (list->has_flags) dkv_redis_array(list->to, 2);
    dkv_redis_bytes(list->to, key->key);
    if (list->has_flags) put_words(list->to, key_flags_of(key->reads, key->writes), "");
    return 0;
}

static size_t put_keys(key_list list, const entry *e, dkv_args args) {
    dkv_command row = e->row ? *e->row : (dkv_command){.key_at = e->key_at, .keys = e->keys};
    if (row.keys == DKV_KEYS_MOVE) row.keys = DKV_KEYS_ONE; /* its two keys have one name */
    dkv_command_keys(&row, 0, args, put_key, &list);
    return list.n;
}

/* Whether the arguments that say where the keys are make sense. */
static bool has_places(const entry *e, dkv_args args) {
    int64_t n;
    if (e->keys == DKV_KEYS_STREAMS) return dkv_stream_keys_at(args);
    if (is_script(e) || (e->keys != DKV_KEYS_COUNTED && e->keys != DKV_KEYS_TARGET)) return true;
    size_t first = e->key_at + (e->keys == DKV_KEYS_TARGET ? 2u : 0u);
    return dkv_slice_is_number(args.at[first - 1], &n) && n > 0 && (uint64_t)n <= args.n - first;
}

/* `args` are a command and its arguments. */
static bool answer_keys(session *s, dkv_redis_owns owns, dkv_args args, bool has_flags) {
    entry e = find(owns, args.at[0]);
    if (strchr(e.name, '|')) e = (entry){0};
    if (args.n > 1 && count_children(&e)) e = find_child(&e, args.at[1]);
    if (!e.name[0]) return dkv_redis_fail(s, "ERR Invalid command specified");
    if (!e.key_at || e.flags & DKV_REDIS_IS_SHARDED)
        return dkv_redis_fail(s, "ERR The command has no key arguments");
    if (!dkv_arity_allows(e.arity, args.n))
        return dkv_redis_fail(s, "ERR Invalid number of arguments specified for command");
    if (!has_places(&e, args))
        return dkv_redis_fail(s, "ERR Invalid arguments specified for command");
    dkv_redis_begin(s);
    dkv_redis_array(s, put_keys((key_list){0}, &e, args));
    put_keys((key_list){.to = s, .has_flags = has_flags}, &e, args);
    return true;
}

bool dkv_redis_descriptions(session *s, dkv_redis_owns owns, dkv_args args) {
    if (args.n == 1) return answer_info(s, owns, (dkv_args){0});
    dkv_args rest = {args.at + 2, args.n - 2};
    bool is_info = dkv_redis_has(args, 1, "INFO");
    if (is_info || dkv_redis_has(args, 1, "DOCS")) {
        if (rest.n > NAMES_MAX) return dkv_redis_fail(s, "ERR name at most 1,024 commands at once");
        return (is_info ? answer_info : answer_docs)(s, owns, rest);
    }
    if (dkv_redis_has(args, 1, "LIST")) return answer_list(s, owns, args);
    if (!dkv_redis_has(args, 1, "COUNT"))
        return answer_keys(s, owns, rest, dkv_redis_has(args, 1, "GETKEYSANDFLAGS"));
    dkv_redis_begin(s);
    dkv_redis_number(s, (int64_t)count_commands(owns));
    return true;
}
