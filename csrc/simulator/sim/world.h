/* A simulated world: nodes, the network between them, their disks and clocks, and clients. One
 * event queue and one seed drive everything. Nothing here takes real time or depends on anything
 * except the options and the calls made, so the same calls give the same world, event by event.
 *
 * What is simulated, and how:
 *   Node     The real dkv_node with the real store. Messages pass through the real codec. A process
 *            can be killed (its machine stays on, so peers see their links close), be paused, stop
 *            cleanly, and start again with the data on its disk.
 *   Machine  Can lose power: it stops answering, and unsynced data may be lost.
 *   Network  See sim/net.h. The paths of clients are cut separately, see sim/reach.h.
 *   Disk     See sim/disk.h. Jobs take effect in order and complete in any order.
 *   Clocks   Each process has a monotonic clock with its own origin, each machine a wall clock.
 *   Clients  Route like client/, and repeat by its rules (model/tries.h). A read asks the owner
 *            first, then the other replicas, also when one is slow. A write goes to one coordinator
 *            at a time. Both avoid a slow coordinator. A client ends an operation shortly after its
 *            deadline. A request for one chosen node has no ticket, so that node gives it one.
 *            With `wait_ms`, the client is like a Redis client: its node repeats the request, and
 *            it goes to a second address only if the first node is not there or restarts.
 *
 * A node is named by its index in the map. Functions that take an index need a valid one. */
#ifndef DKV_SIM_WORLD_H
#define DKV_SIM_WORLD_H

#include <stdbool.h>
#include <stdint.h>

#include "model/effects.h"
#include "model/tries.h"
#include "node/node.h"
#include "sim/net.h"
#include "sim/trace.h"

#define DKV_SIM_OPS_MAX 16777216u /* operations in one world */
#define DKV_SIM_ANY (-1)          /* `via`: route like a client that knows the ring */

typedef struct dkv_world dkv_world;

/* Learns what happens in a world, at the moment when it happens. Functions may be NULL. They may
 * read the world, but not change it. */
typedef struct dkv_sim_observer {
    void *user;
    /* A node sends a message to another one. Not called for a foreign process (see
     * dkv_world_start_foreign). */
    void (*message)(void *user, uint16_t from, uint16_t to, const dkv_message *message);
    /* A node has stored the record of an APPLY. It may decline an offer or a tentative record. */
    void (*taken)(void *user, const dkv_record *record);
    /* All messages that `from` has sent to `to` on one link in this step leave now, or a link is
     * being opened or closed. `blocked`: the path is cut or the other machine is off, so that they
     * must wait. Then the function is called again when they can go on. */
    void (*departed)(void *user, uint16_t from, uint16_t to, int64_t arrives_ns, bool blocked);
    /* A client sends a request to a node; the answer, or news of a failure, leaves for the
     * client. */
    void (*asked)(void *user, uint64_t attempt, int64_t arrives_ns);
    void (*answered)(void *user, uint64_t attempt, int64_t arrives_ns);
    /* An operation has ended. */
    void (*finished)(void *user, uint64_t op);
    /* A node writes a line to its log. `fatal`: the last one, since the process now ends itself. */
    void (*noticed)(void *user, uint16_t node, const char *text, bool fatal);
    /* The observer plays the subscribers of all nodes: see dkv_effects and dkv_world_broadcast. */
    uint32_t (*deliver)(void *user, uint16_t node, const dkv_publication *publication);
    void (*miss)(void *user, uint16_t node);
    bool (*has_subscribers)(void *user, uint16_t node);
    void (*broadcast_ended)(void *user, uint32_t id, const dkv_reply *reply);
} dkv_sim_observer;

