/* A *flight* sends one BROADCAST to each of several members, for anything but a publication
 * (fanout.c). Its steps with one member:
 *
 *   UNSENT -> SENT      go_on_with: the member is UP
 *   SENT -> UNSENT      on_reply: the member does not reach this node yet
 *   any -> SETTLED      settle: the member has answered or is DOWN, its link has broken, or the
 *                       time is over */
#include "pubsub/broadcast.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/map.h"
#include "base/plant.h"
#include "pubsub/assembly.h"
#include "pubsub/fanout.h"
#include "replica/state.h"
#include "value/request.h"

#define POLL_MS 1000u           /* rule 4: from one question to the next ... */
#define POLL_MS_PER_MEMBER 100u /* ... and in large clusters */
#define LINGER_MS 60000u        /* a node listens for so long without subscribers */
#define UNREACHED_PAUSE_MS 20u  /* rule 7: before a member is asked again */
#define WITNESS_PAUSE_MS 100u   /* between two searches for a witness (probation.h) */
#define BATCHES_MAX 1048576u    /* bytes in flight */
#define STALL_MS 100u           /* see postpones_timers */

typedef enum purpose { NOTIFIES, ASKS, WARNS, LISTENS, POLLS, SAYS_FAREWELL } purpose;
typedef enum progress { SETTLED, UNSENT, SENT } progress;

typedef struct flight {
    struct flight *next, *prev; /* by their deadlines */
    uint64_t id;
    purpose purpose;
    uint64_t handle;    /* of a request, or the id of a task of ... */
    dkv_replica *asker; /* ... this replica; may be NULL */
    int64_t deadline_ns;
    dkv_publication publication; /* if it carries one; its bytes follow `progress` */
    dkv_buf answers;             /* ASKS */
    bool lacks_room;             /* for one of them */
    unsigned n_unsettled;
    uint16_t n_numbers;
    uint8_t progress[]; /* by member */
} flight;

typedef struct member {
    bool is_member;    /* of the map, and not lost */
    bool is_new;       /* it has been on probation ever since it appeared in the map */
    bool has_asked;    /* it may listen */
    bool has_departed; /* it leaves the cluster, and has sent its last ledger */
    uint64_t warned;   /* its latest run that has sent a warning */
} member;

struct dkv_broadcast {
    dkv_broadcast_options options;
    member *members;
    uint16_t n_numbers;
    flight *first, *last;
    dkv_map flights; /* by id */
    uint64_t last_id;
    unsigned n_awaited;          /* flights, except polls */
    unsigned n_beginning;        /* flights for rule 7 */
    size_t batch_bytes;          /* in flight */
    const flight *awaited_batch; /* the next one waits for it; may be NULL */
    bool expects_batches;
    bool listens;
    int64_t needed_ns;  /* when this node last had subscribers, or was asked to listen */
    int64_t poll_ns;    /* while it listens: when to ask the members */
    int64_t again_ns;   /* when to go on with members that are UNSENT */
    int64_t witness_ns; /* while publishers wait for a witness: when to ask the members again */
    bool is_ending;     /* this run begins no further publication */
    bool has_said_farewell;
    int64_t resumes_ns;  /* see postpones_timers; 0: they are not postponed */
    size_t answer_bytes; /* of all flights */
    dkv_assemblies assemblies;
    dkv_outbox outbox;
    dkv_losses losses;
    dkv_fanout fanout;
};

/* ---- ledgers ---- */

/* The level of a new cluster can fall again. */
static bool has_notifications(const dkv_broadcast *b) {
    return dkv_has(dkv_peers_feature_level(b->options.peers), DKV_FEATURE_NOTIFICATIONS);
}

static bool is_final(const dkv_broadcast *b) {
    bool publishes = b->fanout.first || dkv_outbox_has_any(&b->outbox);
    return b->is_ending &&
           (!(publishes || b->batch_bytes || b->expects_batches) || DKV_PLANTED(FAREWELL_EARLY));
}

static bool may_have_subscribers(const dkv_moment *at) {
    return !at->effects->has_subscribers || at->effects->has_subscribers(at->effects->user);
}

