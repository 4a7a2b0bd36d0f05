/* Shared by the files of csrc/core/member:
 *
 * - time.c: asks other members for the time
 * - company.c: whether this node reaches any other one, and whether they reach it
 * - peers.c: creation, requests for links, and events
 * - timers.c: what is done with each peer when time passes
 * - inbound.c: the links that peers open
 * - twins.c: which process is the member
 * - opening.c: which links this node opens when
 * - handshake.c: HELLO and HELLO_REPLY
 * - leaving.c: which peers have announced that they stop
 * - links.c: the links that this node opens, and whether peers are UP or DOWN
 * - resume.c: whether this node is still a member after a stop
 * - clocks.c: which clock is right
 * - due.c: how long peers have been silent, and when they need attention
 * - suspicion.c: which peers requests avoid
 * - listening.c: the listening time
 *
 * Each file calls only those after it. trust.c does not use this header. */
#ifndef DKV_MEMBER_INTERNAL_H
#define DKV_MEMBER_INTERNAL_H

#include "base/map.h"
#include "member/busy.h"
#include "member/peers.h"

/* A duration that shrinks to nothing within `silence_ms`. */
typedef struct fading {
    int64_t first_ns, since_ns;
} fading;

/* What this node has seen on its own link to a peer (suspicion.c), in listening time. */
typedef struct suspicion {
    bool is_silent, is_slow;
    bool is_told;               /* the latest PING has called it slow */
    int64_t pinged_listened_ns; /* when the PING was sent */
    int64_t owes_since_ns;      /* it has owed some answer ever since, and sent no PONG */
    int64_t latest_ns;          /* the latest round trip of a PING; 0: none */
    int64_t round_trip_ns;      /* the shorter of the last two */
    fading longest;             /* of the recent ones */
    int64_t late_ns;            /* the sum of the late ones in a row */
    fading busy;                /* see busy.h; this node has one too */
} suspicion;

