#include "config.h"

#include <dirent.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/err.h"
#include "listen.h"
#include "password_file.h"
#include "replica/replica.h"
#include "ring/team_plan.h"

#define TIMING_MAX_MS 600000u
#define ABSENCE_MAX_MS 2000000000u
#define MIB (UINT64_C(1) << 20)
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

typedef struct reading {
    dkv_config *config;
    const char *node_option;        /* replaces the file's `node`; may be NULL */
    const yaml_node_t *replication; /* for checks that need the whole file */
    const yaml_node_t *node;
    const yaml_node_t *ping_or_silence; /* whichever comes last in the file */
    bool replication_ok;                /* `replication` was read without errors */
    bool nodes_ok;
    bool has_teams;
    dkv_member *member;   /* the member being read */
    dkv_sources *sources; /* may be NULL */
} reading;

static reading *reading_of(const dkv_fields_file *file) {
    return file->user;
}

/* Adds an error for the text `value`, unless `fault` is NULL. */
static int report(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                  const char *fault) {
    if (!fault) return DKV_OK;
    return dkv_fields_error(file, value, "%s: \"%.80s\" is not allowed: %s", key,
                            (const char *)value->data.scalar.value, fault);
}

/* ---- nodes ---- */

/* Reads and checks one text of the member, so that an error names its line. Drops an invalid text,
 * because the next check would report it again. */
static int read_member_text(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                            void *to) {
    char reason[160];
    char **text = to;
    int err = dkv_fields_string(file, key, value, text);
    if (err || dkv_member_check(reading_of(file)->member, reason, sizeof reason) == DKV_OK)
        return err;
    err = report(file, key, value, reason);
    free(*text);
    *text = NULL;
    return err;
}

static int read_member_address(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                               void *to) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    int err = report(file, key, value, *text ? dkv_config_address_fault(text) : NULL);
    if (err) return err;
    if (strncmp(text, "0.0.0.0:", 8) == 0 || strncmp(text, "[::]:", 5) == 0) {
        dkv_fields_warn(file, value,
                        "%s: other machines cannot reach a node at %s; write the address of its "
                        "machine here, and `listen: 0.0.0.0` to bind all addresses",
                        key, text);
    }
    return read_member_text(file, key, value, to);
}

/* Reads a host or a zone. "null" stays a name, because it decides where stored keys are. */
static int read_place(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    if (dkv_fields_is_null(value)) {
        if (value->data.scalar.length <= strlen("~")) return DKV_OK;
        dkv_fields_warn(file, value, "%s: null counts as a name; a new cluster can omit the key",
                        key);
    }
    return read_member_text(file, key, value, to);
}

static int read_weight(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    uint32_t weight = 0;
    int err = dkv_fields_number(file, key, value, 1, DKV_WEIGHT_MAX, &weight);
    if (err) return err;
    uint16_t narrow = (uint16_t)weight;
    memcpy(to, &narrow, sizeof narrow);
    return DKV_OK;
}

/* `to` is the member. */
static int read_token_indices(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                              void *to) {
    dkv_member *member = to;
    bool is_list = value->type == YAML_SEQUENCE_NODE;
    size_t n =
        is_list ? (size_t)(value->data.sequence.items.top - value->data.sequence.items.start) : 0;
    if (n < 1 || n > DKV_MEMBER_TOKENS_MAX) {
        return dkv_fields_error(file, value, "%s: expected a list of 1 to %u numbers", key,
                                DKV_MEMBER_TOKENS_MAX);
    }
    uint32_t *indices = calloc(n, sizeof *indices);
    if (!indices) return dkv_fields_no_memory(file);
    for (size_t i = 0; i < n; i++) {
        const yaml_node_t *item = dkv_fields_node(file, value->data.sequence.items.start[i]);
        int err = dkv_fields_number(file, key, item, 0, UINT32_MAX, &indices[i]);
        if (!err && i && indices[i] <= indices[i - 1]) {
            err = dkv_fields_error(file, item, "%s: the numbers must ascend", key);
        }
        if (err) {
            free(indices);
            return err;
        }
    }
    member->token_indices = indices;
    member->n_token_indices = (uint32_t)n;
    return DKV_OK;
}

static const dkv_field member_fields[] = {
    {"address", DKV_REQUIRED, read_member_address, offsetof(dkv_member, address)},
    {"host", DKV_EXPLICIT, read_place, offsetof(dkv_member, host)},
    {"zone", DKV_EXPLICIT, read_place, offsetof(dkv_member, zone)},
    {"weight", DKV_OPTIONAL, read_weight, offsetof(dkv_member, weight)},
    {"plain", DKV_OPTIONAL, read_member_address, offsetof(dkv_member, plain)},
    {"token_name", DKV_OPTIONAL, read_member_text, offsetof(dkv_member, token_name)},
    {"token_indices", DKV_OPTIONAL, read_token_indices, 0},
};

