/* Which node Sentinel clients use (redis/commands/sentinel.h), and which nodes cluster clients get.
 *
 * The *master* is the first member of the map that is there. So all nodes name the same one without
 * a vote. Every node serves every key, so two opinions do no harm while both have a majority.
 * For a node without one, see cut_off.c.
 *
 * Rules:
 * 1. A node *observes* members only while it has subscribers of events or may have Sentinel
 *    clients, and for LINGER_MS after that, or after a client has asked for the nodes. Otherwise
 *    idle nodes stay without links.
 * 2. It observes the others in the order of the map, until it has found CANDIDATES that are not
 *    gone. For cluster clients and readers, it observes all members of a small cluster.
 * 3. A member becomes the master only if it was heard lately, and stays that until it is gone.
 * 4. When a node begins to observe, its clients wait for the first signs of life, but at most
 *    PATIENCE_MS: a member may hang, and clients have short timeouts for Sentinels.
 * 5. A node that stops warns its observers before it closes its port.
 * 6. Clients obey the event of any Sentinel. So a node announces a new master only while it hears a
 *    majority of the members, and observes so many until then.
 * 7. Readers keep their replicas until an event comes. So a node that knows of readers also
 *    announces each member that goes or comes, under rule 6. */
#include <stdio.h>

#include "plain/plain.h"

#define LINGER_MS 70000 /* some cluster clients ask once a minute */
#define OBSERVE_MS 250
#define PATIENCE_MS 250
#define TELL_MS 1000 /* some readers ask for the replicas before each command */
#define CANDIDATES 2u
#define SMALL_CLUSTER 20u /* members */

static const dkv_caller nobody;

static uint16_t self_of(const dkv_plain *plain) {
    return dkv_node_trust(plain->host->node)->self;
}

dkv_presence dkv_plain_presence(const dkv_plain *plain, uint16_t member) {
    const dkv_host *host = plain->host;
    const dkv_member *one = &dkv_node_map(host->node)->members[member];
    if (!one->plain[0]) return DKV_PRESENCE_GONE;
    if (member != self_of(plain) && dkv_plain_says_cut_off(plain, member)) return DKV_PRESENCE_GONE;
    if (member != self_of(plain)) return dkv_node_presence(host->node, host->now_ns, member);
    return plain->master.stops || one->leaves ? DKV_PRESENCE_GONE : DKV_PRESENCE_THERE;
}

/* Rule 2. Returns whether one of these members is neither there nor gone. */
static bool go_through_observed(dkv_plain *plain, bool observes) {
    dkv_host *host = plain->host;
    const dkv_cluster_map *map = dkv_node_map(host->node);
    bool takes_all = host->now_ns < plain->master.all_until_ns && map->n_members <= SMALL_CLUSTER;
    bool is_unsure = false;
    unsigned n_found = 0;
    DKV_EACH_MEMBER(i, map) {
        if (n_found >= CANDIDATES && !takes_all) break;
        if (i == self_of(plain) || !map->members[i].plain[0]) continue;
        if (observes) dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_OBSERVE, .observed = i});
        dkv_presence presence = dkv_plain_presence(plain, i);
        n_found += presence != DKV_PRESENCE_GONE;
        is_unsure |= presence == DKV_PRESENCE_UNSURE;
    }
    return is_unsure;
}

/* Rule 3. If no member is there, cluster clients stay at this node. */
static uint16_t choose(const dkv_plain *plain) {
    DKV_EACH_MEMBER(i, dkv_node_map(plain->host->node)) {
        dkv_presence presence = dkv_plain_presence(plain, i);
        if (presence == DKV_PRESENCE_THERE) return i;
        if (presence == DKV_PRESENCE_UNSURE && i == plain->master.member) return i;
    }
    return self_of(plain);
}

static void write_place(const char *address, char place[DKV_ADDRESS_MAX + 1]) {
    dkv_address_host(address, place, DKV_ADDRESS_MAX + 1);
    size_t len = strlen(place);
    snprintf(place + len, DKV_ADDRESS_MAX + 1 - len, " %s", strrchr(address, ':') + 1);
}

/* Rule 6. */
static bool hears_majority(dkv_plain *plain, bool observes) {
    dkv_plain_census census = dkv_plain_take_census(plain, observes);
    return 2 * census.n_heard > census.n;
}