static dkv_ledger ledger_for(dkv_broadcast *b, const dkv_moment *at, uint16_t peer) {
    bool is_idle = !b->listens && !b->n_beginning && !may_have_subscribers(at);
    b->losses.own.turns += b->losses.own.turns % 2 != is_idle;
    dkv_ledger ledger = dkv_losses_tell(&b->losses, peer);
    ledger.is_final = is_final(b);
    return ledger;
}

/* ---- questions ---- */

/* Returns false if the answer of this node does not fit into a message. */
static bool answer_question(const dkv_moment *at, dkv_slice question, dkv_buf *to) {
    const dkv_effects *effects = at->effects;
    return !(effects->answer && effects->answer(effects->user, question, to)) &&
           to->len <= DKV_VALUE_MAX;
}

static void collect(dkv_broadcast *b, flight *f, bool fits, dkv_slice answer) {
    if (!fits || b->answer_bytes + answer.len > DKV_BROADCAST_ANSWERS_MAX ||
        dkv_buf_append(&f->answers, answer)) {
        f->lacks_room = true;
    } else {
        b->answer_bytes += answer.len;
    }
}

/* ---- flights ---- */

static bool carries_publication(const flight *f) {
    return f->purpose == NOTIFIES || f->purpose == ASKS || f->purpose == WARNS;
}

static void reply(const dkv_moment *at, uint64_t handle, int err, const char *detail) {
    at->effects->reply(at->effects->user, handle,
                       &(dkv_reply){.err = err, .detail = dkv_slice_of(detail)});
}

static void settle(dkv_broadcast *b, flight *f, uint16_t peer, bool has_answered) {
    f->progress[peer] = SETTLED;
    f->n_unsettled--;
    b->losses.accounts[peer].gaps += !has_answered && f->purpose == NOTIFIES;
}

static void go_on_with(dkv_broadcast *b, const dkv_moment *at, flight *f, uint16_t peer) {
    dkv_reach reach = dkv_peers_want(b->options.peers, at, peer);
    dkv_message message = {.kind = DKV_MSG_BROADCAST,
                           .id = f->id,
                           .broadcast = {.ledger = ledger_for(b, at, peer),
                                         .has_publication = carries_publication(f),
                                         .publication = f->publication}};
    if (dkv_peers_send(b->options.peers, at, peer, &message)) {
        f->progress[peer] = SENT;
    } else if (reach == DKV_REACH_DOWN) {
        settle(b, f, peer, false);
    }
}

/* A client waits no longer for its flight than for a publication. */
static void set_deadline(dkv_broadcast *b, const dkv_moment *at, flight *f) {
    bool is_urgent =
        (f->purpose == ASKS || f->purpose == LISTENS) && dkv_losses_has_numbers(&b->losses);
    f->deadline_ns = at->now_ns + dkv_ns_of_ms(is_urgent ? b->fanout.late_ms : DKV_BROADCAST_MS);
    f->prev = b->last;
    while (f->prev && f->prev->deadline_ns > f->deadline_ns) f->prev = f->prev->prev;
    f->next = f->prev ? f->prev->next : b->first;
    *(f->prev ? &f->prev->next : &b->first) = f;
    *(f->next ? &f->next->prev : &b->last) = f;
}

static void take_out(dkv_broadcast *b, const flight *f) {
    *(f->prev ? &f->prev->next : &b->first) = f->next;
    *(f->next ? &f->next->prev : &b->last) = f->prev;
}

/* The caller goes on with the flight. NULL: there is no memory. */
static flight *flight_new(dkv_broadcast *b, const dkv_moment *at, purpose why, size_t more_bytes) {
    flight *f = malloc(sizeof *f + b->n_numbers + more_bytes);
    if (!f || dkv_map_set(&b->flights, ++b->last_id, f)) {
        free(f);
        return NULL;
    }
    *f = (flight){.id = b->last_id, .purpose = why, .n_numbers = b->n_numbers};
    set_deadline(b, at, f);
    b->n_beginning += why == LISTENS;
    b->n_awaited += why != POLLS;
    for (uint16_t m = 0; m < b->n_numbers; m++) {
        const member *other = &b->members[m];
        /* A join may be cancelled before anybody has asked. */
        bool may_listen = other->has_asked || b->options.map->returns;
        bool is_meant =
            other->is_member && m != b->options.self && (why != SAYS_FAREWELL || may_listen);
        if (why == WARNS) is_meant = is_meant && dkv_peers_may_ask(b->options.peers, m);
        f->progress[m] = is_meant ? UNSENT : SETTLED;
        f->n_unsettled += is_meant;
    }
    return f;
}