static bool is_same(const char *a, const char *b) {
    return a && b && *a && strcmp(a, b) == 0;
}

const char *dkv_config_shared_address(const dkv_member *a, const dkv_member *b) {
    if (is_same(a->address, b->address) || is_same(a->address, b->plain)) return a->address;
    return is_same(a->plain, b->address) || is_same(a->plain, b->plain) ? a->plain : NULL;
}

static int add_member(dkv_fields_file *file, const yaml_node_t *at, const dkv_member *member) {
    dkv_cluster_map *map = reading_of(file)->config->map;
    if (is_same(member->address, member->plain)) {
        return dkv_fields_error(file, at, "node %s: plain needs another port than address",
                                member->id);
    }
    DKV_EACH_MEMBER(i, map) {
        const dkv_member *other = &map->members[i];
        const char *shared = dkv_config_shared_address(member, other);
        if (!shared) continue;
        return dkv_fields_error(file, at, "nodes: %s and %s have the same address, %s", member->id,
                                other->id, shared);
    }
    int err = dkv_cluster_map_add(map, member);
    return err == DKV_ERR_NO_MEMORY ? dkv_fields_no_memory(file) : err;
}

static int read_member(dkv_fields_file *file, const yaml_node_t *nodes, size_t i) {
    const yaml_node_pair_t *pair = &nodes->data.mapping.pairs.start[i];
    const yaml_node_t *at = dkv_fields_node(file, pair->key);
    const char *id = dkv_fields_key(file, nodes, "nodes", i);
    if (!id) return DKV_ERR_INVALID;
    char reason[160];
    dkv_member member = {.id = (char *)id};
    if (dkv_member_check(&member, reason, sizeof reason)) {
        return dkv_fields_error(file, at, "nodes: \"%.80s\" is not allowed: %s", id, reason);
    }
    char what[DKV_NAME_MAX + 8];
    snprintf(what, sizeof what, "node %s", id);
    reading_of(file)->member = &member;
    const yaml_node_t *value = dkv_fields_node(file, pair->value);
    int err =
        value->type == YAML_SCALAR_NODE && !dkv_fields_is_null(value)
            ? read_member_address(file, what, value, &member.address)
            : dkv_fields_mapping(file, value, what, member_fields, COUNT(member_fields), &member);
    if (member.token_name || member.token_indices) reading_of(file)->config->names_tokens = true;
    if (!err) err = add_member(file, at, &member);
    free(member.address);
    free(member.plain);
    free(member.host);
    free(member.zone);
    free(member.token_name);
    free(member.token_indices);
    return err;
}

static int read_nodes(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    (void)to;
    if (value->type != YAML_MAPPING_NODE) {
        return dkv_fields_error(file, value, "%s: expected \"id: {address: ...}\" pairs", key);
    }
    if (dkv_fields_n_pairs(value) < 1 || dkv_fields_n_pairs(value) > DKV_MEMBERS_MAX) {
        return dkv_fields_error(file, value, "%s: expected 1 to %u nodes, not %zu", key,
                                DKV_MEMBERS_MAX, dkv_fields_n_pairs(value));
    }
    int err = DKV_OK;
    for (size_t i = 0; i < dkv_fields_n_pairs(value) && !dkv_fields_is_full(file); i++) {
        int member_err = read_member(file, value, i);
        if (member_err == DKV_ERR_NO_MEMORY) return member_err;
        if (member_err) err = member_err;
    }
    reading_of(file)->nodes_ok = !err;
    return err;
}

/* ---- settings of one node ---- */

static bool has_file(const char *directory, const char *below, const char *name) {
    char path[PATH_MAX];
    int len = snprintf(path, sizeof path, "%s/%s/%s", directory, below, name);
    return len < PATH_MAX && access(path, F_OK) == 0;
}

/* With --members, the stores are one level below. */
static bool holds_store(const char *path) {
    DIR *directory = opendir(path);
    if (!directory) return access(path, F_OK) == 0; /* the start will say what is wrong with it */
    bool found = false;
    for (struct dirent *entry = readdir(directory); entry && !found; entry = readdir(directory)) {
        found = strcmp(entry->d_name, "..") != 0 && has_file(path, entry->d_name, "meta");
    }
    closedir(directory);
    return found;
}

static int read_data(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return dkv_fields_path(file, key, value, holds_store, to);
}

static int read_join(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    char **list = to;
    int err = dkv_fields_string(file, key, value, list);
    return err ? err : report(file, key, value, dkv_config_list_fault(*list));
}

static int read_interval(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         void *to) {
    return dkv_fields_number(file, key, value, 1, DKV_INTERVAL_MAX_MS, to);
}

