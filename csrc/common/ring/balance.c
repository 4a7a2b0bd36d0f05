#include "ring/balance.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "ring/domains.h"
#include "ring/teams.h"

#define OWNERS 0.25       /* how much the shares of owners count, compared with those of replicas */
#define GOOD_ENOUGH 1.045 /* no member holds more than this, relative to its fair share */
#define CANDIDATE_SETS 16u /* adjustments use them in turn, because good tokens are soon taken */
#define OWNERS_FAILURES 2u /* after so many failed adjustments in a row, owners count no more */
#define SMALL_RING 512u    /* a ring with fewer tokens is measured after each edit */
#define HASH_STEPS 40u     /* computing a candidate's position costs as much as so many steps */
/* Limits of the work, in steps along the ring. Together they take some seconds. */
#define GROW_STEPS UINT64_C(300000000)
#define ADJUST_STEPS UINT64_C(200000000)
#define NO_EDIT SIZE_MAX
#define NOBODY UINT16_MAX

typedef struct token {
    uint64_t position;
    uint32_t index;
    uint16_t member;
} token;

typedef struct balance {
    const dkv_cluster_map *map;
    unsigned replication;
    token *tokens; /* ascending by position */
    size_t n, cap;
    uint16_t *domain, *host; /* by member */
    unsigned n_domains, n_hosts;
    double *fair, *held, *owned; /* by member: fractions of all keys */
    double *goal;                /* by member: what it should hold now; later, its fair share */
    double *more, *more_owned;   /* by member: the effect of the edit that is being considered */
    uint16_t *touched;           /* members with an effect */
    size_t n_touched;
    bool *is_touched;
    uint64_t steps;     /* of all searches so far */
    uint64_t steps_max; /* searches end early then */
    uint64_t to_grow;   /* tokens that members are still to get */
    double owners;      /* OWNERS, or 0 */
    unsigned turn;      /* changes with each search, so that short ones try different candidates */
} balance;

/* ---- fair shares ---- */

/* Distributes `total` among n parts in proportion to their weights, each within its limits. */
static void fill(double total, const double *weights, const double *least, const double *most,
                 size_t n, double *out) {
    double low = 0, high = total + 1;
    for (int round = 0; round < 100; round++) {
        double level = (low + high) / 2, sum = 0;
        for (size_t i = 0; i < n; i++) {
            out[i] = fmin(fmax(level * weights[i], least[i]), most[i]);
            sum += out[i];
        }
        if (sum < total) {
            low = level;
        } else {
            high = level;
        }
    }
}

/* Numbers the groups of members that are the same. Returns how many there are. */
static unsigned group(const dkv_cluster_map *map,
                      bool (*same)(const dkv_member *, const dkv_member *), uint16_t *out) {
    unsigned n = 0;
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].leaves) continue;
        uint16_t other = dkv_cluster_map_next(map, 0);
        while (other < m &&
               (map->members[other].leaves || !same(&map->members[m], &map->members[other]))) {
            other = dkv_cluster_map_next(map, other + 1u);
        }
        out[m] = other < m ? out[other] : (uint16_t)n++;
    }
    return n;
}

/* The five tables have room for all members. */
static void fair_shares(const dkv_cluster_map *map, const uint16_t *domain, unsigned n_domains,
                        double *tables[5], double *out) {
    double *weights = tables[0], *least = tables[1], *most = tables[2], *domains = tables[3];
    double *members = tables[4];
    bool spreads = n_domains >= map->replication;
    memset(weights, 0, n_domains * sizeof *weights);
    memset(most, 0, n_domains * sizeof *most);
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].leaves) continue;
        weights[domain[m]] += map->members[m].weight;
        most[domain[m]] = spreads ? 1 : most[domain[m]] + 1;
    }
    for (unsigned d = 0; d < n_domains; d++) least[d] = spreads ? 0 : 1;
    fill(map->replication, weights, least, most, n_domains, domains);
    for (unsigned d = 0; d < n_domains; d++) {
        size_t n = 0;
        DKV_EACH_MEMBER(m, map) {
            if (map->members[m].leaves || domain[m] != d) continue;
            weights[n] = map->members[m].weight;
            least[n] = 0;
            most[n++] = 1;
        }
        fill(domains[d], weights, least, most, n, members);
        n = 0;
        DKV_EACH_MEMBER(m, map) {
            if (!map->members[m].leaves && domain[m] == d) out[m] = members[n++];
        }
    }
}

