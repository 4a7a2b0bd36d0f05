/* Campaigns with heavy requests also have a long string, and a hash and a list with long items
 * (value/long.h). With tiny pages, a few thousand bytes are long. The first bytes of a value
 * determine its length and all others, so a read that lacks or mixes pieces is noticed. */
#include <stdlib.h>

#include "base/err.h"
#include "campaign/campaign_state.h"

#define FIRST_CLIENT 7000000u /* the other clients of a campaign have lower numbers */
#define SALT 0x10A6
#define OPS 30u /* about so many in a campaign */
#define STRING DKV_TYPED_PREFIX "-long-string"
#define HASH DKV_TYPED_PREFIX "-long-hash"
#define LIST DKV_TYPED_PREFIX "-long-list"

typedef const char *words[5]; /* "?" is a new value, and "#" one of four names */

static const words reads[] = {{"GET", STRING}, {"HVALS", HASH}, {"LRANGE", LIST, "0", "-1"}};
static const words writes[][2] = {
    {{"SET", STRING, "?"}},
    {{"SET", STRING, "?", "GET"}, {"HSET", HASH, "#", "?"}},
    {{"HSET", HASH, "#", "?"}},
    {{"HSET", HASH, "#", "?"}, {"HDEL", HASH, "#"}},
    {{"RPUSH", LIST, "?", "?"}, {"LTRIM", LIST, "-4", "-1"}},
    {{"LMOVE", LIST, LIST, "LEFT", "RIGHT"}},
};

static uint64_t dice(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->longs.rand, bound);
}

void dkv_longs_init(campaign *c, const dkv_world_options *options) {
    c->longs = (longs){.is_on = options->has_heavy && c->large.is_on,
                       .rand = {c->seed ^ SALT},
                       .short_bytes = 1024 * (size_t)options->leaf_bytes};
    for (unsigned i = 0; i < LONG_CLIENTS; i++) c->longs.ops[i] = NO_OP;
}

/* ---- values ---- */

static size_t len_of(const campaign *c, uint64_t seed) {
    return seed % 4 ? c->longs.short_bytes - 20 + seed % 1000 : 8 + seed % 16;
}

static uint8_t byte_of(uint64_t seed, size_t at) {
    return (uint8_t)(at < 8 ? seed >> 8 * at : (seed | 1) * at >> 56);
}

static bool is_whole(const campaign *c, dkv_slice value) {
    uint64_t seed = value.len < 8 ? 0 : dkv_le64(value.data);
    for (size_t i = 0; i < value.len; i++) {
        if (value.data[i] != byte_of(seed, i)) return false;
    }
    return value.len == len_of(c, seed);
}

/* ---- requests ---- */

static int add(campaign *c, dkv_buf *list, const words command) {
    dkv_slice at[5];
    size_t most = c->longs.short_bytes + 1000, n = 0;
    uint8_t *room = malloc(5 * most);
    for (; room && n < 5 && command[n]; n++) {
        at[n] = dkv_slice_of(command[n]);
        if (command[n][0] == '#') at[n] = (dkv_slice){(const uint8_t *)"abcd" + dice(c, 4), 1};
        if (command[n][0] != '?') continue;
        uint64_t seed = dkv_rand_next(&c->longs.rand);
        at[n] = (dkv_slice){room + n * most, len_of(c, seed)};
        for (size_t i = 0; i < at[n].len; i++) room[n * most + i] = byte_of(seed, i);
    }
    int err = !room ? DKV_ERR_NO_MEMORY : n ? dkv_commands_add(list, (dkv_args){at, n}) : DKV_OK;
    free(room);
    return err;
}

static dkv_request heavy(const campaign *c, const char *key, const dkv_buf *list, uint32_t ms) {
    return (dkv_request){.op = DKV_OP_TRANSACTION,
                         .peer.weight = DKV_WEIGHT_HEAVY,
                         .timeout_ms = ms,
                         .local.wait_ms = ms,
                         .database = c->database,
                         .key = dkv_slice_of(key),
                         .commands = dkv_buf_slice(list)};
}

static int submit(campaign *c, unsigned number) {
    uint64_t what = dice(c, 10);
    const words *first = what < 6 ? writes[what] : &reads[what % 3];
    dkv_buf list = {0};
    int err = add(c, &list, *first);
    if (!err && what < 6) err = add(c, &list, first[1]);
    dkv_request request = heavy(c, (*first)[1], &list, 2000 + (uint32_t)dice(c, 4000));
    if (what == 9) {
        request = (dkv_request){.op = DKV_OP_GET,
                                .database = c->database,
                                .key = dkv_slice_of(STRING),
                                .any_type = true,
                                .any_size = true};
    }
    int via = (int)dice(c, c->chaos.n_nodes);
    if (!err)
        err =
            dkv_world_submit(c->world, FIRST_CLIENT + number, via, &request, &c->longs.ops[number]);
    dkv_buf_free(&list);
    return err;
}

static bool check_value(const campaign *c, uint64_t number, dkv_slice value, dkv_violation *out) {
    return is_whole(c, value) || dkv_check_fail(out, DKV_RULE_TORN_TREE, number, NO_OP,
                                                "nobody has written these %zu bytes", value.len);
}

static bool check_answer(const campaign *c, uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(c->world, number);
    if (op->result.err) return true;
    if (op->request.op == DKV_OP_GET) return check_value(c, number, op->result.value, out);
    for (dkv_slice list = op->result.value; list.len;) {
        dkv_answer answer = dkv_answers_next(&list);
        if (answer.kind == DKV_ANSWER_BYTES && !check_value(c, number, answer.bytes, out))
            return false;
        if (answer.kind == DKV_ANSWER_ERROR) {
            return dkv_check_fail(out, DKV_RULE_TORN_TREE, number, NO_OP, "the answer is \"%.*s\"",
                                  (int)answer.bytes.len, (const char *)answer.bytes.data);
        }
    }
    return true;
}

bool dkv_longs_step(campaign *c, bool begins, int *err, dkv_violation *out) {
    longs *l = &c->longs;
    int64_t now = dkv_world_now(c->world);
    for (unsigned i = 0; l->is_on && !*err && i < LONG_CLIENTS; i++) {
        if (l->ops[i] != NO_OP) {
            if (dkv_world_op(c->world, l->ops[i])->answered_ns < 0) continue;
            if (!check_answer(c, l->ops[i], out)) return false;
            l->ops[i] = NO_OP;
            l->next_ns[i] =
                now + (int64_t)dice(c, (uint64_t)(2 * c->length_ns * LONG_CLIENTS / OPS));
        }
        if (begins && now >= l->next_ns[i]) *err = submit(c, i);
    }
    return !*err;
}

bool dkv_longs_end(campaign *c, int *err, dkv_violation *out) {
    bool good = true;
    for (unsigned i = 0; c->longs.is_on && good && i < 3; i++) {
        dkv_buf list = {0};
        uint16_t via = 0;
        while (!dkv_world_is_member(c->world, via) || !dkv_world_node(c->world, via)) via++;
        *err = add(c, &list, reads[i]);
        dkv_request request = heavy(c, reads[i][1], &list, 30000);
        good = !*err && dkv_large_must_read(c, via, &request, check_answer, err, out);
        dkv_buf_free(&list);
    }
    return good;
}