static int read_durability(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                           void *to) {
    static const dkv_field fields[] = {
        {"interval", DKV_REQUIRED, read_interval, offsetof(dkv_config, interval_ms)},
    };
    dkv_config *config = to;
    if (value->type == YAML_MAPPING_NODE) {
        config->durability = DKV_DURABILITY_INTERVAL;
        return dkv_fields_mapping(file, value, key, fields, COUNT(fields), config);
    }
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    config->durability =
        strcasecmp(text, "memory") == 0 ? DKV_DURABILITY_MEMORY : DKV_DURABILITY_ALWAYS;
    if (config->durability || strcasecmp(text, "always") == 0) return DKV_OK;
    return dkv_fields_error(file, value,
                            "%s: \"%.80s\" is not one of: always, memory, {interval: milliseconds}",
                            key, text);
}

static int read_requests(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         void *to) {
    return dkv_fields_number(file, key, value, DKV_HOST_REQUESTS_MIN, DKV_REQUESTS_MAX, to);
}

static int read_request_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                               void *to) {
    return dkv_fields_size(file, key, value, 8 * MIB, 16384 * MIB, to);
}

static int read_receive_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                               void *to) {
    return dkv_fields_size(file, key, value, 32 * MIB, 65536 * MIB, to);
}

static int read_write_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                             void *to) {
    return dkv_fields_size(file, key, value, 8 * MIB, 1024 * MIB, to);
}

static int read_segment(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                        void *to) {
    uint64_t size = 0;
    int err = dkv_fields_size(file, key, value, 4 * MIB, 1024 * MIB, &size);
    if (err) return err;
    uint32_t narrow = (uint32_t)size;
    memcpy(to, &narrow, sizeof narrow);
    return DKV_OK;
}

static int read_cache_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                             void *to) {
    return dkv_fields_size(file, key, value, MIB, 65536 * MIB, to);
}

static int read_index_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                             void *to) {
    return dkv_fields_size(file, key, value, MIB, 1048576 * MIB, to);
}

static int read_heavy_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                             void *to) {
    return dkv_fields_size(file, key, value, 32 * MIB, 65536 * MIB, to);
}

static int read_client_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                              void *to) {
    return dkv_fields_size(file, key, value, 128 * MIB, 65536 * MIB, to);
}

static int read_push_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                            void *to) {
    return dkv_fields_size(file, key, value, 16 * MIB, 65536 * MIB, to);
}

static int read_pipeline_memory(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                                void *to) {
    return dkv_fields_size(file, key, value, MIB, 65536 * MIB, to);
}

static int read_scrub(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return dkv_fields_size(file, key, value, MIB, 1024 * MIB, to);
}

static int read_repair(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return dkv_fields_size(file, key, value, MIB, 16384 * MIB, to);
}

static int read_io_threads(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                           void *to) {
    dkv_host_limits *limits = to;
    limits->has_io_threads = true;
    return dkv_fields_number(file, key, value, 0, DKV_HOST_IO_THREADS_MAX, &limits->io_threads);
}

static const dkv_field limit_fields[] = {
    {"requests", DKV_OPTIONAL, read_requests, offsetof(dkv_host_limits, requests)},
    {"request_memory", DKV_OPTIONAL, read_request_memory, offsetof(dkv_host_limits, request_bytes)},
    {"receive_memory", DKV_OPTIONAL, read_receive_memory,
     offsetof(dkv_host_limits, received_bytes)},
    {"write_memory", DKV_OPTIONAL, read_write_memory, offsetof(dkv_host_limits, unsynced_bytes)},
    {"cache_memory", DKV_OPTIONAL, read_cache_memory, offsetof(dkv_host_limits, cache_bytes)},
    {"index_memory", DKV_OPTIONAL, read_index_memory, offsetof(dkv_host_limits, index_bytes)},
    {"heavy_memory", DKV_OPTIONAL, read_heavy_memory, offsetof(dkv_host_limits, heavy_bytes)},
    {"pipeline_memory", DKV_OPTIONAL, read_pipeline_memory,
     offsetof(dkv_host_limits, pipeline_bytes)},
    {"client_memory", DKV_OPTIONAL, read_client_memory, offsetof(dkv_host_limits, client_bytes)},
    {"subscriber_memory", DKV_OPTIONAL, read_push_memory,
     offsetof(dkv_host_limits, subscriber_bytes)},
    {"tracking_memory", DKV_OPTIONAL, read_push_memory, offsetof(dkv_host_limits, tracking_bytes)},
    {"segment", DKV_OPTIONAL, read_segment, offsetof(dkv_host_limits, segment_bytes)},
    {"scrub", DKV_OPTIONAL, read_scrub, offsetof(dkv_host_limits, scrub_bytes_per_s)},
    {"repair", DKV_OPTIONAL, read_repair, offsetof(dkv_host_limits, repair_bytes_per_s)},
    {"io_threads", DKV_OPTIONAL, read_io_threads, 0},
};

