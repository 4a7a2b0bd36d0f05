/* SENTINEL, ROLE and the events of Sentinel, see sentinel.h. */
#include <stdio.h>

#include "base/hash.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"

#define PART_MAX (2 * DKV_ADDRESS_MAX + 16u) /* bytes of an event before or after the name */

typedef dkv_redis_session session;
typedef dkv_redis_server server;

/* ---- names ---- */

/* Clients split an event at its spaces, so a name of several words could give them any address. */
static bool is_valid_name(dkv_slice name) {
    for (size_t i = 0; i < name.len; i++) {
        if (name.data[i] <= ' ') return false;
    }
    return name.len <= DKV_REDIS_NAME_MAX;
}

/* Moves the name to the front. Without room, the last one is forgotten. */
static void remember(dkv_redis_sentinel *sentinel, dkv_slice name) {
    dkv_buf *names = sentinel->names;
    size_t at = 0;
    if (!name.len || !is_valid_name(name)) return;
    while (at + 1 < DKV_REDIS_NAMES_MAX && !dkv_slice_eq(dkv_buf_slice(&names[at]), name)) at++;
    dkv_buf first = names[at];
    first.len = 0;
    if (dkv_buf_append(&first, name)) return;
    memmove(names + 1, names, at * sizeof *names);
    names[0] = first;
}

void dkv_redis_learn_names(dkv_redis_sentinel *sentinel, dkv_slice answers) {
    for (dkv_slice name; dkv_redis_next_name(&answers, &name);) remember(sentinel, name);
}

void dkv_redis_sentinel_free(dkv_redis_sentinel *sentinel) {
    for (size_t i = 0; i < DKV_REDIS_NAMES_MAX; i++) dkv_buf_free(&sentinel->names[i]);
}

/* ---- readers ---- */

static uint64_t machine_of(const session *s) {
    const char *address = s->caller ? s->caller->address : "", *port = strrchr(address, ':');
    size_t len = port ? (size_t)(port - address) : 0;
    return dkv_checksum((dkv_slice){(const uint8_t *)address, len}, 0);
}

/* n_readers if it is none. */
static size_t find_reader(const dkv_redis_sentinel *sentinel, uint64_t machine) {
    size_t at = 0;
    while (at < sentinel->n_readers && sentinel->readers[at] != machine) at++;
    return at;
}

static bool is_reader(const session *s) {
    const dkv_redis_sentinel *sentinel = &s->redis->sentinel;
    return find_reader(sentinel, machine_of(s)) < sentinel->n_readers;
}

void dkv_redis_learn_reader(dkv_redis_sentinel *sentinel, uint64_t reader) {
    size_t at = find_reader(sentinel, reader);
    if (at == DKV_REDIS_READERS_MAX) at--;
    if (at == sentinel->n_readers) sentinel->n_readers++;
    memmove(sentinel->readers + 1, sentinel->readers, at * sizeof reader);
    sentinel->readers[0] = reader;
}

/* ---- events ---- */

/* Sends one event for each name, which stands between the two texts. */
static void push_events(dkv_redis *redis, const char *channel, const char *before,
                        const char *after) {
    char text[DKV_REDIS_NAME_MAX + 2 * PART_MAX];
    for (size_t i = 0; i < DKV_REDIS_NAMES_MAX && redis->sentinel.names[i].len; i++) {
        const dkv_buf *name = &redis->sentinel.names[i];
        snprintf(text, sizeof text, "%s%.*s %s", before, (int)name->len, (const char *)name->data,
                 after);
        dkv_redis_push_event(redis, &(dkv_publication){.channel = dkv_slice_of(channel),
                                                       .payload = dkv_slice_of(text)});
    }
}

void dkv_redis_announce(dkv_redis *redis, const char *from, const char *to) {
    char both[PART_MAX];
    snprintf(both, sizeof both, "%s %s", from, to);
    push_events(redis, DKV_REDIS_SWITCH, "", both);
}