static void flight_del(flight *f) {
    dkv_buf_free(&f->answers);
    free(f);
}

/* For a question, a warning or a batch, which have no channel. */
static flight *begin_publication(dkv_broadcast *b, const dkv_moment *at,
                                 const dkv_publication *asked) {
    static const purpose purposes[] = {[DKV_PUBLICATION_ASKS] = ASKS,
                                       [DKV_PUBLICATION_WARNS] = WARNS,
                                       [DKV_PUBLICATION_NOTIFIES] = NOTIFIES};
    flight *f = flight_new(b, at, purposes[asked->kind], asked->payload.len);
    if (!f) return NULL;
    uint8_t *bytes = f->progress + f->n_numbers;
    if (asked->payload.len) memcpy(bytes, asked->payload.data, asked->payload.len);
    f->publication = (dkv_publication){.payload = {bytes, asked->payload.len}, .kind = asked->kind};
    if (f->purpose == NOTIFIES) {
        b->awaited_batch = f;
        b->batch_bytes += asked->payload.len;
        dkv_deliver(at, &f->publication);
    } else if (f->purpose == ASKS) {
        dkv_buf own = {0};
        bool fits = answer_question(at, asked->payload, &own);
        collect(b, f, fits, dkv_buf_slice(&own));
        dkv_buf_free(&own);
    }
    return f;
}

static void send_unsent(dkv_broadcast *b, const dkv_moment *at, flight *f) {
    for (uint16_t m = 0; m < f->n_numbers; m++) {
        if (f->progress[m] == UNSENT) go_on_with(b, at, f, m);
    }
}

static void unlist(dkv_broadcast *b, const flight *f) {
    take_out(b, f);
    dkv_map_remove(&b->flights, f->id);
    b->n_beginning -= f->purpose == LISTENS;
    if (f->purpose == NOTIFIES) b->batch_bytes -= f->publication.payload.len;
    if (f == b->awaited_batch) b->awaited_batch = NULL;
    b->n_awaited -= f->purpose != POLLS;
    b->listens |= f->purpose == LISTENS;
}

/* Lets the next batch go if only suspected or slow members have yet to confirm the latest one. */
static void pass_late_members(dkv_broadcast *b, const dkv_moment *at) {
    const flight *f = b->awaited_batch;
    if (!f || DKV_PLANTED(AWAIT_LATE_MEMBER)) return;
    for (uint16_t m = 0; m < f->n_numbers; m++) {
        if (f->progress[m] != SETTLED && !dkv_peers_is_avoided(b->options.peers, at, m)) return;
    }
    b->awaited_batch = NULL;
}

/* Frees the flight if no member is left. */
static void end_if_settled(dkv_broadcast *b, const dkv_moment *at, flight *f) {
    if (f == b->awaited_batch) pass_late_members(b, at);
    if (f->n_unsettled) return;
    unlist(b, f);
    if (f->asker) {
        dkv_message all = {.kind = DKV_MSG_BROADCAST_REPLY, .id = f->handle};
        all.broadcast.publication.payload = dkv_buf_slice(&f->answers);
        dkv_replica_tasks_answered(f->asker, at, b->options.self, &all);
    } else if (f->lacks_room) {
        reply(at, f->handle, DKV_ERR_INVALID,
              "the answer would have more than 1 MiB from one node, or 8 MiB from all");
    } else if ((carries_publication(f) && f->purpose != NOTIFIES) || f->purpose == LISTENS) {
        dkv_reply done = {.value = dkv_buf_slice(&f->answers)};
        at->effects->reply(at->effects->user, f->handle, &done);
    }
    b->answer_bytes -= f->answers.len;
    flight_del(f);
}

