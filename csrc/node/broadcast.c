/* A *flight* sends one BROADCAST to each of several members. Its steps with one member:
 *
 *   UNSENT -> SENT      go_on_with: the member is UP
 *   SENT -> UNSENT      on_reply: the member does not reach this node yet, or asks for a part
 *   any -> SETTLED      settle: the member has answered or is DOWN, its link has broken, or the
 *                       time is over */
#include "node/broadcast.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/map.h"
#include "base/plant.h"
#include "node/assembly.h"
#include "node/outbox.h"
#include "value/request.h"

#define POLL_MS 1000u           /* rule 4: from one question to the next ... */
#define POLL_MS_PER_MEMBER 100u /* ... and in large clusters */
#define LINGER_MS 60000u        /* a node listens for so long without subscribers */
#define UNREACHED_PAUSE_MS 20u  /* rule 7: before a member is asked again */

typedef enum purpose { PUBLISHES, NOTIFIES, ASKS, WARNS, LISTENS, POLLS, SAYS_FAREWELL } purpose;
typedef enum progress { SETTLED, UNSENT, SENT } progress;

typedef struct flight {
    struct flight *next, *prev; /* by their deadlines */
    uint64_t id;
    purpose purpose;
    uint64_t handle;       /* of a request */
    dkv_outgoing outgoing; /* with a series: the outbox gets the result, in place of a reply */
    int64_t deadline_ns;
    dkv_publication publication; /* if it carries one; its bytes follow `parts`, unless pooled */
    dkv_buf answers;             /* ASKS */
    bool lacks_room;             /* for one of them */
    int64_t receivers;
    unsigned n_unsettled;
    uint16_t n_numbers;
    uint8_t *parts;     /* by member: so many it has confirmed; follows `progress` */
    uint8_t progress[]; /* by member */
} flight;

typedef struct member {
    bool is_member;   /* of the map, and not lost */
    bool has_asked;   /* it may listen */
    uint64_t losses;  /* rule 2 */
    uint64_t gaps;    /* likewise */
    uint64_t warned;  /* its latest run that has sent a warning */
    dkv_ledger heard; /* its latest one; all zero: none */
} member;

struct dkv_broadcast {
    dkv_broadcast_options options;
    member *members;
    uint16_t n_numbers;
    flight *first, *last;
    dkv_map flights; /* by id */
    uint64_t last_id;
    unsigned n_publishing, n_awaited; /* flights; the latter are all but polls */
    bool has_batch;                   /* in flight */
    bool expects_batches;
    bool listens;
    int64_t needed_ns; /* when this node last had subscribers, or was asked to listen */
    int64_t poll_ns;   /* while it listens: when to ask the members */
    int64_t again_ns;  /* when to go on with members that are UNSENT */
    bool is_ending;    /* this run begins no further publication */
    bool has_said_farewell;
    uint64_t n_published;
    size_t answer_bytes; /* of all flights */
    dkv_assemblies assemblies;
    dkv_outbox outbox;
};

/* ---- ledgers ---- */

static void close_subscribers(const dkv_moment *at) {
    if (at->effects->miss) at->effects->miss(at->effects->user);
}

static uint32_t deliver(const dkv_moment *at, const dkv_publication *publication) {
    return at->effects->deliver ? at->effects->deliver(at->effects->user, publication) : 0;
}

static void report_gap(const dkv_moment *at) {
    if (DKV_PLANTED(CLOSE_ALL_SUBSCRIBERS)) close_subscribers(at);
    deliver(at, &(dkv_publication){.kind = DKV_PUBLICATION_GAP});
}

/* The level of a new cluster can fall again. */
static bool has_notifications(const dkv_broadcast *b) {
    return dkv_has(dkv_peers_feature_level(b->options.peers), DKV_FEATURE_NOTIFICATIONS);
}

static dkv_ledger ledger_for(const dkv_broadcast *b, uint16_t peer) {
    bool publishes = b->n_publishing || dkv_outbox_has_any(&b->outbox);
    bool has_ended =
        !(publishes || b->has_batch || b->expects_batches) || DKV_PLANTED(FAREWELL_EARLY);
    return (dkv_ledger){b->options.run, b->options.former_run, b->members[peer].losses,
                        b->is_ending && has_ended,
                        has_notifications(b) ? b->members[peer].gaps : 0};
}