typedef struct dkv_world_options {
    uint64_t seed;
    const dkv_cluster_map *map; /* copied */
    uint16_t spares;            /* so many of the last members are not in the cluster at first */
    bool lists_spares;          /* by mistake, a spare starts with a list of all machines */
    bool begins_in_teams;       /* the members of the first map get the tokens of teams */
    uint8_t team_tokens;        /* for each team; 0: the default, and the operator never regroups */
    uint32_t old_machines;  /* a bit for each of the first 32 machines that begins with an earlier
                               release, see dkv_world_install */
    uint8_t old_level;      /* the highest feature level of that release; 0 = 1 */
    dkv_timing timing;      /* zeros for the defaults */
    dkv_net_options net;    /* zeros for the defaults */
    uint32_t disk_max_us;   /* a disk job takes 1 µs up to this; 0 = 400 */
    uint32_t loop_max_us;   /* a node's event loop runs again within this; 0 = 20 */
    uint32_t hedge_ms;      /* a read asks the next replica after this; 0 = 40 */
    uint32_t segment_bytes; /* see dkv_store_options, also for the next three */
    uint64_t unsynced_max_bytes;
    dkv_durability durability;
    uint32_t interval_ms;        /* 0 = 100 */
    uint32_t hints_max;          /* of a node, see dkv_node_options */
    bool scatters_updates;       /* likewise */
    bool is_crowded;             /* likewise */
    bool is_cramped;             /* likewise */
    uint32_t leaf_bytes;         /* likewise */
    uint32_t sweep_ms;           /* likewise */
    dkv_command_run *run_script; /* likewise */
    /* Sessions send light and heavy requests (model/weight.h). So does every second transaction
     * that a client sends to a node of its choice: it is heavy. */
    bool has_heavy;
    /* Every store has a cache of records, as on real nodes. Otherwise every second one has none,
     * which tests the reads from disk, but makes it a much slower coordinator. */
    bool all_cache;
    uint64_t repair_bytes_per_s;
    uint64_t scrub_bytes_per_s;
    uint32_t scrub_interval_ms;
    bool in_sync; /* all stores start in sync, as in a cluster that has run for a while; otherwise
                     each node must first contact all others */
    bool sends_last_seen; /* writes carry the newest version that their client has seen, like those
                             of csrc/net/client. Otherwise only what the caller passes */
    bool relays;          /* clients write through relays, as if they had many writes in flight */
    bool keep_trace;      /* keep the entries of the trace, not only its hash */
} dkv_world_options;

/* Makes the world and starts every node on an empty disk. *out is owned by the caller. INVALID if
 * no ring can be built from the map; NO_MEMORY. */
int dkv_world_new(const dkv_world_options *options, dkv_world **out);

/* Accepts NULL. */
void dkv_world_del(dkv_world *world);

/* See dkv_world_options. */
bool dkv_world_has_heavy(const dkv_world *world);

/* Informs `observer`, which is copied, from now on; NULL: nobody. Returns the former observer.
 * Its `taken` stays in effect if the new one has none, so a drill hides no record from the check.
 */
dkv_sim_observer dkv_world_observe(dkv_world *world, const dkv_sim_observer *observer);

/* ---- time ---- */

/* Virtual time in nanoseconds since the world began. */
int64_t dkv_world_now(const dkv_world *world);

/* The same moment by the monotonic clock of a running node. */
int64_t dkv_world_node_now(const dkv_world *world, uint16_t node);

/* Adds the horizons that running nodes know: deletions up to these times may be forgotten
 * (heal/horizon.h). NO_MEMORY. */
int dkv_world_learn_horizons(const dkv_world *world, dkv_horizons *known);

/* Processes all events of the next `ns` nanoseconds. After a NO_MEMORY the world is unusable: every
 * later call returns it again. */
int dkv_world_run_for(dkv_world *world, int64_t ns);

/* Runs until operation `op` is done. Every operation ends, because clients give up after the
 * deadline. */
int dkv_world_run_until_done(dkv_world *world, uint64_t op);

/* Does part of either call, so that the caller can do other work in between (check for signals,
 * say). Processes at most `max` events, none that is due after `end_ns`, and none after operation
 * `op` is done (DKV_WORLD_NO_OP: no such limit). Returns true if more of these events remain. When
 * it returns false, finish with one of the two functions above. */
#define DKV_WORLD_NO_OP UINT64_MAX
bool dkv_world_run_some(dkv_world *world, int64_t end_ns, uint64_t op, uint32_t max);

/* Runs until `end_ns`, but stops after `max` events, and as soon as a client has news, such as the
 * end of an operation. */
int dkv_world_run_until_news(dkv_world *world, int64_t end_ns, uint32_t max);

/* ---- clients ---- */

typedef struct dkv_sim_nodes {
    uint8_t n;
    uint16_t nodes[DKV_REPLICAS_MAX];
} dkv_sim_nodes;