typedef struct peer {
    dkv_reach reach;
    bool may_be_stalled; /* see stalls.h */
    dkv_link link;       /* the link from this node, open or being opened; 0: none */
    int64_t begun_ns;    /* when this node began to open `link`, and the listening time then */
    int64_t begun_listened_ns;
    int64_t opened_ns;   /* when `link` was open, and this node sent HELLO */
    uint32_t other_maps; /* replies on `link` in which the peer had another map */
    bool confirmed;      /* HELLO was repeated on `link`, see dkv_peers_handle_hello */
    bool handshake_done; /* HELLO_REPLY has arrived; UP as soon as `await_changes` are durable */
    uint64_t await_changes;
    uint64_t run;              /* of the peer's store, on this link */
    uint64_t latest_run;       /* see dkv_peers_note_run */
    int64_t latest_run_ns;     /* when this node learned of the latest run */
    uint64_t reached_run;      /* has last answered at the peer's address (twins.h); 0: none yet */
    int64_t reached_ns;        /* when this node began the link on which it answered */
    uint64_t refused_run;      /* the latest one whose refusal was logged ... */
    int refused_err;           /* ... with this error */
    bool refuses_us;           /* it is DOWN because it cannot reach this node */
    uint64_t leaving_run;      /* the run that has announced its end; 0: none */
    int64_t restarts_until_ns; /* until then it is expected back; 0: it is not */
    bool tell_remembered; /* its store is not in sync: when it is UP, send it a PING that says which
                             store of it we remember */
    bool was_removed;     /* the member has gone, and requests may still wait for it */
    bool wanted;          /* a request needed it within the last idle_ms */
    bool held;            /* by dkv_peers_hold */
    bool is_greeted;      /* it is wanted only until its handshake, see dkv_peers_greet */
    uint32_t outstanding; /* requests sent on `link` and not answered */
    bool pinged;          /* one of them is a PING */
    int64_t pinged_ns;    /* when the PING was sent */
    int64_t repeated_ns;  /* ... and when it was sent last */
    /* The start of its silence, in listening time: its last message, the first request that it has
     * not answered, or the start of `link`. */
    int64_t silent_since_ns;
    int64_t heard_ns;           /* when its latest message came, on any link */
    int64_t suspected_until_ns; /* see dkv_peers_suspect */
    int64_t wanted_ns;          /* when a request last needed it */
    int64_t retry_ns;           /* DOWN and without a link: when to try again */
    bool was_refused;           /* see dkv_peers_is_dead */
    uint32_t failures;          /* in a row */
    const char
        /* Why it went DOWN while it was not needed; NULL: already logged. */
        *unlogged_reason;
    bool mismatch_logged;   /* a different cluster or map was logged since the peer was last UP */
    int write_err;          /* what it said that it would answer to a write */
    uint32_t pressure;      /* see model/caches.h */
    uint8_t first_use;      /* see dkv_hello */
    bool lacks_records;     /* see dkv_peers_lacks_records */
    uint32_t highest_level; /* the feature level that its build supports, on this link */
    bool sampled;           /* offset_ms is valid: the peer has sent its time on this `link` */
    int64_t sampled_ns;     /* when it last sent its time, in a HELLO_REPLY or PONG */
    int64_t offset_ms;      /* its wall clock minus ours */
    int64_t error_ms;       /* by how much that may be wrong */
    bool clock_known;       /* it has sent its time since this node was started */
    dkv_clock_verdict verdict; /* then: see rule 2 of clocks.c */
    int64_t clock_ms;          /* then: its wall clock minus our monotonic clock */
    int64_t corrected_ms;      /* as clock_ms, for the time that the peer used */
    int64_t own_clock_ms;      /* the same for our wall clock, when the peer last sent its time */
    uint64_t sent_requests, sent_comparisons; /* see dkv_peer_activity */
    dkv_pace pace;                            /* see dkv_peers_pace */
    int64_t lags_until_ns;                    /* see dkv_peers_lags; also in this node's entry */
    struct inbound *inbound; /* the link that it has opened to us, after its HELLO; NULL: none */
    bool has_connected;      /* it has opened such a link since this node was started */
    bool is_awaited;         /* see dkv_company_awaits */
    int64_t blames_until_ns; /* it has called this node slow */
    suspicion suspicion;
} peer;

static inline void dkv_peers_note_heard(peer *p, const dkv_moment *at) {
    p->heard_ns = at->now_ns;
    p->suspected_until_ns = 0;
}

/* A HELLO that waits until this node knows who answers at the sender's address (twins.h). */
typedef struct callback {
    dkv_link link; /* to that address */
    uint16_t peer;
    int64_t begun_ns;
    dkv_hello hello;           /* owns its horizons; its names are not set */
    dkv_buf marks;             /* for hello.left */
    char id[DKV_NAME_MAX + 1]; /* of the sender */
} callback;

/* A link that a peer opened to us. */
typedef struct inbound {
    dkv_link link;
    int64_t accepted_ns;
    int peer;               /* −1 until a HELLO is accepted */
    callback *callback;     /* owned; NULL: no HELLO waits */
    uint64_t run;           /* of the peer's store */
    bool replied;           /* HELLO_REPLY was sent */
    uint64_t told;          /* the store of the peer that the latest one named; 0: none */
    uint64_t await_changes; /* HELLO_REPLY is sent when these are durable */
} inbound;

/* See resume.c. */
typedef struct resumption {
    unsigned asks;      /* so many members are asked; 0: this node is not resuming */
    int64_t since_ns;   /* only answers to later questions count */
    int64_t due_ns;     /* of the next round */
    bool has_lost_link; /* since then */
} resumption;

/* See the rules of company.h. */
typedef struct company {
    bool all_came;         /* rule 1 has been met */
    bool is_sure;          /* this node does not doubt */
    int64_t doubt_ends_ns; /* then an invited member must have come; 0: none is invited */
    bool is_unreached;     /* the result of the last check */
} company;

