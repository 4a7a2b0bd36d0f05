/* The requests that the node has not answered, from all front ends.
 *
 * A front end turns what a client sends into a request, and the node's reply into an answer:
 * sessions.c, replies.c (unary calls) and csrc/shell/plain (the Redis protocol). */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "host/counting.h"
#include "host/internal.h"
#include "model/ticket.h"
#include "replica/replica.h"
#include "value/request.h"
#include "value/transaction.h"
#include "wire/spelled.h"

/* ---- the table ---- */

#define RUNNING_FIRST 256u

static bool grow(dkv_host *host) {
    size_t n = host->n_running ? 2 * host->n_running : RUNNING_FIRST;
    if (n > 2 * (size_t)DKV_REQUESTS_MAX) return false; /* the node limits its waits */
    dkv_running *running = realloc(host->running, n * sizeof *running);
    if (!running) return false;
    for (size_t i = host->n_running; i < n; i++) running[i] = (dkv_running){.id = i + 1};
    host->running = running;
    host->n_running = n;
    return true;
}

/* Returns the request's handle, or 0 if there is no room. */
static uint64_t add(dkv_host *host, const dkv_running *request) {
    bool counts = request->op != DKV_OP_WAIT;
    size_t most = request->front_end->is_paced ? DKV_REQUESTS_MAX : host->requests_max;
    if (counts && host->n_requests >= most) return 0;
    if (host->free_running == host->n_running && !grow(host)) return 0;
    host->n_requests += counts;
    size_t at = host->free_running;
    host->free_running = (size_t)host->running[at].id;
    host->running[at] = *request;
    host->request_bytes += request->len_bytes;
    return at + 1;
}

static dkv_running take(dkv_host *host, uint64_t handle) {
    size_t at = (size_t)handle - 1;
    dkv_running request = host->running[at];
    host->running[at] = (dkv_running){.id = host->free_running};
    host->free_running = at;
    host->n_requests -= request.op != DKV_OP_WAIT;
    host->request_bytes -= request.len_bytes;
    return request;
}

/* ---- answers ---- */

static void reply_spelled_out(dkv_host *host, const dkv_running *request, dkv_reply reply) {
    reply.is_spelled_out = true;
    if (!dkv_wire_can_spell(reply.answers)) {
        reply = (dkv_reply){.err = DKV_ERR_INVALID,
                            .outcome = reply.outcome,
                            .detail = dkv_slice_of("the commands have run, but their answers have "
                                                   "too many items for one message")};
    }
    request->front_end->reply(host, request, &reply);
}

/* The rights of a wait were checked when it began, which may be a minute ago. */
static void reply_to_wait(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    if (reply->err) dkv_trouble_answered(host, reply);
    if (reply->has_changed && request->began_ns < host->users_ns) {
        dkv_host_refuse(host, request, DKV_ERR_UNAVAILABLE,
                        "the users have changed while the request waited: send it again");
    } else {
        request->front_end->reply(host, request, reply);
    }
}

/* A listing, a snapshot or a change of the cluster goes on at another node by itself. But all nodes
 * have the same feature level, and the same open snapshots. */
static bool may_be_refusal(const dkv_running *request, const dkv_reply *reply) {
    return request->op || reply->reason == DKV_REASON_FEATURE_LEVEL ||
           (request->takes_snapshot && reply->err == DKV_ERR_BUSY);
}

void dkv_host_reply(void *user, uint64_t handle, const dkv_reply *reply) {
    dkv_host *host = user;
    if (host->failure) return;
    dkv_running request = take(host, handle);
    if (request.op == DKV_OP_WAIT) { /* its duration says nothing about the node */
        reply_to_wait(host, &request, reply);
        return;
    }
    request.began_ns += reply->parked_us * INT64_C(1000); /* nor does a wait for an item */
    if (request.run) request.run->began_ns += reply->parked_us * INT64_C(1000);
    if (request.began_ns > host->now_ns) request.began_ns = host->now_ns;
    if (!request.is_uncounted) dkv_activity_answered(host, &request, reply->err);
    dkv_advised advised;
    if (reply->err && may_be_refusal(&request, reply)) {
        reply = dkv_trouble_add_cure(host, reply, &advised);
        dkv_trouble_answered(host, reply);
    }
    if (!request.is_uncounted) dkv_counting_answered(host, handle, &request, reply);
    if (request.is_spelled_out && !reply->err) {
        reply_spelled_out(host, &request, *reply);
    } else {
        request.front_end->reply(host, &request, reply);
    }
}

void dkv_host_note_waiting(void *user, uint64_t handle) {
    const dkv_host *host = user;
    const dkv_running *request = &host->running[handle - 1];
    if (request->front_end->note_waiting) request->front_end->note_waiting(request);
}

