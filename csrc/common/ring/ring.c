#include "ring/ring.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/search.h"
#include "ring/domains.h"
#include "ring/teams.h"

/* Several rings may share the intervals. */
typedef struct intervals {
    uint32_t n;
    uint32_t rings;  /* that use them */
    uint64_t *ends;  /* distinct, ascending: the token that ends each interval */
    uint16_t *lists; /* N member numbers for each interval */
} intervals;

struct dkv_ring {
    dkv_cluster_map *map;
    intervals *intervals;
};

/* ---- tokens --------------------------------------------------------------------------------- */

typedef struct ring_token {
    uint64_t position;
    const dkv_member *member;
} ring_token;

/* Equal tokens are ordered by the ids of their members, as ring.h specifies. */
static int token_cmp(const void *left, const void *right) {
    const ring_token *a = left;
    const ring_token *b = right;
    if (a->position != b->position) return a->position < b->position ? -1 : 1;
    return strcmp(a->member->id, b->member->id);
}

/* All tokens of all members, sorted; owned by the caller. NULL: out of memory. */
static ring_token *tokens_new(const dkv_cluster_map *map, size_t *n_out) {
    size_t n = 0;
    DKV_EACH_MEMBER(m, map) n += dkv_member_n_tokens(&map->members[m]);
    ring_token *tokens = malloc(n * sizeof *tokens);
    if (!tokens) return NULL;

    ring_token *next = tokens;
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        uint32_t n_tokens = dkv_member_n_tokens(member);
        for (uint32_t i = 0; i < n_tokens; i++) {
            *next++ = (ring_token){dkv_member_token(member, i), member};
        }
    }
    qsort(tokens, n, sizeof *tokens, token_cmp);
    *n_out = n;
    return tokens;
}

/* ---- preference lists ----------------------------------------------------------------------- */

/* A partition of the members into groups: by domain, by host, or one group for each member. The
 * groups are linked in the order in which a clockwise walk from the current token first meets them.
 * write_intervals visits the tokens counter-clockwise, and each token only moves its member's group
 * to the front. So keeping the order costs a few stores per token, however many members a list
 * skips. */
typedef struct partition {
    uint16_t group_of[DKV_NUMBERS_MAX]; /* by member */
    uint16_t first[DKV_MEMBERS_MAX];    /* by group: the member that the walk meets first */
    uint16_t next[DKV_MEMBERS_MAX + 1]; /* by group; a circular list through END */
    uint16_t prev[DKV_MEMBERS_MAX + 1];
} partition;

#define END DKV_MEMBERS_MAX

enum { BY_DOMAIN, BY_HOST, BY_NODE, N_PARTITIONS };

static bool same_node(const dkv_member *a, const dkv_member *b) {
    return a == b;
}

static void link_front(partition *part, uint16_t group) {
    uint16_t second = part->next[END];
    part->next[group] = second;
    part->prev[group] = END;
    part->prev[second] = group;
    part->next[END] = group;
}

static void unlink_group(partition *part, uint16_t group) {
    part->next[part->prev[group]] = part->next[group];
    part->prev[part->next[group]] = part->prev[group];
}

static void partition_init(partition *part, const dkv_cluster_map *map,
                           bool (*same)(const dkv_member *, const dkv_member *)) {
    uint16_t n_groups = 0;
    part->next[END] = part->prev[END] = END;
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].leaves) continue;
        uint16_t group = 0;
        while (group < n_groups && !same(&map->members[m], &map->members[part->first[group]])) {
            group++;
        }
        if (group == n_groups) {
            part->first[n_groups++] = m;
            link_front(part, group);
        }
        part->group_of[m] = group;
    }
}

static void partition_pass(partition *part, uint16_t member) {
    uint16_t group = part->group_of[member];
    part->first[group] = member;
    unlink_group(part, group);
    link_front(part, group);
}

static bool holds_group(const partition *part, const uint16_t *list, unsigned len, uint16_t group) {
    for (unsigned i = 0; i < len; i++) {
        if (part->group_of[list[i]] == group) return true;
    }
    return false;
}