/* A copy of a reply. */
typedef struct dkv_sim_result {
    int err;
    dkv_outcome outcome;
    dkv_version version;
    dkv_slice value; /* owned by the world */
    int64_t number;  /* as in dkv_reply, like `was_present` */
    bool was_present;
    dkv_watch watch; /* likewise */
    dkv_seen seen;   /* likewise, with the next one */
    bool has_changed;
    uint8_t type, reason; /* likewise */
    bool is_repeated, has_awaited, hands_over, is_fresh, is_too_large, has_newer;
    dkv_sim_nodes holding;
    dkv_sim_nodes missing;
    uint64_t expires_ms; /* as in dkv_reply */
    uint64_t ttl_ms;     /* likewise, with the next one */
    bool tells_end;
    char *detail; /* owned by the world; NULL if err is 0 */
    bool stale;   /* as in dkv_reply, like the next three */
    bool restarting;
    bool takes_tickets, takes_marked;
    dkv_version lent;
} dkv_sim_result;

/* One operation, as its client sees it. */
typedef struct dkv_sim_op {
    dkv_request request; /* slices owned by the world */
    uint64_t value_sum;  /* dkv_checksum of the request's value, with seed 0 */
    int via;
    uint32_t client;
    int64_t invoked_ns;
    int64_t answered_ns; /* −1: not yet */
    dkv_sim_result result;
    uint64_t result_attempt; /* the attempt whose reply ended it; 0: the client ended it */
    uint16_t targets[DKV_REPLICATION_MAX]; /* nodes to ask, in this order */
    uint8_t n_targets;
    bool needs_all;        /* an ordinary write that all replicas must confirm */
    int displaced;         /* the last replica, if a relay has taken its place; otherwise −1 */
    bool has_hung_up;      /* see dkv_world_hang_up */
    bool avoids_first;     /* the first replica is slow, so it is not the first target */
    uint8_t n_asked;       /* how many of them were asked */
    uint8_t n_waiting;     /* how many were asked and have not answered */
    uint64_t last_attempt; /* 0: none */
    uint64_t kept;         /* the attempt with the newest partial answer (model/partial.h), or 0 */
    int64_t kept_ns;       /* when the first such answer came */
    dkv_tries tries;       /* whether and where it is sent again */
} dkv_sim_op;

/* One request sent to one node for an operation. */
typedef struct dkv_sim_attempt {
    uint64_t op;
    uint64_t previous; /* attempt of the same operation; 0: none */
    uint16_t node;
    dkv_request request;  /* as it was sent; borrows from the operation */
    uint32_t incarnation; /* process start of the node that accepted it */
    int64_t sent_ns;      /* by the client */
    int64_t arrived_ns;   /* at the node; −1: no process accepted it */
    int64_t replied_ns;   /* by the node; −1: not yet */
    int64_t active_ns;    /* time between the two, without pauses and the retries after them */
    int64_t paused_base;  /* the process's paused time on arrival */
    int64_t pinged_ns;    /* since then the node owes the client a sign of life; 0: it does not */
    uint32_t replies;     /* must never exceed one */
    bool cut_off;         /* the process died before replying */
    bool refused;         /* no process accepted it, so nothing was executed */
    bool settled;         /* the client has the answer, or a cut has lost it for good */
    bool has_long_limit;  /* it has `waits_long`, and is patient, heavy, or was held */
    bool is_left;         /* the node hung, so the client ignores its answer */
    dkv_sim_result result;
} dkv_sim_attempt;

/* Submits a copy of `request` now, to node `via` or, with DKV_SIM_ANY, routed by the client.
 * Returns the operation's number in *op, counted from 0. INVALID above DKV_SIM_OPS_MAX;
 * NO_MEMORY. */
int dkv_world_submit(dkv_world *world, uint32_t client, int via, const dkv_request *request,
                     uint64_t *op);

/* The client of an operation for a chosen node closes its connection. The operation still gets the
 * answer that nobody would read. */
void dkv_world_hang_up(dkv_world *world, uint64_t op);

/* Frees the value and the result of an operation if they are long, and leaves them empty. Returns
 * false, and does nothing, while an event may still need them. */
bool dkv_world_shed(dkv_world *world, uint64_t op);

/* Frees the memory of the oldest operations: of all before the first one that has not ended, or has
 * an answer in flight. Their numbers and those of their attempts become invalid; all others stay
 * the same. Does not change the course of events. */
void dkv_world_forget_ops(dkv_world *world);

