/* What users may do, and the log of it. All front ends ask dkv_host_may.
 *
 * The node that receives a request checks the rights, and the other nodes trust it. A peer must
 * have the certificate of the node in its HELLO, and the sender of a cluster map must be a member
 * (links.c). A member that was removed can still say HELLO, so that it learns of that and stops. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#include "host/internal.h"

typedef enum right {
    READ = 1,  /* ... the keys */
    WRITE = 2, /* ... the keys */
    ADMIN = 4, /* these actions are logged */
    SCRIPTS = 8,
    LOGIN = 16, /* every user has it, but no former member */
    QUIET = 32, /* no right: the action comes too often to be logged */
} right;

static const struct {
    unsigned rights; /* all of them are needed; 0: every user may do this */
    const char *name;
} actions[] = {
    [DKV_ACTION_READ] = {READ, "read this key"},
    [DKV_ACTION_WRITE] = {WRITE, "write this key"},
    [DKV_ACTION_UPDATE] = {READ | WRITE, "read and write this key"},
    [DKV_ACTION_SCRIPT] = {SCRIPTS, "run scripts: that needs `scripts: true`"},
    [DKV_ACTION_SCRIPT_READ] = {SCRIPTS | READ, "run scripts that read this key"},
    [DKV_ACTION_SCRIPT_UPDATE] = {SCRIPTS | READ | WRITE,
                                  "run scripts that read and write this key"},
    [DKV_ACTION_TRANSACTION] = {LOGIN, "run transactions"},
    [DKV_ACTION_SUBSCRIBE] = {READ, "listen to these channels: name a prefix that it may read"},
    [DKV_ACTION_PUBLISH] = {WRITE, "publish to this channel: name one that it may write"},
    [DKV_ACTION_LIST_KEYS] = {READ, "list these keys: name a prefix that it may read"},
    [DKV_ACTION_SNAPSHOT] = {LOGIN, "take snapshots"},
    [DKV_ACTION_BACK_UP] = {READ | ADMIN | QUIET,
                            "back up the cluster: that needs an admin who may read all keys"},
    [DKV_ACTION_EXPORT_RECEIPTS] = {READ | ADMIN | QUIET,
                                    "export receipts: that needs an admin who may read all keys"},
    [DKV_ACTION_IMPORT_RECEIPTS] = {WRITE | ADMIN | QUIET,
                                    "import receipts: that needs an admin who may write all keys"},
    [DKV_ACTION_READ_SETTINGS] = {LOGIN, "read the cluster's settings"},
    [DKV_ACTION_CHANGE_SETTINGS] = {ADMIN, "change the cluster's settings"},
    [DKV_ACTION_REPORT_BACKUP] = {ADMIN | QUIET, "report a backup: that needs an admin"},
    [DKV_ACTION_CHANGE_LIBRARIES] = {ADMIN, "change the libraries of functions"},
    [DKV_ACTION_DECLARE_CACHE] = {READ | WRITE | ADMIN | QUIET,
                                  "declare a cache: that needs an admin who may delete all keys"},
    [DKV_ACTION_CLEAR] = {READ | WRITE | ADMIN, "delete all keys"},
    [DKV_ACTION_MAP] = {0, "read the cluster map"},
    [DKV_ACTION_STATUS] = {0, "read the status"},
    [DKV_ACTION_DECLARE_LOST] = {ADMIN, "declare a node lost"},
    [DKV_ACTION_CHANGE] = {ADMIN, "change the cluster"},
    [DKV_ACTION_CANCEL_CHANGE] = {ADMIN, "cancel a change of the cluster"},
    [DKV_ACTION_FINISH_UPGRADE] = {ADMIN, "finish an upgrade"},
    [DKV_ACTION_CANCEL_UPGRADE] = {ADMIN, "cancel an upgrade"},
    [DKV_ACTION_COMPACT] = {ADMIN, "compact the log"},
    [DKV_ACTION_FOLLOW_COMPACTION] = {ADMIN | QUIET, "compact the log: that needs an admin"},
    [DKV_ACTION_CLOSE_CLIENTS] = {ADMIN, "close the connections of clients"},
    [DKV_ACTION_SET_SLOW_LOG] = {ADMIN, "reset or configure the slow log"},
    [DKV_ACTION_MONITOR] = {ADMIN, "monitor the commands of clients"},
};