/* The preference list at the current token. Takes from each partition in turn the first members of
 * the groups that hold no replica yet, until the list is full. */
static void choose(const partition *parts, unsigned replication, uint16_t *list) {
    unsigned len = 0;
    for (const partition *part = parts; part < parts + N_PARTITIONS; part++) {
        for (uint16_t g = part->next[END]; g != END && len < replication; g = part->next[g]) {
            if (!holds_group(part, list, len, g)) list[len++] = part->first[g];
        }
    }
    assert(len == replication);
}

static uint32_t count_distinct(const ring_token *tokens, size_t n) {
    uint32_t count = 0;
    for (size_t i = 0; i < n; i++) count += i == 0 || tokens[i].position != tokens[i - 1].position;
    return count;
}

static void pass(const dkv_cluster_map *map, partition *parts, const ring_token *token) {
    uint16_t number = (uint16_t)(token->member - map->members);
    for (int p = 0; p < N_PARTITIONS; p++) partition_pass(&parts[p], number);
}

/* Goes around the circle twice: first to learn which nodes follow the last token, then to write the
 * lists. Equal tokens are visited in reverse order, so the member with the lowest id ends up in
 * front. */
static void write_intervals(const dkv_cluster_map *map, partition *parts, const ring_token *tokens,
                            size_t n, intervals *out) {
    for (size_t i = n; i-- > 0;) pass(map, parts, &tokens[i]);
    unsigned replication = map->replication;
    uint32_t interval = out->n;
    for (size_t i = n; i-- > 0;) {
        pass(map, parts, &tokens[i]);
        if (i > 0 && tokens[i - 1].position == tokens[i].position) continue;
        interval--;
        out->ends[interval] = tokens[i].position;
        choose(parts, replication, &out->lists[(size_t)interval * replication]);
    }
}

static int build_intervals(const dkv_cluster_map *map, intervals *out) {
    int err = DKV_ERR_NO_MEMORY;
    size_t n_tokens;
    ring_token *tokens = tokens_new(map, &n_tokens);
    if (!tokens) return err;
    partition *parts = malloc(N_PARTITIONS * sizeof *parts);
    if (!parts) goto out_tokens;
    partition_init(&parts[BY_DOMAIN], map, dkv_same_domain);
    partition_init(&parts[BY_HOST], map, dkv_same_host);
    partition_init(&parts[BY_NODE], map, same_node);

    out->n = count_distinct(tokens, n_tokens);
    out->ends = malloc(out->n * sizeof *out->ends);
    out->lists = malloc((size_t)out->n * map->replication * sizeof *out->lists);
    if (!out->ends || !out->lists) goto out_parts;
    write_intervals(map, parts, tokens, n_tokens, out);
    err = DKV_OK;

out_parts:
    free(parts);
out_tokens:
    free(tokens);
    return err;
}

/* ---- the owners in teams -------------------------------------------------------------------- */

/* Appends the parts of interval `i` that end between `first` and `last`. The token shuffles the
 * list, so that the reads of a dead owner spread over all its partners. */
static void add_parts(const intervals *whole, uint32_t i, unsigned n, uint64_t first, uint64_t last,
                      intervals *out) {
    uint16_t list[DKV_REPLICATION_MAX];
    uint64_t end = whole->ends[i], dice = end;
    uint64_t step = (end - whole->ends[i ? i - 1 : whole->n - 1]) / n;
    memcpy(list, &whole->lists[(size_t)i * n], n * sizeof *list);
    for (unsigned left = n; left > 1; dice /= left--) {
        uint16_t drawn = list[dice % left];
        list[dice % left] = list[left - 1];
        list[left - 1] = drawn;
    }
    for (unsigned part = step ? n : 1; part-- > 0;) {
        uint64_t upto = end - part * step;
        if (upto < first || upto > last) continue;
        for (unsigned k = 0; k < n; k++) out->lists[(size_t)out->n * n + k] = list[(part + k) % n];
        out->ends[out->n++] = upto;
    }
}

