/* The internals of a simulated world, shared by the files of this folder. Each of them uses only
 * those before it:
 *
 * - world.c: time, random numbers and the trace
 * - paths.c, links.c: the network
 * - faults.c: clocks and disks; clients.c, listing.c: clients; registry.c
 * - port_*.c: client ports, see port_state.h; those that step nodes come after step.c
 * - step.c: steps of nodes, and the end of their processes; arrivals.c: what reaches them
 * - run.c: lets time pass
 * - process.c: starts, stops and commands; foreign.c: nodes of another cluster; twins.c: two
 *   processes with one id; damage.c: lost data; inspect.c: reads stores; create.c: creates worlds
 */
#ifndef DKV_SIM_STATE_H
#define DKV_SIM_STATE_H

#include "base/bytes.h"
#include "base/map.h"
#include "base/rand.h"
#include "sim/disk.h"
#include "sim/queue.h"
#include "sim/world.h"

/* A client learns of a refused connection after a round trip, of a machine without power after
 * this. */
#define DKV_SIM_DEAD_MACHINE_NS (500 * 1000000LL)
/* How long a client waits after its deadline for the node's own answer. */
#define DKV_SIM_GRACE_MS 250u

typedef enum dkv_sim_item_kind {
    DKV_SIM_ITEM_SYN,
    DKV_SIM_ITEM_OPENED,
    DKV_SIM_ITEM_DATA,
    DKV_SIM_ITEM_CLOSED,
} dkv_sim_item_kind;

typedef struct dkv_sim_item {
    struct dkv_sim_item *next;
    dkv_sim_item_kind kind;
    dkv_buf bytes; /* DATA */
} dkv_sim_item;

/* The items in flight in one direction. Each of them has either an ARRIVE event in the queue or is
 * counted in `stalled`. */
typedef struct dkv_sim_pipe {
    dkv_sim_item *head, *tail;
    uint32_t stalled;     /* items that wait until the path is usable */
    int64_t last_arrival; /* no later item may be due earlier */
    dkv_buf out;          /* messages of the current step */
    bool no_duplicate;    /* `out` has a client's request, so it must not arrive twice */
} dkv_sim_pipe;

typedef struct dkv_sim_end {
    uint16_t node;
    bool open; /* the node's process has the link open: it is in `links` */
    dkv_link number;
} dkv_sim_end;

typedef struct dkv_sim_link {
    struct dkv_sim_link *next, *prev; /* in world->links */
    dkv_sim_end ends[2];              /* ends[0] opened the link */
    dkv_sim_pipe pipes[2];            /* pipes[i] leads from ends[i] to the other end */
    bool is_open;                     /* the opener knows that the link is open */
    bool is_broken;
    uint32_t accepted_by; /* the `incarnation` at ends[1] that has accepted it; 0: none */
    uint32_t refs;        /* held by open ends and events; the last one frees the link */
} dkv_sim_link;

#define DKV_SIM_DECLARATION UINT64_MAX        /* the request handle of dkv_world_declare_lost */
#define DKV_SIM_BROADCAST (UINT64_C(1) << 62) /* in the handles of dkv_world_broadcast */
#define DKV_SIM_SNAPSHOT (UINT64_C(1) << 61)  /* likewise for dkv_world_snapshot */
#define DKV_SIM_LISTING (UINT64_MAX - 1)      /* the same for dkv_world_list_keys */
#define DKV_SIM_CHANGE (UINT64_MAX - 2)       /* and for changes and upgrades */

/* A record destroyed by a flipped bit or an unreadable page. */
typedef struct dkv_sim_loss {
    uint64_t token;
    dkv_version version;
    int64_t at;
    bool silent;  /* the store cannot detect it, see dkv_world_lost_silently_at */
    bool is_page; /* so it concerns every version of the key */
} dkv_sim_loss;

