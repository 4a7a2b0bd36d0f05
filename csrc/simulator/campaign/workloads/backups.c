/*   RESTS -> TAKES      take
 *   TAKES -> COMPARES   begin_round
 *   COMPARES -> LISTS   next_wave: the round is a moment
 *   any -> RESTS        end */
#include "campaign/workloads/backups.h"

#include <inttypes.h>
#include <stdlib.h>

#include "backup/round.h"
#include "base/err.h"
#include "campaign/checks/archive.h"
#include "campaign/checks/check_state.h"
#include "snapshot/snapshot.h"

#define MS 1000000LL
#define SALT 0xBAC0
#define PAUSE_NS (200 * MS) /* at most */
#define LATE_NS (100 * MS)
#define PATIENCE_NS (3000 * MS)
#define TRIES_MAX 5u /* for a page of the listing */

typedef enum phase { RESTS, TAKES, COMPARES, LISTS } phase;

/* One snapshot. */
typedef struct turn {
    phase phase;
    dkv_buf handle;
    int64_t taken_ns;
    dkv_backup_round *round;
    uint16_t n_nodes;
    uint64_t waves_left, answer_bytes;
    bool may_vary; /* see dkv_page. Then the round and the listing may both be right, and differ */
    /* The listing: */
    uint32_t databases; /* that are left */
    dkv_key_hash next;
    unsigned tries;
    uint64_t n_listed;
} turn;

struct dkv_backups {
    dkv_world *world;
    dkv_rand rand;
    dkv_backup_ledger ledger;
    dkv_archive archive;
    turn turn;
    uint32_t first_id; /* of the latest calls; each adds the number of its node */
    unsigned awaited;
    int64_t asked_ns, next_ns;
    uint64_t n_checked;
    bool owes_moment;
    const char *fault; /* NULL: none */
    int64_t fault_ns;
    int err;
};

static uint64_t below(dkv_backups *b, uint64_t bound) {
    return dkv_rand_below(&b->rand, bound);
}

static uint16_t count_nodes(const dkv_backups *b) {
    return dkv_world_machines(b->world)->n_numbers;
}

static void note_fault(dkv_backups *b, const char *fault) {
    if (b->fault) return;
    b->fault = fault;
    b->fault_ns = b->turn.taken_ns;
}

/* ---- calls ---- */

static void note_listed(dkv_backups *b, const dkv_page *page) {
    turn *t = &b->turn;
    for (size_t i = 0; i < page->n && !t->may_vary; i++) {
        note_fault(b, dkv_archive_compare(&b->archive, &page->records[i], page->dumps[i]));
    }
    t->n_listed += page->n;
    t->tries = 0;
    t->next = page->next;
    if (page->is_last) t->databases &= t->databases - 1;
}

static void answered(void *user, uint32_t id, const dkv_reply *reply) {
    dkv_backups *b = user;
    turn *t = &b->turn;
    if (id < b->first_id) return;
    b->awaited--;
    if (reply->err == DKV_ERR_INVALID) note_fault(b, "has sent an invalid request");
    if (reply->err || b->err) return;
    dkv_slice bytes = reply->page->snapshot;
    t->may_vary |= reply->page->may_vary;
    if (t->phase == TAKES) {
        b->err = dkv_buf_append(&t->handle, bytes);
    } else if (t->phase == COMPARES) {
        b->err = dkv_backup_round_answer(t->round, (uint16_t)(id - b->first_id), bytes);
    } else if (t->phase == LISTS) {
        note_listed(b, reply->page);
    }
}

/* Answers to earlier calls no longer count. */
static void forget_calls(dkv_backups *b) {
    b->first_id += count_nodes(b);
    b->awaited = 0;
    b->asked_ns = dkv_world_now(b->world);
}

static void call(dkv_backups *b, uint16_t node, dkv_snapshot_request request) {
    request.handle = dkv_buf_slice(&b->turn.handle);
    request.is_admin = request.with_values = true;
    b->awaited++;
    if (!dkv_world_snapshot(b->world, node, b->first_id + node, &request, answered, b))
        b->awaited--;
}

static bool waits(const dkv_backups *b) {
    int64_t waited_ns = dkv_world_now(b->world) - b->asked_ns;
    if (!b->awaited || waited_ns >= PATIENCE_NS) return false;
    return b->turn.phase != COMPARES || waited_ns < LATE_NS ||
           !dkv_backup_round_may_go_on(b->turn.round);
}

/* ---- phases ---- */

static void clear_turn(turn *t) {
    dkv_backup_round_del(t->round);
    dkv_buf_free(&t->handle);
    *t = (turn){0};
}

static void end(dkv_backups *b) {
    b->turn.phase = RESTS;
    for (uint16_t node = 0; b->turn.handle.len && node < count_nodes(b); node++) {
        call(b, node, (dkv_snapshot_request){.action = DKV_SNAPSHOT_END});
    }
    clear_turn(&b->turn);
    b->next_ns = dkv_world_now(b->world) + (int64_t)below(b, PAUSE_NS);
    if (b->err || below(b, 4)) return;
    dkv_backup_ledger_free(&b->ledger);
    b->err = dkv_backup_ledger_apply(&b->ledger, dkv_buf_slice(&b->archive.entries),
                                     dkv_buf_slice(&b->archive.page_ids));
}

