/* The waves of a round. After SHARES, the result of a job may add further jobs:
 *
 *   SUMS -> SUMS, VERSIONS                dkv_backup_got_sums
 *   VERSIONS -> SUMS, RECORDS, RESOLVE    dkv_backup_got_versions
 *   RECORDS -> RESOLVE, PAGES             dkv_backup_got_record
 *   RESOLVE -> PAGES                      dkv_backup_got_record
 *   PAGES -> PAGES                        dkv_backup_got_page
 *
 * A wave takes the newest jobs of the last action that has any. So the search is depth-first: few
 * jobs wait, and little work is lost when a round ends early. */
#include <assert.h>

#include "backup/internal.h"

#define WAVE_JOBS_A_NODE 512u
#define WAVE_JOBS_MAX 16384u

dkv_backup_round *dkv_backup_round_new(const dkv_backup_options *options) {
    dkv_backup_round *round = calloc(1, sizeof *round + options->n_nodes * sizeof(witness));
    if (round) round->options = *options;
    return round;
}

static void jobs_free(jobs *some) {
    for (size_t i = 0; i < some->n; i++) dkv_backup_abandon(some->all[i].parent);
    free(some->all);
}

void dkv_backup_round_del(dkv_backup_round *round) {
    if (!round) return;
    jobs_free(&round->wave);
    for (int i = DKV_SNAPSHOT_SUMS; i <= DKV_SNAPSHOT_PAGES; i++) jobs_free(&round->waiting[i]);
    for (uint16_t i = 0; i < round->options.n_nodes; i++) {
        dkv_buf_free(&round->witnesses[i].shares);
        dkv_buf_free(&round->witnesses[i].question);
        dkv_buf_free(&round->witnesses[i].answer);
    }
    dkv_buf_free(&round->entries);
    dkv_buf_free(&round->page_ids);
    dkv_buf_free(&round->records);
    dkv_buf_free(&round->pages);
    dkv_buf_free(&round->labels);
    free(round);
}

/* ---- beginning a wave ---- */

static witness *voter_of(dkv_backup_round *round, const job *j, unsigned place) {
    return &round->witnesses[j->voters.nodes[place]];
}

/* Asks all voters that are left, or the least busy one. Asks none if a question is full. */
static int ask(dkv_backup_round *round, job *j) {
    size_t shortest = SIZE_MAX, longest = 0;
    unsigned left = 0, idlest = 0;
    j->asked = 0;
    for (unsigned i = 0; i < j->voters.n; i++) {
        const witness *w = voter_of(round, j, i);
        if (w->is_out) continue;
        size_t n = dkv_backup_items(dkv_buf_slice(&w->question));
        left |= 1u << i;
        if (n > longest) longest = n;
        if (n >= shortest) continue;
        shortest = n;
        idlest = 1u << i;
    }
    if (__builtin_popcount(left) < j->voters.needed) return DKV_ERR_UNAVAILABLE;
    bool asks_one = j->voters.needed == 1;
    if ((asks_one ? shortest : longest) == DKV_BACKUP_ITEMS_MAX) return DKV_OK;
    j->asked = (uint8_t)(asks_one ? idlest : left);
    for (unsigned i = 0; i < j->voters.n; i++) {
        if (!(j->asked >> i & 1)) continue;
        witness *w = voter_of(round, j, i);
        w->is_awaited = true;
        if (dkv_backup_add_item(&w->question, j->item)) return DKV_ERR_NO_MEMORY;
    }
    return DKV_OK;
}

static int by_item(const void *a, const void *b) {
    return dkv_key_hash_cmp(((const job *)a)->item.hash, ((const job *)b)->item.hash);
}

static int begin_wave(dkv_backup_round *round) {
    int action = DKV_SNAPSHOT_PAGES, err = DKV_OK;
    while (action >= DKV_SNAPSHOT_SUMS && !round->waiting[action].n) action--;
    if (action < DKV_SNAPSHOT_SUMS) return 0;
    jobs *waiting = &round->waiting[action], *wave = &round->wave;
    size_t most = DKV_BACKUP_ITEMS_MAX + (size_t)round->options.n_nodes * WAVE_JOBS_A_NODE;
    for (; waiting->n && wave->n < most && wave->n < WAVE_JOBS_MAX; waiting->n--) {
        if (dkv_backup_push(wave, waiting->all[waiting->n - 1])) return DKV_ERR_NO_MEMORY;
    }
    qsort(wave->all, wave->n, sizeof *wave->all, by_item);
    for (size_t i = 0; i < wave->n && !err; i++) err = ask(round, &wave->all[i]);
    return err ? err : action;
}