typedef struct dkv_sim_node {
    dkv_world *world;
    uint16_t index;
    uint16_t runs_as;     /* the member whose id it has: `index`, unless it is a twin (twins.h) */
    uint16_t reached_at;  /* the machine that has the address of member `index` */
    dkv_node *node;       /* NULL: the process does not run */
    uint64_t steps;       /* see dkv_world_steps */
    bool may_await_cache; /* it has got a request with `waits_long` while it had a cache */
    dkv_sim_disk *disk;
    dkv_sim_disk *disk_copy; /* of an earlier time, or NULL */
    int64_t copied_at;
    int64_t restored_at, restored_from; /* when a copy became the disk, and from which time; −1 */
    uint64_t restored_wall_ms;          /* the true time when the process died before that */
    int64_t disturbed_at;               /* when the process last died or was paused; −1: never */
    int64_t stale_link_at;              /* see dkv_world_stale_link_at */
    int64_t backlog_at;                 /* see dkv_world_backlog_at */
    dkv_sim_disk *own_disk; /* not NULL: a node of another cluster runs, and `disk` is its disk */
    uint64_t own_store_id;
    uint64_t index_max_bytes;         /* see dkv_world_limit_index */
    uint8_t highest_level;            /* see dkv_world_install */
    const char *received_above_level; /* see dkv_world_received_above_level */
    bool machine_on;
    bool has_firewall; /* see dkv_world_firewall */
    bool is_new;       /* see dkv_world_is_new */
    bool paused;
    bool must_stop;       /* reported a fatal error in this step */
    bool rejoins;         /* its last process has set its store aside (node/origin.h) */
    bool stopping;        /* refuses new requests */
    bool leaves;          /* see dkv_world_leave */
    uint32_t incarnation; /* how often the process was started */
    int64_t started_at;   /* the latest time */
    uint32_t boots;       /* of the machine, not counting the first */
    uint32_t fatals;
    int64_t origin_ns; /* the process's monotonic clock minus the world's */
    int64_t skew_ms;
    int64_t tick_at; /* time of the only valid TICK event; INT64_MAX: none */
    int64_t damaged_at, lost_all_at, lost_silently_at, wiped_at; /* see damage.c; −1: never */
    uint64_t store_id;                                           /* of the store opened last */
    dkv_sim_loss *losses;                                        /* in any order */
    size_t n_losses, losses_cap;
    dkv_map trees;                      /* by token: see trees.c, like the next three */
    uint64_t tree_changes, tree_damage; /* of the store at the last check */
    bool has_hole;                      /* a page has been missing in this run */
    int declare_err;                    /* result of the last dkv_world_declare_lost */
    char *declare_why;                  /* where its sentence goes; NULL after the call */
    bool was_stopped;                   /* for the next event, see dkv_event */
    int64_t paused_since, paused_ns;    /* the latter with the time of blocking syncs */
    uint32_t disk_max_us;               /* 0: the world's */
    uint64_t disk_bytes_per_s;          /* 0: no limit */
    int64_t disk_busy_until;
    int64_t reads_until, read_ns; /* see dkv_world_read_ns; the latter counts up to the former */
    uint32_t event_max_us;        /* see dkv_world_slow_cpu */
    int64_t busy_until; /* when the process will have handled all events that it has received */
    size_t n_queued;    /* events that wait for their turn */
    int64_t overwhelmed_until; /* see dkv_world_is_overwhelmed; 0: never */
    int64_t slow_until;        /* when the process last started, was resumed or got its CPU back */
    const dkv_disk_job *blocking; /* a sync that the process's own thread performs, or NULL */
    dkv_link last_accepted;
    dkv_map links;           /* number -> dkv_sim_link */
    dkv_sim_event *deferred; /* events that were due while it was paused or blocked */
    size_t n_deferred, deferred_cap;
    struct dkv_sim_port *port; /* NULL: no client has connected to this process */
} dkv_sim_node;

/* What a node asks the registry, and later the answer. */
typedef struct dkv_sim_question {
    struct dkv_sim_question *next, *prev; /* in world->questions */
    uint32_t incarnation;                 /* of the node */
    uint16_t node;
    uint64_t known; /* like the next two, see dkv_effects.ask_registry and dkv_registry_answer */
    dkv_buf map;
    bool is_known;
    bool is_foreign; /* from a node of another cluster, which does not share the registry */
    int err;
} dkv_sim_question;

typedef struct dkv_sim_unflushed {
    dkv_sim_link *link; /* holds a reference */
    uint8_t side;
} dkv_sim_unflushed;

