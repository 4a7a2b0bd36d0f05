/* Clients of typed.h that speak the Redis protocol (connection.h). Each keeps its connection when
 * it turns to another node. The history has only what the client has sent and received. */
#include <stdlib.h>

#include "base/err.h"
#include "campaign/workloads/scripts.h"
#include "campaign/workloads/typed_state.h"
#include "redis/redis.h"

#define SHARED_BYTES 66000u /* a session repeats a shorter source (redis/exec/survey.c) */

static int send_entries(const typed_client *c) {
    dkv_buf list = {0}, room = {0};
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < c->n; i++) err = dkv_typed_encode(c->key, c->first + i, &list);
    for (dkv_slice left = dkv_buf_slice(&list); !err && left.len;) {
        dkv_args args;
        err = dkv_commands_next(&left, &room, &args);
        if (!err) dkv_connection_send_args(c->connection, args);
    }
    dkv_buf_free(&list);
    dkv_buf_free(&room);
    return err;
}

/* Loads the entry's scripts, padded with spaces, and calls them in a MULTI. */
static int send_long_scripts(const typed_client *c) {
    const dkv_typed_op *op = &c->first->op;
    char names[DKV_TYPED_COMMANDS_MAX][DKV_REDIS_SCRIPT_NAME_LEN + 1];
    char *source = malloc(SHARED_BYTES);
    if (!source) return DKV_ERR_NO_MEMORY;
    for (unsigned i = 0; i < op->n; i++) {
        const char *script =
            op->commands[i].verb == DKV_DO_SCRIPT ? DKV_TYPED_SCRIPT : DKV_READ_SCRIPT;
        size_t len = dkv_scripts_vary(script, op->commands[i].variant, source).len;
        memset(source + len, ' ', SHARED_BYTES - len);
        dkv_connection_load(c->connection, (dkv_slice){(uint8_t *)source, SHARED_BYTES}, names[i]);
    }
    free(source);
    DKV_SEND(c->connection, "MULTI");
    for (unsigned i = 0; i < op->n; i++) {
        const char *call = op->commands[i].verb == DKV_DO_SCRIPT ? "EVALSHA" : "EVALSHA_RO";
        char item[] = {op->commands[i].item, 0};
        DKV_SEND(c->connection, call, names[i], "1", c->key->name, item);
    }
    DKV_SEND(c->connection, "EXEC");
    return dkv_entry_node_step(c->node);
}

int dkv_typed_session_send(const typed_client *c) {
    const dkv_typed_op *op = &c->first->op;
    bool is_atomic = op->n > 1 || op->is_watched;
    if (!op->is_watched) DKV_SEND(c->connection, "UNWATCH");
    if (c->first->shares_sources) return send_long_scripts(c);
    if (!op->n) DKV_SEND(c->connection, "WATCH", c->key->name);
    if (is_atomic) DKV_SEND(c->connection, "MULTI");
    int err = send_entries(c);
    if (is_atomic) DKV_SEND(c->connection, "EXEC");
    return err ? err : dkv_entry_node_step(c->node);
}

bool dkv_typed_session_receive(const typed_client *c, int64_t now_ns, int *err) {
    dkv_slice list;
    *err = dkv_entry_node_step(c->node);
    if (!dkv_connection_answers(c->connection)) return false;
    /* The answers before those of the entries say nothing about the key. */
    while (dkv_connection_answers(c->connection) > c->n) dkv_connection_take(c->connection, &list);
    for (typed_entry *e = c->first; e < c->first + c->n; e++) {
        e->fate = dkv_connection_take(c->connection, &list);
        e->upto_ns = now_ns;
        while (e->op.n && list.len) dkv_typed_note(e->op.answers, dkv_answers_next(&list));
    }
    return true;
}