uint64_t dkv_world_ops(const dkv_world *world);
/* Borrows until the next submit. */
const dkv_sim_op *dkv_world_op(const dkv_world *world, uint64_t op);
/* Attempts are numbered from 1 up to this. dkv_world_attempt borrows until the world runs again. */
uint64_t dkv_world_attempts(const dkv_world *world);
const dkv_sim_attempt *dkv_world_attempt(const dkv_world *world, uint64_t attempt);

/* ---- nodes and machines ---- */

bool dkv_world_is_running(const dkv_world *world, uint16_t node);
bool dkv_world_is_paused(const dkv_world *world, uint16_t node);

/* Kills the process. The machine stays on and keeps its page cache. No effect if it does not
 * run. */
void dkv_world_kill(dkv_world *world, uint16_t node);

/* Cuts the machine's power: the process dies, peers are not notified, unsynced data may be lost. */
void dkv_world_power_cut(dkv_world *world, uint16_t node);

/* Stops the process cleanly: it finishes its work (time passes), then closes its store.
 * PRECONDITION if it does not run or is paused; DEADLINE if it did not become idle within 30 s. */
int dkv_world_stop(dkv_world *world, uint16_t node);

/* Begins to stop the process as a signal does, and returns at once. The node tells its peers
 * (coordinator/request/restart.h), and whether it `returns`. PRECONDITION if it does not run, is
 * paused or stops already. */
int dkv_world_leave(dkv_world *world, uint16_t node, bool returns);

/* Switches the machine on and starts the process with the data on its disk. 0 if it runs already.
 * Other errors: see dkv_store_open and dkv_node_new. */
int dkv_world_start(dkv_world *world, uint16_t node);

/* Lets the machine run a node of another cluster for a while. That cluster has the same name,
 * members and addresses, but another id. Its disk has newer records of the same keys. First the
 * node itself is started with that disk, which it must refuse. Until the foreign process ends, the
 * node counts as not running; then it has its own disk again. */
int dkv_world_start_foreign(dkv_world *world, uint16_t node);

/* Kills the foreign process, if there is one. dkv_world_start does the same. */
void dkv_world_end_foreign(dkv_world *world, uint16_t node);

/* Tells `node`, as its operator, that the store of `lost` is gone for good, which should be true.
 * The node records it with its next writes. UNAVAILABLE if the node does not run, otherwise the
 * error with which the node refuses. On an error `why` (DKV_DETAIL_MAX bytes) receives a
 * sentence. */
int dkv_world_declare_lost(dkv_world *world, uint16_t node, uint16_t lost, char *why);

/* A page of the keys that a node holds. */
typedef struct dkv_sim_page {
    int err; /* 0, or the error with which the node refused */
    size_t n;
    dkv_slice *keys;
    dkv_buf text;    /* the keys' memory */
    dkv_buf encoded; /* the whole page as a ListKeysReply */
    dkv_key_hash next;
    bool is_last;
    uint64_t *gaps; /* see dkv_page */
    size_t n_gaps;
} dkv_sim_page;

/* Asks `node` for a page of its keys and runs the world until it has answered. The caller frees
 * *out with dkv_sim_page_free. */
int dkv_world_list_keys(dkv_world *world, uint16_t node, const dkv_keys_request *request,
                        dkv_sim_page *out);
void dkv_sim_page_free(dkv_sim_page *page);

typedef void dkv_sim_snapshot_answered(void *user, uint32_t id, const dkv_reply *reply);

#define DKV_SIM_BACKUP_ID 0x40000000u /* ids with this bit have a function of their own */

/* Gives `node` a DKV_EVENT_SNAPSHOT. Its reply goes to the function of the latest call, perhaps at
 * once. Returns false if the node does not run, or is paused. */
bool dkv_world_snapshot(dkv_world *world, uint16_t node, uint32_t id,
                        const dkv_snapshot_request *request, dkv_sim_snapshot_answered *answered,
                        void *user);

/* Gives `node` a DKV_EVENT_BROADCAST. Its reply goes to the observer's `broadcast_ended`, perhaps
 * at once. Returns false if the node does not run, or is paused. */
bool dkv_world_broadcast(dkv_world *world, uint16_t node, uint32_t id,
                         const dkv_publication *publication);