/* Divides each interval into `n` equal parts, which have the same replicas but different owners. */
static int divide_intervals(intervals *all, unsigned n) {
    intervals whole = *all;
    all->n = 0;
    all->ends = malloc((size_t)whole.n * n * sizeof *all->ends);
    all->lists = malloc((size_t)whole.n * n * n * sizeof *all->lists);
    int err = all->ends && all->lists ? DKV_OK : DKV_ERR_NO_MEMORY;
    for (uint32_t i = 0; !err && i < whole.n; i++) add_parts(&whole, i, n, 0, whole.ends[i], all);
    /* Interval 0 wraps around zero, so some of its parts may come last. */
    if (!err) add_parts(&whole, 0, n, whole.ends[0] + 1, UINT64_MAX, all);
    free(whole.ends);
    free(whole.lists);
    return err;
}

/* ---- the ring ------------------------------------------------------------------------------- */

static int make(const dkv_cluster_map *map, intervals *shared, dkv_ring **out) {
    int err = dkv_cluster_map_check(map, NULL, 0);
    if (err) return err;
    dkv_ring *ring = calloc(1, sizeof *ring);
    if (!ring) return DKV_ERR_NO_MEMORY;
    ring->intervals = shared ? shared : calloc(1, sizeof *ring->intervals);
    if (ring->intervals) ring->intervals->rings++;
    err = ring->intervals ? dkv_cluster_map_clone(map, &ring->map) : DKV_ERR_NO_MEMORY;
    if (!err) ring->map->digest = dkv_cluster_map_digest(ring->map);
    if (!err && !shared) err = build_intervals(ring->map, ring->intervals);
    if (!err && !shared && dkv_map_has_teams(map)) {
        err = divide_intervals(ring->intervals, map->replication);
    }
    if (err) {
        dkv_ring_del(ring);
        return err;
    }
    *out = ring;
    return DKV_OK;
}

int dkv_ring_new(const dkv_cluster_map *map, dkv_ring **out) {
    return make(map, NULL, out);
}

int dkv_ring_new_alike(const dkv_cluster_map *map, const dkv_ring *other, dkv_ring **out) {
    return make(map, other->intervals, out);
}

void dkv_ring_del(dkv_ring *ring) {
    if (!ring) return;
    if (ring->intervals && --ring->intervals->rings == 0) {
        free(ring->intervals->lists);
        free(ring->intervals->ends);
        free(ring->intervals);
    }
    dkv_cluster_map_del(ring->map);
    free(ring);
}

const dkv_cluster_map *dkv_ring_map(const dkv_ring *ring) {
    return ring->map;
}

unsigned dkv_ring_replication(const dkv_ring *ring) {
    return ring->map->replication;
}

uint32_t dkv_ring_intervals(const dkv_ring *ring) {
    return ring->intervals->n;
}

uint32_t dkv_ring_find(const dkv_ring *ring, uint64_t token) {
    const intervals *all = ring->intervals;
    uint32_t found = dkv_count_below(all->ends, all->n, token);
    return found < all->n ? found : 0; /* after the last end the circle wraps around */
}

uint64_t dkv_ring_end(const dkv_ring *ring, uint32_t interval) {
    assert(interval < ring->intervals->n);
    return ring->intervals->ends[interval];
}

const uint16_t *dkv_ring_list(const dkv_ring *ring, uint32_t interval) {
    assert(interval < ring->intervals->n);
    return &ring->intervals->lists[(size_t)interval * ring->map->replication];
}

/* The walk clockwise first meets the member whose token ends the interval, so it is first in the
 * list. */
uint16_t dkv_ring_token_owner(const dkv_ring *ring, uint32_t interval) {
    return dkv_ring_list(ring, interval)[0];
}

const uint16_t *dkv_ring_replicas(const dkv_ring *ring, uint64_t token) {
    return dkv_ring_list(ring, dkv_ring_find(ring, token));
}