static void take(dkv_backups *b) {
    b->turn.phase = TAKES;
    call(b, (uint16_t)below(b, count_nodes(b)),
         (dkv_snapshot_request){.action = DKV_SNAPSHOT_TAKE});
}

static int emit(void *user, const dkv_backup_batch *batch) {
    dkv_backups *b = user;
    note_fault(b, dkv_archive_add(&b->archive, batch));
    return b->archive.err;
}

static void begin_round(dkv_backups *b) {
    turn *t = &b->turn;
    t->phase = COMPARES;
    t->taken_ns = dkv_world_now(b->world);
    t->n_nodes = count_nodes(b);
    t->waves_left = below(b, 4) ? UINT64_MAX : below(b, 12);
    t->answer_bytes = b->owes_moment || below(b, 4) ? 0 : below(b, 2000);
    t->databases = dkv_le32(t->handle.data + DKV_HANDLE_DATABASES) & ((1u << DKV_DATABASES) - 1);
    t->round = dkv_backup_round_new(&(dkv_backup_options){
        &b->ledger, t->n_nodes, .few = (uint32_t)below(b, 5), .emit = emit, .user = b});
    if (!t->round) b->err = DKV_ERR_NO_MEMORY;
}

static void next_wave(dkv_backups *b) {
    turn *t = &b->turn;
    int action = dkv_backup_round_next(t->round);
    if (action == DKV_ERR_PROTOCOL) note_fault(b, "has got answers that do not fit together");
    if (!action) {
        t->phase = LISTS;
        return;
    }
    if (action < 0 || !t->waves_left--) {
        end(b);
        return;
    }
    dkv_snapshot_request request = {(dkv_snapshot_action)action, .from.token = t->answer_bytes};
    for (uint16_t node = 0; node < t->n_nodes; node++) {
        if (dkv_backup_round_question(t->round, node, &request.key)) call(b, node, request);
    }
}

static void list(dkv_backups *b) {
    turn *t = &b->turn;
    if (t->may_vary || t->tries == TRIES_MAX) {
        end(b);
    } else if (t->databases) {
        const dkv_ring *ring = dkv_world_ring(b->world);
        call(b, dkv_ring_replicas(ring, t->next.token)[t->tries++ % dkv_ring_replication(ring)],
             (dkv_snapshot_request){.action = DKV_SNAPSHOT_LIST,
                                    .database = (uint8_t)__builtin_ctz(t->databases),
                                    .from = t->next});
    } else {
        uint64_t time_ms = dkv_le64(t->handle.data + DKV_HANDLE_TIME);
        note_fault(b, dkv_archive_restore(&b->archive, &b->ledger, time_ms, t->n_listed));
        b->n_checked++;
        b->owes_moment = false;
        end(b);
    }
}

int dkv_backups_step(dkv_backups *b, bool begins) {
    if (!b) return DKV_OK;
    if (!b->err && !waits(b)) {
        forget_calls(b);
        if (b->turn.phase == TAKES) {
            (b->turn.handle.len ? begin_round : end)(b);
        } else if (b->turn.phase != RESTS) {
            (b->turn.phase == COMPARES ? next_wave : list)(b);
        } else if ((begins || b->owes_moment) && dkv_world_now(b->world) >= b->next_ns) {
            take(b);
        }
    }
    return b->err ? b->err : b->archive.err;
}

/* ---- the whole ---- */

void dkv_backups_demand_moment(dkv_backups *b) {
    if (!b) return;
    forget_calls(b);
    end(b);
    b->owes_moment = true;
    DKV_EACH_MEMBER(m, dkv_world_map(b->world)) {
        const dkv_node *node = dkv_world_node(b->world, m);
        b->owes_moment &= !node || dkv_has(dkv_node_feature_level(node), DKV_FEATURE_BACKUPS);
    }
}

bool dkv_backups_owe_moment(const dkv_backups *b) {
    return b && b->owes_moment;
}

bool dkv_backups_check(const dkv_backups *b, dkv_violation *out) {
    return !b || !b->fault ||
           dkv_check_fail(out, DKV_RULE_WRONG_BACKUP, NONE, NONE, "the round of %" PRId64 " ms %s",
                          (int64_t)(b->fault_ns / MS), b->fault);
}

uint64_t dkv_backups_checked(const dkv_backups *b) {
    return b ? b->n_checked : 0;
}

dkv_backups *dkv_backups_new(dkv_world *world, uint64_t seed) {
    dkv_backups *b = malloc(sizeof *b);
    if (b) *b = (dkv_backups){world, {seed ^ SALT}, .first_id = DKV_SIM_BACKUP_ID};
    return b;
}

void dkv_backups_del(dkv_backups *b) {
    if (!b) return;
    clear_turn(&b->turn);
    dkv_backup_ledger_free(&b->ledger);
    dkv_archive_free(&b->archive);
    free(b);
}