static void go_on(dkv_broadcast *b, const dkv_moment *at, flight *f) {
    send_unsent(b, at, f);
    end_if_settled(b, at, f);
}

/* Without memory, the others close their subscribers later than they could, or needlessly. */
static void exchange_ledgers(dkv_broadcast *b, const dkv_moment *at, purpose why) {
    if (!dkv_has(dkv_peers_feature_level(b->options.peers), DKV_FEATURE_BROADCASTS)) return;
    flight *f = flight_new(b, at, why, 0);
    if (f) go_on(b, at, f);
}

/* Rule 6. */
static void say_farewell_if_due(dkv_broadcast *b, const dkv_moment *at) {
    if (b->has_said_farewell || !is_final(b)) return;
    b->has_said_farewell = true;
    if (!DKV_PLANTED(SAY_NO_FAREWELL)) exchange_ledgers(b, at, SAYS_FAREWELL);
}

/* Call it when flights or publications may have ended. */
static void drain_outbox(dkv_broadcast *b, const dkv_moment *at) {
    dkv_publication next;
    dkv_fanout_answer(&b->fanout, at);
    for (dkv_outgoing one; dkv_outbox_next(&b->outbox, &next, &one);) {
        if (dkv_fanout_add(&b->fanout, at, ++b->last_id, &next, (dkv_publisher){.outgoing = one})) {
            dkv_losses_count_for_all(&b->losses, at);
            dkv_outbox_end(&b->outbox, at, one, 0);
        }
        dkv_fanout_answer(&b->fanout, at);
    }
    if (b->fanout.witness_until_ns && at->now_ns >= b->witness_ns) {
        b->witness_ns = at->now_ns + dkv_ns_of_ms(WITNESS_PAUSE_MS);
        exchange_ledgers(b, at, POLLS);
    }
    say_farewell_if_due(b, at);
}

/* ---- life ---- */

static bool departs(const dkv_cluster_map *map, uint16_t m) {
    return map->move == DKV_MOVE_ENDS && map->members[m].leaves;
}

/* Rule 6. The final ledger of a member that is DOWN may be that of an earlier restart. */
static void note_departure(dkv_broadcast *b, uint16_t m, bool is_running) {
    const dkv_ledger *heard = &b->losses.accounts[m].heard;
    b->members[m].has_departed = departs(b->options.map, m) && is_running && heard->is_final &&
                                 heard->run && heard->run == dkv_peers_run(b->options.peers, m);
}

static int note_members(dkv_broadcast *b, const dkv_cluster_map *map) {
    if (dkv_losses_grow(&b->losses, map) || dkv_fanout_adopt(&b->fanout, map, b->options.self))
        return DKV_ERR_NO_MEMORY;
    member *members = realloc(b->members, map->n_numbers * sizeof *members);
    if (!members) return DKV_ERR_NO_MEMORY;
    for (uint16_t m = b->n_numbers; m < map->n_numbers; m++) {
        members[m] = (member){.is_new = b->n_numbers != 0};
    }
    for (uint16_t m = 0; m < map->n_numbers; m++) {
        members[m].has_departed = false;
        members[m].is_new &= dkv_is_on_probation(map, m);
        members[m].is_member = map->members[m].id && !map->members[m].lost;
    }
    b->members = members;
    b->n_numbers = map->n_numbers;
    b->options.map = map;
    dkv_probation_adopt(&b->losses.probation, map);
    DKV_EACH_MEMBER(m, map) {
        if (departs(map, m))
            note_departure(b, m, dkv_peers_reach(b->options.peers, m) != DKV_REACH_DOWN);
    }
    return DKV_OK;
}

int dkv_broadcast_new(const dkv_broadcast_options *options, dkv_broadcast **out) {
    dkv_broadcast *b = malloc(sizeof *b);
    if (!b) return DKV_ERR_NO_MEMORY;
    *b = (dkv_broadcast){
        .options = *options, .again_ns = INT64_MAX, .assemblies.pool = options->pool};
    b->losses = (dkv_losses){
        options->peers,
        .own = {dkv_store_position(options->store).run, dkv_store_former_run(options->store),
                .former_publisher = dkv_store_publisher(options->store)}};
    b->losses.probation = dkv_probation_start(options->map, options->self);
    b->fanout =
        (dkv_fanout){options->peers, options->store,
                     options->pool,  &b->losses,
                     &b->outbox,     .late_ms = options->late_ms ? options->late_ms : DKV_LATE_MS};
    /* The others may have the final ledger of an earlier run, and will not ask this one. */
    b->is_ending = departs(options->map, options->self);
    if (note_members(b, options->map)) {
        dkv_broadcast_del(b);
        return DKV_ERR_NO_MEMORY;
    }
    *out = b;
    return DKV_OK;
}