static int read_limits(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return dkv_fields_mapping(file, value, key, limit_fields, COUNT(limit_fields), to);
}

static int read_time(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return dkv_fields_number(file, key, value, 1, TIMING_MAX_MS, to);
}

static int read_ping_or_silence(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                                void *to) {
    reading_of(file)->ping_or_silence = value;
    return read_time(file, key, value, to);
}

static int read_time_or_never(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                              void *to) {
    bool is_never =
        value->type == YAML_SCALAR_NODE && !strcmp((const char *)value->data.scalar.value, "never");
    if (!is_never) return dkv_fields_number(file, key, value, 1, ABSENCE_MAX_MS, to);
    *(uint32_t *)to = DKV_ABSENCE_NEVER;
    return DKV_OK;
}

static const dkv_field timing_fields[] = {
    {"attempt_ms", DKV_OPTIONAL, read_time, offsetof(dkv_timing, attempt_ms)},
    {"connect_ms", DKV_OPTIONAL, read_time, offsetof(dkv_timing, connect_ms)},
    {"ping_ms", DKV_OPTIONAL, read_ping_or_silence, offsetof(dkv_timing, ping_ms)},
    {"silence_ms", DKV_OPTIONAL, read_ping_or_silence, offsetof(dkv_timing, silence_ms)},
    {"retry_ms", DKV_OPTIONAL, read_time, offsetof(dkv_timing, retry_ms)},
    {"idle_ms", DKV_OPTIONAL, read_time, offsetof(dkv_timing, idle_ms)},
    {"forget_ms", DKV_OPTIONAL, read_time, offsetof(dkv_timing, forget_ms)},
    {"absence_ms", DKV_OPTIONAL, read_time_or_never, offsetof(dkv_timing, absence_ms)},
};

static int read_timing(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    int err = dkv_fields_mapping(file, value, key, timing_fields, COUNT(timing_fields), to);
    if (err) return err;
    const dkv_timing *given = to;
    dkv_timing timing = dkv_timing_or_default(*given);
    if (timing.ping_ms < timing.silence_ms) return DKV_OK;
    return dkv_fields_error(
        file, reading_of(file)->ping_or_silence,
        "%s: ping_ms (%u%s) must be less than silence_ms (%u%s): a silent peer is "
        "pinged before it counts as dead",
        key, timing.ping_ms, given->ping_ms ? "" : ", the default", timing.silence_ms,
        given->silence_ms ? "" : ", the default");
}

/* ---- tls ---- */

static bool exists(const char *path) {
    return access(path, F_OK) == 0;
}

static int read_tls_path(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         void *to) {
    return dkv_fields_path(file, key, value, exists, to);
}

/* Reads the name of a directory, or a word for "no". A directory with such a name wins, so that
 * encryption never ends unnoticed. */
static int read_tls_word(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         char **directory) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    int truth =
        dkv_fields_is_null(value) || strcasecmp(text, "none") == 0 ? 0 : dkv_fields_truth(text);
    if (truth < 0) return read_tls_path(file, key, value, directory);
    char *literal = dkv_fields_resolve(file, text);
    if (!literal) return dkv_fields_no_memory(file);
    bool is_directory = *text && exists(literal);
    free(literal);
    if (is_directory) return read_tls_path(file, key, value, directory);
    return report(file, key, value,
                  truth ? "name the directory that `dkv certificates` has made" : NULL);
}

static const dkv_field tls_fields[] = {
    {"certificate", DKV_REQUIRED, read_tls_path, offsetof(dkv_config_tls, certificate)},
    {"key", DKV_REQUIRED, read_tls_path, offsetof(dkv_config_tls, key)},
    {"authority", DKV_REQUIRED, read_tls_path, offsetof(dkv_config_tls, authority)},
};

static int read_tls(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    dkv_config_tls *tls = to;
    if (value->type == YAML_SCALAR_NODE) return read_tls_word(file, key, value, &tls->directory);
    return dkv_fields_mapping(file, value, key, tls_fields, COUNT(tls_fields), tls);
}

/* ---- users ---- */

/* NULL after an error. */
static const char *read_prefix(dkv_fields_file *file, const char *key, const yaml_node_t *item) {
    bool is_empty_block = item->type == YAML_SCALAR_NODE && !item->data.scalar.length &&
                          item->data.scalar.style != YAML_SINGLE_QUOTED_SCALAR_STYLE &&
                          item->data.scalar.style != YAML_DOUBLE_QUOTED_SCALAR_STYLE;
    if (dkv_fields_is_null(item) || is_empty_block) {
        dkv_fields_error(file, item,
                         "%s: an item of the list is empty or null: remove it, or write a prefix "
                         "in quotes; \"\" stands for all keys",
                         key);
        return NULL;
    }
    if (item->type == YAML_MAPPING_NODE) {
        dkv_fields_error(file, item,
                         "%s: expected a single value; a prefix that ends in a colon needs quotes",
                         key);
        return NULL;
    }
    const char *text = dkv_fields_text(file, key, item);
    if (text && strchr(text, '*')) {
        dkv_fields_warn(file, item,
                        "%s: \"%.80s\" matches only keys with a real *; prefixes need no *, and "
                        "\"\" stands for all keys",
                        key, text);
    }
    if (text && strstr(text, "${")) {
        dkv_fields_warn(file, item, "%s: \"%.80s\" is taken literally; only paths expand variables",
                        key, text);
    }
    return text;
}

