/* `make bench-thousand`: how a cluster of up to 1,000 nodes changes. The nodes are real ones in a
 * simulated network (csrc/simulator/sim), on one core.
 *
 *     build/release/loads/thousand [NODES]...
 *
 * In each cluster a node joins, another one loses its machine and is replaced, while clients begin
 * 100 operations per second. The program fails if a confirmed write is lost. Times are simulated
 * ones: they count messages and disk jobs, but not the CPU time of nodes. So the program also
 * measures the CPU time of what blocks a node longest: building the ring. */
#include <sys/resource.h>
#include <time.h>

#include "../c/large_cluster.h"

#define ROUNDS 5
#define FAILURE_MS 5000
#define CHOSEN_MAX 300 /* to choose the tokens of more nodes takes minutes */

static double cpu_s(void) {
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void check(int err, const char *what) {
    if (!err) return;
    fprintf(stderr, "%s: %s\n", what, dkv_err_sentence(err));
    exit(1);
}

/* ---- maps and rings ---- */

typedef enum tokens {
    DRAWN,  /* 64, at random, as in the clusters below */
    CHOSEN, /* 64, as `dkv plan` chooses them for each node that joins */
    HASHED, /* 256, as in a new cluster */
    TEAMS,
} tokens;

static void set_tokens(dkv_cluster_map *map, tokens kind) {
    uint32_t *n_tokens = calloc(map->n_numbers, sizeof *n_tokens);
    if (!n_tokens) check(DKV_ERR_NO_MEMORY, "choosing tokens");
    for (uint16_t m = 0; kind != DRAWN && m < map->n_numbers; m++) {
        free(map->members[m].token_indices);
        map->members[m].token_indices = NULL;
        map->members[m].n_token_indices = 0;
        n_tokens[m] = DKV_CHOSEN_TOKENS;
    }
    if (kind == CHOSEN) check(dkv_balance(map, n_tokens), "choosing tokens");
    if (kind == TEAMS) check(dkv_teams_plan(map, (dkv_team_options){0}), "forming teams");
    free(n_tokens);
}

/* The mean number of other nodes with which a node shares keys. */
static double count_partners(const dkv_ring *ring, uint16_t n) {
    bool *share = calloc((size_t)n * n, sizeof *share);
    unsigned replication = dkv_ring_replication(ring);
    size_t pairs = 0;
    if (!share) check(DKV_ERR_NO_MEMORY, "counting");
    for (uint32_t i = 0; i < dkv_ring_intervals(ring); i++) {
        const uint16_t *list = dkv_ring_list(ring, i);
        for (unsigned a = 0; a < replication; a++) {
            for (unsigned b = 0; b < replication; b++) share[list[a] * n + list[b]] |= a != b;
        }
    }
    for (size_t i = 0; i < (size_t)n * n; i++) pairs += share[i];
    free(share);
    return (double)pairs / n;
}

/* How much the fullest node holds, relative to the mean. */
static double find_fullest(const dkv_ring *ring, uint16_t n) {
    double *held = calloc(n, sizeof *held), most = 0;
    if (!held) check(DKV_ERR_NO_MEMORY, "counting");
    uint32_t intervals = dkv_ring_intervals(ring);
    for (uint32_t i = 0; i < intervals; i++) {
        uint64_t after = dkv_ring_end(ring, i ? i - 1 : intervals - 1);
        double part = (double)(dkv_ring_end(ring, i) - after) / 0x1p64;
        for (unsigned k = 0; k < dkv_ring_replication(ring); k++) {
            double *own = &held[dkv_ring_list(ring, i)[k]];
            *own += part;
            if (*own > most) most = *own;
        }
    }
    free(held);
    return most * n / dkv_ring_replication(ring);
}

static void measure_ring(uint16_t n, tokens kind) {
    static const char *const names[] = {"64 drawn", "64 chosen", "256 hashed", "teams"};
    dkv_cluster_map *map;
    dkv_ring *ring = NULL;
    dkv_buf encoded = {0};
    double best = 1e9;
    check(large_map(n, &map), "making a map");
    set_tokens(map, kind);
    check(dkv_wire_put_map(&encoded, map), "encoding a map");
    for (int i = 0; i < ROUNDS; i++) {
        dkv_ring_del(ring);
        double began = cpu_s(), took;
        check(dkv_ring_new(map, &ring), "building a ring");
        took = cpu_s() - began;
        if (took < best) best = took;
    }
    printf("%5u  %-11s %7.0f %8.1f %9.0f %8.2f\n", n, names[kind], (double)encoded.len / 1000,
           best * 1000, count_partners(ring, n), find_fullest(ring, n));
    fflush(stdout);
    dkv_buf_free(&encoded);
    dkv_ring_del(ring);
    dkv_cluster_map_del(map);
}

/* ---- changes ---- */

static void report(large_cluster *c, uint16_t n, const char *what, double began) {
    large_end(c);
    check(c->err, what);
    double cpu = cpu_s() - began;
    const large_phase *p = &c->phase;
    printf("%5u %-12s %6.0f %6.2f", n, what, (double)p->known_ns / 1e6, (double)p->took_ns / 1e9);
    printf(" %9" PRIu64 " %6.0f %6.0f", p->messages, (double)p->bytes / 1e6,
           (double)p->map_bytes / 1e6);
    printf(" %8.0f %6.0f", (double)p->largest / 1000, (double)p->facts_most / 1000);
    printf(" %6.0f %6zu", p->links_mean, p->links_most);
    printf(" %7" PRIu64 " %8.0f %6.0f\n", p->failed, (double)p->slowest_ns / 1e6, cpu);
    fflush(stdout);
}

static void measure_changes(uint16_t n, bool in_teams) {
    large_cluster c;
    uint16_t dead = 7;
    check(large_new(&c, n, in_teams, 1), "making a cluster");
    large_begin(&c);
    double began = cpu_s();
    check(large_change(&c, n, -1), "join");
    report(&c, n, "join", began);

    large_begin(&c);
    began = cpu_s();
    dkv_world_power_cut(c.world, dead);
    large_run(&c, FAILURE_MS, true);
    report(&c, n, "failure", began);

    large_begin(&c);
    began = cpu_s();
    check(large_change(&c, n + 1, dead), "replacement");
    report(&c, n, "replacement", began);

    uint64_t lost = large_count_lost(&c);
    check(c.err, "reading");
    if (lost) {
        fprintf(stderr, "%" PRIu64 " confirmed writes are lost\n", lost);
        exit(1);
    }
    large_del(&c);
}

int main(int argc, char **argv) {
    uint16_t sizes[16] = {100, 300, 1000};
    int n = argc > 1 ? argc - 1 : 3;
    for (int i = 1; i < argc; i++) {
        long size = strtol(argv[i], NULL, 10);
        if (argc > 17 || size < 10 || size > (long)(DKV_MEMBERS_MAX - LARGE_SPARES)) {
            fprintf(stderr, "usage: %s [NODES]...: up to 16 numbers from 10 to %u\n", argv[0],
                    DKV_MEMBERS_MAX - LARGE_SPARES);
            return 2;
        }
        sizes[i - 1] = (uint16_t)size;
    }
    printf("nodes  tokens       map kB  ring ms  partners  fullest\n");
    for (int i = 0; i < n; i++) {
        measure_ring(sizes[i], DRAWN);
        if (sizes[i] <= CHOSEN_MAX) measure_ring(sizes[i], CHOSEN);
        measure_ring(sizes[i], HASHED);
        measure_ring(sizes[i], TEAMS);
    }
    printf(
        "\n                    known   over                   MB  largest  facts   links      "
        "    failed  slowest    CPU\n"
        "nodes change           ms      s  messages     MB   maps       kB     kB   mean   most "
        "    ops    op ms      s\n");
    printf("with teams:\n");
    for (int i = 0; i < n; i++) measure_changes(sizes[i], true);
    printf("without teams:\n");
    for (int i = 0; i < n; i++) measure_changes(sizes[i], false);
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    printf("\nmemory: %.1f GB\n", (double)usage.ru_maxrss / 1e6);
    return 0;
}