/* See rule 3 of twins.h. */
typedef struct refusal {
    bool holds;
    uint16_t by; /* the member that cannot reach this node */
} refusal;

struct dkv_peers {
    dkv_peers_options options;
    dkv_rand rand;
    peer *all;        /* by member number; this node's own entry is hardly used */
    uint64_t *active; /* bits, by member number: the others have no link, are not needed and not
                         DOWN. In a large cluster most peers are like that most of the time */
    dkv_map inbound;
    unsigned n_unknown;  /* inbound links without an accepted HELLO */
    uint64_t map_digest; /* of options.map; kept because computing it for a large map takes long */
    uint64_t links_opened;
    int64_t hurries_until_ns; /* see dkv_peers_hurry */
    uint64_t durable_changes;
    int64_t next_ns;           /* no timer is due earlier */
    int64_t ticked_ns;         /* the last tick */
    int64_t listened_ns;       /* the listening time at the last tick */
    dkv_clock_verdict verdict; /* on our wall clock ... */
    int64_t judged_ms;         /* ... when dkv_peers_own_clock was this */
    dkv_hlc reached;           /* a time that has come, for rule 3 of clocks.c */
    uint64_t n_undecided;      /* comparisons in a row that ended with rule 4 of clocks.c */
    bool has_compared;         /* this node knows a time of the cluster ... */
    int64_t correct_ms;        /* ... which is so far ahead of our monotonic clock */
    bool clock_off;            /* our wall clock is known to be wrong */
    fading jitter;         /* by how much the round trips of all peers have lately exceeded ... */
    int64_t round_trip_ns; /* ... that to the nearest peer; 0: unknown */
    fading overslept;      /* the longest recent delay of a tick */
    int64_t troubled_until_ns; /* see dkv_peers_are_troubled */
    int64_t reports_ns;        /* when dkv_peers_report_again is due */
    int64_t slow_until_ns;     /* until then, this node believes that it is slow */
    resumption resume;
    company company;
    refusal refusal;
    dkv_leaving leaving; /* what this node has announced */
    bool unknown_logged; /* it has been logged that a node which is not in the map sent HELLO */
};

static inline const char *dkv_peers_name(const dkv_peers *peers, uint16_t index) {
    return peers->options.map->members[index].id;
}

/* The lowest number of an active peer that is at least `number`, or `end`. */
static inline uint32_t dkv_peers_next_active(const dkv_peers *peers, uint32_t number,
                                             uint32_t end) {
    while (number < end) {
        uint64_t bits = peers->active[number / 64] >> number % 64;
        if (bits) {
            number += (uint32_t)__builtin_ctzll(bits);
            return number < end ? number : end;
        }
        number = (number / 64 + 1) * 64;
    }
    return end;
}

static inline void dkv_peers_activate(dkv_peers *peers, uint16_t number) {
    peers->active[number / 64] |= 1ull << number % 64;
}