/* The node is a Sentinel, and also a replica unless it is the master. */
void dkv_redis_announce_node(dkv_redis *redis, const char *id, const char *place,
                             const char *master, bool is_down) {
    char text[PART_MAX], digits[DKV_REDIS_ID_DIGITS + 1];
    const char *channel = is_down ? DKV_REDIS_DOWN : "-sdown", *space = strchr(place, ' ');
    snprintf(text, sizeof text, "sentinel %s %s @ ", dkv_redis_id_of(&(server){.name = id}, digits),
             place);
    push_events(redis, channel, text, master);
    snprintf(text, sizeof text, "slave %.*s:%s %s @ ", (int)(space - place), place, space + 1,
             place);
    if (strcmp(place, master) != 0) push_events(redis, channel, text, master);
}

/* ---- answers: a Sentinel writes all numbers as texts ---- */

static void put_digits(session *s, unsigned number) {
    char text[16];
    snprintf(text, sizeof text, "%u", number);
    dkv_redis_text(s, text);
}

static const server *master_of(const server *all, unsigned n) {
    while (n > 1 && !all[n - 1].is_master) n--;
    return &all[n - 1];
}

/* Begins the description of a node, which has `more` further fields. */
static void put_node(session *s, const server *one, dkv_slice name, const char *role, size_t more) {
    char id[DKV_REDIS_ID_DIGITS + 1], flags[32];
    bool is_down = one->is_down && !one->is_master;
    snprintf(flags, sizeof flags, is_down ? "s_down,%s,disconnected" : "%s", role);
    dkv_redis_map(s, 5 + more);
    dkv_redis_text(s, "name");
    dkv_redis_bytes(s, name);
    dkv_redis_pair(s, "ip", one->host);
    dkv_redis_text(s, "port");
    put_digits(s, (unsigned)one->port);
    dkv_redis_pair(s, "runid", dkv_redis_id_of(one, id));
    dkv_redis_pair(s, "flags", flags);
}

static void put_named(session *s, const server *all, unsigned n, dkv_slice name) {
    remember(&s->redis->sentinel, name);
    put_node(s, master_of(all, n), name, "master", 6);
    /* redis-py only says "No master found", and then its user looks here. */
    dkv_redis_pair(s, "hint", "listen.plain_masters adds names to SENTINEL MASTERS");
    dkv_redis_pair(s, "role-reported", "master");
    dkv_redis_pair(s, "config-epoch", "0");
    dkv_redis_text(s, "num-slaves");
    put_digits(s, n - 1);
    dkv_redis_pair(s, "quorum", "1");
    dkv_redis_text(s, "num-other-sentinels");
    put_digits(s, n - 1);
}

static void put_master(session *s, server *all, unsigned n, dkv_args args) {
    put_named(s, all, n, args.at[2]);
}

static size_t add_unless_there(dkv_slice *names, size_t n, dkv_slice name) {
    for (size_t i = 0; i < n; i++) {
        if (dkv_slice_eq(names[i], name)) return n;
    }
    names[n] = name;
    return n + (name.len > 0);
}

static void put_masters(session *s, server *all, unsigned n, dkv_args args) {
    dkv_slice names[3 + DKV_REDIS_LISTED_MAX / 2] = {dkv_slice_of("mymaster")};
    size_t n_names = add_unless_there(names, 1, dkv_slice_of(dkv_redis_facts_of(s).cluster));
    (void)args;
    for (const char *at = s->redis->sentinel.listed; *at; at += strspn(at, " ")) {
        dkv_slice name = {(const uint8_t *)at, strcspn(at, " ")};
        n_names = add_unless_there(names, n_names, name);
        at += name.len;
    }
    dkv_redis_array(s, n_names);
    for (size_t i = 0; i < n_names; i++) put_named(s, all, n, names[i]);
}

static void put_address(session *s, server *all, unsigned n, dkv_args args) {
    const server *master = master_of(all, n);
    remember(&s->redis->sentinel, args.at[2]);
    dkv_redis_array(s, 2);
    dkv_redis_text(s, master->host);
    put_digits(s, (unsigned)master->port);
}

static void put_sentinels(session *s, server *all, unsigned n, dkv_args args) {
    char id[DKV_REDIS_ID_DIGITS + 1];
    (void)args;
    dkv_redis_array(s, n - 1);
    for (const server *one = all; one < all + n; one++) {
        if (!one->is_self) put_node(s, one, dkv_slice_of(dkv_redis_id_of(one, id)), "sentinel", 0);
    }
}