int dkv_balance_fair_shares(const dkv_cluster_map *map, double *out) {
    size_t n = map->n_numbers;
    uint16_t *domain = calloc(n, sizeof *domain);
    double *room = calloc(5 * n, sizeof *room);
    memset(out, 0, n * sizeof *out);
    if (domain && room) {
        double *tables[5] = {room, room + n, room + 2 * n, room + 3 * n, room + 4 * n};
        fair_shares(map, domain, group(map, dkv_same_domain, domain), tables, out);
    }
    int err = domain && room ? DKV_OK : DKV_ERR_NO_MEMORY;
    free(domain);
    free(room);
    return err;
}

/* ---- lists ---- */

/* An edit of the ring: one more token, which comes before tokens[at], or one less. */
typedef struct edit {
    size_t at; /* NO_EDIT: none */
    bool adds;
    uint16_t member;
    uint64_t position;
} edit;

static const edit no_edit = {.at = NO_EDIT};

/* The member of the i-th token after the edit. Goes on at the beginning after the last one. */
static uint16_t member_at(const balance *b, const edit *e, size_t i) {
    size_t n = e->at == NO_EDIT ? b->n : e->adds ? b->n + 1 : b->n - 1;
    if (i >= n) i -= n;
    if (e->at == NO_EDIT || i < e->at) return b->tokens[i].member;
    if (!e->adds) return b->tokens[i + 1].member;
    return i == e->at ? e->member : b->tokens[i - 1].member;
}

static bool holds(const uint16_t *groups, const uint16_t *list, unsigned len, uint16_t member) {
    for (unsigned i = 0; i < len; i++) {
        if (groups ? groups[list[i]] == groups[member] : list[i] == member) return true;
    }
    return false;
}

/* The preference list at the i-th token, by the rule in ring.h. While members have no tokens yet,
 * it may be too short; NOBODY fills it up. */
static void find_list(balance *b, const edit *e, size_t i, uint16_t *list) {
    const uint16_t *groups[] = {b->domain, b->host, NULL};
    const unsigned n_groups[] = {b->n_domains, b->n_hosts, UINT16_MAX};
    unsigned len = 0;
    for (int k = 0; k < 3 && len < b->replication; k++) {
        unsigned most = n_groups[k] < b->replication ? n_groups[k] : b->replication;
        for (size_t step = 0; len < most && step <= b->n; step++, b->steps++) {
            uint16_t member = member_at(b, e, i + step);
            if (!holds(groups[k], list, len, member)) list[len++] = member;
        }
    }
    while (len < b->replication) list[len++] = NOBODY;
}

static double width(uint64_t after, uint64_t upto) {
    return ldexp((double)(upto - after), -64);
}

static uint64_t position_before(const balance *b, size_t i) {
    return b->tokens[i ? i - 1 : b->n - 1].position;
}

/* Adds up the shares of all members. */
static void measure(balance *b) {
    memset(b->held, 0, b->map->n_numbers * sizeof *b->held);
    memset(b->owned, 0, b->map->n_numbers * sizeof *b->owned);
    for (size_t i = 0; i < b->n; i++) {
        uint16_t list[DKV_REPLICATION_MAX] = {0};
        double part = b->n == 1 ? 1 : width(position_before(b, i), b->tokens[i].position);
        find_list(b, &no_edit, i, list);
        for (unsigned k = 0; k < b->replication && list[k] != NOBODY; k++) b->held[list[k]] += part;
        b->owned[list[0]] += part;
    }
}

/* ---- edits ---- */

static void note(balance *b, uint16_t member, double part, bool is_owner) {
    if (member == NOBODY) return;
    if (!b->is_touched[member]) b->touched[b->n_touched++] = member;
    b->is_touched[member] = true;
    b->more[member] += part;
    if (is_owner) b->more_owned[member] += part;
}

static double square(double x) {
    return x * x;
}

static double badness(const balance *b, uint16_t m, double held, double owned) {
    double goal = b->goal[m], n = b->replication;
    return (square(held - goal) + b->owners * square(n * owned - goal)) / b->fair[m];
}

/* Fills in `more` and `more_owned`. */
static void note_effect(balance *b, const edit *e) {
    size_t i = e->at == b->n ? 0 : e->at;
    uint64_t upto = e->adds ? e->position : b->tokens[i].position;
    uint16_t before[DKV_REPLICATION_MAX], after[DKV_REPLICATION_MAX];
    for (size_t step = 0; step < b->n; step++) {
        find_list(b, &no_edit, i, before);
        find_list(b, e, step ? i : e->at, after);
        if (memcmp(before, after, b->replication * sizeof *before) == 0) break;
        double part = width(position_before(b, i), upto);
        for (unsigned k = 0; k < b->replication; k++) {
            note(b, before[k], -part, k == 0);
            note(b, after[k], part, k == 0);
        }
        i = i ? i - 1 : b->n - 1;
        upto = b->tokens[i].position;
        if (i > e->at) break; /* around the ring; rare, and the rest does not matter */
    }
}