/* Reads a list of texts, which may be empty. */
static int read_prefixes(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         void *to) {
    dkv_prefixes *prefixes = to;
    if (value->type != YAML_SEQUENCE_NODE) {
        return dkv_fields_error(
            file, value, "%s: expected a list of prefixes of keys; [\"\"] stands for all keys",
            key);
    }
    const yaml_node_item_t *items = value->data.sequence.items.start;
    size_t n = (size_t)(value->data.sequence.items.top - items);
    prefixes->all = calloc(n + 1, sizeof *prefixes->all);
    if (!prefixes->all) return dkv_fields_no_memory(file);
    for (size_t i = 0; i < n; i++) {
        const char *text = read_prefix(file, key, dkv_fields_node(file, items[i]));
        if (!text) return DKV_ERR_INVALID;
        prefixes->all[i] = strdup(text);
        if (!prefixes->all[i]) return dkv_fields_no_memory(file);
        prefixes->n++;
    }
    return DKV_OK;
}

/* Reads a list of numbers, or the word "all". */
static int read_databases(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                          void *to) {
    uint16_t databases = 0;
    if (value->type == YAML_SCALAR_NODE && !strcmp((char *)value->data.scalar.value, "all")) {
        databases = (1u << DKV_DATABASES) - 1;
    } else if (value->type == YAML_SEQUENCE_NODE) {
        const yaml_node_item_t *item = value->data.sequence.items.start;
        for (; item < value->data.sequence.items.top; item++) {
            uint32_t number;
            int err = dkv_fields_number(file, key, dkv_fields_node(file, *item), 0,
                                        DKV_DATABASES - 1, &number);
            if (err) return err;
            databases |= (uint16_t)(1u << number);
        }
    }
    memcpy(to, &databases, sizeof databases);
    if (databases) return DKV_OK;
    return dkv_fields_error(file, value, "%s: expected a list of numbers such as [0, 1], or all",
                            key);
}

static int check_no_password(dkv_fields_file *file, const yaml_node_t *at, const dkv_user *user) {
    if (!user->password) return DKV_OK;
    return dkv_fields_error(file, at, "user %s: has both password and password_file", user->name);
}

static int note_source(dkv_fields_file *file, const char *path) {
    dkv_sources *sources = reading_of(file)->sources;
    return sources && dkv_sources_add(sources, path) ? dkv_fields_no_memory(file) : DKV_OK;
}

static int read_password_file(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                              void *to) {
    dkv_user *user = to;
    char *path = NULL, hash[DKV_PASSWORD_HASH_BYTES] = "";
    int err = check_no_password(file, value, user);
    if (!err) err = dkv_fields_path(file, key, value, exists, &path);
    if (!err) err = note_source(file, path);
    const char *fault = err ? NULL : dkv_password_file_hash(path, user->name, hash);
    if (fault) err = dkv_fields_error(file, value, "%s: %.160s: %s", key, path, fault);
    free(path);
    if (err) return err;
    user->password = strdup(hash);
    return user->password ? DKV_OK : dkv_fields_no_memory(file);
}

static int read_password(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         void *to) {
    dkv_user *user = to;
    int err = check_no_password(file, value, user);
    if (!err) err = dkv_fields_string(file, key, value, &user->password);
    if (err) return err;
    dkv_password parsed;
    if (dkv_password_parse(user->password, &parsed)) return DKV_OK;
    return dkv_fields_error(file, value,
                            "%s: expected the text \"scrypt:...\" that `dkv password` prints, not "
                            "the password itself",
                            key);
}

static const dkv_field user_fields[] = {
    {"password", DKV_OPTIONAL, read_password, 0},
    {"password_file", DKV_OPTIONAL, read_password_file, 0},
    {"read", DKV_OPTIONAL, read_prefixes, offsetof(dkv_user, read)},
    {"write", DKV_OPTIONAL, read_prefixes, offsetof(dkv_user, write)},
    {"databases", DKV_OPTIONAL, read_databases, offsetof(dkv_user, databases)},
    {"admin", DKV_OPTIONAL, dkv_fields_bool, offsetof(dkv_user, is_admin)},
    {"scripts", DKV_OPTIONAL, dkv_fields_bool, offsetof(dkv_user, runs_scripts)},
};