bool dkv_host_is_awaited(void *user, uint64_t handle) {
    const dkv_host *host = user;
    const dkv_running *request = &host->running[handle - 1];
    return !request->front_end->is_awaited || request->front_end->is_awaited(request);
}

static void refuse_with(dkv_host *host, const dkv_running *request, dkv_reply reply) {
    if (dkv_op_writes(request->op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    dkv_trouble_answered(host, &reply);
    request->front_end->reply(host, request, &reply);
}

void dkv_host_refuse(dkv_host *host, const dkv_running *request, int err, const char *detail) {
    refuse_with(host, request, (dkv_reply){.err = err, .detail = dkv_slice_of(detail)});
}

void dkv_host_drop_requests(dkv_host *host) {
    for (size_t i = 0; i < host->n_running; i++) {
        dkv_running request = host->running[i];
        if (!request.front_end) continue;
        free(request.run);
        dkv_reply reply = {.err = DKV_ERR_UNAVAILABLE,
                           .detail = dkv_slice_of("the node has stopped")};
        if (dkv_op_writes(request.op)) reply.outcome = DKV_OUTCOME_UNKNOWN;
        request.front_end->reply(host, &request, &reply);
    }
    free(host->running);
    host->running = NULL;
    host->n_running = 0;
    host->free_running = 0;
}

/* ---- new requests ---- */

/* For backups, and for receipts, which have answers from all databases. The node refuses other keys
 * of the reserved database. */
static bool may_use_all_keys(dkv_host *host, const dkv_caller *caller, dkv_action action,
                             char *why) {
    if (action != DKV_ACTION_BACK_UP) {
        action = action == DKV_ACTION_LIST_KEYS ? DKV_ACTION_EXPORT_RECEIPTS
                                                : DKV_ACTION_IMPORT_RECEIPTS;
    }
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        if (!dkv_host_may(host, caller, action, database, (dkv_slice){0}, why)) return false;
    }
    return true;
}

/* Adds a request and returns its handle; 0 if the request was refused. `start`: see dkv_host_may.
 */
static uint64_t admit(dkv_host *host, const dkv_running *request, const dkv_caller *caller,
                      dkv_action action, uint8_t database, dkv_slice start) {
    char why[DKV_DETAIL_MAX];
    if (database == DKV_DATABASE_RESERVED || action == DKV_ACTION_BACK_UP
            ? !may_use_all_keys(host, caller, action, why)
            : !dkv_host_may(host, caller, action, database, start, why)) {
        dkv_host_refuse(host, request, DKV_ERR_PERMISSION, why);
        return 0;
    }
    if (host->stopping) {
        refuse_with(host, request,
                    (dkv_reply){.err = DKV_ERR_UNAVAILABLE,
                                .detail = dkv_slice_of("the node is stopping"),
                                .restarting = dkv_node_leave_phase(host->node) != DKV_LEAVE_STAYS});
        return 0;
    }
    bool is_full = !request->front_end->is_paced && request->len_bytes &&
                   host->request_bytes + request->len_bytes > host->request_bytes_max;
    uint64_t handle = is_full ? 0 : add(host, request);
    if (handle) return handle;
    snprintf(why, sizeof why,
             "too many requests in flight in this node: try again later, or raise limits.%s",
             is_full ? "request_memory" : "requests");
    dkv_host_refuse(host, request, DKV_ERR_BUSY, why);
    return 0;
}

/* The answer to a conditional write tells whether the key existed. */
static dkv_action action_of(const dkv_request *request) {
    if (dkv_op_has_commands(request->op)) {
        dkv_needs needs = dkv_commands_needs(request->commands);
        needs.reads |= request->watch.since != 0;
        return dkv_action_of(needs);
    }
    const dkv_op_facts *facts = dkv_op_facts_of(request->op);
    if (!facts->writes) return DKV_ACTION_READ;
    bool tells = facts->reads || request->condition || request->wants_previous;
    return tells ? DKV_ACTION_UPDATE : DKV_ACTION_WRITE;
}

/* A long list counts at its connection, like a long publication. */
static size_t attached_bytes(const dkv_request *request) {
    return request->local.publications.len < DKV_VALUE_MAX ? request->local.publications.len
                                                           : DKV_VALUE_MAX;
}

typedef struct key_check {
    dkv_host *host;
    const dkv_caller *caller;
    char why[DKV_DETAIL_MAX];
    bool has_script; /* which may read all keys of its transaction */
} key_check;

static int check_key(void *user, const dkv_named_key *key) {
    key_check *check = user;
    dkv_needs needs = {.reads = key->reads || check->has_script,
                       .writes = key->writes,
                       .is_script = key->is_script};
    bool may = dkv_host_may(check->host, check->caller, dkv_action_of(needs), key->database,
                            key->key, check->why);
    return may ? DKV_OK : DKV_ERR_PERMISSION;
}

/* Checks the rights for the keys that a valid transaction names. The grant is for the others. */
static int check_rights(key_check *check, const dkv_request *request, dkv_buf *grant) {
    const dkv_user *user = check->caller->user;
    check->has_script = dkv_commands_needs(request->commands).is_script;
    dkv_action action = check->has_script ? DKV_ACTION_SCRIPT : DKV_ACTION_TRANSACTION;
    if (!dkv_host_may(check->host, check->caller, action, request->database, (dkv_slice){0},
                      check->why)) {
        return DKV_ERR_PERMISSION;
    }
    if (!user) return DKV_OK;
    int err = dkv_transaction_keys(request, check_key, check);
    return err ? err : dkv_grant_write(grant, user);
}

static void request_transaction(dkv_host *host, dkv_running *running, const dkv_caller *caller,
                                dkv_request request) {
    key_check check = {host, caller, .why = "the node is out of memory"};
    dkv_buf grant = {0};
    int err = dkv_request_check(&request, check.why);
    if (!err) err = check_rights(&check, &request, &grant);
    request.peer.grant = dkv_buf_slice(&grant);
    /* A heavy request counts in the node's pool. */
    running->len_bytes = request.peer.weight == DKV_WEIGHT_HEAVY ? 0 : dkv_request_bytes(&request);
    running->len_bytes += attached_bytes(&request);
    if (err) {
        refuse_with(host, running,
                    (dkv_reply){.err = err,
                                .detail = dkv_slice_of(check.why),
                                .is_too_large = dkv_request_is_too_large(&request)});
    }
    uint64_t handle =
        err ? 0 : admit(host, running, caller, DKV_ACTION_TRANSACTION, 0, request.key);
    if (handle && dkv_host_serves_grpc(host)) dkv_host_use_helper(host, DKV_HOST_QUIET_NS);
    if (handle) dkv_counting_step(host, handle, caller, &request);
    if (!handle) dkv_counting_refused(host, DKV_OP_TRANSACTION, &request);
    dkv_buf_free(&grant);
}

/* An admin may read the libraries for an export, even without the right to run scripts. */
static dkv_action action_on_cluster(const dkv_caller *caller, const dkv_request *request,
                                    bool writes) {
    if (dkv_is_settings_key(request->database, request->key)) {
        if (dkv_settings_is_backup_report(request->commands)) return DKV_ACTION_REPORT_BACKUP;
        return writes ? DKV_ACTION_CHANGE_SETTINGS : DKV_ACTION_READ_SETTINGS;
    }
    if (writes) return DKV_ACTION_CHANGE_LIBRARIES;
    dkv_slice list = request->commands;
    bool only_measures =
        dkv_commands_check(list) == 1 && dkv_slice_is_word(dkv_commands_skip(&list), "strlen");
    return only_measures || (caller->user && caller->user->is_admin) ? DKV_ACTION_READ_SETTINGS
                                                                     : DKV_ACTION_SCRIPT;
}

/* A budget deletes keys, so it needs the rights of FLUSHDB. The node refuses invalid commands. */
static bool may_set_budgets(dkv_host *host, const dkv_caller *caller, dkv_slice list, char *why) {
    dkv_cluster_settings asked = {0};
    dkv_buf room = {0};
    dkv_args args = {0};
    bool may = dkv_commands_check(list) != 1 || !dkv_commands_next(&list, &room, &args);
    if (!may) snprintf(why, DKV_DETAIL_MAX, "the node has no memory to check the rights");
    for (size_t i = 2; may && i + 1 < args.n; i += 2)
        dkv_settings_set(&asked, args.at[i], args.at[i + 1]);
    dkv_buf_free(&room);
    for (uint8_t i = 0; may && i < DKV_DATABASES; i++) {
        may = (!asked.budget_bytes[i] && !asked.policies[i]) ||
              dkv_host_may(host, caller, DKV_ACTION_DECLARE_CACHE, i, (dkv_slice){0}, why);
    }
    return may;
}

/* It counts for no command and no latency: sessions read these keys unasked, and a change waits. */
static void request_cluster_key(dkv_host *host, dkv_running *running, const dkv_caller *caller,
                                const dkv_request *request) {
    dkv_action action = action_on_cluster(caller, request, dkv_op_writes(running->op));
    char why[DKV_DETAIL_MAX];
    running->is_uncounted = true;
    if (action == DKV_ACTION_CHANGE_SETTINGS &&
        !may_set_budgets(host, caller, request->commands, why)) {
        dkv_host_refuse(host, running, DKV_ERR_PERMISSION, why);
        return;
    }
    uint64_t handle = admit(host, running, caller, action, 0, (dkv_slice){0});
    if (!handle) return;
    if (dkv_host_serves_grpc(host)) dkv_host_use_helper(host, DKV_HOST_QUIET_NS);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_REQUEST, .request = {handle, request}});
}