struct dkv_world {
    int64_t skew_min_ms, skew_max_ms; /* of all clocks so far; 0 if none was ever off */
    unsigned most_off;                /* clocks that were off at the same time */
    dkv_world_options options;        /* with defaults filled in; `map` is unused */
    dkv_ring *first_ring;             /* of the first cluster map */
    dkv_ring *ring;                   /* the one that clients use; may be first_ring */
    dkv_rings rings;                  /* which the nodes share, of later maps */
    dkv_cluster_map *map;             /* of all machines, also those that are not in the cluster */
    dkv_cluster_map *latest;          /* of all that a node has adopted; NULL: the first one */
    unsigned most_lost;               /* replicas that were lost at the same time */
    char *change_why; /* where the answer to dkv_world_change goes; NULL: none is due */
    dkv_sim_snapshot_answered *snapshot_answered[2]; /* without and with DKV_SIM_BACKUP_ID */
    void *snapshot_user[2];
    dkv_sim_trackers trackers;
    int change_err;
    dkv_sim_page *page;   /* where the answer to dkv_world_list_keys goes; NULL: none is due */
    dkv_ring *other_ring; /* of the other cluster, see dkv_world_start_foreign; may be NULL */
    dkv_rand rand;
    int64_t now;
    int err; /* stays set after an error */
    dkv_sim_queue queue;
    dkv_trace trace;
    dkv_sim_observer observer;
    dkv_sim_observer auditor; /* the latest one with `taken` */
    uint64_t n_messages, n_events, n_broken, n_disturbed;
    char torn_tree[160]; /* see dkv_world_torn_tree */
    uint64_t n_bundles;
    uint64_t n_misses_alone; /* of the processes that have ended */
    uint64_t n_cut_heavy;    /* likewise */

    dkv_sim_node *nodes;
    uint16_t n_nodes;

    int64_t net_disturbed_at; /* when a path between nodes was last cut or slowed; −1: never */
    dkv_buf registry;         /* the map in the registry, encoded; empty: none */
    dkv_registry_fault registry_fault;
    dkv_sim_question *questions; /* in flight */

    dkv_map paces;      /* by client and node, see coordinators.c */
    bool *cuts;         /* [from * n_nodes + to] */
    dkv_map slow_paths; /* from << 16 | to -> slow_path, see paths.c */
    dkv_sim_link *links;
    dkv_sim_item *spare_items;    /* for reuse */
    dkv_sim_unflushed *unflushed; /* pipes with messages of the current step */
    size_t n_unflushed, unflushed_cap;

    dkv_sim_op *ops;   /* [operation number - first_op] */
    uint64_t first_op; /* earlier ones are forgotten, see dkv_world_forget_ops */
    size_t n_ops, ops_cap;
    dkv_sim_attempt *attempts; /* [attempt number - first_attempt] */
    uint64_t first_attempt;
    size_t n_attempts, attempts_cap;
    dkv_map clients;      /* number -> what the client remembers */
    dkv_map client_cuts;  /* see sim/reach.h */
    bool has_news;        /* see dkv_world_run_until_news */
    uint64_t *unanswered; /* attempts that a node has accepted and not answered */
    size_t n_unanswered, unanswered_cap;

    dkv_map sockets;    /* by number; see port_state.h, like the rest */
    dkv_map port_calls; /* by handle */
    uint64_t last_socket, last_port_call;
    const struct dkv_redis_interpreter *interpreter;
};

/* ---- world.c ---- */

/* Doubles the capacity of `*items` if it is full. NO_MEMORY also sets the world's error. */
int dkv_sim_make_room(dkv_world *world, void **items, size_t n, size_t *cap, size_t item_bytes);

void dkv_sim_schedule(dkv_world *world, dkv_sim_event event);

/* Adds an event of node `sn` to the trace; `a` goes into the hash, `text` does not. */
void dkv_sim_note(dkv_sim_node *sn, dkv_trace_kind kind, uint64_t a, const char *text);

/* The wall clock of the node's machine. */
uint64_t dkv_sim_wall_ms(const dkv_sim_node *sn);

int64_t dkv_sim_paused_ns(const dkv_sim_node *sn);

/* A random number from min to max, evenly distributed. */
int64_t dkv_sim_between(dkv_world *world, int64_t min, int64_t max);

/* True with a probability of `ppm` millionths. */
bool dkv_sim_chance(dkv_world *world, uint32_t ppm);

/* Makes sure that a TICK comes at `at` or earlier. */
void dkv_sim_wake(dkv_sim_node *sn, int64_t at);

/* ---- paths.c ---- */

/* Replaces zeros with the defaults. */
void dkv_sim_net_defaults(dkv_net_options *net);

/* A random latency between a client and a node. */
int64_t dkv_sim_latency(dkv_world *world);