static int read_user(dkv_fields_file *file, const yaml_node_t *pairs, size_t i, dkv_user *user) {
    const char *name = dkv_fields_key(file, pairs, "users", i);
    if (!name) return DKV_ERR_INVALID;
    user->name = strdup(name);
    if (!user->name) return dkv_fields_no_memory(file);
    const yaml_node_pair_t *pair = &pairs->data.mapping.pairs.start[i];
    if (!*name || strlen(name) > DKV_NAME_MAX) {
        return dkv_fields_error(file, dkv_fields_node(file, pair->key),
                                "users: a name must have 1 to %u characters", DKV_NAME_MAX);
    }
    char what[DKV_NAME_MAX + 8];
    snprintf(what, sizeof what, "user %s", name);
    return dkv_fields_mapping(file, dkv_fields_node(file, pair->value), what, user_fields,
                              COUNT(user_fields), user);
}

static int read_users(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    dkv_users *users = to;
    if (dkv_fields_is_null(value)) {
        return dkv_fields_error(
            file, value, "%s: names no user; remove the key if every client may do everything",
            key);
    }
    if (value->type != YAML_MAPPING_NODE) {
        return dkv_fields_error(file, value, "%s: expected \"name: {read: [...]}\" pairs", key);
    }
    size_t n = dkv_fields_n_pairs(value);
    if (n < 1 || n > DKV_USERS_MAX) {
        return dkv_fields_error(file, value, "%s: expected 1 to %u users, not %zu", key,
                                DKV_USERS_MAX, n);
    }
    users->all = calloc(n, sizeof *users->all);
    if (!users->all) return dkv_fields_no_memory(file);
    int err = DKV_OK;
    for (; users->n < n && !dkv_fields_is_full(file); users->n++) {
        int user_err = read_user(file, value, users->n, &users->all[users->n]);
        if (user_err) err = user_err;
    }
    return err;
}

/* ---- the whole file ---- */

static int read_cluster(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                        void *to) {
    (void)to;
    const char *name = dkv_fields_text(file, key, value);
    if (!name) return DKV_ERR_INVALID;
    dkv_cluster_map *named = NULL;
    int err = dkv_cluster_map_new(name, 1, &named);
    if (err == DKV_ERR_NO_MEMORY) return dkv_fields_no_memory(file);
    if (err) {
        return dkv_fields_error(file, value,
                                "%s: \"%.80s\" is not 1 to %u characters of A-Z a-z 0-9 . _ -", key,
                                name, DKV_NAME_MAX);
    }
    dkv_cluster_map *map = reading_of(file)->config->map;
    char *unnamed = map->cluster;
    map->cluster = named->cluster;
    named->cluster = unnamed;
    dkv_cluster_map_del(named);
    return DKV_OK;
}

uint64_t dkv_config_new_cluster_id(void) {
    uint64_t id = 0;
    while (id == 0) {
        if (getrandom(&id, sizeof id, 0) != sizeof id) abort();
    }
    return id;
}

uint64_t dkv_config_cluster_id_of(const char *text) {
    bool has_digits = strlen(text) == 16 && strspn(text, "0123456789abcdefABCDEF") == 16;
    return has_digits ? strtoull(text, NULL, 16) : 0;
}

static int read_cluster_id(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                           void *to) {
    (void)to;
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    uint64_t id = dkv_config_cluster_id_of(text);
    reading_of(file)->config->map->cluster_id = id;
    if (id) return DKV_OK;
    return dkv_fields_error(file, value,
                            "%s: \"%.80s\" is not a random number of 16 hexadecimal digits; if "
                            "the cluster is new, write this in the files of all its nodes: %s: "
                            "\"%016" PRIx64 "\"",
                            key, text, key, dkv_config_new_cluster_id());
}

static int read_replication(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                            void *to) {
    (void)to;
    uint32_t replication = 0;
    int err = dkv_fields_number(file, key, value, 1, DKV_REPLICATION_MAX, &replication);
    reading_of(file)->config->map->replication = (uint8_t)replication;
    reading_of(file)->replication = value;
    reading_of(file)->replication_ok = !err;
    return err;
}

static int read_teams(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    (void)to;
    return dkv_fields_bool(file, key, value, &reading_of(file)->has_teams);
}

static int read_registry(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         void *to) {
    (void)to;
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    int err = dkv_cluster_map_set_registry(reading_of(file)->config->map, text);
    if (err == DKV_ERR_NO_MEMORY) return dkv_fields_no_memory(file);
    if (!err && *text) return report(file, key, value, dkv_config_list_fault(text));
    return dkv_fields_error(file, value,
                            "%s: \"%.80s\" is not allowed: expected "
                            "etcd://host:port,host:port with 1 to %u addresses",
                            key, text, DKV_REGISTRY_ENDPOINTS_MAX);
}