static void forget_effect(balance *b) {
    while (b->n_touched) {
        uint16_t m = b->touched[--b->n_touched];
        b->more[m] = b->more_owned[m] = 0;
        b->is_touched[m] = false;
    }
}

/* How much the edit improves the balance. */
static double gain_of(balance *b, const edit *e) {
    double gain = 0;
    note_effect(b, e);
    for (size_t k = 0; k < b->n_touched; k++) {
        uint16_t m = b->touched[k];
        gain += badness(b, m, b->held[m], b->owned[m]) -
                badness(b, m, b->held[m] + b->more[m], b->owned[m] + b->more_owned[m]);
    }
    forget_effect(b);
    return gain;
}

static size_t place_of(const balance *b, uint64_t position) {
    size_t low = 0, high = b->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (b->tokens[middle].position < position) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static int insert(balance *b, token added) {
    if (b->n == b->cap) {
        size_t cap = 2 * b->cap + 64;
        token *tokens = realloc(b->tokens, cap * sizeof *tokens);
        if (!tokens) return DKV_ERR_NO_MEMORY;
        b->tokens = tokens;
        b->cap = cap;
    }
    size_t at = place_of(b, added.position);
    memmove(&b->tokens[at + 1], &b->tokens[at], (b->n - at) * sizeof *b->tokens);
    b->tokens[at] = added;
    b->n++;
    return DKV_OK;
}

static edit adding(const balance *b, token added) {
    return (edit){place_of(b, added.position), true, added.member, added.position};
}

/* Changes the shares as the edit will. Near the beginning of the ring this is not exact. */
static void count_effect(balance *b, const edit *e) {
    note_effect(b, e);
    for (size_t k = 0; k < b->n_touched; k++) {
        b->held[b->touched[k]] += b->more[b->touched[k]];
        b->owned[b->touched[k]] += b->more_owned[b->touched[k]];
    }
    forget_effect(b);
}

static int give(balance *b, token added) {
    edit e = adding(b, added);
    bool is_small = b->n < SMALL_RING;
    if (!is_small) count_effect(b, &e);
    int err = insert(b, added);
    if (is_small) measure(b);
    return err;
}

static void take_out(balance *b, size_t at) {
    bool is_small = b->n < SMALL_RING;
    if (!is_small) count_effect(b, &(edit){.at = at});
    b->n--;
    memmove(&b->tokens[at], &b->tokens[at + 1], (b->n - at) * sizeof *b->tokens);
    if (is_small) measure(b);
}

/* ---- choosing ---- */

static uint64_t position_of(const dkv_member *member, uint32_t index) {
    const dkv_member one = {
        .token_name = member->token_name, .token_indices = &index, .n_token_indices = 1};
    return dkv_member_token(&one, 0);
}

/* The first token from `index` on that the member does not have. */
static token find_candidate(const balance *b, uint16_t member, uint32_t index) {
    for (;; index++) {
        uint64_t position = position_of(&b->map->members[member], index);
        size_t at = place_of(b, position);
        if (at == b->n || b->tokens[at].position != position) {
            return (token){position, index, member};
        }
    }
}

static void find_candidates(const balance *b, uint16_t member, uint32_t first, token *out) {
    for (size_t i = 0; i < DKV_CANDIDATES; i++) {
        out[i] = find_candidate(b, member, i ? out[i - 1].index + 1 : first);
    }
}

/* Tries candidates until about so many steps are done. Returns the gain of the best one. */
static double find_best(balance *b, const token *candidates, uint64_t steps, size_t *best) {
    double most = -INFINITY;
    uint64_t until = b->steps + steps;
    for (size_t k = 0; k < DKV_CANDIDATES && b->steps <= until; k++) {
        size_t i = b->turn++ % DKV_CANDIDATES;
        edit e = adding(b, candidates[i]);
        double gain = gain_of(b, &e);
        if (gain > most) {
            most = gain;
            *best = i;
        }
    }
    return most;
}

static uint64_t steps_left(const balance *b) {
    return b->steps < b->steps_max ? b->steps_max - b->steps : 0;
}

static unsigned count_tokens(const balance *b, uint16_t member) {
    unsigned n = 0;
    for (size_t i = 0; i < b->n; i++) n += b->tokens[i].member == member;
    return n;
}

/* Finds the token whose removal from the member improves the balance most. Returns the gain. */
static double find_worst_token(balance *b, uint16_t member, size_t *worst) {
    double most = -INFINITY;
    if (count_tokens(b, member) < 2) return most;
    for (size_t i = 0; i < b->n; i++) {
        if (b->tokens[i].member != member) continue;
        double gain = gain_of(b, &(edit){.at = i});
        if (gain > most) {
            most = gain;
            *worst = i;
        }
    }
    return most;
}

/* Adds tokens until the member has n. Each should bring an equal part of the fair share: large
 * parts would leave nothing for the last tokens, which even out the shares of the others. Each
 * token that is taken makes room for another candidate. */
static int grow(balance *b, uint16_t member, unsigned n, token *candidates) {
    find_candidates(b, member, 0, candidates);
    uint32_t next = candidates[DKV_CANDIDATES - 1].index + 1;
    for (unsigned has = count_tokens(b, member); has < n; has++) {
        size_t best = 0;
        b->goal[member] = b->fair[member] * (has + 1) / n;
        if (b->n) find_best(b, candidates, steps_left(b) / b->to_grow, &best);
        b->to_grow--;
        if (give(b, candidates[best])) return DKV_ERR_NO_MEMORY;
        candidates[best] = find_candidate(b, member, next);
        next = candidates[best].index + 1;
    }
    return DKV_OK;
}

static void shrink(balance *b, uint16_t member, unsigned n) {
    size_t worst = 0;
    for (unsigned has = count_tokens(b, member); has > n; has--) {
        find_worst_token(b, member, &worst);
        take_out(b, worst);
    }
}

/* Finds the members that hold most and least, relative to their fair shares. Returns false if none
 * holds too much. */
static bool find_extremes(const balance *b, uint16_t *rich, uint16_t *poor) {
    double most = GOOD_ENOUGH, least = 1;
    *rich = *poor = NOBODY;
    DKV_EACH_MEMBER(m, b->map) {
        if (b->map->members[m].leaves) continue;
        double part = b->held[m] / b->fair[m];
        if (part > most) {
            most = part;
            *rich = m;
        }
        if (part < least) {
            least = part;
            *poor = m;
        }
    }
    return *rich != NOBODY && *poor != NOBODY;
}

/* Gives a token to `gets`, or takes one from `loses`, whichever helps more. *helps: false if
 * neither does. */
static int improve(balance *b, uint16_t gets, uint16_t loses, unsigned set, token *candidates,
                   bool *helps) {
    size_t best = 0, worst = 0;
    find_candidates(b, gets, set * DKV_CANDIDATES, candidates);
    b->steps += DKV_CANDIDATES * HASH_STEPS + b->n;
    bool has_room = count_tokens(b, gets) < DKV_MEMBER_TOKENS_MAX;
    double gives = has_room ? find_best(b, candidates, steps_left(b), &best) : -INFINITY;
    double takes = find_worst_token(b, loses, &worst);
    *helps = gives > 0 || takes > 0;
    if (!*helps) return DKV_OK;
    if (gives >= takes) return give(b, candidates[best]);
    take_out(b, worst);
    return DKV_OK;
}

/* Changes tokens until no member holds too much, or nothing helps. `only`: the member whose tokens
 * change; NOBODY: any. */
static int adjust(balance *b, uint16_t only, token *candidates) {
    uint16_t rich, poor;
    for (unsigned i = 0, failures = 0; failures < CANDIDATE_SETS && steps_left(b); i++) {
        bool helps;
        if (!find_extremes(b, &rich, &poor)) measure(b); /* count_effect is not exact */
        if (!find_extremes(b, &rich, &poor)) break;
        if (only != NOBODY) rich = poor = only;
        int err = improve(b, poor, rich, i % CANDIDATE_SETS, candidates, &helps);
        if (err) return err;
        failures = helps ? 0 : failures + 1;
        if (failures == OWNERS_FAILURES) b->owners = 0;
    }
    return DKV_OK;
}

/* ---- maps ---- */

static int by_index(const void *left, const void *right) {
    uint32_t a = *(const uint32_t *)left, b = *(const uint32_t *)right;
    return (a > b) - (a < b);
}

/* Writes the tokens into the map. */
static int store_tokens(const balance *b, dkv_cluster_map *map) {
    DKV_EACH_MEMBER(m, map) {
        dkv_member *member = &map->members[m];
        uint32_t n = count_tokens(b, m), i = 0;
        if (n == 0 || n > DKV_MEMBER_TOKENS_MAX) continue;
        uint32_t *indices = malloc(n * sizeof *indices);
        if (!indices) return DKV_ERR_NO_MEMORY;
        for (size_t k = 0; k < b->n; k++) {
            if (b->tokens[k].member == m) indices[i++] = b->tokens[k].index;
        }
        qsort(indices, n, sizeof *indices, by_index);
        bool is_default =
            !member->token_indices && n == dkv_member_n_tokens(member) && indices[n - 1] == n - 1;
        if (is_default) {
            free(indices);
            continue;
        }
        free(member->token_indices);
        member->token_indices = indices;
        member->n_token_indices = n;
    }
    return DKV_OK;
}

static void balance_free(balance *b) {
    free(b->tokens);
    free(b->domain);
    free(b->fair);
    free(b->touched);
    free(b->is_touched);
}

static int balance_init(balance *b, const dkv_cluster_map *map, const uint32_t *n_wanted) {
    size_t n = map->n_numbers;
    *b = (balance){.map = map, .replication = map->replication, .owners = OWNERS};
    b->domain = calloc(2 * n, sizeof *b->domain);
    b->fair = calloc(6 * n, sizeof *b->fair);
    b->touched = calloc(n, sizeof *b->touched);
    b->is_touched = calloc(n, sizeof *b->is_touched);
    if (!b->domain || !b->fair || !b->touched || !b->is_touched) return DKV_ERR_NO_MEMORY;
    b->host = b->domain + n;
    b->held = b->fair + n;
    b->owned = b->held + n;
    b->more = b->owned + n;
    b->more_owned = b->more + n;
    b->goal = b->more_owned + n;
    b->n_domains = group(map, dkv_same_domain, b->domain);
    b->n_hosts = group(map, dkv_same_host, b->host);
    int err = dkv_balance_fair_shares(map, b->fair);
    memcpy(b->goal, b->fair, n * sizeof *b->goal);
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        bool is_new = n_wanted[m] && !member->token_indices;
        uint32_t n_tokens = is_new ? 0 : dkv_member_n_tokens(member);
        for (uint32_t i = 0; !err && i < n_tokens; i++) {
            uint32_t index = member->token_indices ? member->token_indices[i] : i;
            err = insert(b, (token){dkv_member_token(member, i), index, m});
        }
    }
    return err;
}