/* The tracking clients of one node, see dkv_effects. All zero: no node has any. */
typedef struct dkv_sim_trackers {
    uint16_t node;
    void *user;
    void (*report)(void *user, dkv_slice reports);
    void (*reset)(void *user);
    void (*report_names)(void *user, dkv_slice names); /* NULL: they track no prefixes */
} dkv_sim_trackers;

void dkv_world_set_trackers(dkv_world *world, dkv_sim_trackers trackers);

/* Gives `node` a DKV_EVENT_FOLLOW, and returns dkv_node_follows. UNAVAILABLE if the node does not
 * run, or is paused. */
int dkv_world_follow(dkv_world *world, uint16_t node, const dkv_slice *prefix);

/* SIGSTOP and SIGCONT. A paused process does nothing, but its machine still receives messages. */
void dkv_world_pause(dkv_world *world, uint16_t node);
void dkv_world_resume(dkv_world *world, uint16_t node);

/* From now on the process needs up to `event_max_us` to handle an event, and the others wait
 * meanwhile. 0: no time. */
void dkv_world_slow_cpu(dkv_world *world, uint16_t node, uint32_t event_max_us);

/* True if the process has run for more than `for_ns` without a pause and with enough CPU time. */
bool dkv_world_runs_well(const dkv_world *world, uint16_t node, int64_t for_ns);

/* True if an event waits for 2 × (`silence_ms` − `ping_ms`), or has done so until just now. */
bool dkv_world_is_overwhelmed(const dkv_world *world, uint16_t node);

/* Asks `node` for a change of the cluster map to `map`, which was made from a copy of
 * dkv_world_map. Runs the world until the change has begun, or is refused. Returns the error of the
 * node, with its sentence in `why` (DKV_DETAIL_MAX bytes), or UNAVAILABLE. */
int dkv_world_change(dkv_world *world, uint16_t node, const dkv_cluster_map *map, char *why);

/* Asks for a change without waiting for the decision. NULL: cancels the change that is running.
 * Returns the error if the node refuses at once. */
int dkv_world_ask_change(dkv_world *world, uint16_t node, const dkv_cluster_map *map);

/* The same for letting the running change go on without the member `lost`. */
int dkv_world_ask_loss(dkv_world *world, uint16_t node, uint16_t lost);

/* The same for finishing or cancelling an upgrade. */
int dkv_world_ask_upgrade(dkv_world *world, uint16_t node, bool cancels);

/* Gives the machine a program that supports feature levels up to this one. Kills the process if it
 * runs another one. */
void dkv_world_install(dkv_world *world, uint16_t node, uint8_t highest_level);
uint8_t dkv_world_installed(const dkv_world *world, uint16_t node);

/* The name of a message that the machine has received although its program did not support it.
 * NULL: there was none. */
const char *dkv_world_received_above_level(const dkv_world *world, uint16_t node);

/* With tiny pages, the world checks after each step that the node has all pages of its roots. Only
 * a damaged store that is not in sync may lack some, and not of a root that it has just taken.
 * Describes the first exception; NULL: there was none. */
const char *dkv_world_torn_tree(const dkv_world *world);

/* The pages of a running node that none of its records reaches, plus its needless anchors. */
uint64_t dkv_world_dead_pages(dkv_world *world, uint16_t node);

/* The latest cluster map that a node has adopted. Borrows until the world runs. */
const dkv_cluster_map *dkv_world_map(const dkv_world *world);

/* A map of all machines, also of those that are not in the cluster. */
const dkv_cluster_map *dkv_world_machines(const dkv_world *world);

/* Adds a machine with an empty disk. It gets the next index, which is also its number if it becomes
 * a member: then start it. INVALID if there is such a machine already; NO_MEMORY. */
int dkv_world_add_machine(dkv_world *world, const dkv_member *member);

/* Whether the machine was added and has never run. */
bool dkv_world_is_new(const dkv_world *world, uint16_t node);

/* Whether the machine is in the latest cluster map. */
bool dkv_world_is_member(const dkv_world *world, uint16_t node);

/* The largest number of replicas that were declared lost in one cluster map. Writes at level ALL do
 * not wait for them. */
unsigned dkv_world_most_lost(const dkv_world *world);

/* Whether the members have ever changed. */
bool dkv_world_has_changed(const dkv_world *world);

/* Makes the machine's wall clock jump to the true time plus `ms`. */
void dkv_world_skew(dkv_world *world, uint16_t node, int64_t ms);

