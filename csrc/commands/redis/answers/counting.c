/* Times the commands of a session that the host does not see as one request. See
 * stats/stats.h. */
#include <stdlib.h>

#include "redis/answers/internal.h"

typedef dkv_redis_session session;

static dkv_stats_run run_of(session *s, uint16_t command) {
    return (dkv_stats_run){.began_ns = s->redis->stats->options.read_clock_ns(),
                           .caller = s->caller,
                           .from = &s->client,
                           .n_commands = 1,
                           .command = command};
}

void dkv_redis_time_many(session *s, uint16_t command, dkv_slice key) {
    s->client.run = malloc(sizeof *s->client.run); /* without memory, its parts are timed */
    if (!s->client.run) return;
    *s->client.run = run_of(s, command);
    dkv_stats_set_key(s->client.run, s->database, key);
}

void dkv_redis_end_timing(session *s) {
    dkv_stats *stats = s->redis->stats;
    if (!s->client.run) return;
    dkv_stats_end(stats, s->client.run, stats->options.read_clock_ns());
    free(s->client.run);
    s->client.run = NULL;
}

void dkv_redis_run_timed(session *s, const dkv_command *row, const dkv_context *context,
                         dkv_args args, dkv_answers *answer) {
    dkv_stats *stats = s->redis->stats;
    dkv_value none = {0};
    dkv_stats_run run = stats ? run_of(s, dkv_stats_number_of(row)) : (dkv_stats_run){0};
    dkv_value_run(context, args, &none, answer);
    if (!stats || context->lack->kind) return;
    run.has_failed = answer->encoded.len && answer->encoded.data[0] == DKV_ANSWER_ERROR;
    dkv_stats_set_script(stats, &run, args.at[1]);
    dkv_stats_end(stats, &run, stats->options.read_clock_ns());
}
