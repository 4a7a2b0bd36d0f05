#include "ring/cluster_map.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"

/* Writes the reason to `why` (may be NULL) and returns INVALID. */
__attribute__((format(printf, 3, 4))) static int refuse(char *why, size_t why_size,
                                                        const char *format, ...) {
    if (why && why_size) {
        va_list args;
        va_start(args, format);
        vsnprintf(why, why_size, format, args);
        va_end(args);
    }
    return DKV_ERR_INVALID;
}

static bool is_empty(const char *text) {
    return !text || !*text;
}

static bool is_name(const char *text) {
    static const char allowed[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-";
    size_t len = strlen(text);
    return len >= 1 && len <= DKV_NAME_MAX && strspn(text, allowed) == len;
}

/* "host:port": visible ASCII before the last colon, a port of 1..65535 after it. */
static bool is_address(const char *text) {
    if (strlen(text) > DKV_ADDRESS_MAX) return false;
    for (const char *c = text; *c; c++) {
        if (*c <= ' ' || *c > '~') return false;
    }
    const char *colon = strrchr(text, ':');
    if (!colon || colon == text) return false;
    size_t digits = strspn(colon + 1, "0123456789");
    if (digits < 1 || digits > 5 || colon[1 + digits]) return false;
    unsigned long port = strtoul(colon + 1, NULL, 10);
    return port >= 1 && port <= 65535;
}

static int check_name(const char *what, const char *text, char *why, size_t why_size) {
    if (is_name(text)) return DKV_OK;
    return refuse(why, why_size, "%s must be 1 to %u characters of A-Z a-z 0-9 . _ -", what,
                  DKV_NAME_MAX);
}

static int check_token_indices(const dkv_member *member, char *why, size_t why_size) {
    const uint32_t *indices = member->token_indices;
    if (!indices) return DKV_OK;
    if (member->n_token_indices < 1 || member->n_token_indices > DKV_MEMBER_TOKENS_MAX) {
        return refuse(why, why_size,
                      "node %s: the number of token indices must be 1 to %u, not %" PRIu32,
                      member->id, DKV_MEMBER_TOKENS_MAX, member->n_token_indices);
    }
    for (uint32_t i = 1; i < member->n_token_indices; i++) {
        if (indices[i - 1] >= indices[i]) {
            return refuse(why, why_size,
                          "node %s: token indices must be in ascending order without duplicates",
                          member->id);
        }
    }
    return DKV_OK;
}

int dkv_member_check(const dkv_member *member, char *why, size_t why_size) {
    int err = check_name("a node id", member->id ? member->id : "", why, why_size);
    if (err) return err;
    const struct {
        const char *what;
        const char *text;
    } optional[] = {
        {"a host", member->host},
        {"a zone", member->zone},
        {"a token name", member->token_name},
    };
    for (size_t i = 0; i < sizeof optional / sizeof *optional; i++) {
        if (is_empty(optional[i].text)) continue;
        err = check_name(optional[i].what, optional[i].text, why, why_size);
        if (err) return err;
    }
    bool has_valid_addresses = (is_empty(member->address) || is_address(member->address)) &&
                               (is_empty(member->plain) || is_address(member->plain));
    if (!has_valid_addresses) {
        return refuse(why, why_size,
                      "node %s: the address must be \"host:port\" with a port of 1 to 65535, at "
                      "most %u characters",
                      member->id, DKV_ADDRESS_MAX);
    }
    if (member->weight > DKV_WEIGHT_MAX) {
        return refuse(why, why_size, "node %s: weight must be 1 to %u, not %u", member->id,
                      DKV_WEIGHT_MAX, member->weight);
    }
    return check_token_indices(member, why, why_size);
}

uint32_t dkv_member_n_tokens(const dkv_member *member) {
    if (member->leaves) return 0;
    if (member->token_indices) return member->n_token_indices;
    return DKV_TOKENS_PER_WEIGHT * member->weight;
}

uint64_t dkv_member_token(const dkv_member *member, uint32_t i) {
    char text[DKV_NAME_MAX + 12]; /* ':', ten digits, NUL */
    uint32_t index = member->token_indices ? member->token_indices[i] : i;
    snprintf(text, sizeof text, "%s:%" PRIu32, member->token_name, index);
    return dkv_hash_key(0, dkv_slice_of(text)).token;
}

static void member_free(dkv_member *member) {
    free(member->id);
    free(member->address);
    free(member->plain);
    free(member->host);
    free(member->zone);
    free(member->token_name);
    free(member->token_indices);
}

/* Copies `from` and fills in the defaults. After NO_MEMORY there is nothing to free. */
static int member_copy(const dkv_member *from, dkv_member *out) {
    dkv_member copy = {
        .id = strdup(from->id),
        .address = strdup(is_empty(from->address) ? "" : from->address),
        .plain = strdup(is_empty(from->plain) ? "" : from->plain),
        .host = strdup(is_empty(from->host) ? from->id : from->host),
        .zone = strdup(is_empty(from->zone) ? "" : from->zone),
        .token_name = strdup(is_empty(from->token_name) ? from->id : from->token_name),
        .weight = from->weight ? from->weight : 1,
        .leaves = from->leaves,
        .lost = from->lost,
    };
    if (!copy.id || !copy.address || !copy.plain || !copy.host || !copy.zone || !copy.token_name) {
        goto fail;
    }
    if (from->token_indices) {
        size_t size = from->n_token_indices * sizeof *from->token_indices;
        copy.token_indices = malloc(size);
        if (!copy.token_indices) goto fail;
        memcpy(copy.token_indices, from->token_indices, size);
        copy.n_token_indices = from->n_token_indices;
    }
    *out = copy;
    return DKV_OK;

fail:
    member_free(&copy);
    return DKV_ERR_NO_MEMORY;
}

int dkv_cluster_map_new(const char *cluster, uint8_t replication, dkv_cluster_map **out) {
    if (is_empty(cluster) || !is_name(cluster)) return DKV_ERR_INVALID;
    dkv_cluster_map *map = calloc(1, sizeof *map);
    if (!map) return DKV_ERR_NO_MEMORY;
    map->cluster = strdup(cluster);
    if (!map->cluster) {
        free(map);
        return DKV_ERR_NO_MEMORY;
    }
    map->epoch = 1;
    map->feature_level = 1;
    map->replication = replication;
    *out = map;
    return DKV_OK;
}

int dkv_cluster_map_set_registry(dkv_cluster_map *map, const char *registry) {
    char *copy = NULL;
    if (!is_empty(registry)) {
        size_t scheme = strlen(DKV_REGISTRY_SCHEME);
        if (strncmp(registry, DKV_REGISTRY_SCHEME, scheme) != 0) return DKV_ERR_INVALID;
        const char *at = registry + scheme;
        for (unsigned n = 1;; n++) {
            char address[DKV_ADDRESS_MAX + 1];
            size_t len = strcspn(at, ",");
            if (len > DKV_ADDRESS_MAX || n > DKV_REGISTRY_ENDPOINTS_MAX) return DKV_ERR_INVALID;
            memcpy(address, at, len);
            address[len] = 0;
            if (!is_address(address)) return DKV_ERR_INVALID;
            if (!at[len]) break;
            at += len + 1;
        }
        copy = strdup(registry);
        if (!copy) return DKV_ERR_NO_MEMORY;
    }
    free(map->registry);
    map->registry = copy;
    return DKV_OK;
}

uint16_t dkv_cluster_map_next(const dkv_cluster_map *map, uint32_t number) {
    while (number < map->n_numbers && !map->members[number].id) number++;
    return (uint16_t)number;
}

bool dkv_cluster_map_same_cluster(const dkv_cluster_map *a, const dkv_cluster_map *b) {
    return a->cluster_id == b->cluster_id && strcmp(a->cluster, b->cluster) == 0;
}

int dkv_cluster_map_find(const dkv_cluster_map *map, const char *id) {
    DKV_EACH_MEMBER(m, map) {
        if (strcmp(map->members[m].id, id) == 0) return m;
    }
    return -1;
}

/* Moves the last member to its place in the order of the ids. */
static void sort_in(dkv_cluster_map *map, uint16_t last) {
    dkv_member member = map->members[last];
    uint16_t at = last;
    for (; at > 0 && strcmp(map->members[at - 1].id, member.id) > 0; at--) {
        map->members[at] = map->members[at - 1];
    }
    map->members[at] = member;
}

int dkv_cluster_map_extend(dkv_cluster_map *map, uint32_t n_numbers) {
    if (n_numbers < map->n_numbers || n_numbers > DKV_NUMBERS_MAX) return DKV_ERR_INVALID;
    dkv_member *members = realloc(map->members, (n_numbers + 1u) * sizeof *members);
    if (!members) return DKV_ERR_NO_MEMORY;
    memset(members + map->n_numbers, 0, (n_numbers - map->n_numbers) * sizeof *members);
    map->members = members;
    map->n_numbers = (uint16_t)n_numbers;
    return DKV_OK;
}

int dkv_cluster_map_load(dkv_cluster_map *map, uint32_t number, const dkv_member *member) {
    int err = dkv_member_check(member, NULL, 0);
    if (err) return err;
    if (number >= map->n_numbers || map->members[number].id) return DKV_ERR_INVALID;
    if (map->n_members >= DKV_MEMBERS_MAX) return DKV_ERR_INVALID;
    assert(member->id); /* the check has refused a member without one */
    err = member_copy(member, &map->members[number]);
    if (!err) map->n_members++;
    return err;
}

int dkv_cluster_map_put(dkv_cluster_map *map, uint32_t number, const dkv_member *member) {
    if (member->id && dkv_cluster_map_find(map, member->id) >= 0) return DKV_ERR_INVALID;
    return dkv_cluster_map_load(map, number, member);
}

int dkv_cluster_map_add(dkv_cluster_map *map, const dkv_member *member) {
    uint16_t last = map->n_numbers;
    int err = dkv_cluster_map_extend(map, last + 1u);
    if (err) return err;
    err = dkv_cluster_map_put(map, last, member);
    if (err) {
        map->n_numbers--;
        return err;
    }
    if (map->epoch == 1) sort_in(map, last);
    return DKV_OK;
}

int dkv_cluster_map_remove(dkv_cluster_map *map, const char *id) {
    int at = dkv_cluster_map_find(map, id);
    if (at < 0) return DKV_ERR_NOT_FOUND;
    dkv_member *removed = &map->members[at];
    member_free(removed);
    *removed = (dkv_member){0};
    map->n_members--;
    if (map->epoch > 1) return DKV_OK;
    map->n_numbers--;
    memmove(removed, removed + 1, (size_t)(map->n_numbers - at) * sizeof *removed);
    return DKV_OK;
}

static int by_text(const void *left, const void *right) {
    return strcmp(*(const char *const *)left, *(const char *const *)right);
}

static int check_ids(const dkv_cluster_map *map, char *why, size_t why_size) {
    const char **ids = malloc(map->n_members * sizeof *ids);
    size_t n = 0;
    int err = DKV_OK;
    if (!ids) return DKV_ERR_NO_MEMORY;
    DKV_EACH_MEMBER(m, map) ids[n++] = map->members[m].id;
    qsort(ids, n, sizeof *ids, by_text);
    for (size_t i = 1; !err && i < n; i++) {
        if (strcmp(ids[i - 1], ids[i]) == 0) {
            err = refuse(why, why_size, "node %s occurs twice", ids[i]);
        }
    }
    free(ids);
    return err;
}

int dkv_cluster_map_check(const dkv_cluster_map *map, char *why, size_t why_size) {
    if (map->n_members == 0) return refuse(why, why_size, "a ring needs at least one node");
    if (map->replication < 1 || map->replication > DKV_REPLICATION_MAX) {
        return refuse(why, why_size, "replication must be 1 to %u, not %u", DKV_REPLICATION_MAX,
                      map->replication);
    }
    unsigned holders = 0;
    DKV_EACH_MEMBER(m, map) holders += !map->members[m].leaves;
    if (map->replication > holders) {
        return refuse(why, why_size, "replication %u needs at least %u nodes, not %u",
                      map->replication, map->replication, holders);
    }
    if ((map->move == DKV_MOVE_NONE) != (map->former == NULL)) {
        return refuse(why, why_size, "a map has a former map exactly while keys move");
    }
    int err = check_ids(map, why, why_size);
    return !err && map->former ? dkv_cluster_map_check(map->former, why, why_size) : err;
}

int dkv_cluster_map_clone(const dkv_cluster_map *map, dkv_cluster_map **out) {
    dkv_cluster_map *clone;
    int err = dkv_cluster_map_new(map->cluster, map->replication, &clone);
    if (err) return err;
    clone->cluster_id = map->cluster_id;
    clone->epoch = map->epoch;
    clone->feature_level = map->feature_level;
    clone->move = map->move;
    clone->returns = map->returns;
    if (map->former && dkv_cluster_map_clone(map->former, &clone->former)) goto fail;
    if (dkv_cluster_map_set_registry(clone, map->registry)) goto fail;
    clone->members = calloc(map->n_numbers + 1u, sizeof *clone->members);
    if (!clone->members) goto fail;
    clone->n_numbers = map->n_numbers;
    DKV_EACH_MEMBER(m, map) {
        if (member_copy(&map->members[m], &clone->members[m])) goto fail;
        clone->n_members++;
    }
    *out = clone;
    return DKV_OK;

fail:
    dkv_cluster_map_del(clone);
    return DKV_ERR_NO_MEMORY;
}

/* Whether two members have the same tokens, and the same place in preference lists. */
static bool are_placed_alike(const dkv_member *a, const dkv_member *b) {
    size_t n = a->n_token_indices;
    return strcmp(a->id, b->id) == 0 && strcmp(a->token_name, b->token_name) == 0 &&
           strcmp(a->host, b->host) == 0 && strcmp(a->zone, b->zone) == 0 &&
           a->weight == b->weight && n == b->n_token_indices &&
           (n == 0 || memcmp(a->token_indices, b->token_indices, n * sizeof(uint32_t)) == 0);
}

bool dkv_member_equal(const dkv_member *a, const dkv_member *b) {
    return a->leaves == b->leaves && a->lost == b->lost && strcmp(a->address, b->address) == 0 &&
           strcmp(a->plain, b->plain) == 0 && are_placed_alike(a, b);
}

bool dkv_cluster_map_places_alike(const dkv_cluster_map *a, const dkv_cluster_map *b) {
    if (a->replication != b->replication) return false;
    uint16_t most = a->n_numbers > b->n_numbers ? a->n_numbers : b->n_numbers;
    for (uint16_t m = 0; m < most; m++) {
        const dkv_member *in_a = m < a->n_numbers ? &a->members[m] : NULL;
        const dkv_member *in_b = m < b->n_numbers ? &b->members[m] : NULL;
        bool holds_a = in_a && in_a->id && !in_a->leaves;
        bool holds_b = in_b && in_b->id && !in_b->leaves;
        if (holds_a != holds_b || (holds_a && !are_placed_alike(in_a, in_b))) return false;
    }
    return true;
}

bool dkv_cluster_map_equal(const dkv_cluster_map *a, const dkv_cluster_map *b) {
    if (strcmp(a->cluster, b->cluster) != 0 || a->cluster_id != b->cluster_id ||
        a->epoch != b->epoch || a->replication != b->replication || a->move != b->move ||
        a->feature_level != b->feature_level || a->returns != b->returns ||
        a->n_numbers != b->n_numbers || a->n_members != b->n_members || !a->former != !b->former ||
        !a->registry != !b->registry || (a->registry && strcmp(a->registry, b->registry) != 0)) {
        return false;
    }
    for (uint16_t m = 0; m < a->n_numbers; m++) {
        const dkv_member *in_a = &a->members[m], *in_b = &b->members[m];
        if (!in_a->id != !in_b->id) return false;
        if (!in_a->id) continue;
        if (!dkv_member_equal(in_a, in_b)) return false;
    }
    return !a->former || dkv_cluster_map_equal(a->former, b->former);
}

/* Each field is hashed separately, seeded with the hash of the fields before it. So the digest also
 * changes when bytes move from one field to the next. */
static uint64_t mix_text(uint64_t hash, const char *text) {
    return dkv_checksum(dkv_slice_of(text), hash);
}

static uint64_t mix_number(uint64_t hash, uint64_t number) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, number);
    return dkv_checksum((dkv_slice){bytes, sizeof bytes}, hash);
}