/* The delay of `bytes` sent now from one node to another. */
int64_t dkv_sim_path_delay(dkv_world *world, uint16_t from, uint16_t to, size_t bytes);

/* The time that `bytes` take through a queue with a bandwidth of `bytes_per_s` (0: no limit). The
 * queue is busy until *busy_until, which moves on. */
int64_t dkv_sim_queueing(const dkv_world *world, int64_t *busy_until, size_t bytes,
                         uint64_t bytes_per_s);

/* Restores a path that was cut. Returns false if it was not. */
bool dkv_sim_path_uncut(dkv_world *world, uint16_t from, uint16_t to);

/* Restores all paths, and makes them as fast as before. */
void dkv_sim_paths_restore(dkv_world *world);

void dkv_sim_paths_free(dkv_world *world);

/* ---- faults.c ---- */

/* How long a disk job of `bytes`, submitted now, takes. */
int64_t dkv_sim_disk_delay(dkv_sim_node *sn, uint32_t bytes);

/* ---- links.c ---- */

/* Perform the effects connect, close and send. */
void dkv_sim_link_connect(dkv_sim_node *sn, uint16_t peer, dkv_link number);
void dkv_sim_link_close(dkv_sim_node *sn, dkv_link number);
void dkv_sim_link_send(dkv_sim_node *sn, dkv_link number, const dkv_message *message);

/* Puts the messages of the step into the pipes, one item for each link and direction. */
void dkv_sim_links_flush(dkv_world *world);

/* The ends of a link, by side: 0 has opened it. */
void dkv_sim_link_open_end(dkv_world *world, dkv_sim_link *link, int side, dkv_link number);
void dkv_sim_link_close_end(dkv_world *world, dkv_sim_link *link, int side);

/* Adds an event at one end of the link to the trace. */
void dkv_sim_link_note(dkv_world *world, const dkv_sim_link *link, int side, dkv_trace_kind kind);

/* True if nothing gets from this side to the other one. */
bool dkv_sim_link_is_blocked(const dkv_world *world, const dkv_sim_link *link, int side);

/* Sends an item without bytes from this side. */
void dkv_sim_link_push(dkv_world *world, dkv_sim_link *link, int side, dkv_sim_item_kind kind);

/* Removes the next item of a pipe. Give it to dkv_sim_spare_item after use. */
dkv_sim_item *dkv_sim_link_pop(dkv_world *world, dkv_sim_pipe *pipe);
void dkv_sim_spare_item(dkv_world *world, dkv_sim_item *item);

/* Releases one reference to the link; the last one frees it. */
void dkv_sim_link_unref(dkv_world *world, dkv_sim_link *link);

/* After the process of `sn` died: its machine, if it is on, closes the links. */
void dkv_sim_links_died(dkv_sim_node *sn);

/* Continues the delivery of items whose path and machine are usable again. */
void dkv_sim_links_release(dkv_world *world);

void dkv_sim_links_free(dkv_world *world);

/* ---- clients.c ---- */

/* Clients learn of a new cluster map with the first answer that contains it; here at once. */
void dkv_sim_follow_map(dkv_world *world);

/* Borrow until the next submit, or until the world runs. The operation must not be forgotten. */
dkv_sim_op *dkv_sim_op_at(const dkv_world *world, uint64_t op);

/* The attempt has reached its node. Sets *request to what the node gets, or returns false if it
 * accepts no requests. */
bool dkv_sim_client_arrived(dkv_world *world, uint64_t attempt, dkv_request *request);

/* Handle the events ANSWER, LOOK, HEDGE, RETRY and GIVE_UP. */
void dkv_sim_client_answer(dkv_world *world, uint64_t attempt);
void dkv_sim_client_look(dkv_world *world, uint64_t attempt);
void dkv_sim_client_hedge(dkv_world *world, uint64_t op);
void dkv_sim_client_retry(dkv_world *world, uint64_t op);
void dkv_sim_client_give_up(dkv_world *world, uint64_t op);

/* Performs the effect reply. */
void dkv_sim_client_reply(dkv_sim_node *sn, uint64_t handle, const dkv_reply *reply);

/* Whether the client still waits for an answer to this attempt. */
bool dkv_sim_client_waits(const dkv_world *world, uint64_t attempt);

/* After a step of `sn`: sets `has_long_limit` of its attempts. */
void dkv_sim_clients_note_long(dkv_sim_node *sn);

