/* How many keys expire, for INFO.
 *
 * The index has no room for that, so the node lists some of its own keys in each database. They
 * come in the order of their hashes, so they are a random sample, and all keys of a small database.
 * A store in which nothing expires needs no sample.
 *
 * Only INFO lets a sample go on. The command that asks for pages waits for them, but at most
 * WAIT_MS, because the disk may hang. Then it uses the former results, as all others do. After a
 * sample, the node pauses for PAUSE_FACTOR times as long as the pages have taken. */
#include "plain/plain.h"

#define KEYS_ENOUGH 500u
#define WAIT_MS 250
#define PAUSE_FACTOR 50
#define PAUSE_MAX_MS 30000

static void end_database(dkv_plain *plain) {
    dkv_plain_expiring *e = &plain->expiring;
    e->known[e->database] = e->found;
    e->found = (dkv_plain_sample){0};
    e->from = (dkv_key_hash){0};
    if (++e->database < DKV_DATABASES) return;
    int64_t pause_ns = PAUSE_FACTOR * e->took_ns;
    if (pause_ns > dkv_ns_of_ms(PAUSE_MAX_MS)) pause_ns = dkv_ns_of_ms(PAUSE_MAX_MS);
    e->next_ns = plain->host->now_ns + pause_ns + 1;
    e->database = 0;
    e->took_ns = 0;
}

static void on_page(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_plain_connection *c = request->client;
    dkv_plain_expiring *e = &c->plain->expiring;
    const dkv_page *page = reply->page;
    c->requests--;
    dkv_plain_activate(c);
    e->asker = NULL;
    e->took_ns += host->stats.options.read_clock_ns() - request->began_ns;
    for (size_t i = 0; page && i < page->n; i++) {
        e->found.keys++;
        e->found.expiring += page->records[i].expires_ms != 0;
        e->found.ends_ms += (double)page->records[i].expires_ms;
    }
    if (page) e->from = page->next;
    if (!page && !e->found.keys) e->found = e->known[e->database];
    if (!page || page->is_last || e->found.keys >= KEYS_ENOUGH) end_database(c->plain);
}

/* Moves `from` to the next place of the ring that this node can list. False: there is none. */
static bool find_own(const dkv_trust *trust, dkv_key_hash *from) {
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        uint64_t first = trust->shares->all[i].first;
        if (trust->shares->all[i].last < from->token || !dkv_trust_proves_absence(trust, first))
            continue;
        if (first > from->token) *from = (dkv_key_hash){first, 0};
        return true;
    }
    return false;
}

static void go_on(dkv_plain_connection *c) {
    static const dkv_front_end front_end = {.reply = on_page};
    static const dkv_caller node_itself;
    dkv_host *host = c->plain->host;
    dkv_plain_expiring *e = &c->plain->expiring;
    if (!dkv_store_values(dkv_node_store(host->node), e->database) ||
        !find_own(dkv_node_trust(host->node), &e->from)) {
        end_database(c->plain);
        return;
    }
    e->asker = c;
    c->requests++;
    c->plain->requests++;
    c->plain->redis.work_bytes += DKV_REDIS_ROUND_BYTES / 8;
    dkv_running running = {
        .front_end = &front_end, .client = c, .began_ns = host->stats.options.read_clock_ns()};
    dkv_host_list_keys(
        host, running, &node_itself,
        &(dkv_keys_request){.from = e->from, .any_type = true, .database = e->database});
}

static uint64_t time_of(const dkv_host *host) {
    return dkv_node_time(host->node, host->now_ns, host->wall_ms);
}

static bool may_have_some(const dkv_host *host) {
    return dkv_store_expires_after(dkv_node_store(host->node), time_of(host));
}

bool dkv_plain_sample_expiring(dkv_redis_session *s) {
    dkv_plain_connection *c = dkv_plain_of(s);
    const dkv_plain_expiring *e = &c->plain->expiring;
    int64_t now_ns = c->plain->host->now_ns;
    if (!c->samples_till_ns) c->samples_till_ns = now_ns + dkv_ns_of_ms(WAIT_MS);
    bool has_time = now_ns < c->samples_till_ns && may_have_some(c->plain->host);
    while (has_time && !e->asker && now_ns >= e->next_ns) {
        if (dkv_plain_delays(c)) return false;
        go_on(c);
    }
    bool waits = has_time && e->asker == c;
    dkv_plain_set_alarm(s, waits ? (uint64_t)(c->samples_till_ns - now_ns) / 1000000 + 1 : 0);
    if (!waits) c->samples_till_ns = 0;
    return !waits;
}

void dkv_plain_count_expiring(const dkv_plain *plain, dkv_redis_facts *facts) {
    double now_ms = (double)time_of(plain->host);
    for (uint8_t i = 0; i < DKV_DATABASES && may_have_some(plain->host); i++) {
        const dkv_plain_sample *known = &plain->expiring.known[i];
        if (!known->expiring) continue;
        double left_ms = known->ends_ms / known->expiring - now_ms;
        facts->expiring[i] = (facts->keys[i] * known->expiring + known->keys / 2) / known->keys;
        facts->mean_ttl_ms[i] = facts->expiring[i] && left_ms > 0 ? (uint64_t)left_ms : 0;
    }
}