/* Repeats a statement with the number of each active peer, in ascending order. */
#define DKV_EACH_ACTIVE(i, peers)                               \
    for (uint32_t i##_end = (peers)->options.map->n_numbers,    \
                  i = dkv_peers_next_active(peers, 0, i##_end); \
         i < i##_end; i = dkv_peers_next_active(peers, i + 1, i##_end))

/* ---- links.c ---- */

/* Sets a timer for `when_ns`, or for now if that is in the past. */
void dkv_peers_wake_at(dkv_peers *peers, const dkv_moment *at, int64_t when_ns);

static inline bool dkv_peers_is_needed(const peer *p) {
    return p->wanted || p->held;
}

#define DKV_PEERS_WHY_MAX 512u /* bytes of a sentence about a peer */

/* Logs "node <id> <what>" as `event`. */
void dkv_peers_log(const dkv_peers *peers, const dkv_moment *at, dkv_log_level level,
                   const char *event, uint16_t index, const char *what);

static inline bool dkv_peers_is_own_link(dkv_link link) {
    return link & 1;
}

/* The peer to which this node has opened `link`, and its index; NULL if the link is closed. */
peer *dkv_peers_of_link(dkv_peers *peers, dkv_link link, uint16_t *index);

/* A new number for a link to member `index`. */
dkv_link dkv_peers_next_link(dkv_peers *peers, uint16_t index);

void dkv_peers_open_link(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* Closes the link, which is no longer needed, and forgets whether the peer was DOWN. */
void dkv_peers_close_unneeded(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* Member `index` has stated how far its log has come, in a message after the handshake. */
void dkv_peers_note_log_end(dkv_peers *peers, uint16_t index, uint64_t run, uint64_t log_end);

void dkv_peers_ping(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* The peer has answered something else. If it has owed a PONG for long, that was lost: pings it
 * again, because otherwise this node would never learn its clock again. */
void dkv_peers_repeat_ping(dkv_peers *peers, const dkv_moment *at, uint16_t index);
void dkv_peers_come_up(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* Marks the peer as DOWN until a new handshake succeeds. `why`, a string literal, completes the
 * sentence "node n2 ..."; NULL if the reason was logged already. If the peer is not needed now, the
 * reason is logged when it is needed again. */
void dkv_peers_go_down(dkv_peers *peers, const dkv_moment *at, uint16_t index, const char *why);

/* Logs why the peer is DOWN, as dkv_peers_go_down does. */
void dkv_peers_log_down(const dkv_peers *peers, const dkv_moment *at, uint16_t index,
                        const char *why);

/* ---- handshake.c ---- */

/* Sends HELLO on the link to member `index`, which has just opened. */
void dkv_peers_send_hello(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* The HELLO or HELLO_REPLY of this node for member `index`. */
dkv_hello dkv_peers_hello_to(const dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* True if the sender belongs to a cluster with another name or another id. */
bool dkv_peers_is_of_other_cluster(const dkv_peers *peers, const dkv_hello *hello);

/* True if the sender belongs to the same cluster, but has a map of another epoch. */
bool dkv_peers_has_other_epoch(const dkv_peers *peers, const dkv_hello *hello);

/* Sends the cluster map on any link. */
void dkv_peers_send_map(const dkv_peers *peers, const dkv_moment *at, dkv_link link);

/* Returns 0 if the sender is a member of the same cluster with the same map, otherwise an error.
 * Sets *index to its index in the map, −1 if it is not there. */
int dkv_peers_check_hello(const dkv_peers *peers, const dkv_hello *hello, int *index);

/* Member `index` has said which store of this node it durably remembers. */
void dkv_peers_peer_remembers(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                              uint64_t store_id);

/* Logs, once until the peer is UP again, why this node and member `index` cannot work together, and
 * what to do about it. `err` is not 0; `hello` is what the peer sent. */
void dkv_peers_log_mismatch(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            const dkv_hello *hello, int err);

/* Member `index` has sent HELLO or HELLO_REPLY on a link that began at `link_ns`. Each start of a
 * node is a new run. */
void dkv_peers_note_run(dkv_peers *peers, const dkv_moment *at, uint16_t index, uint64_t run,
                        int64_t link_ns);

/* Processes the HELLO or HELLO_REPLY of a peer that passed dkv_peers_check_hello. `has_heard`: on
 * this link, it has already heard which store of it this node remembers. Only then may its store
 * take the place of the remembered one (trust.h, rule 6), so it repeats its HELLO once. */
void dkv_peers_handle_hello(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            const dkv_hello *hello, bool has_heard);

void dkv_peers_handle_hello_reply(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                                  const dkv_hello *hello);

/* ---- inbound.c ---- */

/* Like dkv_peers_message, for a link that a peer opened. */
int dkv_peers_inbound_message(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                              const dkv_message *message);

void dkv_peers_inbound_closed(dkv_peers *peers, const dkv_moment *at, dkv_link link);

/* Accepts NULL. */
void dkv_peers_inbound_del(inbound *in);

/* The events of a callback's link. `answer` is NULL if the link has failed. They do nothing for
 * other links. */
void dkv_peers_callback_opened(dkv_peers *peers, const dkv_moment *at, dkv_link link);
void dkv_peers_callback_ended(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                              const dkv_hello *answer);

/* True if `index` is no longer a member, or is lost. */
static inline bool dkv_peers_is_gone(const dkv_peers *peers, uint16_t index) {
    const dkv_member *member = &peers->options.map->members[index];
    return !member->id || member->lost;
}

/* Closes the links of these peers. */
void dkv_peers_close_gone(dkv_peers *peers, const dkv_moment *at);

/* Sends the HELLO_REPLYs that were waiting for the disk. */
void dkv_peers_answer_hellos(dkv_peers *peers, const dkv_moment *at);

/* Closes links on which no HELLO was accepted in time. Returns when to check again. */
int64_t dkv_peers_expire_inbound(dkv_peers *peers, const dkv_moment *at);

/* ---- twins.c ---- */

/* Whether this run is member `index`, as far as this node knows. */
bool dkv_twins_is_member(const dkv_peers *peers, uint16_t index, uint64_t run);

/* Rule 1, for a HELLO that has passed dkv_peers_check_hello. */
bool dkv_twins_needs_callback(const dkv_peers *peers, uint16_t index, const dkv_hello *hello);

/* Open the link of a callback, and send its question. */
void dkv_twins_call_back(dkv_peers *peers, const dkv_moment *at, callback *call, uint16_t index);
void dkv_twins_ask(const dkv_peers *peers, const dkv_moment *at, const callback *call);

/* Takes note of the answer to a callback; NULL: there is none. Returns the error for the waiting
 * HELLO, or 0 if that is to be handled like a new one. */
int dkv_twins_judge(dkv_peers *peers, const dkv_moment *at, const callback *call,
                    const dkv_hello *answer);

/* Takes note of a HELLO_REPLY on the link to member `index`. Returns true if the handshake ends
 * with it. */
bool dkv_twins_handle_reply(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            const dkv_hello *reply);

/* ---- resume.c ---- */

/* Begins the next round if it is due, and sets the timer for the one after it. */
void dkv_peers_go_on_resuming(dkv_peers *peers, const dkv_moment *at);

/* ---- leaving.c ---- */

/* This run of member `index` has sent LEAVING or a handshake. */
void dkv_peers_note_leaving(dkv_peers *peers, const dkv_moment *at, uint16_t index, uint64_t run,
                            dkv_leaving leaving);

/* ---- clocks.c ---- */

/* Our wall clock minus our monotonic clock. It stays the same until the wall clock is set, or the
 * machine is suspended, during which the monotonic clock stands still. */
static inline int64_t dkv_peers_own_clock(const dkv_moment *at) {
    return (int64_t)dkv_moment_machine_ms(at) - at->now_ns / 1000000;
}

/* True if the peer's clock differed too much from ours at the last comparison. */
bool dkv_peers_is_off(const peer *p);

/* The clock of a peer that cannot be asked is still known: time passes for all. */
static inline bool dkv_peers_has_clock(const peer *p) {
    return p->sampled || (p->clock_known && p->reach == DKV_REACH_DOWN);
}

/* True if our wall clock has jumped since the peer sent its time. This machine may have been
 * suspended, so the peer must be asked again. */
bool dkv_peers_is_outdated(const peer *p, const dkv_moment *at);

/* For HELLO and PONG. */
dkv_told_time dkv_peers_tell_time(const dkv_peers *peers, const dkv_moment *at);

/* What the clocks say that this node knows. */
typedef struct dkv_clocks {
    unsigned n;                     /* with its own one */
    int64_t earliest_ms, latest_ms; /* as in dkv_time, minus our monotonic clock */
} dkv_clocks;

dkv_clocks dkv_peers_clocks(const dkv_peers *peers, const dkv_moment *at);

/* This node is the only member now, so nobody could confirm a jump of its clock. From now on it
 * follows its clock, unless that is known to be wrong. */
void dkv_peers_forget_time(dkv_peers *peers, const dkv_moment *at);

/* This node was the only member until now, so its clock was the time of the cluster. */
void dkv_peers_keep_time(dkv_peers *peers, const dkv_moment *at);

/* Notices that our wall clock was set right. */
void dkv_peers_check_own_clock(dkv_peers *peers, const dkv_moment *at);

/* Compares clocks: the peer has sent `told` in answer to a message that we sent at `asked_ns`. A
 * late answer is ignored, because either side may have been stopped in between. */
void dkv_peers_sample_clock(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            dkv_told_time told, int64_t asked_ns);

/* ---- opening.c ---- */

/* Opens as many of the needed links as may be opened now. */
void dkv_peers_open_links(dkv_peers *peers, const dkv_moment *at);

/* The link to a peer that was UP is closed. Opens another one if the peer is needed. */
void dkv_peers_replace_link(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* ---- suspicion.c ---- */

/* Whether the feature level allows all rules. */
bool dkv_peers_suspects_early(const dkv_peers *peers);

/* Rule 6. Returns whether it needs another call at `reports_ns`. */
bool dkv_peers_report_again(dkv_peers *peers, const dkv_moment *at);

/* Rule 1: after which silence dkv_peers_note_silent is due; 0: never. */
int64_t dkv_peers_allowed_silence_ns(const dkv_peers *peers, const peer *p);
void dkv_peers_note_silent(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* Rule 2. Returns whether this node believes the other member. */
bool dkv_peers_note_rumour(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* Rules 3 and 4. Returns whether the peer needs another PING now. */
bool dkv_peers_judge_pong(dkv_peers *peers, const dkv_moment *at, uint16_t index);

/* Rule 5: member `index` has said whether this node is slow. */
void dkv_peers_note_verdict(dkv_peers *peers, const dkv_moment *at, uint16_t index, bool is_slow);

void dkv_peers_note_trouble(dkv_peers *peers, const dkv_moment *at);

/* ---- listening.c ---- */

/* While a peer owes an answer, this node ticks this often. */
static inline int64_t dkv_peers_tick_ns(const dkv_peers *peers) {
    return dkv_ns_of_ms(peers->options.timing.ping_ms) / 4;
}

/* Measures how busy this node is. Call it in a tick whose time has come. */
void dkv_peers_note_tick(dkv_peers *peers, const dkv_moment *at);

/* Measures the listening time. Call it at the beginning of a tick. */
void dkv_peers_listen(dkv_peers *peers, const dkv_moment *at, bool is_behind);

/* The listening time now. */
int64_t dkv_peers_listened(const dkv_peers *peers, const dkv_moment *at);

/* True if this node was stopped or had a queue since it began to open the peer's link. */
bool dkv_peers_was_slow(const dkv_peers *peers, const dkv_moment *at, const peer *p);

/* ---- due.c ---- */

/* When a peer needs attention next; the same for a peer that is UP. */
int64_t dkv_peers_due(const dkv_peers *peers, uint16_t index);
int64_t dkv_peers_due_up(const dkv_peers *peers, const peer *p);

/* When a peer that owes an answer is suspected, counts as dead, and is pinged. */
int64_t dkv_peers_suspicion_due(const dkv_peers *peers, const peer *p);
int64_t dkv_peers_silence_due(const dkv_peers *peers, const peer *p);
int64_t dkv_peers_ping_due(const dkv_peers *peers, const peer *p);

#endif