/* After the process of `sn` died: clients learn of it if its machine is on. */
void dkv_sim_clients_died(dkv_sim_node *sn);

void dkv_sim_clients_free(dkv_world *world);

/* ---- coordinators.c ---- */

/* Moves the targets that the client has found slow to the end. */
void dkv_sim_avoid_slow(const dkv_world *world, dkv_sim_op *op);

/* The client has got this answer. Notes how long it took, and drops targets that it names as
 * missing. */
void dkv_sim_note_coordinator(dkv_world *world, dkv_sim_op *op, const dkv_sim_attempt *attempt);

void dkv_sim_paces_free(dkv_world *world);

/* ---- registry.c ---- */

/* Performs the effect ask_registry. */
void dkv_sim_registry_ask(dkv_sim_node *sn, uint64_t known, dkv_slice map);

/* Handles the event REGISTRY_ASKED. REGISTRY_ANSWERS follows. */
void dkv_sim_registry_asked(dkv_world *world, dkv_sim_question *question);

void dkv_sim_question_free(dkv_world *world, dkv_sim_question *question);

void dkv_sim_registry_free(dkv_world *world);

/* ---- listing.c ---- */

/* The answer to dkv_world_list_keys. */
void dkv_sim_page_answered(dkv_world *world, const dkv_reply *reply);

/* ---- step.c ---- */

/* Steps a running node. End one or several steps with dkv_sim_end_step. */
void dkv_sim_step(dkv_sim_node *sn, dkv_event *event);
/* Sends the messages of the steps and schedules a TICK. Ends the process after a fatal error. */
void dkv_sim_end_step(dkv_sim_node *sn);

/* Handle the events TICK and DISK_DONE. */
void dkv_sim_tick(dkv_sim_node *sn);
void dkv_sim_disk_done(dkv_sim_node *sn, dkv_disk_job *job);

/* Lets the events happen that were deferred while the process was paused or blocked. If it has died
 * meanwhile, the next process gets them. */
void dkv_sim_schedule_deferred(dkv_sim_node *sn);

/* Closes the store of an idle node, and ends its process. Errors: see dkv_store_close_clean. */
int dkv_sim_close(dkv_sim_node *sn);

/* Cleans up after a process that ended for any reason. */
void dkv_sim_process_died(dkv_sim_node *sn);

/* Gives a node its own disk back, after a node of another cluster has run there. */
void dkv_sim_foreign_ended(dkv_sim_node *sn);

/* The value of the records with which a node of another cluster begins. */
#define DKV_SIM_FOREIGN_VALUE "of another cluster"

/* ---- arrivals.c ---- */

/* Handle the events ARRIVE, CONNECT_EXPIRE and BREAK, and release the event's reference to the
 * link. */
void dkv_sim_link_arrive(dkv_world *world, const dkv_sim_event *event);
void dkv_sim_link_expire(dkv_world *world, const dkv_sim_event *event);
void dkv_sim_link_break(dkv_world *world, const dkv_sim_event *event);

/* Handles the event REGISTRY_ANSWERS. */
void dkv_sim_registry_answers(dkv_world *world, dkv_sim_question *question);

/* Handles the event ASK. */
void dkv_sim_request_arrive(dkv_world *world, const dkv_sim_event *event);

/* ---- run.c ---- */

/* Processes the next event. */
void dkv_sim_run_one(dkv_world *world);

/* ---- process.c ---- */

/* Starts the process of a node that does not run. Errors: see dkv_world_start. */
int dkv_sim_start(dkv_sim_node *sn);

/* The options for opening the store of a node. */
dkv_store_options dkv_sim_store_options(const dkv_sim_node *sn, uint64_t new_store_id,
                                        uint64_t run_id);

/* Runs the jobs of a store until it has an event. INTERNAL if it has neither jobs nor events. */
int dkv_sim_store_event(dkv_store *store, dkv_sim_disk *disk, dkv_store_event *event);

/* Opens the store of a stopped node. *out is owned by the caller. */
int dkv_sim_open_store(dkv_sim_node *sn, dkv_store **out);

/* ---- trees.c ---- */

/* After a step: notes in dkv_world.torn_tree if the node has a root that is not whole. */
void dkv_sim_check_trees(dkv_sim_node *sn);
void dkv_sim_forget_trees(dkv_sim_node *sn);

#endif