static int read_own_id(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    reading_of(file)->node = value;
    return dkv_fields_string(file, key, value, to);
}

static const dkv_field file_fields[] = {
    {"cluster", DKV_REQUIRED, read_cluster, 0},
    {"cluster_id", DKV_EXPLICIT, read_cluster_id, 0}, /* the first release had none */
    {"replication", DKV_REQUIRED, read_replication, 0},
    {"teams", DKV_OPTIONAL, read_teams, 0},
    {"registry", DKV_OPTIONAL, read_registry, 0},
    {"node", DKV_EXPLICIT, read_own_id, offsetof(dkv_config, node)},
    {"data", DKV_REQUIRED, read_data, offsetof(dkv_config, data)},
    {"listen", DKV_OPTIONAL, dkv_listen_read, 0},
    {"durability", DKV_OPTIONAL, read_durability, 0},
    {"limits", DKV_OPTIONAL, read_limits, offsetof(dkv_config, limits)},
    {"nodes", DKV_REQUIRED, read_nodes, 0},
    {"timing", DKV_OPTIONAL, read_timing, offsetof(dkv_config, timing)},
    {"tls", DKV_EXPLICIT, read_tls, offsetof(dkv_config, tls)},
    {"users", DKV_EXPLICIT, read_users, offsetof(dkv_config, users)},
    {"join", DKV_EXPLICIT, read_join, offsetof(dkv_config, join)},
};

/* A node that joins a cluster learns the rest from it. The keys from FIRST_SETTING on are also
 * those of a file with settings. */
#define FIRST_SETTING 3u
static const dkv_field join_fields[] = {
    {"join", DKV_REQUIRED, read_join, offsetof(dkv_config, join)},
    {"node", DKV_EXPLICIT, read_own_id, offsetof(dkv_config, node)},
    {"data", DKV_REQUIRED, read_data, offsetof(dkv_config, data)},
    {"listen", DKV_OPTIONAL, dkv_listen_read, 0},
    {"durability", DKV_OPTIONAL, read_durability, 0},
    {"limits", DKV_OPTIONAL, read_limits, offsetof(dkv_config, limits)},
    {"timing", DKV_OPTIONAL, read_timing, offsetof(dkv_config, timing)},
    {"tls", DKV_EXPLICIT, read_tls, offsetof(dkv_config, tls)},
    {"users", DKV_EXPLICIT, read_users, offsetof(dkv_config, users)},
};

/* Chooses the node from the command line, or else from the file. */
static int resolve_node(dkv_fields_file *file, dkv_config *config) {
    const reading *r = reading_of(file);
    if (r->node_option) {
        free(config->node);
        config->node = strdup(r->node_option);
        if (!config->node) return dkv_fields_no_memory(file);
    }
    if (!config->node && !r->node) {
        return dkv_fields_error(file, NULL,
                                "the key node is missing: add the id of this node, or use "
                                "--node ID");
    }
    if (!config->node || !r->nodes_ok) return DKV_OK; /* already reported */
    if (dkv_cluster_map_find(config->map, config->node) >= 0) return DKV_OK;
    return dkv_fields_error(file, r->node_option ? NULL : r->node,
                            "%s: \"%.80s\" is not one of the nodes in this file",
                            r->node_option ? "--node" : "node", config->node);
}

/* Needs the whole list of nodes. */
static int check_replication(dkv_fields_file *file, const dkv_config *config) {
    const reading *r = reading_of(file);
    char reason[160];
    if (!r->replication_ok || !r->nodes_ok) return DKV_OK; /* already reported */
    if (dkv_cluster_map_check(config->map, reason, sizeof reason) == DKV_OK) return DKV_OK;
    return dkv_fields_error(file, r->replication, "replication: %s", reason);
}

/* The value of a key of this mapping, or NULL. */
static const yaml_node_t *find(dkv_fields_file *file, const yaml_node_t *root, const char *name) {
    if (root->type != YAML_MAPPING_NODE) return NULL;
    for (size_t i = 0; i < dkv_fields_n_pairs(root); i++) {
        const yaml_node_pair_t *pair = &root->data.mapping.pairs.start[i];
        const yaml_node_t *key = dkv_fields_node(file, pair->key);
        bool is_text = key->type == YAML_SCALAR_NODE;
        if (is_text && strcmp((const char *)key->data.scalar.value, name) == 0) {
            return dkv_fields_node(file, pair->value);
        }
    }
    return NULL;
}

/* Only passwords log in without TLS. Call it for a file that has no other errors. */
static int check_plain_tls(dkv_fields_file *file, const yaml_node_t *root) {
    const dkv_config *config = reading_of(file)->config;
    if (!config->plain_unencrypted || config->users.n) return DKV_OK;
    const yaml_node_t *listen = find(file, root, "listen");
    return dkv_fields_error(file, listen ? find(file, listen, "plain_tls") : NULL,
                            "plain_tls: false needs `users` with passwords: without TLS, no client "
                            "can show a certificate");
}