static unsigned limited(uint32_t n_tokens) {
    return n_tokens < DKV_MEMBER_TOKENS_MAX ? n_tokens : DKV_MEMBER_TOKENS_MAX;
}

/* Gives each member the number of tokens that it wants. */
static int resize_all(balance *b, const uint32_t *n_tokens, token *candidates) {
    DKV_EACH_MEMBER(m, b->map) {
        unsigned has = n_tokens[m] ? count_tokens(b, m) : 0;
        if (limited(n_tokens[m]) > has) b->to_grow += limited(n_tokens[m]) - has;
    }
    measure(b);
    b->steps_max = b->steps + GROW_STEPS;
    DKV_EACH_MEMBER(m, b->map) {
        if (n_tokens[m] == 0) continue;
        if (grow(b, m, limited(n_tokens[m]), candidates)) return DKV_ERR_NO_MEMORY;
        shrink(b, m, limited(n_tokens[m]));
        measure(b);
    }
    return DKV_OK;
}

int dkv_balance(dkv_cluster_map *map, const uint32_t *n_tokens) {
    if (dkv_map_has_teams(map) && !DKV_PLANTED(BALANCE_TEAMS)) return DKV_OK;
    balance b;
    token *candidates = calloc(DKV_CANDIDATES, sizeof *candidates);
    int err = balance_init(&b, map, n_tokens);
    if (!candidates) err = DKV_ERR_NO_MEMORY;
    if (!err) err = resize_all(&b, n_tokens, candidates);
    /* First the tokens of new members, because changing these moves no keys between the others. */
    b.steps_max = b.steps + ADJUST_STEPS / 2;
    DKV_EACH_MEMBER(m, map) {
        if (!err && n_tokens[m] && !map->members[m].token_indices) err = adjust(&b, m, candidates);
    }
    b.steps_max += ADJUST_STEPS;
    if (!err) err = adjust(&b, NOBODY, candidates);
    if (!err) err = store_tokens(&b, map);
    balance_free(&b);
    free(candidates);
    return err;
}