void dkv_broadcast_del(dkv_broadcast *b) {
    if (!b) return;
    for (flight *f = b->first, *next; f; f = next) {
        next = f->next;
        flight_del(f);
    }
    dkv_fanout_free(&b->fanout);
    dkv_outbox_free(&b->outbox);
    dkv_assemblies_drop(&b->assemblies, INT64_MAX);
    dkv_map_free(&b->flights);
    free(b->losses.accounts);
    free(b->members);
    free(b);
}

int dkv_broadcast_adopt(dkv_broadcast *b, const dkv_moment *at, const dkv_cluster_map *map) {
    bool has_missed = false, excuses = false;
    bool is_cancelled = (map->returns || b->options.map->returns) && !DKV_PLANTED(EXCUSE_NOBODY);
    for (uint16_t m = 0; m < map->n_numbers; m++) {
        if (map->members[m].id && !map->members[m].lost) continue;
        const member *gone = m < b->n_numbers ? &b->members[m] : NULL;
        if (gone && (!gone->is_member || gone->has_departed)) continue;
        bool is_excused = gone && gone->is_new && is_cancelled;
        excuses |= is_excused;
        has_missed |= !is_excused;
    }
    if (has_missed && !DKV_PLANTED(FORGET_DOUBT)) dkv_probation_doubt(&b->losses.probation);
    if (excuses) dkv_losses_excuse(&b->losses, at, map->epoch);
    if (has_missed && !DKV_PLANTED(TRUST_GONE_MEMBER)) dkv_close_subscribers(at);
    if (map->move != DKV_MOVE_NONE) b->poll_ns = at->now_ns; /* to get the final ledgers */
    return note_members(b, map);
}

void dkv_broadcast_stop(dkv_broadcast *b, const dkv_moment *at) {
    b->is_ending = true;
    say_farewell_if_due(b, at);
}

bool dkv_broadcast_has_warned(const dkv_broadcast *b, uint16_t peer) {
    uint64_t run = peer < b->n_numbers ? b->members[peer].warned : 0;
    return run && run == dkv_peers_run(b->options.peers, peer);
}

bool dkv_broadcast_is_idle(const dkv_broadcast *b) {
    bool holds_replies = dkv_outbox_next_timer(&b->outbox) != INT64_MAX;
    return !b->n_awaited && !b->fanout.first && !holds_replies && !b->expects_batches;
}

uint64_t dkv_broadcast_published(const dkv_broadcast *b) {
    return b->fanout.n_published;
}

/* ---- events ---- */

static int64_t poll_pause_ns(const dkv_broadcast *b) {
    uint32_t ms = POLL_MS_PER_MEMBER * b->options.map->n_members;
    return dkv_ns_of_ms(ms > POLL_MS ? ms : POLL_MS);
}

