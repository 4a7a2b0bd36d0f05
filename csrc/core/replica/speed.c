#include "replica/speed.h"

#include "base/units.h"

#define PROBE_HALF_NS (200 * DKV_NS_PER_MS)
#define PROBE_NS (500 * DKV_NS_PER_MS) /* the halves, and before them time to slow down */
#define PROBE_PAUSE_NS (2000 * DKV_NS_PER_MS)
#define LEARNED_MIN 256u   /* requests that a node needs before it judges others */
#define LEARNED_MAX 1024u  /* the usual percentile is the mean estimate of about so many */
#define WAIT_MIN_NS 250000 /* shorter waits count as this one: timers are not more exact */
#define BALANCE_UNIT 5000  /* a balance of 1 changes the speed by this part: 2 % if one is slow */
#define RISE_MAX 250       /* of the balance of a period: 5 % */
#define FALL_MAX 750       /* 15 % */

static int64_t bounded(int64_t number, int64_t least, int64_t most) {
    return number < least ? least : number > most ? most : number;
}

static bool moves(const dkv_speed *speed, int64_t now_ns) {
    return now_ns < speed->moves_until_ns;
}

/* Forgets the latest probe. The next one ends at `end_ns`; 0: none begins. */
static void set_probe(dkv_speed *speed, int64_t end_ns) {
    speed->probe_end_ns = end_ns;
    for (int i = 0; i < 2; i++) speed->reads.probed_ns[i] = speed->writes.probed_ns[i] = 0;
}

void dkv_speed_note_move(dkv_speed *speed, int64_t now_ns) {
    if (!moves(speed, now_ns)) {
        speed->own = 0;
        set_probe(speed, 0);
    }
    speed->moves_until_ns = now_ns + dkv_ns_of_ms(DKV_SPEED_MEMORY_MS);
}

static void learn(dkv_latencies *waits, uint64_t wait_ns) {
    if (!waits->learned) waits->estimate.value = wait_ns;
    dkv_p99_add(&waits->estimate, wait_ns);
    if (waits->learned < LEARNED_MAX) waits->learned++;
    waits->usual_ns =
        (waits->usual_ns * (waits->learned - 1) + waits->estimate.value) / waits->learned;
}

/* Returns the balance of the period, and begins the next one. */
static int64_t take_balance(dkv_latencies *waits) {
    int64_t balance = waits->has_judged ? waits->balance : RISE_MAX;
    waits->balance = 0;
    waits->has_judged = false;
    return balance;
}

/* The kind of request that has fared worse decides. */
static void end_period(dkv_speed *speed, int64_t now_ns) {
    int64_t reads = take_balance(&speed->reads), writes = take_balance(&speed->writes);
    int64_t balance = bounded(reads < writes ? reads : writes, -FALL_MAX, RISE_MAX);
    int64_t own = (int64_t)speed->own * (BALANCE_UNIT + balance) / BALANCE_UNIT;
    speed->own = own ? (uint64_t)bounded(own, DKV_SPEED_MIN, DKV_SPEED_MAX) : DKV_SPEED_FIRST;
    speed->period_end_ns = now_ns + dkv_ns_of_ms(DKV_SPEED_PERIOD_MS);
    bool may_probe = !speed->probe_end_ns || now_ns > speed->probe_end_ns + PROBE_PAUSE_NS;
    if (speed->own < DKV_SPEED_FIRST && may_probe) set_probe(speed, now_ns + PROBE_NS);
}

static bool is_slow(const dkv_latencies *waits, uint64_t wait_ns) {
    const uint64_t *halves = waits->probed_ns;
    uint64_t probed_ns = halves[0] < halves[1] ? halves[0] : halves[1];
    return wait_ns > waits->usual_ns * DKV_SPEED_SLOW_PERCENT / 100 &&
           wait_ns > probed_ns + probed_ns / 4;
}

void dkv_speed_note_answer(dkv_speed *speed, int64_t now_ns, int64_t begun_ns, bool is_write) {
    if (now_ns <= begun_ns) return;
    dkv_latencies *waits = is_write ? &speed->writes : &speed->reads;
    uint64_t wait_ns = (uint64_t)bounded(now_ns - begun_ns, WAIT_MIN_NS, INT64_MAX);
    if (!moves(speed, now_ns) || waits->learned < LEARNED_MIN) {
        learn(waits, wait_ns);
        return;
    }
    if (now_ns < speed->probe_end_ns) {
        int64_t half = (speed->probe_end_ns - now_ns) / PROBE_HALF_NS;
        if (half < 2 && wait_ns > waits->probed_ns[half]) waits->probed_ns[half] = wait_ns;
        return;
    }
    waits->balance += is_slow(waits, wait_ns) ? -99 : 1;
    waits->has_judged = true;
    if (!speed->own || now_ns >= speed->period_end_ns) end_period(speed, now_ns);
}

uint64_t dkv_speed_own(const dkv_speed *speed, int64_t now_ns) {
    if (now_ns < speed->probe_end_ns) return DKV_SPEED_MIN;
    bool is_recent = now_ns < speed->period_end_ns + dkv_ns_of_ms(DKV_SPEED_MEMORY_MS);
    return moves(speed, now_ns) && is_recent ? speed->own : 0;
}

void dkv_speed_note_told(dkv_speed *speed, int64_t now_ns, uint16_t peer, uint64_t told) {
    if (!told) return;
    if (told > speed->told && peer != speed->teller && now_ns < speed->told_until_ns) return;
    speed->told = told < DKV_SPEED_MIN   ? DKV_SPEED_MIN
                  : told > DKV_SPEED_MAX ? DKV_SPEED_MAX
                                         : told;
    speed->teller = peer;
    speed->told_until_ns = now_ns + dkv_ns_of_ms(DKV_SPEED_MEMORY_MS);
}

uint64_t dkv_speed_permitted(const dkv_speed *speed, int64_t now_ns) {
    uint64_t lowest = dkv_speed_own(speed, now_ns);
    if (now_ns < speed->told_until_ns && (!lowest || speed->told < lowest)) lowest = speed->told;
    return lowest ? lowest : DKV_SPEED_FIRST;
}