uint64_t dkv_cluster_map_digest(const dkv_cluster_map *map) {
    if (map->digest) return map->digest;
    uint64_t hash = mix_text(0, map->cluster);
    hash = mix_number(hash, map->cluster_id);
    hash = mix_number(hash, map->epoch);
    hash = mix_number(hash, map->replication);
    hash = mix_number(hash, map->n_numbers);
    for (uint16_t m = 0; m < map->n_numbers; m++) {
        const dkv_member *member = &map->members[m];
        if (!member->id) { /* no member has such an id */
            hash = mix_text(hash, "");
            continue;
        }
        hash = mix_text(hash, member->id);
        hash = mix_text(hash, member->host);
        hash = mix_text(hash, member->zone);
        hash = mix_text(hash, member->token_name);
        hash = mix_number(hash, member->weight);
        if (member->leaves || member->lost) hash = mix_number(hash, member->lost ? 2 : 1);
        hash = mix_number(hash, member->n_token_indices);
        for (uint32_t k = 0; k < member->n_token_indices; k++) {
            hash = mix_number(hash, member->token_indices[k]);
        }
    }
    if (map->registry) hash = mix_text(hash, DKV_REGISTRY_SCHEME);
    if (!map->former) return hash;
    return mix_number(mix_number(hash, map->move), dkv_cluster_map_digest(map->former));
}

void dkv_cluster_map_del(dkv_cluster_map *map) {
    if (!map) return;
    dkv_cluster_map_del(map->former);
    for (uint16_t m = 0; map->members && m < map->n_numbers; m++) member_free(&map->members[m]);
    free(map->members);
    free(map->cluster);
    free(map->registry);
    free(map);
}