dkv_action dkv_action_of(dkv_needs needs) {
    if (needs.is_script && needs.writes) return DKV_ACTION_SCRIPT_UPDATE;
    if (needs.is_script) return needs.reads ? DKV_ACTION_SCRIPT_READ : DKV_ACTION_SCRIPT;
    if (!needs.writes) return DKV_ACTION_READ;
    return needs.reads ? DKV_ACTION_UPDATE : DKV_ACTION_WRITE;
}

/* ---- the log ---- */

static void write_log(const dkv_host *host, dkv_log_level level, const char *event,
                      const dkv_caller *caller, const char *text) {
    dkv_notice_field fields[] = {{.key = "client", .text = caller->address},
                                 {.key = "user", .text = caller->name}};
    host->log(host->log_user, &(dkv_notice){level, event, text, .fields = fields, .n_fields = 2});
}

void dkv_host_refused(void *user, const dkv_caller *caller, const char *why) {
    dkv_host *host = user;
    char text[2 * DKV_DETAIL_MAX], others[64] = "";
    dkv_trouble_refused(host, DKV_CAUSE_PERMISSION,
                        "a client lacks a valid certificate, password or right: the log of the "
                        "node names it");
    if (!dkv_host_may_warn(host, &host->refusal_ns)) {
        host->n_refusals++;
        return;
    }
    if (host->n_refusals) {
        snprintf(others, sizeof others, " (and %" PRIu64 " times since the last message)",
                 host->n_refusals);
    }
    snprintf(text, sizeof text, "refused %s at %s: %s%s",
             caller->name[0] ? caller->name : "a client", caller->address, why, others);
    write_log(host, DKV_LOG_WARN, "client_refused", caller, text);
    host->n_refusals = 0;
}

/* Operators want to know later who has changed the cluster. */
static void log_admin(const dkv_host *host, const dkv_caller *caller, const char *what) {
    char text[DKV_DETAIL_MAX];
    snprintf(text, sizeof text, "%s at %s asks this node to %s",
             caller->name[0] ? caller->name : "a client", caller->address, what);
    write_log(host, DKV_LOG_INFO, "admin_call", caller, text);
}

/* ---- the check ---- */

static bool has_rights(const dkv_user *user, unsigned rights, dkv_slice start) {
    return (!(rights & READ) || dkv_prefixes_cover(&user->read, start)) &&
           (!(rights & WRITE) || dkv_prefixes_cover(&user->write, start)) &&
           (!(rights & SCRIPTS) || user->runs_scripts) && (!(rights & ADMIN) || user->is_admin);
}

/* An authority that was not made by `dkv certificates` may give clients certificates that are also
 * valid for nodes. And nodes that have left the cluster keep theirs. */
static bool is_outsider(const dkv_host *host, const dkv_caller *caller) {
    return caller->is_node && dkv_cluster_map_find(dkv_node_map(host->node), caller->name) < 0;
}

bool dkv_host_is_operator(const dkv_host *host, const dkv_caller *caller) {
    return caller->user ? caller->user->is_admin : !is_outsider(host, caller);
}

bool dkv_host_may(dkv_host *host, const dkv_caller *caller, dkv_action action, uint8_t database,
                  dkv_slice start, char *why) {
    assert(action < sizeof actions / sizeof *actions && actions[action].name);
    const dkv_user *user = caller->user;
    unsigned rights = actions[action].rights;
    if (user && !user->is_removed && rights & (READ | WRITE) &&
        !dkv_user_has_database(user, database)) {
        snprintf(why, DKV_DETAIL_MAX, "the user %.64s may not use database %u", user->name,
                 database);
        dkv_host_refused(host, caller, why);
        return false;
    }
    if (user && (user->is_removed || !has_rights(user, rights, start))) {
        snprintf(why, DKV_DETAIL_MAX, "the user %.64s %smay not %s", user->name,
                 user->is_removed ? "was removed, and " : "", actions[action].name);
        dkv_host_refused(host, caller, why);
        return false;
    }
    if (rights && is_outsider(host, caller)) {
        snprintf(why, DKV_DETAIL_MAX, "the certificate of %.64s names no user and no member",
                 caller->name);
        dkv_host_refused(host, caller, why);
        return false;
    }
    if (rights & ADMIN && !(rights & QUIET)) log_admin(host, caller, actions[action].name);
    return true;
}
