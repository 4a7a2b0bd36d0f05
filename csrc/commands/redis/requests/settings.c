/* A session's requests for the cluster's keys (model/settings.h). */
#include "redis/answers/internal.h"
#include "redis/requests/internal.h"

typedef dkv_redis_session session;

void dkv_redis_query_cluster(session *s, uint64_t id, dkv_args args) {
    dkv_buf list = {0};
    dkv_redis_check(s, dkv_commands_add(&list, args));
    dkv_request request = {.op = DKV_OP_QUERY,
                           .database = DKV_DATABASE_RESERVED,
                           .key = args.at[1],
                           .commands = dkv_buf_slice(&list)};
    dkv_redis_submit(s, id, &request);
    dkv_buf_free(&list);
}

bool dkv_redis_ask_cluster(session *s, dkv_args args) {
    if (s->subscriber.has_answers) return true;
    if (s->subscriber.is_asking) return false;
    s->subscriber.is_asking = true;
    dkv_redis_query_cluster(s, DKV_REDIS_ASKS, args);
    return !s->subscriber.is_asking;
}

bool dkv_redis_change_cluster(session *s, dkv_args args) {
    if (dkv_redis_has_due(s)) return false;
    dkv_redis_batch *batch = dkv_redis_batch_new(s, args.at[1]);
    if (!batch) return true;
    dkv_redis_command command = {.args = args, .row = dkv_command_find(args.at[0])};
    batch->database = DKV_DATABASE_RESERVED;
    dkv_redis_batch_add(s, batch, &command);
    dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, 1);
    return true;
}

bool dkv_redis_read_settings(session *s, dkv_cluster_settings *settings) {
    dkv_slice words[] = {dkv_slice_of("hgetall"), dkv_slice_of(DKV_SETTINGS_KEY)};
    if (!dkv_redis_ask_cluster(s, (dkv_args){words, 2})) return false;
    dkv_slice left = dkv_buf_slice(&s->subscriber.answers);
    *settings = (dkv_cluster_settings){0};
    for (uint32_t n = left.len ? dkv_answers_next(&left).n / 2 : 0; n; n--) {
        dkv_slice field = dkv_answers_next(&left).bytes;
        dkv_settings_set(settings, field, dkv_answers_next(&left).bytes);
    }
    return true;
}