/* What is wrong with a machine now. */
typedef struct dkv_sim_condition {
    int64_t clock_ms; /* its wall clock minus the true time */
    bool disk_full;   /* less than 64 KiB are free */
    bool disk_slow;   /* see dkv_world_slow_disk */
} dkv_sim_condition;

dkv_sim_condition dkv_world_condition(const dkv_world *world, uint16_t node);

/* Whether a running node works with its machine's wall clock, and not with a corrected time. */
bool dkv_world_follows_clock(const dkv_world *world, uint16_t node);

typedef enum dkv_sim_fault { DKV_SIM_WORKS, DKV_SIM_SLOW, DKV_SIM_FAILS } dkv_sim_fault;

/* The state of a node's process, disk and firewall now. It also FAILS if a process has died or was
 * paused since that time. */
dkv_sim_fault dkv_world_node_fault(const dkv_world *world, uint16_t node, int64_t since_ns);

/* Whether the node has a process, and no fault but perhaps a pause or slowness. */
bool dkv_world_node_is_sound(const dkv_world *world, uint16_t node);

/* The state of the paths between two nodes now. */
dkv_sim_fault dkv_world_link_fault(const dkv_world *world, uint16_t a, uint16_t b);

/* When another node last gave up a link that an earlier process of this node had accepted; −1 if
 * never. After a reboot, an idle link seems to work until a request uses it. */
int64_t dkv_world_stale_link_at(const dkv_world *world, uint16_t node);

/* When more than twice `unsynced_max_bytes` last waited for the node's disk, so that its store may
 * refuse writes that have started; −1 if never, or if the world has the default limit. */
int64_t dkv_world_backlog_at(const dkv_world *world, uint16_t node);

/* The largest difference between the errors that clocks have ever had. */
uint64_t dkv_world_clock_spread_ms(const dkv_world *world);

/* True if no two clocks have ever differed by more than the allowed drift. */
bool dkv_world_clocks_agreed(const dkv_world *world);

/* How many clocks were off by more than half of DKV_DRIFT_MAX_MS at the same time, at most. */
unsigned dkv_world_most_clocks_off(const dkv_world *world);

/* The true wall-clock time at a time of the world. */
uint64_t dkv_sim_true_ms(int64_t time_ns);

/* Replaces the disk with an empty one. PRECONDITION while the process runs. */
int dkv_world_wipe(dkv_world *world, uint16_t node);

/* Flips a random bit of the log on the disk. NOT_FOUND if the log is empty. */
int dkv_world_flip_bit(dkv_world *world, uint16_t node);

/* Makes a random page of the log unreadable until something is written there. NOT_FOUND if the log
 * is empty; PRECONDITION if the disk has an unreadable page already, or if this page is not durable
 * yet. */
int dkv_world_make_unreadable(dkv_world *world, uint16_t node);

/* Flips one bit of a random catalog, or of one of the two copies in META. PRECONDITION while the
 * process runs; NOT_FOUND if there is no such file. */
int dkv_world_flip_file(dkv_world *world, uint16_t node, dkv_file_kind kind);

/* Copies the disk, as a snapshot of the machine or `cp -r` would. Only the latest copy is kept.
 * NO_MEMORY. */
int dkv_world_copy_disk(dkv_world *world, uint16_t node);

/* Puts the copy in the disk's place. PRECONDITION while the process runs, or if there is no copy.
 */
int dkv_world_restore_disk(dkv_world *world, uint16_t node);

/* Removes a random segment of the log. PRECONDITION while the process runs; NOT_FOUND if there is
 * none. */
int dkv_world_lose_file(dkv_world *world, uint16_t node);

/* Limits the total size of the files on the disk to `bytes`; 0: no limit. */
void dkv_world_capacity(dkv_world *world, uint16_t node, uint64_t bytes);

/* Lets no file grow, or removes any limit. Like `full` in host/faults.h, this makes the node ask
 * its disk, which tells the truth. */
void dkv_world_fill_disk(dkv_world *world, uint16_t node, bool is_full);

/* Limits the memory of the node's index, also after it starts again; 0: no limit. */
void dkv_world_limit_index(dkv_world *world, uint16_t node, uint64_t bytes);

/* Processes that start from now on forget deletions after the default time, if at all. */
void dkv_world_forget_as_usual(dkv_world *world);