static int read_joining(dkv_fields_file *file, const yaml_node_t *root) {
    dkv_config *config = reading_of(file)->config;
    int err =
        dkv_fields_mapping(file, root, "configuration", join_fields, COUNT(join_fields), config);
    if (err == DKV_ERR_NO_MEMORY) return err;
    if (!err) err = check_plain_tls(file, root);
    int node_err = resolve_node(file, config);
    return err ? err : node_err;
}

static int read_document(dkv_fields_file *file, const yaml_node_t *root) {
    dkv_config *config = reading_of(file)->config;
    if (find(file, root, "join") && !find(file, root, "nodes")) return read_joining(file, root);
    int err =
        dkv_fields_mapping(file, root, "configuration", file_fields, COUNT(file_fields), config);
    if (root->type != YAML_MAPPING_NODE || err == DKV_ERR_NO_MEMORY) return err;
    if (!err) err = check_plain_tls(file, root);
    int replication_err = check_replication(file, config);
    int node_err = resolve_node(file, config);
    if (!err) err = replication_err;
    if (!err && reading_of(file)->has_teams && config->names_tokens) {
        err = dkv_fields_error(file, NULL,
                               "teams choose their own tokens: remove `teams`, or the tokens");
    }
    if (!err && reading_of(file)->has_teams && dkv_teams_plan(config->map, (dkv_team_options){0})) {
        return dkv_fields_no_memory(file);
    }
    return err ? err : node_err;
}

/* ---- parts of a file ---- */

static int read_settings(dkv_fields_file *file, const yaml_node_t *root) {
    dkv_config *config = reading_of(file)->config;
    int err = dkv_fields_mapping(file, root, "settings", join_fields + FIRST_SETTING,
                                 COUNT(join_fields) - FIRST_SETTING, config);
    return err ? err : check_plain_tls(file, root);
}

static int read_only_nodes(dkv_fields_file *file, const yaml_node_t *root) {
    const yaml_node_t *nodes = find(file, root, "nodes");
    if (!nodes) return dkv_fields_error(file, NULL, "the key nodes is missing");
    return read_nodes(file, "nodes", nodes, NULL);
}

static int read_only_users(dkv_fields_file *file, const yaml_node_t *root) {
    if (root->type != YAML_MAPPING_NODE) {
        return dkv_fields_error(file, root, "configuration: expected \"key: value\" pairs");
    }
    for (size_t i = 0; i < dkv_fields_n_pairs(root); i++) {
        /* New users may have been appended under a second key. */
        if (!dkv_fields_key(file, root, "configuration", i)) return DKV_ERR_INVALID;
    }
    const yaml_node_t *users = find(file, root, "users");
    return users ? read_users(file, "users", users, &reading_of(file)->config->users) : DKV_OK;
}

/* ---- loading ---- */

static int load(const char *path, reading r,
                int (*read)(dkv_fields_file *file, const yaml_node_t *root), dkv_config *out,
                dkv_fields_errors *errors) {
    dkv_config config = {.file = path};
    r.config = &config;
    int err = r.sources ? dkv_sources_add(r.sources, path) : DKV_OK;
    if (!err) err = dkv_cluster_map_new("unnamed", 1, &config.map);
    if (err) {
        *errors = (dkv_fields_errors){.n = 1, .text = {"out of memory"}};
        return err;
    }
    config.map->epoch = 1;
    err = dkv_fields_load(path, errors, &r, read);
    if (err) {
        dkv_config_free(&config);
    } else {
        *out = config;
    }
    return err;
}

int dkv_config_load(const char *path, const char *node, dkv_config *out,
                    dkv_fields_errors *errors) {
    return load(path, (reading){.node_option = node}, read_document, out, errors);
}

int dkv_config_load_settings(const char *path, dkv_config *out, dkv_fields_errors *errors) {
    return load(path, (reading){0}, read_settings, out, errors);
}

int dkv_config_load_nodes(const char *path, dkv_config *out, dkv_fields_errors *errors) {
    return load(path, (reading){0}, read_only_nodes, out, errors);
}

int dkv_config_load_users(const char *path, dkv_sources *sources, dkv_config *out,
                          dkv_fields_errors *errors) {
    return load(path, (reading){.sources = sources}, read_only_users, out, errors);
}

void dkv_config_free(dkv_config *config) {
    if (!config) return;
    dkv_cluster_map_del(config->map);
    free(config->node);
    free(config->data);
    free(config->listen);
    free(config->plain);
    free(config->join);
    free(config->tls.directory);
    free(config->tls.certificate);
    free(config->tls.key);
    free(config->tls.authority);
    dkv_users_free(&config->users);
    *config = (dkv_config){0};
}