void dkv_broadcast_request(dkv_broadcast *b, const dkv_moment *at, uint64_t handle,
                           const dkv_publication *publication) {
    if (!dkv_has(dkv_peers_feature_level(b->options.peers), DKV_FEATURE_BROADCASTS)) {
        reply(at, handle, DKV_ERR_PRECONDITION,
              "messages need feature level 2: start all nodes; if they run, see `dkv upgrade "
              "finish`");
        return;
    }
    if (publication && publication->kind &&
        !dkv_has(dkv_peers_feature_level(b->options.peers), DKV_FEATURE_QUESTIONS)) {
        reply(at, handle, DKV_ERR_PRECONDITION,
              "asking all nodes needs feature level 3: start all nodes; if they run, see `dkv "
              "upgrade finish`");
        return;
    }
    if (publication && publication->payload.len > DKV_VALUE_MAX &&
        !dkv_has(dkv_peers_feature_level(b->options.peers), DKV_FEATURE_LONG_VALUES)) {
        reply(at, handle, DKV_ERR_PRECONDITION, "a message above 1 MiB needs feature level 4");
        return;
    }
    if (b->is_ending) {
        reply(at, handle, DKV_ERR_UNAVAILABLE, "the node is stopping");
        return;
    }
    if (publication && !publication->kind) {
        int err = dkv_fanout_add(&b->fanout, at, ++b->last_id, publication,
                                 (dkv_publisher){.handle = handle});
        if (err) reply(at, handle, err, "");
        drain_outbox(b, at);
        return;
    }
    if (!publication) {
        if (!b->listens) dkv_losses_begin_listening(&b->losses, b->options.trust);
        b->needed_ns = at->now_ns;
        if (!b->listens) b->poll_ns = at->now_ns + poll_pause_ns(b);
        b->listens |= DKV_PLANTED(LISTEN_AT_ONCE);
    }
    if (!publication && b->listens) {
        reply(at, handle, DKV_OK, "");
        return;
    }
    flight *f = publication ? begin_publication(b, at, publication) : flight_new(b, at, LISTENS, 0);
    if (!f) {
        reply(at, handle, DKV_ERR_NO_MEMORY, "");
        return;
    }
    f->handle = handle;
    go_on(b, at, f);
}

int dkv_broadcast_ask(dkv_replica *replica, const dkv_moment *at, const task *asker,
                      dkv_slice question) {
    dkv_broadcast *b = replica->options.broadcast;
    dkv_publication asked = {.payload = question, .kind = DKV_PUBLICATION_ASKS};
    flight *f = begin_publication(b, at, &asked);
    if (!f) return DKV_ERR_NO_MEMORY;
    f->asker = replica;
    f->handle = asker->id;
    for (uint16_t m = 0; m < f->n_numbers; m++) {
        if (f->progress[m] == UNSENT && dkv_peers_is_suspected(b->options.peers, at, m))
            settle(b, f, m, false);
    }
    go_on(b, at, f);
    return DKV_OK;
}

void dkv_broadcast_attach(dkv_broadcast *b, const dkv_moment *at, uint64_t handle,
                          const dkv_request *asked) {
    uint32_t level = dkv_peers_feature_level(b->options.peers);
    if (b->is_ending || !dkv_has(level, DKV_FEATURE_BROADCASTS) ||
        dkv_commands_check(asked->commands) < 0)
        return;
    if (asked->local.publications.len ||
        (dkv_has(level, DKV_FEATURE_COMMIT_ORDER) && dkv_commands_needs(asked->commands).is_script))
        dkv_outbox_attach(&b->outbox, at->now_ns, handle, asked);
    if (asked->local.publications.len) dkv_store_mark_publisher(b->options.store);
}

bool dkv_broadcast_is_attached(const dkv_broadcast *b, uint64_t handle) {
    return b->outbox.by_handle.len && dkv_map_get(&b->outbox.by_handle, handle);
}

void dkv_broadcast_series(dkv_broadcast *b, const dkv_moment *at, dkv_slice list, uint64_t handle,
                          const dkv_reply *reply) {
    if (dkv_outbox_add(&b->outbox, at, list, handle, reply))
        dkv_losses_count_for_all(&b->losses, at);
    drain_outbox(b, at);
}

bool dkv_broadcast_takes_batch(const dkv_broadcast *b) {
    return !b->awaited_batch && b->batch_bytes < BATCHES_MAX;
}

void dkv_broadcast_batch(dkv_broadcast *b, const dkv_moment *at, dkv_slice list, bool has_gap) {
    dkv_publication batch = {.payload = list, .kind = DKV_PUBLICATION_NOTIFIES};
    if (has_gap) dkv_losses_count_gap(&b->losses, at);
    if (!list.len) return; /* those that listen ask for the ledger */
    flight *f = has_notifications(b) ? begin_publication(b, at, &batch) : NULL;
    if (f) {
        go_on(b, at, f);
    } else {
        dkv_losses_count_gap(&b->losses, at);
    }
}