/* ---- ending it ---- */

/* Takes the job's results from the answers. False if it must be asked again. */
static bool collect(dkv_backup_round *round, const job *j, results *got) {
    bool is_whole = true;
    got->from = (voters){.needed = j->voters.needed};
    for (unsigned i = 0; i < j->voters.n; i++) {
        witness *w = voter_of(round, j, i);
        if (!(j->asked >> i & 1) || w->is_out) continue;
        is_whole &= dkv_backup_next_result(&w->rest, &got->of[got->from.n]);
        got->from.nodes[got->from.n++] = j->voters.nodes[i];
    }
    return is_whole && got->from.n >= j->voters.needed;
}

static int end_job(dkv_backup_round *round, job *j) {
    results got;
    if (!collect(round, j, &got)) {
        int err = dkv_backup_push(&round->waiting[round->action], *j);
        if (!err) j->parent = NULL;
        return err;
    }
    if (round->action == DKV_SNAPSHOT_SUMS) return dkv_backup_got_sums(round, j, &got);
    if (round->action == DKV_SNAPSHOT_VERSIONS) return dkv_backup_got_versions(round, j, &got);
    if (round->action == DKV_SNAPSHOT_PAGES) return dkv_backup_got_page(round, j, &got);
    return dkv_backup_got_record(round, j, &got);
}

static int end_wave(dkv_backup_round *round) {
    witness *end = round->witnesses + round->options.n_nodes;
    int err = DKV_OK;
    for (witness *w = round->witnesses; w < end; w++) {
        w->is_out |= w->is_awaited;
        w->is_awaited = false;
        w->rest = dkv_buf_slice(&w->answer);
    }
    if (round->action == DKV_SNAPSHOT_SHARES) {
        return dkv_backup_cover(round, &round->waiting[DKV_SNAPSHOT_SUMS]);
    }
    for (size_t i = 0; i < round->wave.n && !err; i++) err = end_job(round, &round->wave.all[i]);
    for (witness *w = round->witnesses; w < end && !err; w++) {
        if (w->rest.len || (w->question.len && !w->is_out && !w->answer.len))
            err = DKV_ERR_PROTOCOL;
        w->question.len = 0;
        dkv_buf_free(&w->answer);
    }
    if (err) return err;
    round->wave.n = 0;
    return dkv_backup_flush(round);
}

int dkv_backup_round_next(dkv_backup_round *round) {
    if (!round->has_begun) {
        round->has_begun = true;
        round->action = DKV_SNAPSHOT_SHARES;
        for (uint16_t i = 0; i < round->options.n_nodes; i++) round->witnesses[i].is_awaited = true;
    } else if (round->action > 0) {
        int err = end_wave(round);
        round->action = err ? err : begin_wave(round);
    }
    return round->action;
}

/* ---- during a wave ---- */

bool dkv_backup_round_question(const dkv_backup_round *round, uint16_t node, dkv_slice *out) {
    assert(node < round->options.n_nodes);
    *out = dkv_buf_slice(&round->witnesses[node].question);
    return round->witnesses[node].is_awaited;
}

int dkv_backup_round_answer(dkv_backup_round *round, uint16_t node, dkv_slice answer) {
    assert(node < round->options.n_nodes);
    witness *w = &round->witnesses[node];
    if (!w->is_awaited) return DKV_OK;
    int err =
        dkv_buf_append(round->action == DKV_SNAPSHOT_SHARES ? &w->shares : &w->answer, answer);
    if (!err) w->is_awaited = false;
    return err;
}

bool dkv_backup_round_may_go_on(const dkv_backup_round *round) {
    return !dkv_backup_cover(round, NULL);
}

double dkv_backup_round_covered(const dkv_backup_round *round) {
    return round->covered < 1 ? round->covered : 1;
}