void dkv_host_request(dkv_host *host, dkv_running running, const dkv_caller *caller,
                      const dkv_request *request) {
    running.op =
        dkv_op_has_commands(request->op) ? dkv_commands_op(request->commands) : request->op;
    running.is_spelled_out = request->local.is_spelled_out;
    running.len_bytes = running.op == DKV_OP_WAIT ? 0 : request->key.len + request->value.len;
    running.len_bytes += attached_bytes(request);
    running.level = request->level;
    running.began_ns = host->now_ns;
    if (request->op == DKV_OP_TRANSACTION) {
        request_transaction(host, &running, caller, *request);
        return;
    }
    if (dkv_is_cluster_key(request->database, request->key)) {
        request_cluster_key(host, &running, caller, request);
        return;
    }
    running.is_uncounted |= dkv_request_only_borrows(request);
    uint64_t handle =
        admit(host, &running, caller, action_of(request), request->database, request->key);
    if (!handle) {
        dkv_counting_refused(host, running.op, request);
        return;
    }
    if (dkv_host_serves_grpc(host)) dkv_host_use_helper(host, DKV_HOST_QUIET_NS);
    if (running.is_uncounted) {
        dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_REQUEST, .request = {handle, request}});
    } else {
        dkv_counting_step(host, handle, caller, request);
    }
}