void dkv_broadcast_expect_batches(dkv_broadcast *b, const dkv_moment *at, bool expects) {
    bool was_last = b->expects_batches && !expects;
    b->expects_batches = expects;
    if (was_last) say_farewell_if_due(b, at);
}

/* Rule 8. Returns the receivers for the reply. */
static uint32_t take_part(dkv_broadcast *b, const dkv_moment *at, const dkv_message *message) {
    const dkv_effects *effects = at->effects;
    dkv_publication whole = message->broadcast.publication;
    if (!effects->has_subscribers || !effects->has_subscribers(effects->user)) return 0;
    int64_t until_ns = at->now_ns + dkv_ns_of_ms(2 * DKV_BROADCAST_MS);
    dkv_part_result result = dkv_assemblies_add(&b->assemblies, message->id, &message->broadcast,
                                                until_ns, &whole.pooled);
    if (result == DKV_PART_LOST) dkv_close_subscribers(at);
    if (result != DKV_PART_COMPLETES) return result == DKV_PART_KEPT;
    whole.payload = dkv_buf_slice(&whole.pooled->bytes);
    uint32_t receivers = dkv_deliver(at, &whole);
    dkv_pooled_release(whole.pooled);
    return receivers;
}

static void on_request(dkv_broadcast *b, const dkv_moment *at, dkv_link link, uint16_t peer,
                       const dkv_message *message) {
    const dkv_broadcast_body *body = &message->broadcast;
    dkv_message answer = {.kind = DKV_MSG_BROADCAST_REPLY, .id = message->id};
    dkv_buf own = {0};
    bool is_in_order = dkv_losses_hear(&b->losses, at, peer, body);
    if (body->publication.kind == DKV_PUBLICATION_ASKS) {
        answer.broadcast.has_publication = answer_question(at, body->publication.payload, &own);
        if (answer.broadcast.has_publication)
            answer.broadcast.publication.payload = dkv_buf_slice(&own);
    } else if (body->publication.kind == DKV_PUBLICATION_WARNS) {
        b->members[peer].warned = dkv_peers_run(b->options.peers, peer);
    } else if (is_in_order && body->has_publication) {
        answer.broadcast.receivers =
            body->total ? take_part(b, at, message) : dkv_deliver(at, &body->publication);
        bool has_more = body->offset + body->publication.payload.len < body->total;
        if (!has_more || !answer.broadcast.receivers)
            dkv_losses_note_arrival(&b->losses, peer, body->number);
    }
    b->members[peer].has_asked |= !body->has_publication;
    answer.broadcast.ledger = ledger_for(b, at, peer);
    if (dkv_peers_reach(b->options.peers, peer) == DKV_REACH_DOWN) {
        answer.broadcast.is_unreached = dkv_peers_want(b->options.peers, at, peer) != DKV_REACH_UP;
    }
    /* Otherwise a new subscriber could get what was published before it asked. */
    answer.broadcast.is_unreached |= dkv_fanout_is_behind(&b->fanout, peer);
    at->effects->send(at->effects->user, link, &answer);
    dkv_buf_free(&own);
}

static void on_reply(dkv_broadcast *b, const dkv_moment *at, uint16_t peer,
                     const dkv_message *message) {
    flight *f = dkv_map_get(&b->flights, message->id);
    dkv_losses_hear(&b->losses, at, peer, &message->broadcast);
    dkv_fanout_confirmed(&b->fanout, at, peer, message);
    if (!f || peer >= f->n_numbers || f->progress[peer] != SENT) return;
    if (f->purpose == LISTENS && message->broadcast.is_unreached) {
        f->progress[peer] = UNSENT;
        if (b->again_ns == INT64_MAX) b->again_ns = at->now_ns + dkv_ns_of_ms(UNREACHED_PAUSE_MS);
        return;
    }
    if (f->purpose == ASKS)
        collect(b, f, message->broadcast.has_publication, message->broadcast.publication.payload);
    settle(b, f, peer, true);
    end_if_settled(b, at, f);
}

