/* Three commands for dkv's Python client, which sends pipelines and large requests to this port
 * (dkv/_client/port.py). They carry what its own protocol has and Redis's lacks.
 *
 *     DKV.LEVELS read write awaits_all [halts]
 *
 * The numbers of two dkv_level, and 0 or 1. They replace the port's policy for this connection.
 * From then on, a failed request is answered with "DKV code outcome reason detail", and an empty
 * attribute precedes a list of pairs (answers/answers.c).
 *
 * If `halts` is 1, a command that fails without effect because the nodes are too slow ends the work
 * of the connection: all commands that have not begun are refused too, with the reason HALTED. So
 * the client can send the refused part of a pipeline again, and nothing has overtaken it.
 *
 *     DKV.EXEC is_strict id ttl_ms [conditions ...]
 *
 * Like EXEC, but the queued commands always run as one heavy transaction, with these fields of
 * model/transaction.h. The list of conditions may be cut into several arguments. If the id has a
 * receipt, the answer is a map from "repeated" to the answers in it.
 *
 *     DKV.MAP epoch members
 *
 * Describes the client's cluster map. NOREPLICAS if the client must not use this node
 * (ring/map_mark.h). */
#include "model/transaction.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "ring/map_mark.h"

#define COMMANDS_MAX (4 * DKV_COMMANDS_MAX) /* the session plans them in one piece */

typedef dkv_redis_session session;

static bool read_number(dkv_slice text, int64_t least, int64_t most, int64_t *out) {
    return dkv_slice_is_number(text, out) && *out >= least && *out <= most;
}

bool dkv_redis_set_levels(session *s, dkv_args args) {
    int64_t read, write, awaits_all, halts = 0;
    if (s->queue.is_open) return dkv_redis_fail(s, "ERR DKV.LEVELS inside MULTI is not allowed");
    if (args.n > 5) return dkv_redis_fail(s, "ERR syntax error");
    if (!read_number(args.at[1], DKV_LEVEL_ONE, DKV_LEVEL_ALL, &read) ||
        !read_number(args.at[2], DKV_LEVEL_QUORUM, DKV_LEVEL_ALL, &write) ||
        !read_number(args.at[3], 0, 1, &awaits_all) ||
        (args.n > 4 && !read_number(args.at[4], 0, 1, &halts)))
        return dkv_redis_fail(s, DKV_REDIS_NO_INTEGER);
    if (dkv_redis_has_due(s)) return false;
    s->levels =
        (dkv_redis_levels){(dkv_level)read, (dkv_level)write, awaits_all != 0, .halts = halts != 0};
    s->sender = 0;
    return dkv_redis_say_ok(s);
}

bool dkv_redis_check_map(session *s, dkv_args args) {
    int64_t epoch, n_members;
    if (!read_number(args.at[1], 0, INT64_MAX, &epoch) ||
        !read_number(args.at[2], 0, INT64_MAX, &n_members))
        return dkv_redis_fail(s, DKV_REDIS_NO_INTEGER);
    const dkv_cluster_map *map = dkv_redis_now_of(s).map;
    if (map && dkv_map_lacks_members(map, (dkv_map_mark){(uint64_t)epoch, (uint64_t)n_members}))
        return dkv_redis_fail(s, "NOREPLICAS this node has an earlier map that lacks members");
    return dkv_redis_say_ok(s);
}

/* Returns why the transaction cannot run, or NULL. */
static const char *read_terms(session *s, dkv_args args, dkv_redis_terms *terms) {
    int64_t is_strict, ttl_ms;
    if (args.n < 4 || !read_number(args.at[1], 0, 1, &is_strict) ||
        args.at[2].len > DKV_TRANSACTION_ID_MAX ||
        !read_number(args.at[3], 0, (int64_t)DKV_TTL_MAX_MS, &ttl_ms))
        return "DKV.EXEC needs 0 or 1, an id of up to 256 bytes, and its time to live";
    if (!dkv_redis_has_heavy(s))
        return "a large request needs feature level 4: run `dkv upgrade finish`";
    if (s->queue.n > COMMANDS_MAX) return "a request has at most 262,144 commands";
    *terms = (dkv_redis_terms){
        .are_given = true, .is_strict = is_strict != 0, .ttl_ms = (uint64_t)ttl_ms};
    dkv_redis_check(s, dkv_buf_append(&terms->id, args.at[2]));
    for (size_t i = 4; i < args.n; i++)
        dkv_redis_check(s, dkv_buf_append(&terms->conditions, args.at[i]));
    int n = dkv_conditions_check(dkv_buf_slice(&terms->conditions));
    return n < 0 || n > (int)COMMANDS_MAX ? "the conditions are malformed, or too many" : NULL;
}

bool dkv_redis_execute_large(session *s, dkv_args args) {
    dkv_redis_terms terms = {0};
    const char *why = read_terms(s, args, &terms);
    if (why) {
        dkv_redis_multi_end(s);
        dkv_redis_fail(s, "ERR %s; nothing was changed", why);
    } else {
        dkv_redis_execute(s, args);
    }
    if (s->exec) {
        s->exec->terms = terms;
        s->exec->way = DKV_REDIS_TRANSACTION;
    } else {
        dkv_redis_terms_free(&terms);
    }
    return true;
}