void dkv_host_list_keys(dkv_host *host, dkv_running running, const dkv_caller *caller,
                        const dkv_keys_request *request) {
    uint64_t handle =
        admit(host, &running, caller, DKV_ACTION_LIST_KEYS, request->database, request->prefix);
    if (!handle) return;
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_LIST, .list = {handle, request}});
}

void dkv_host_snapshot(dkv_host *host, dkv_running running, const dkv_caller *caller,
                       dkv_snapshot_request request) {
    dkv_action action = request.action == DKV_SNAPSHOT_GET    ? DKV_ACTION_READ
                        : request.action == DKV_SNAPSHOT_LIST ? DKV_ACTION_LIST_KEYS
                                                              : DKV_ACTION_SNAPSHOT;
    if (dkv_snapshot_is_for_backup(request.action)) action = DKV_ACTION_BACK_UP;
    running.takes_snapshot = request.action == DKV_SNAPSHOT_TAKE;
    uint64_t handle = admit(host, &running, caller, action, request.database, request.key);
    if (!handle) return;
    request.is_admin = dkv_host_is_operator(host, caller);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_SNAPSHOT, .snapshot = {handle, &request}});
}

void dkv_host_broadcast(dkv_host *host, dkv_running running, const dkv_caller *caller,
                        const dkv_publication *publication) {
    dkv_publication asked = publication ? *publication : (dkv_publication){0};
    /* A long one counts at its connection (plain/long.c). */
    running.len_bytes =
        asked.payload.len > DKV_VALUE_MAX ? 0 : asked.channel.len + asked.payload.len;
    dkv_action action = publication && !asked.kind ? DKV_ACTION_PUBLISH : DKV_ACTION_STATUS;
    uint64_t handle = admit(host, &running, caller, action, asked.database, asked.channel);
    if (!handle) return;
    dkv_host_step(host,
                  (dkv_event){.kind = DKV_EVENT_BROADCAST, .broadcast = {handle, publication}});
}

void dkv_host_declare_lost(dkv_host *host, dkv_running running, const dkv_caller *caller,
                           dkv_slice member, bool in_map) {
    uint64_t handle = admit(host, &running, caller, DKV_ACTION_DECLARE_LOST, 0, (dkv_slice){0});
    if (!handle) return;
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_DECLARE_LOST,
                                    .declare_lost = {handle, member, in_map}});
}

void dkv_host_change(dkv_host *host, dkv_running running, const dkv_caller *caller,
                     const dkv_cluster_map *map) {
    dkv_action action = map ? DKV_ACTION_CHANGE : DKV_ACTION_CANCEL_CHANGE;
    uint64_t handle = admit(host, &running, caller, action, 0, (dkv_slice){0});
    if (!handle) return;
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_CHANGE, .change = {handle, map}});
}

void dkv_host_upgrade(dkv_host *host, dkv_running running, const dkv_caller *caller, bool cancels) {
    dkv_action action = cancels ? DKV_ACTION_CANCEL_UPGRADE : DKV_ACTION_FINISH_UPGRADE;
    uint64_t handle = admit(host, &running, caller, action, 0, (dkv_slice){0});
    if (!handle) return;
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_UPGRADE, .upgrade = {handle, cancels}});
}