static void put_replicas(session *s, server *all, unsigned n, dkv_args args) {
    const server *master = master_of(all, n);
    dkv_redis_sentinel *sentinel = &s->redis->sentinel;
    char name[DKV_ADDRESS_MAX + 16];
    remember(sentinel, args.at[2]);
    sentinel->tells_of_readers = true;
    sentinel->has_new_reader |= !is_reader(s);
    dkv_redis_learn_reader(sentinel, machine_of(s));
    dkv_redis_array(s, n - 1);
    for (const server *one = all; one < all + n; one++) {
        if (one == master) continue;
        snprintf(name, sizeof name, "%s:%d", one->host, one->port);
        put_node(s, one, dkv_slice_of(name), "slave", 6);
        dkv_redis_pair(s, "role-reported", "slave");
        dkv_redis_pair(s, "master-link-status", one->is_down ? "err" : "ok");
        dkv_redis_pair(s, "master-host", master->host);
        dkv_redis_text(s, "master-port");
        put_digits(s, (unsigned)master->port);
        dkv_redis_pair(s, "slave-priority", "100");
        dkv_redis_pair(s, "slave-repl-offset", "0");
    }
}

/* subcommands.c has checked the subcommand and the number of arguments. */
static dkv_redis_put_servers *answer_to(dkv_args args) {
    if (dkv_redis_has(args, 1, "GET-MASTER-ADDR-BY-NAME")) return put_address;
    if (dkv_redis_has(args, 1, "MASTER")) return put_master;
    if (dkv_redis_has(args, 1, "MASTERS")) return put_masters;
    if (dkv_redis_has(args, 1, "MYID")) return dkv_redis_put_own_id;
    if (dkv_redis_has(args, 1, "SENTINELS")) return put_sentinels;
    return put_replicas; /* REPLICAS or SLAVES */
}

/* A node that is cut off answers like a Sentinel that does not know the master. */
static void put_unless_cut_off(session *s, server *all, unsigned n, dkv_args args) {
    dkv_redis_put_servers *put = answer_to(args);
    if (!s->redis->sentinel.is_cut_off) {
        put(s, all, n, args);
    } else if (put == put_masters) {
        dkv_redis_array(s, 0);
    } else if (put == put_address) {
        dkv_answers none = {0};
        dkv_answers_add(&none, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
        dkv_redis_answer(s, &none);
        dkv_buf_free(&none.encoded);
    } else {
        dkv_redis_error(s, "ERR No such master with that name: this node reaches no majority");
    }
}

bool dkv_redis_sentinel_command(session *s, dkv_args args) {
    dkv_redis_put_servers *put = answer_to(args);
    if (args.n == 3 && !is_valid_name(args.at[2]))
        return dkv_redis_fail(s, "ERR the name of a master is one word of at most 256 bytes");
    if (put == put_sentinels || put == dkv_redis_put_own_id)
        return dkv_redis_with_servers(s, false, put, args);
    s->redis->sentinel.is_asked = true;
    bool has_begun = dkv_redis_with_servers(s, put == put_replicas, put_unless_cut_off, args);
    s->redis->sentinel.is_asked = false;
    return has_begun;
}

static void put_master_role(session *s) {
    dkv_redis_array(s, 3);
    dkv_redis_text(s, "master");
    dkv_redis_number(s, 0);
    dkv_redis_array(s, 0);
}

static void put_role(session *s, server *all, unsigned n, dkv_args args) {
    const server *master = master_of(all, n);
    (void)args;
    if (master->is_self) {
        put_master_role(s);
        return;
    }
    dkv_redis_array(s, 5);
    dkv_redis_text(s, "slave");
    dkv_redis_text(s, master->host);
    dkv_redis_number(s, master->port);
    dkv_redis_text(s, "connected");
    dkv_redis_number(s, 0);
}

bool dkv_redis_role(session *s, dkv_args args) {
    if (is_reader(s)) return dkv_redis_with_servers(s, false, put_role, args);
    dkv_redis_begin(s);
    put_master_role(s);
    return true;
}