static void announce_if_new(dkv_plain *plain, bool observes) {
    dkv_plain_master *master = &plain->master;
    const char *address = dkv_node_map(plain->host->node)->members[master->member].plain;
    char from[DKV_ADDRESS_MAX + 1], to[DKV_ADDRESS_MAX + 1];
    if (!address[0] || strcmp(address, master->announced) == 0) return;
    if (master->announced[0]) {
        if (!hears_majority(plain, observes)) return;
        write_place(master->announced, from);
        write_place(address, to);
        dkv_redis_announce(&plain->redis, from, to);
        master->is_sentinel |= plain->redis.sentinel.names[0].len > 0;
    }
    snprintf(master->announced, sizeof master->announced, "%s", address);
}

/* Rule 7. A new member counts as down until it is there. */
static void announce_members(dkv_plain *plain) {
    dkv_plain_master *master = &plain->master;
    const dkv_cluster_map *map = dkv_node_map(plain->host->node);
    char place[DKV_ADDRESS_MAX + 1], of_master[DKV_ADDRESS_MAX + 1];
    if (!master->announced[0] || !hears_majority(plain, true)) return;
    write_place(master->announced, of_master);
    DKV_EACH_MEMBER(i, map) {
        uint8_t *bits = &master->announced_down[i / 8], bit = (uint8_t)(1u << i % 8);
        if (master->n_numbers && i >= master->n_numbers) *bits |= bit;
        dkv_presence news = *bits & bit ? DKV_PRESENCE_THERE : DKV_PRESENCE_GONE;
        if (!map->members[i].plain[0] || dkv_plain_presence(plain, i) != news) continue;
        *bits ^= bit;
        write_place(map->members[i].plain, place);
        dkv_redis_announce_node(&plain->redis, map->members[i].id, place, of_master, *bits & bit);
    }
    master->n_numbers = map->n_numbers;
}

/* Rules 1 and 4. */
static void keep_observing(dkv_plain *plain, bool wants_all) {
    dkv_plain_master *master = &plain->master;
    int64_t now_ns = plain->host->now_ns;
    bool begins = !master->next_ns || (wants_all && now_ns >= master->all_until_ns);
    if (!master->next_ns) {
        master->member = self_of(plain);
        master->announced[0] = 0;
    }
    master->until_ns = now_ns + dkv_ns_of_ms(LINGER_MS);
    if (wants_all) master->all_until_ns = master->until_ns;
    if (!begins) return;
    master->next_ns = now_ns;
    master->waits_ns = now_ns + dkv_ns_of_ms(PATIENCE_MS);
}

static void end_waiting(dkv_plain *plain) {
    plain->master.waits_ns = 0;
    plain->master.holds_clients = false;
    for (dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (c->awaits_master) dkv_plain_activate(c);
        c->awaits_master = false;
    }
}

static void update(dkv_plain *plain) {
    dkv_plain_master *master = &plain->master;
    int64_t now_ns = plain->host->now_ns;
    bool observes = false, has_readers = plain->redis.sentinel.n_readers > 0;
    if (now_ns >= master->next_ns) {
        bool has_guests = dkv_plain_may_have_guests(plain);
        if (dkv_redis_has_followers(&plain->redis)) keep_observing(plain, has_readers);
        if (has_guests) keep_observing(plain, false);
        master->next_ns = now_ns < master->until_ns ? now_ns + dkv_ns_of_ms(OBSERVE_MS) : 0;
        observes = master->next_ns && !plain->is_finishing;
        if (observes) go_through_observed(plain, true);
        if (observes && (has_guests || master->is_sentinel)) {
            dkv_plain_judge(plain);
        } else if (!plain->is_finishing) {
            dkv_plain_forget_verdict(plain);
        }
    }
    if (master->waits_ns) {
        if (now_ns < master->waits_ns && go_through_observed(plain, false)) return;
        end_waiting(plain);
    }
    master->member = choose(plain);
    if (master->is_sentinel && master->next_ns) {
        if (master->holds_clients && dkv_plain_has_verdict(plain)) end_waiting(plain);
        dkv_plain_call_roll(plain, master->member);
    }
    announce_if_new(plain, observes);
    if (observes && has_readers) announce_members(plain);
}