/* For the processes that start from now on. No member may run. */
void dkv_world_set_durability(dkv_world *world, dkv_durability durability);

/* Whether the disk tells its node how much space is free. By default it gets full without a
 * warning, as if other programs had filled it. */
void dkv_world_tell_space(dkv_world *world, uint16_t node, bool report);

/* The total size of the files on the disk, as the process sees them. */
uint64_t dkv_world_disk_bytes(const dkv_world *world, uint16_t node);

/* For how long the disk has had at least one read in flight, since the world began. */
int64_t dkv_world_read_ns(const dkv_world *world, uint16_t node);

/* From now on a disk job takes 1 µs to max_us (0: as in the whole world) and also queues for the
 * disk's bandwidth, bytes_per_s (0: no limit). */
void dkv_world_slow_disk(dkv_world *world, uint16_t node, uint32_t max_us, uint64_t bytes_per_s);

/* Makes the next `count` syncs, or reads, of the disk fail. */
void dkv_world_fail_syncs(dkv_world *world, uint16_t node, uint32_t count);
void dkv_world_fail_reads(dkv_world *world, uint16_t node, uint32_t count);

/* When the disk last lost data through a fault, −1 if never: disk wiped, bit flipped, page
 * unreadable, file lost, power cut with durability INTERVAL, process death with MEMORY. */
int64_t dkv_world_damaged_at(const dkv_world *world, uint16_t node);

/* When the disk was last wiped, −1 if never. */
int64_t dkv_world_wiped_at(const dkv_world *world, uint16_t node);

/* When the disk last lost, or may have lost, a record of this key with `version` or a newer one; −1
 * if never. A flipped bit loses the record that it hits. An unreadable page loses the records that
 * touch it. A new disk, a lost file, or the end of a process or machine that kept unsynced data
 * (INTERVAL, MEMORY) counts as a loss of all records. */
int64_t dkv_world_lost_at(const dkv_world *world, uint16_t node, uint64_t token,
                          dkv_version version);

/* The same, but only for silent losses, which a store cannot detect: those in the newest segment of
 * the log that are so close to its end that no later record proves the lost bytes were once synced.
 * There a store cannot distinguish damage from a write torn by a power cut. A lost newest segment
 * is silent too, because META lists it only a moment after its creation. */
int64_t dkv_world_lost_silently_at(const dkv_world *world, uint16_t node, uint64_t token,
                                   dkv_version version);

/* How often a process of this node stopped itself (dkv_effects.fatal). */
uint32_t dkv_world_fatals(const dkv_world *world, uint16_t node);

/* The running node, or NULL. Borrows. */
dkv_node *dkv_world_node(const dkv_world *world, uint16_t node);

/* Counts the processes that the machine has started. */
uint32_t dkv_world_starts(const dkv_world *world, uint16_t node);

/* Counts the starts and steps of the node. Nothing else changes its state. */
uint64_t dkv_world_steps(const dkv_world *world, uint16_t node);

/* Receives the newest record of one key: err 0 and the record, NOT_FOUND, or DATA_LOSS. The record
 * borrows for the call. */
typedef void (*dkv_sim_on_key)(void *user, size_t key, int err, const dkv_record *record);

typedef struct dkv_sim_key {
    uint8_t database;
    dkv_slice bytes;
} dkv_sim_key;

/* Opens the store of a stopped node, as a start would, and calls `each` for each of the `n` keys.
 * PRECONDITION if the process runs. Other errors: see dkv_store_open. */
int dkv_world_inspect(dkv_world *world, uint16_t node, const dkv_sim_key *keys, size_t n,
                      dkv_sim_on_key each, void *user);

/* Calls `each` for the newest record of a key on a node, running or not, as `key` 0.
 * This does not change the course of events. Errors: see dkv_store_open. */
int dkv_world_look(dkv_world *world, uint16_t node, dkv_key_hash hash, dkv_sim_on_key each,
                   void *user);

/* Receives a record that the index of a running node refers to, read from the disk: err 0 and the
 * record, or DATA_LOSS. The record borrows for the call. */
typedef void (*dkv_sim_on_record)(void *user, uint16_t node, dkv_key_hash hash,
                                  const dkv_store_entry *entry, int err, const dkv_record *record);

/* Reads all records of all running nodes from their disks. This does not change the course of
 * events. NO_MEMORY. */
