/* Connections that wait for others: subscribers (redis/commands/channels.h), tracking clients
 * (redis/requests/tracking.h) and blocking pops (redis/blocking/pops.h). */
#include "base/err.h"
#include "plain/plain.h"

#define ALARM_MAX_MS (UINT64_C(1) << 42) /* more than a century */

/* A worker notes through another connection that it has got a job. If it cannot, the job is lost.
 * So the node stays for so long after the latest item. */
#define AFTER_ITEM_MS 500

void dkv_plain_wake_session(dkv_redis_session *s) {
    dkv_plain_count(dkv_plain_of(s));
    dkv_plain_activate(dkv_plain_of(s));
}

/* ---- tracking ---- */

int dkv_plain_follow(dkv_redis_session *s, const dkv_slice *prefix) {
    dkv_plain *plain = dkv_plain_of(s)->plain;
    plain->requests++;
    dkv_host_step(plain->host, (dkv_event){.kind = DKV_EVENT_FOLLOW, .prefix = prefix});
    return dkv_node_follows(plain->host->node);
}

void dkv_plain_poll_copies(dkv_redis_session *s, dkv_copies_poll *poll) {
    dkv_plain *plain = dkv_plain_of(s)->plain;
    plain->requests++;
    dkv_host_step(plain->host, (dkv_event){.kind = DKV_EVENT_BARRIER, .poll = poll});
}

int64_t dkv_plain_clock_ns(dkv_redis_session *s) {
    return dkv_plain_of(s)->plain->host->now_ns;
}

/* ---- pops ---- */

static void on_looked_out(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_redis_lookout_reply(host->redis, request->client, reply);
}

static bool is_needed(const dkv_running *request) {
    return dkv_redis_lookout_is_needed(request->client);
}

/* The lookout serves all users, and tells none of them anything. */
void dkv_plain_look_out(dkv_redis_session *s, dkv_redis_lookout *lookout,
                        const dkv_request *request) {
    static const dkv_front_end front_end = {.reply = on_looked_out, .is_awaited = is_needed};
    static const dkv_caller nobody;
    dkv_plain *plain = dkv_plain_of(s)->plain;
    plain->requests++;
    dkv_host_request(plain->host, (dkv_running){.front_end = &front_end, .client = lookout},
                     &nobody, request);
}

bool dkv_plain_is_ending(dkv_redis_session *s) {
    const dkv_plain_connection *c = dkv_plain_of(s);
    return c->plain->is_finishing || c->is_dismissed || c->socket.fd < 0 ||
           dkv_socket_has_hung_up(&c->socket);
}

void dkv_plain_set_alarm(dkv_redis_session *s, uint64_t ms) {
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain *plain = c->plain;
    if (!ms || ms > ALARM_MAX_MS) {
        dkv_timers_cancel(&plain->alarms, &c->alarm);
    } else if (dkv_timers_set(&plain->alarms, &c->alarm,
                              plain->host->now_ns + (int64_t)ms * DKV_NS_PER_MS)) {
        s->is_broken = true;
    }
}

void dkv_plain_ring_alarms(dkv_plain *plain) {
    int64_t now_ns = plain->host->now_ns;
    dkv_redis_tracking_tick(&plain->redis, now_ns);
    for (dkv_timer *due; (due = dkv_timers_pop(&plain->alarms, now_ns));) {
        dkv_plain_connection *c = (void *)((char *)due - offsetof(dkv_plain_connection, alarm));
        dkv_redis_alarm(&c->session);
        dkv_plain_activate(c);
    }
    if (plain->redis.pops.n_taken == plain->n_taken_items) return;
    plain->n_taken_items = plain->redis.pops.n_taken;
    plain->stays_until_ns = now_ns + dkv_ns_of_ms(AFTER_ITEM_MS);
}