/* Rules 5 and 6. */
static bool follows_without_loss(dkv_ledger known, dkv_ledger told) {
    if (told.losses) return false;
    if (DKV_PLANTED(TRUST_NEW_RUN)) return true;
    return known.is_final && (told.former_run == known.run || DKV_PLANTED(TRUST_ANY_SUCCESSOR));
}

/* Rule 3. Returns false if the ledger is out of date. */
static bool hear(dkv_broadcast *b, const dkv_moment *at, uint16_t peer, dkv_ledger told) {
    dkv_ledger *known = &b->members[peer].heard;
    bool is_same_run = told.run == known->run;
    if (is_same_run && told.losses < known->losses) return DKV_PLANTED(DELIVER_OVERTAKEN);
    bool has_missed =
        is_same_run ? told.losses > known->losses : !follows_without_loss(*known, told);
    told.is_final |= is_same_run && known->is_final;
    uint64_t known_gaps = is_same_run ? known->gaps : 0;
    if (told.gaps < known_gaps) told.gaps = known_gaps;
    *known = told;
    if (told.gaps > known_gaps) report_gap(at);
    if (has_missed) close_subscribers(at);
    return true;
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

static bool is_for_subscribers(const flight *f) {
    return f->purpose == PUBLISHES || f->purpose == NOTIFIES;
}

static bool carries_publication(const flight *f) {
    return is_for_subscribers(f) || f->purpose == ASKS || f->purpose == WARNS;
}

static void reply(const dkv_moment *at, uint64_t handle, int err, const char *detail) {
    at->effects->reply(at->effects->user, handle,
                       &(dkv_reply){.err = err, .detail = dkv_slice_of(detail)});
}

static dkv_slice copy_to(uint8_t *to, dkv_slice from) {
    if (from.len) memcpy(to, from.data, from.len);
    return (dkv_slice){to, from.len};
}

static void settle(dkv_broadcast *b, flight *f, uint16_t peer, bool has_answered) {
    f->progress[peer] = SETTLED;
    f->n_unsettled--;
    b->members[peer].gaps += !has_answered && f->purpose == NOTIFIES;
    if (has_answered || f->purpose != PUBLISHES) return;
    b->members[peer].losses += !DKV_PLANTED(COUNT_NO_LOSS);
}

static void go_on_with(dkv_broadcast *b, const dkv_moment *at, flight *f, uint16_t peer) {
    dkv_reach reach = dkv_peers_want(b->options.peers, at, peer);
    dkv_message message = {.kind = DKV_MSG_BROADCAST,
                           .id = f->id,
                           .broadcast = {.ledger = ledger_for(b, peer),
                                         .has_publication = carries_publication(f),
                                         .publication = f->publication}};
    dkv_slice *payload = &message.broadcast.publication.payload;
    if (payload->len > DKV_VALUE_MAX) {
        size_t offset = (size_t)f->parts[peer] * DKV_VALUE_MAX, left = payload->len - offset;
        message.broadcast.total = (uint32_t)payload->len;
        message.broadcast.offset = (uint32_t)offset;
        *payload = (dkv_slice){payload->data + offset, left < DKV_VALUE_MAX ? left : DKV_VALUE_MAX};
    }
    if (dkv_peers_send(b->options.peers, at, peer, &message)) {
        f->progress[peer] = SENT;
    } else if (reach == DKV_REACH_DOWN) {
        settle(b, f, peer, false);
    }
}

static void put_last(dkv_broadcast *b, const dkv_moment *at, flight *f) {
    f->deadline_ns = at->now_ns + dkv_ns_of_ms(DKV_BROADCAST_MS);
    f->prev = b->last;
    f->next = NULL;
    *(b->last ? &b->last->next : &b->first) = f;
    b->last = f;
}

static void take_out(dkv_broadcast *b, const flight *f) {
    *(f->prev ? &f->prev->next : &b->first) = f->next;
    *(f->next ? &f->next->prev : &b->last) = f->prev;
}

/* The caller goes on with the flight. NULL: there is no memory. */
static flight *flight_new(dkv_broadcast *b, const dkv_moment *at, purpose why, size_t more_bytes) {
    flight *f = malloc(sizeof *f + 2 * (size_t)b->n_numbers + more_bytes);
    if (!f || dkv_map_set(&b->flights, ++b->last_id, f)) {
        free(f);
        return NULL;
    }
    *f = (flight){.id = b->last_id, .purpose = why, .n_numbers = b->n_numbers};
    f->parts = memset(f->progress + f->n_numbers, 0, f->n_numbers);
    put_last(b, at, f);
    b->n_publishing += why == PUBLISHES;
    b->has_batch |= why == NOTIFIES;
    b->n_awaited += why != POLLS;
    for (uint16_t m = 0; m < b->n_numbers; m++) {
        const member *other = &b->members[m];
        bool is_meant =
            other->is_member && m != b->options.self && (why != SAYS_FAREWELL || other->has_asked);
        if (why == WARNS) is_meant = is_meant && dkv_peers_may_ask(b->options.peers, m);
        f->progress[m] = is_meant ? UNSENT : SETTLED;
        f->n_unsettled += is_meant;
    }
    return f;
}

static void flight_del(flight *f) {
    dkv_pooled_release(f->publication.pooled);
    dkv_buf_free(&f->answers);
    free(f);
}

/* NULL if there is no memory. */
static dkv_pooled *copy_to_pool(dkv_pool *pool, dkv_slice bytes) {
    dkv_buf copy = {0};
    dkv_pooled *pooled = dkv_buf_append(&copy, bytes) ? NULL : dkv_pooled_new(pool, &copy);
    dkv_buf_free(&copy);
    return pooled;
}

static flight *begin_publication(dkv_broadcast *b, const dkv_moment *at,
                                 const dkv_publication *asked) {
    static const purpose purposes[] = {[DKV_PUBLICATION_DELIVERS] = PUBLISHES,
                                       [DKV_PUBLICATION_ASKS] = ASKS,
                                       [DKV_PUBLICATION_WARNS] = WARNS,
                                       [DKV_PUBLICATION_NOTIFIES] = NOTIFIES};
    bool is_long = asked->payload.len > DKV_VALUE_MAX;
    dkv_pooled *pooled = is_long ? copy_to_pool(b->options.pool, asked->payload) : NULL;
    size_t len = asked->channel.len + (is_long ? 0 : asked->payload.len);
    flight *f = is_long && !pooled ? NULL : flight_new(b, at, purposes[asked->kind], len);
    if (!f) {
        dkv_pooled_release(pooled);
        return NULL;
    }
    uint8_t *bytes = f->parts + f->n_numbers;
    f->publication = *asked;
    f->publication.channel = copy_to(bytes, asked->channel);
    f->publication.payload = pooled ? dkv_buf_slice(&pooled->bytes)
                                    : copy_to(bytes + asked->channel.len, asked->payload);
    f->publication.pooled = pooled;
    if (is_for_subscribers(f)) {
        f->receivers = deliver(at, &f->publication);
        b->n_published += f->purpose == PUBLISHES;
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
    b->n_publishing -= f->purpose == PUBLISHES;
    b->has_batch &= f->purpose != NOTIFIES;
    b->n_awaited -= f->purpose != POLLS;
    b->listens |= f->purpose == LISTENS;
}

/* For lack of memory, nobody gets a publication that should have begun. */
static void lose_publication(dkv_broadcast *b, const dkv_moment *at) {
    for (uint16_t m = 0; m < b->n_numbers; m++) b->members[m].losses++;
    close_subscribers(at);
}

/* Frees the flight if no member is left. */
static void end_if_settled(dkv_broadcast *b, const dkv_moment *at, flight *f) {
    if (f->n_unsettled) return;
    unlist(b, f);
    if (f->outgoing.series) {
        dkv_outbox_end(&b->outbox, at, f->outgoing, (uint32_t)f->receivers);
    } else if (f->lacks_room) {
        reply(at, f->handle, DKV_ERR_INVALID,
              "the answer would have more than 1 MiB from one node, or 8 MiB from all");
    } else if ((carries_publication(f) && f->purpose != NOTIFIES) || f->purpose == LISTENS) {
        dkv_reply done = {.number = f->receivers, .value = dkv_buf_slice(&f->answers)};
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
    if (b->has_said_farewell || !ledger_for(b, b->options.self).is_final) return;
    b->has_said_farewell = true;
    if (!DKV_PLANTED(SAY_NO_FAREWELL)) exchange_ledgers(b, at, SAYS_FAREWELL);
}

/* Call it when flights may have ended. */
static void drain_outbox(dkv_broadcast *b, const dkv_moment *at) {
    dkv_publication next;
    for (dkv_outgoing one; dkv_outbox_next(&b->outbox, &next, &one);) {
        flight *f = begin_publication(b, at, &next);
        if (f) {
            f->outgoing = one;
            go_on(b, at, f);
        } else {
            lose_publication(b, at);
            dkv_outbox_end(&b->outbox, at, one, 0);
        }
    }
    say_farewell_if_due(b, at);
}

/* ---- life ---- */

/* A member that is added later has had no run that this node could have missed. */
static int note_members(dkv_broadcast *b, const dkv_cluster_map *map) {
    member *members = realloc(b->members, map->n_numbers * sizeof *members);
    if (!members) return DKV_ERR_NO_MEMORY;
    for (uint16_t m = b->n_numbers; m < map->n_numbers; m++) {
        members[m] = (member){.heard.is_final = b->n_numbers != 0};
    }
    for (uint16_t m = 0; m < map->n_numbers; m++) {
        members[m].is_member = map->members[m].id && !map->members[m].lost;
    }
    b->members = members;
    b->n_numbers = map->n_numbers;
    b->options.map = map;
    /* This step cannot be cancelled. After it, the others no longer ask this node. */
    b->is_ending |= map->move == DKV_MOVE_ENDS && map->members[b->options.self].leaves;
    return DKV_OK;
}

int dkv_broadcast_new(const dkv_broadcast_options *options, dkv_broadcast **out) {
    dkv_broadcast *b = malloc(sizeof *b);
    if (b)
        *b = (dkv_broadcast){
            .options = *options, .again_ns = INT64_MAX, .assemblies.pool = options->pool};
    if (!b || note_members(b, options->map)) {
        free(b);
        return DKV_ERR_NO_MEMORY;
    }
    *out = b;
    return DKV_OK;
}

void dkv_broadcast_del(dkv_broadcast *b) {
    if (!b) return;
    for (flight *f = b->first, *next; f; f = next) {
        next = f->next;
        if (f->outgoing.series) dkv_outbox_end(&b->outbox, NULL, f->outgoing, 0);
        flight_del(f);
    }
    dkv_outbox_free(&b->outbox);
    dkv_assemblies_drop(&b->assemblies, INT64_MAX);
    dkv_map_free(&b->flights);
    free(b->members);
    free(b);
}

int dkv_broadcast_adopt(dkv_broadcast *b, const dkv_moment *at, const dkv_cluster_map *map) {
    bool has_missed = false;
    for (uint16_t m = 0; m < map->n_numbers; m++) {
        if (map->members[m].id && !map->members[m].lost) continue;
        has_missed |= m >= b->n_numbers || b->members[m].is_member;
    }
    if (has_missed && !DKV_PLANTED(TRUST_GONE_MEMBER)) close_subscribers(at);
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
    return !b->n_awaited && !b->expects_batches;
}

uint64_t dkv_broadcast_published(const dkv_broadcast *b) {
    return b->n_published;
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
    if (!publication) {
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

void dkv_broadcast_attach(dkv_broadcast *b, uint64_t handle, const dkv_request *asked) {
    uint32_t level = dkv_peers_feature_level(b->options.peers);
    if (b->is_ending || !dkv_has(level, DKV_FEATURE_BROADCASTS) ||
        dkv_commands_check(asked->commands) < 0)
        return;
    if (asked->publications.len ||
        (dkv_has(level, DKV_FEATURE_COMMIT_ORDER) && dkv_commands_needs(asked->commands).is_script))
        dkv_outbox_attach(&b->outbox, handle, asked);
}

bool dkv_broadcast_is_attached(const dkv_broadcast *b, uint64_t handle) {
    return b->outbox.by_handle.len && dkv_map_get(&b->outbox.by_handle, handle);
}

void dkv_broadcast_series(dkv_broadcast *b, const dkv_moment *at, dkv_slice list, uint64_t handle,
                          const dkv_reply *reply) {
    if (dkv_outbox_add(&b->outbox, at, list, handle, reply)) lose_publication(b, at);
    drain_outbox(b, at);
}

bool dkv_broadcast_takes_batch(const dkv_broadcast *b) {
    return !b->has_batch;
}

static void count_gap(dkv_broadcast *b, const dkv_moment *at) {
    for (uint16_t m = 0; m < b->n_numbers; m++) b->members[m].gaps++;
    report_gap(at);
}

void dkv_broadcast_batch(dkv_broadcast *b, const dkv_moment *at, dkv_slice list, bool has_gap) {
    dkv_publication batch = {.payload = list, .kind = DKV_PUBLICATION_NOTIFIES};
    if (has_gap) count_gap(b, at);
    if (!list.len) return; /* those that listen ask for the ledger */
    flight *f = has_notifications(b) ? begin_publication(b, at, &batch) : NULL;
    if (f) {
        go_on(b, at, f);
    } else {
        count_gap(b, at);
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
    if (result == DKV_PART_LOST) close_subscribers(at);
    if (result != DKV_PART_COMPLETES) return result == DKV_PART_KEPT;
    whole.payload = dkv_buf_slice(&whole.pooled->bytes);
    uint32_t receivers = deliver(at, &whole);
    dkv_pooled_release(whole.pooled);
    return receivers;
}

static void on_request(dkv_broadcast *b, const dkv_moment *at, dkv_link link, uint16_t peer,
                       const dkv_message *message) {
    const dkv_broadcast_body *body = &message->broadcast;
    dkv_message answer = {.kind = DKV_MSG_BROADCAST_REPLY, .id = message->id};
    dkv_buf own = {0};
    bool is_in_order = hear(b, at, peer, body->ledger);
    if (body->publication.kind == DKV_PUBLICATION_NOTIFIES)
        is_in_order &= body->ledger.gaps == b->members[peer].heard.gaps;
    if (body->publication.kind == DKV_PUBLICATION_ASKS) {
        answer.broadcast.has_publication = answer_question(at, body->publication.payload, &own);
        if (answer.broadcast.has_publication)
            answer.broadcast.publication.payload = dkv_buf_slice(&own);
    } else if (body->publication.kind == DKV_PUBLICATION_WARNS) {
        b->members[peer].warned = dkv_peers_run(b->options.peers, peer);
    } else if (is_in_order && body->has_publication) {
        answer.broadcast.receivers =
            body->total ? take_part(b, at, message) : deliver(at, &body->publication);
    }
    b->members[peer].has_asked |= !body->has_publication;
    answer.broadcast.ledger = ledger_for(b, peer);
    if (dkv_peers_reach(b->options.peers, peer) == DKV_REACH_DOWN) {
        answer.broadcast.is_unreached = dkv_peers_want(b->options.peers, at, peer) != DKV_REACH_UP;
    }
    at->effects->send(at->effects->user, link, &answer);
    dkv_buf_free(&own);
}

static void on_reply(dkv_broadcast *b, const dkv_moment *at, uint16_t peer,
                     const dkv_message *message) {
    flight *f = dkv_map_get(&b->flights, message->id);
    hear(b, at, peer, message->broadcast.ledger);
    if (!f || peer >= f->n_numbers || f->progress[peer] != SENT) return;
    if (f->purpose == LISTENS && message->broadcast.is_unreached) {
        f->progress[peer] = UNSENT;
        if (b->again_ns == INT64_MAX) b->again_ns = at->now_ns + dkv_ns_of_ms(UNREACHED_PAUSE_MS);
        return;
    }
    bool has_more = (f->parts[peer] + (size_t)1) * DKV_VALUE_MAX < f->publication.payload.len;
    if (has_more && message->broadcast.receivers) {
        f->parts[peer]++;
        f->progress[peer] = UNSENT;
        take_out(b, f);
        put_last(b, at, f);
        go_on(b, at, f);
        return;
    }
    if (f->purpose == ASKS)
        collect(b, f, message->broadcast.has_publication, message->broadcast.publication.payload);
    f->receivers += message->broadcast.receivers;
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
    drain_outbox(b, at);
}

void dkv_broadcast_peer_changed(dkv_broadcast *b, const dkv_moment *at, uint16_t peer) {
    for (flight *f = b->first, *next; f; f = next) {
        next = f->next;
        if (peer >= f->n_numbers || f->progress[peer] == SETTLED) continue;
        if (f->progress[peer] == SENT && is_for_subscribers(f) && !DKV_PLANTED(PUBLISH_AGAIN)) {
            settle(b, f, peer, false);
        } else {
            f->progress[peer] = UNSENT;
            go_on_with(b, at, f, peer);
        }
        end_if_settled(b, at, f);
    }
    drain_outbox(b, at);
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

void dkv_broadcast_tick(dkv_broadcast *b, const dkv_moment *at) {
    if (at->now_ns < dkv_broadcast_next_timer(b)) return;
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
    int64_t next_ns = dkv_assemblies_next_timer(&b->assemblies);
    int64_t outbox_ns = dkv_outbox_next_timer(&b->outbox);
    if (outbox_ns < next_ns) next_ns = outbox_ns;
    if (b->again_ns < next_ns) next_ns = b->again_ns;
    if (b->first && b->first->deadline_ns < next_ns) next_ns = b->first->deadline_ns;
    return b->listens && b->poll_ns < next_ns ? b->poll_ns : next_ns;
}