void dkv_broadcast_message(dkv_broadcast *b, const dkv_moment *at, dkv_link link, uint16_t peer,
                           const dkv_message *message) {
    if (message->kind == DKV_MSG_BROADCAST) {
        on_request(b, at, link, peer, message);
    } else {
        on_reply(b, at, peer, message);
    }
    note_departure(b, peer, true);
    drain_outbox(b, at);
}

void dkv_broadcast_peer_changed(dkv_broadcast *b, const dkv_moment *at, uint16_t peer) {
    for (flight *f = b->first, *next; f; f = next) {
        next = f->next;
        if (peer >= f->n_numbers || f->progress[peer] == SETTLED) continue;
        if (f->progress[peer] == SENT && f->purpose == NOTIFIES && !DKV_PLANTED(PUBLISH_AGAIN)) {
            settle(b, f, peer, false);
        } else {
            f->progress[peer] = UNSENT;
            go_on_with(b, at, f, peer);
        }
        end_if_settled(b, at, f);
    }
    dkv_fanout_peer_changed(&b->fanout, at, peer);
    drain_outbox(b, at);
}

void dkv_broadcast_stored(dkv_broadcast *b, const dkv_moment *at) {
    if (b->fanout.unanswered) drain_outbox(b, at);
}

/* Rule 4. */
static void poll_members(dkv_broadcast *b, const dkv_moment *at) {
    const dkv_effects *effects = at->effects;
    if (effects->has_subscribers && effects->has_subscribers(effects->user)) {
        b->needed_ns = at->now_ns;
    }
    b->listens = at->now_ns - b->needed_ns < dkv_ns_of_ms(LINGER_MS);
    b->poll_ns = at->now_ns + poll_pause_ns(b);
    if (b->listens && !DKV_PLANTED(NEVER_POLL)) exchange_ledgers(b, at, POLLS);
}

/* A tick that comes late shows that this node has stalled, and replies may be waiting for it. So it
 * takes a moment to read them before it blames others. */
static bool postpones_timers(dkv_broadcast *b, const dkv_moment *at, int64_t due_ns) {
    bool postpones = !b->resumes_ns && at->now_ns - due_ns > dkv_ns_of_ms(STALL_MS);
    b->resumes_ns = postpones ? at->now_ns + dkv_ns_of_ms(STALL_MS) : 0;
    return postpones;
}

void dkv_broadcast_tick(dkv_broadcast *b, const dkv_moment *at) {
    pass_late_members(b, at);
    int64_t due_ns = dkv_broadcast_next_timer(b);
    if (at->now_ns < due_ns || postpones_timers(b, at, due_ns)) return;
    dkv_fanout_tick(&b->fanout, at);
    dkv_assemblies_drop(&b->assemblies, at->now_ns);
    dkv_outbox_tick(&b->outbox, at->now_ns);
    bool goes_on = at->now_ns >= b->again_ns;
    if (goes_on) b->again_ns = INT64_MAX;
    for (flight *f = b->first, *next; f && (goes_on || f->deadline_ns <= at->now_ns); f = next) {
        next = f->next;
        for (uint16_t m = 0; f->deadline_ns <= at->now_ns && m < f->n_numbers; m++) {
            if (f->progress[m] != SETTLED) settle(b, f, m, false);
        }
        go_on(b, at, f);
    }
    if (b->listens && at->now_ns >= b->poll_ns) poll_members(b, at);
    drain_outbox(b, at);
}

int64_t dkv_broadcast_next_timer(const dkv_broadcast *b) {
    if (b->resumes_ns) return b->resumes_ns;
    int64_t next_ns = dkv_assemblies_next_timer(&b->assemblies);
    int64_t fanout_ns = dkv_fanout_next_timer(&b->fanout);
    if (fanout_ns < next_ns) next_ns = fanout_ns;
    int64_t outbox_ns = dkv_outbox_next_timer(&b->outbox);
    if (outbox_ns < next_ns) next_ns = outbox_ns;
    if (b->fanout.witness_until_ns && b->witness_ns < next_ns) next_ns = b->witness_ns;
    if (b->again_ns < next_ns) next_ns = b->again_ns;
    if (b->first && b->first->deadline_ns < next_ns) next_ns = b->first->deadline_ns;
    return b->listens && b->poll_ns < next_ns ? b->poll_ns : next_ns;
}