int dkv_world_read_all(dkv_world *world, dkv_sim_on_record each, void *user);

/* A record in the store of a node. */
typedef struct dkv_sim_held {
    dkv_key_hash hash;
    dkv_store_entry entry;
    uint16_t node;
} dkv_sim_held;

typedef void (*dkv_sim_on_held)(void *user, const dkv_sim_held *held, size_t n);

/* Calls `each` with all records of each key, in ring order. It reads the index of running nodes,
 * and the disk of other members. This does not change the course of events. NO_MEMORY. */
int dkv_world_each_key(dkv_world *world, dkv_sim_on_held each, void *user);

/* A key whose replicas do not all hold the same record. */
typedef struct dkv_sim_difference {
    dkv_slice key; /* owned by the world; empty if no operation that is still known used it */
    dkv_key_hash hash;
    uint8_t n;
    uint16_t nodes[DKV_REPLICATION_MAX];       /* the replicas, in ring order */
    dkv_store_entry held[DKV_REPLICATION_MAX]; /* what each of them holds; no version: nothing */
} dkv_sim_difference;

typedef void (*dkv_sim_on_difference)(void *user, const dkv_sim_difference *what);

/* Compares the replicas of every key record by record, without digests. For running nodes it reads
 * the index, for others the disk. This does not change the course of events. Calls `each` (may be
 * NULL) for every key that differs, in ring order, and counts these keys in *count. NO_MEMORY. */
int dkv_world_differences(dkv_world *world, dkv_sim_on_difference each, void *user,
                          uint64_t *count);

/* ---- network ---- */

/* Cuts or restores the path from one node to another, in this direction only. */
void dkv_world_cut(dkv_world *world, uint16_t from, uint16_t to);
void dkv_world_uncut(dkv_world *world, uint16_t from, uint16_t to);
bool dkv_world_is_cut(const dkv_world *world, uint16_t from, uint16_t to);

/* Puts the node behind a firewall, or takes that away. Behind it, the node can open links and use
 * them. But the links that other nodes have opened break, and new ones are refused. */
void dkv_world_firewall(dkv_world *world, uint16_t node, bool on);

/* Sets the properties of the path from one node to another. All zero: like the other paths. */
void dkv_world_slow_path(dkv_world *world, uint16_t from, uint16_t to, const dkv_path *path);

/* Sets the properties of the network. Zeros stand for the defaults. */
void dkv_world_set_net(dkv_world *world, const dkv_net_options *net);

/* Restores every path and removes the properties set by dkv_world_slow_path. Waiting messages
 * arrive now. */
void dkv_world_heal(dkv_world *world);

/* ---- the registry ---- */

/* If the cluster map names a registry, the world has one, which decides on the next maps. Its
 * faults: */
typedef enum dkv_registry_fault {
    DKV_REGISTRY_WORKS,
    DKV_REGISTRY_DOWN, /* nobody reaches it */
    DKV_REGISTRY_MUTE, /* it decides, but its answers are lost */
} dkv_registry_fault;

void dkv_world_registry_fail(dkv_world *world, dkv_registry_fault fault);

/* The encoded map in the registry; empty: none. Borrows until the world runs. */
dkv_slice dkv_world_registry_map(const dkv_world *world);

/* Replaces it by another one, as an operator who restores a backup does. NO_MEMORY. */
int dkv_world_registry_set(dkv_world *world, dkv_slice map);

/* The epoch of the map in the registry; 0: it has none. */
uint64_t dkv_world_registry_epoch(const dkv_world *world);

/* ---- what was ---- */

const dkv_ring *dkv_world_ring(const dkv_world *world);
dkv_trace *dkv_world_trace(dkv_world *world);
uint64_t dkv_world_seed(const dkv_world *world);

/* Counts since the world began. */
typedef struct dkv_sim_counts {
    uint64_t messages;  /* delivered to nodes */
    uint64_t events;    /* processed */
    uint64_t broken;    /* links that break_ppm broke */
    uint64_t disturbed; /* batches that were lost, duplicated or overtaken */
    /* Reads that one replica answered with a miss (coordinator/lease/leases.h). */
    uint64_t misses_alone;
    uint64_t bundles;   /* of the messages */
    uint64_t cut_heavy; /* heavy requests whose process ended during their commit */
} dkv_sim_counts;

dkv_sim_counts dkv_world_counts(const dkv_world *world);

#endif