bool dkv_plain_observe(dkv_redis_session *s, bool wants_all) {
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain_master *master = &c->plain->master;
    bool needs_verdict = s->redis->sentinel.is_asked;
    keep_observing(c->plain, wants_all);
    if (needs_verdict && !master->is_sentinel) master->next_ns = c->plain->host->now_ns;
    master->is_sentinel |= needs_verdict;
    update(c->plain);
    c->awaits_master =
        master->waits_ns || (needs_verdict && !master->stops && !dkv_plain_has_verdict(c->plain));
    master->holds_clients |= c->awaits_master;
    return !c->awaits_master;
}

static void ask_members(dkv_plain *plain, const dkv_front_end *front_end, dkv_publication what) {
    plain->requests++;
    dkv_host_broadcast(plain->host, (dkv_running){.front_end = front_end, .client = plain}, &nobody,
                       &what);
}

static void on_names(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    (void)request;
    host->plain->master.is_asking = false;
    if (!reply->err) dkv_redis_learn_names(&host->redis->sentinel, reply->value);
}

static void on_told(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    (void)host, (void)request, (void)reply;
}

/* Again and again, because a node forgets them when it restarts. */
static void tell_of_readers(dkv_plain *plain) {
    static const dkv_front_end front_end = {.reply = on_told};
    dkv_redis_sentinel *sentinel = &plain->redis.sentinel;
    bool is_due = sentinel->has_new_reader || plain->host->now_ns >= plain->master.tells_ns;
    dkv_buf question = {0};
    sentinel->tells_of_readers = sentinel->has_new_reader = false;
    if (!is_due) return;
    plain->master.tells_ns = plain->host->now_ns + dkv_ns_of_ms(TELL_MS);
    if (dkv_redis_question_for_readers(sentinel, &question) == DKV_OK) {
        ask_members(
            plain, &front_end,
            (dkv_publication){.payload = dkv_buf_slice(&question), .kind = DKV_PUBLICATION_ASKS});
    }
    dkv_buf_free(&question);
}

void dkv_plain_tend_master(dkv_plain *plain) {
    static const dkv_front_end front_end = {.reply = on_names};
    plain->redis.sentinel.self = self_of(plain);
    if (!plain->master.next_ns && dkv_plain_may_have_guests(plain)) keep_observing(plain, false);
    if (plain->redis.sentinel.tells_of_readers) tell_of_readers(plain);
    if (plain->redis.sentinel.lacks_names && !plain->master.is_asking) {
        plain->redis.sentinel.lacks_names = false;
        plain->master.is_asking = true;
        keep_observing(plain, false);
        ask_members(plain, &front_end,
                    (dkv_publication){.payload = dkv_redis_question_for_names(),
                                      .kind = DKV_PUBLICATION_ASKS});
    }
    if (plain->master.next_ns) update(plain);
}

int64_t dkv_plain_master_due_ns(const dkv_plain *plain) {
    const dkv_plain_master *master = &plain->master;
    if (plain->redis.sentinel.tells_of_readers) return plain->host->now_ns;
    if (plain->redis.sentinel.lacks_names && !master->is_asking) return plain->host->now_ns;
    if (!master->next_ns) return dkv_plain_may_have_guests(plain) ? plain->host->now_ns : INT64_MAX;
    return master->waits_ns && master->waits_ns < master->next_ns ? master->waits_ns
                                                                  : master->next_ns;
}

static void on_warned(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    (void)request, (void)reply;
    host->plain->master.is_warning = false;
}

/* Without Redis clients, the node stops at once, and its LEAVING says the same. */
void dkv_plain_resign(dkv_plain *plain) {
    static const dkv_front_end front_end = {.reply = on_warned};
    bool has_clients = false;
    for (const dkv_plain_connection *c = plain->connections; c; c = c->next)
        has_clients |= c->has_begun;
    plain->master.stops = true;
    if (!plain->master.waits_ns) end_waiting(plain);
    plain->master.is_warning = has_clients;
    dkv_plain_tend_master(plain);
    if (has_clients)
        ask_members(plain, &front_end, (dkv_publication){.kind = DKV_PUBLICATION_WARNS});
}
