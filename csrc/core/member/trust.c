/* The durable part of the trust (*facts*), little-endian:
 *
 *     u8 format (5), u8 flags (1 replacement, 2 a node has run on the store), u16 count,
 *     u32 shares, u64 map digest,
 *     count × { u8 length, id bytes, u64 store id, u64 lost_ms, u64 run, u64 end },
 *     shares × { u2 dkv_share_state, u14 waived }
 *
 * The state is in the two low bits.
 *
 * Facts are valid if they have exactly this length, a known format, known states, and as many
 * shares as the map gives this node; if `waived` is 0 for shares in sync; and if `waived` names no
 * place beyond the replicas.
 *
 * Members that are not in the map are dropped: a node that leaves and comes back is a new one. */
#include "member/trust.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"

enum { FACTS_FORMAT = 5, FACTS_HEADER_BYTES = 16, FACTS_MEMBER_BYTES = 32, FACTS_SHARE_BYTES = 2 };
enum { STATE_BITS = 2, STATE_MASK = (1 << STATE_BITS) - 1 };

static unsigned all_places(const dkv_trust *trust, uint32_t share) {
    return (1u << trust->shares->all[share].n) - 1;
}

static bool is_member(const dkv_cluster_map *map, uint16_t number) {
    return dkv_cluster_map_next(map, number) == number;
}

static int decode_members(dkv_trust *trust, dkv_slice facts, unsigned count, size_t *end) {
    size_t at = FACTS_HEADER_BYTES;
    for (unsigned i = 0; i < count; i++) {
        if (facts.len - at < 1u || facts.len - at < 1u + facts.data[at] + FACTS_MEMBER_BYTES) {
            return DKV_ERR_PROTOCOL;
        }
        uint8_t len = facts.data[at];
        const uint8_t *values = facts.data + at + 1 + len;
        char id[256];
        memcpy(id, facts.data + at + 1, len);
        id[len] = 0;
        int member = dkv_cluster_map_find(trust->map, id);
        if (member >= 0) {
            trust->remembered[member] = dkv_le64(values);
            trust->lost_ms[member] = dkv_le64(values + 8);
            trust->positions[member] = (dkv_position){dkv_le64(values + 16), dkv_le64(values + 24)};
        }
        at += 1u + len + FACTS_MEMBER_BYTES;
    }
    *end = at;
    return DKV_OK;
}

static int decode_states(dkv_trust *trust, dkv_slice facts, size_t at) {
    if (facts.len - at != (size_t)trust->shares->n * FACTS_SHARE_BYTES) return DKV_ERR_PROTOCOL;
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        uint16_t value = dkv_le16(facts.data + at + i * FACTS_SHARE_BYTES);
        uint8_t state = value & STATE_MASK;
        uint16_t waived = value >> STATE_BITS;
        if (state > DKV_SHARE_LOST) return DKV_ERR_PROTOCOL;
        if (waived & ~all_places(trust, i)) return DKV_ERR_PROTOCOL;
        if (waived && state == DKV_SHARE_IN_SYNC) return DKV_ERR_PROTOCOL;
        trust->states[i] = state;
        trust->waived[i] = waived;
    }
    return DKV_OK;
}

static int decode(dkv_trust *trust, dkv_slice facts) {
    size_t at;
    if (facts.len == 0) return DKV_OK;
    if (facts.len < FACTS_HEADER_BYTES || facts.data[1] > 3) return DKV_ERR_PROTOCOL;
    if (facts.data[0] != FACTS_FORMAT) return DKV_ERR_PROTOCOL;
    trust->replacement = facts.data[1] & 1;
    trust->restarted = facts.data[1] >> 1;
    if (dkv_le64(facts.data + 8) != trust->map_digest) return DKV_ERR_EPOCH;
    if (dkv_le32(facts.data + 4) != trust->shares->n) return DKV_ERR_PROTOCOL;
    int err = decode_members(trust, facts, dkv_le16(facts.data + 2), &at);
    return err ? err : decode_states(trust, facts, at);
}

static void set_state(dkv_trust *trust, uint32_t share, dkv_share_state state) {
    if (trust->states[share] == state && !trust->waived[share]) return;
    trust->waived[share] = 0;
    trust->n_in_sync -= trust->states[share] == DKV_SHARE_IN_SYNC;
    trust->n_new -= trust->states[share] == DKV_SHARE_NEW;
    trust->states[share] = (uint8_t)state;
    trust->n_in_sync += state == DKV_SHARE_IN_SYNC;
    trust->n_new += state == DKV_SHARE_NEW;
    trust->changes++;
}

static bool has_lost_former(const dkv_trust *trust, const dkv_share *share) {
    for (unsigned k = 0; k < share->n_former; k++) {
        if (trust->map->members[share->list[k]].lost) return !DKV_PLANTED(IGNORE_HEIRS);
    }
    return false;
}

bool dkv_trust_needs(const dkv_trust *trust, uint32_t share, unsigned place) {
    const dkv_share *with = &trust->shares->all[share];
    uint16_t member = with->list[place];
    bool is_new_too = with->joins && place >= with->n_former && !has_lost_former(trust, with);
    bool is_excused = member == trust->self || trust->map->members[member].lost || is_new_too;
    return !is_excused && !(trust->waived[share] >> place & 1);
}

/* A share without other replicas needs all other members to vouch. */
static bool all_members_vouch(const dkv_trust *trust) {
    DKV_EACH_MEMBER(i, trust->map) {
        bool is_lost = trust->lost_ms[i] || trust->map->members[i].lost;
        if (i != trust->self && !trust->vouches[i] && !is_lost) return false;
    }
    return true;
}

static bool all_replicas_vouch(const dkv_trust *trust, uint32_t share) {
    const dkv_share *with = &trust->shares->all[share];
    if (with->n == 1) return all_members_vouch(trust);
    for (unsigned i = 0; i < with->n; i++) {
        uint16_t member = with->list[i];
        if (!trust->vouches[member] && dkv_trust_needs(trust, share, i)) return false;
    }
    return true;
}

static void promote_vouched_shares(dkv_trust *trust) {
    for (uint32_t i = 0; trust->n_new > 0 && i < trust->shares->n; i++) {
        if (trust->states[i] == DKV_SHARE_NEW && all_replicas_vouch(trust, i)) {
            set_state(trust, i, DKV_SHARE_IN_SYNC);
        }
    }
}

static void find_needed_peers(dkv_trust *trust) {
    bool is_alone = false; /* on some share */
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        const dkv_share *share = &trust->shares->all[i];
        is_alone |= share->n == 1;
        for (unsigned k = 0; k < share->n; k++) trust->needed[share->list[k]] = DKV_NEED_REPLICA;
    }
    trust->needed[trust->self] = DKV_NEED_NOTHING;
    DKV_EACH_MEMBER(i, trust->map) {
        bool is_replica = trust->needed[i] == DKV_NEED_REPLICA;
        if (trust->restarted && is_replica && !trust->consulted[i]) trust->n_unconsulted++;
        if (is_alone && !is_replica && i != trust->self) trust->needed[i] = DKV_NEED_VOUCHING;
    }
}

static void count_states(dkv_trust *trust) {
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        trust->n_in_sync += trust->states[i] == DKV_SHARE_IN_SYNC;
        trust->n_new += trust->states[i] == DKV_SHARE_NEW;
    }
}

/* Allocates the tables for a placement. After NO_MEMORY, the caller frees what there is. */
static int make_tables(dkv_trust *trust, const dkv_placement *placement) {
    size_t n = placement->map->n_numbers;
    trust->map = placement->map;
    trust->shares = &placement->shares;
    trust->self = placement->self;
    trust->map_digest = dkv_cluster_map_digest(placement->map);
    trust->remembered = calloc(n, sizeof *trust->remembered);
    trust->lost_ms = calloc(n, sizeof *trust->lost_ms);
    trust->is_gone = calloc(n, sizeof *trust->is_gone);
    trust->left = calloc(n, sizeof *trust->left);
    trust->positions = calloc(n, sizeof *trust->positions);
    trust->consulted = calloc(n, sizeof *trust->consulted);
    trust->needed = calloc(n, sizeof *trust->needed);
    trust->heard_from = calloc(n, sizeof *trust->heard_from);
    trust->vouches = calloc(n, sizeof *trust->vouches);
    trust->states = calloc(placement->shares.n + 1u, sizeof *trust->states);
    trust->waived = calloc(placement->shares.n + 1u, sizeof *trust->waived);
    bool complete = trust->remembered && trust->lost_ms && trust->positions && trust->consulted &&
                    trust->needed && trust->heard_from && trust->vouches && trust->states &&
                    trust->waived && trust->is_gone && trust->left;
    return complete ? DKV_OK : DKV_ERR_NO_MEMORY;
}

/* The state of a share before anything is known about it. */
static void begin_share(dkv_trust *trust, uint32_t i) {
    const dkv_share *share = &trust->shares->all[i];
    trust->states[i] = share->joins ? DKV_SHARE_LOST : DKV_SHARE_NEW;
}

int dkv_trust_init(dkv_trust *trust, const dkv_placement *placement, uint64_t store_id,
                   dkv_slice facts) {
    dkv_trust made = {.store_id = store_id, .is_running = true};
    int err = make_tables(&made, placement);
    for (uint32_t i = 0; !err && i < made.shares->n; i++) begin_share(&made, i);
    if (!err) err = decode(&made, facts);
    if (err) {
        dkv_trust_free(&made);
        return err;
    }
    count_states(&made);
    find_needed_peers(&made);
    made.changes = 1;
    promote_vouched_shares(&made);
    *trust = made;
    return DKV_OK;
}

/* ---- another map ---- */

/* Sets the state of a share to that of the ranges which it consists of. */
static void inherit(dkv_trust *to, uint32_t share, const dkv_trust *from) {
    const dkv_share *range = &to->shares->all[share];
    unsigned waived = all_places(to, share);
    uint64_t token = range->first;
    uint8_t state = DKV_SHARE_IN_SYNC;
    bool has_missed = range->joins && to->map->epoch > from->map->epoch + 1;
    for (;;) {
        int64_t i = dkv_shares_find(from->shares, token);
        if (i < 0 || has_missed) { /* a new replica */
            begin_share(to, share);
            to->states[share] = DKV_SHARE_LOST;
            if (DKV_PLANTED(READ_TOO_EARLY)) {
                to->states[share] = DKV_SHARE_IN_SYNC;
                to->waived[share] = 0;
            }
            return;
        }
        /* If a part is LOST, the others cannot vouch for the whole. */
        if (state == DKV_SHARE_IN_SYNC || from->states[i] == DKV_SHARE_LOST) {
            state = from->states[i];
        }
        for (unsigned k = 0; k < range->n; k++) {
            int place = dkv_share_place(from->shares, (uint32_t)i, range->list[k]);
            if (place < 0 || !(from->waived[i] >> place & 1)) waived &= ~(1u << k);
        }
        if (from->shares->all[i].last >= range->last) break;
        token = from->shares->all[i].last + 1;
    }
    to->states[share] = state;
    to->waived[share] = state == DKV_SHARE_IN_SYNC ? 0 : (uint16_t)waived;
}

int dkv_trust_adopt(dkv_trust *trust, const dkv_placement *placement) {
    dkv_trust made = *trust;
    made.horizons = (dkv_horizons){0};
    int err = make_tables(&made, placement);
    if (err) {
        dkv_trust_free(&made);
        return err;
    }
    uint16_t n =
        trust->map->n_numbers < made.map->n_numbers ? trust->map->n_numbers : made.map->n_numbers;
    /* Only members that shared keys with this one can know whether its store went back. If it has
     * missed maps, these may be others. */
    bool is_next = made.map->epoch <= trust->map->epoch + 1;
    for (uint16_t m = 0; m < n; m++) {
        made.remembered[m] = trust->remembered[m];
        made.lost_ms[m] = trust->lost_ms[m];
        made.is_gone[m] = trust->is_gone[m] && is_member(made.map, m);
        made.left[m] = is_member(made.map, m) ? trust->left[m] : 0;
        made.positions[m] = trust->positions[m];
        made.consulted[m] =
            trust->consulted[m] || (is_next && trust->needed[m] != DKV_NEED_REPLICA);
        made.heard_from[m] = trust->heard_from[m];
        made.vouches[m] = trust->vouches[m];
    }
    for (uint16_t m = n; m < made.map->n_numbers; m++) made.consulted[m] = is_next;
    for (uint32_t i = 0; i < made.shares->n; i++) inherit(&made, i, trust);
    made.n_in_sync = made.n_new = 0;
    made.n_unconsulted = 0;
    count_states(&made);
    find_needed_peers(&made);
    made.changes++;
    made.horizons = trust->horizons;
    trust->horizons = (dkv_horizons){0};
    dkv_trust_free(trust);
    *trust = made;
    return DKV_OK;
}

void dkv_trust_give_up(dkv_trust *trust, uint16_t peer) {
    if (trust->consulted[peer]) return;
    trust->consulted[peer] = true;
    if (trust->n_unconsulted && trust->needed[peer] == DKV_NEED_REPLICA) trust->n_unconsulted--;
}

void dkv_trust_note_position(dkv_trust *trust, uint16_t peer, dkv_position position) {
    dkv_position *known = &trust->positions[peer];
    if (!position.run || (known->run == position.run && known->end >= position.end)) return;
    *known = position;
    trust->moves++;
}

/* The declaration that `peer` is lost is over: another store took its place, or the store has acted
 * on it. */
static void forget_loss(dkv_trust *trust, uint16_t peer) {
    trust->changes += trust->lost_ms[peer] != 0;
    trust->lost_ms[peer] = 0;
}

/* The store that was declared lost is back: shares that are not in sync must be compared with
 * it. */
static void stop_waiving(dkv_trust *trust, uint16_t peer) {
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        int place = dkv_share_place(trust->shares, i, peer);
        if (place < 0 || !(trust->waived[i] >> place & 1)) continue;
        trust->waived[i] &= (uint16_t) ~(1u << place);
        trust->changes++;
    }
}

/* An operator has declared this store lost at `lost_ms`. */
static void accept_own_loss(dkv_trust *trust, uint64_t lost_ms) {
    trust->lost_ms[trust->self] = lost_ms;
    trust->changes++;
    dkv_trust_mark_all_lost(trust);
    trust->own_loss = trust->changes;
}

void dkv_trust_handle_hello(dkv_trust *trust, uint16_t peer, const dkv_hello *hello) {
    dkv_trust_learn_left(trust, hello->left);
    dkv_trust_learn_horizons(trust, &hello->horizons);
    trust->changes += trust->is_gone[peer];
    trust->is_gone[peer] = false;
    uint64_t *remembered = &trust->remembered[peer];
    bool vouches = hello->in_sync || !trust->replacement;
    if (*remembered == 0 || (*remembered != hello->store_id && hello->in_sync)) {
        *remembered = vouches ? hello->store_id : DKV_STORE_FORMER;
        trust->positions[peer] = hello->position;
        trust->changes++;
        forget_loss(trust, peer);
    } else if (*remembered == hello->store_id && trust->lost_ms[peer]) {
        stop_waiving(trust, peer);
        if (hello->lost_acked_ms >= trust->lost_ms[peer]) forget_loss(trust, peer);
    }
    bool is_ours = hello->remembers == trust->store_id;
    if (is_ours && hello->lost_ms > trust->lost_ms[trust->self]) {
        accept_own_loss(trust, hello->lost_ms);
    }
}

void dkv_trust_peer_remembers(dkv_trust *trust, uint16_t peer, uint64_t store_id) {
    if (DKV_PLANTED(BELIEVE_EMPTY) && store_id != 0) store_id = trust->store_id;
    trust->is_known |= store_id != 0;
    trust->heard_from[peer] = true;
    dkv_trust_give_up(trust, peer);
    trust->vouches[peer] = store_id == trust->store_id;
    trust->replaced |= trust->n_new > 0 && store_id != 0 && store_id != trust->store_id;
    trust->changes += trust->replaced && !trust->replacement;
    trust->replacement |= trust->replaced;
    promote_vouched_shares(trust);
}

bool dkv_trust_awaits(const dkv_trust *trust, uint16_t peer) {
    return trust->n_new > 0 && trust->needed[peer] && !trust->heard_from[peer] &&
           !trust->lost_ms[peer];
}

bool dkv_trust_is_new(const dkv_trust *trust) {
    return trust->n_new > 0;
}

bool dkv_trust_is_known(const dkv_trust *trust) {
    return trust->n_new == 0 || trust->is_known;
}

bool dkv_trust_in_sync(const dkv_trust *trust) {
    return trust->n_in_sync == trust->shares->n;
}

/* Whether reads will depend on this store more than before: it joins the share, or keeps it while
 * the number of copies goes down. */
static bool gains_duty(const dkv_trust *trust, uint32_t share) {
    const dkv_cluster_map *map = trust->map;
    if (trust->shares->all[share].joins) return true;
    if (!map->former || map->replication >= map->former->replication) return false;
    int place = dkv_share_place(trust->shares, share, trust->self);
    return !(trust->shares->all[share].leave >> place & 1);
}

bool dkv_trust_is_filled(const dkv_trust *trust) {
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        if (trust->states[i] != DKV_SHARE_IN_SYNC && gains_duty(trust, i)) return false;
    }
    return true;
}

/* Rule 10. */
static bool all_consulted(const dkv_trust *trust, uint32_t share) {
    const dkv_share *with = &trust->shares->all[share];
    for (unsigned i = 0; trust->n_unconsulted && i < with->n; i++) {
        uint16_t member = with->list[i];
        if (member != trust->self && !trust->consulted[member]) return false;
    }
    return true;
}

static bool has_any(const dkv_trust *trust, uint32_t share, const uint32_t *members, uint32_t n) {
    for (uint32_t i = 0; i < n; i++) {
        if (dkv_share_place(trust->shares, share, (uint16_t)members[i]) >= 0) return true;
    }
    return false;
}

static bool is_sure(const dkv_trust *trust, uint32_t share) {
    return trust->states[share] == DKV_SHARE_IN_SYNC && all_consulted(trust, share);
}

bool dkv_trust_in_sync_without(const dkv_trust *trust, const uint32_t *members, uint32_t n) {
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        if (!is_sure(trust, i) && !has_any(trust, i, members, n)) return false;
    }
    return true;
}

bool dkv_trust_proves_absence(const dkv_trust *trust, uint64_t token) {
    if (trust->shares->is_whole && dkv_trust_in_sync(trust) && !trust->n_unconsulted) return true;
    int64_t share = dkv_shares_find(trust->shares, token);
    return share >= 0 && is_sure(trust, (uint32_t)share);
}

uint32_t dkv_trust_declare_lost(dkv_trust *trust, uint16_t peer, uint64_t wall_ms) {
    uint64_t *lost_ms = &trust->lost_ms[peer];
    uint32_t waived = 0;
    *lost_ms = wall_ms > *lost_ms ? wall_ms : *lost_ms + 1;
    trust->is_gone[peer] = true;
    trust->changes++;
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        int place = dkv_share_place(trust->shares, i, peer);
        if (place < 0 || trust->states[i] == DKV_SHARE_IN_SYNC) continue;
        waived += !(trust->waived[i] >> place & 1);
        unsigned given_up = DKV_PLANTED(GIVE_UP_ALL) ? all_places(trust, i) : 1u << place;
        trust->waived[i] |= (uint16_t)given_up;
    }
    trust->has_waived |= waived > 0;
    promote_vouched_shares(trust);
    return waived;
}

void dkv_trust_mark_all_lost(dkv_trust *trust) {
    for (uint32_t i = 0; i < trust->shares->n; i++) set_state(trust, i, DKV_SHARE_LOST);
}

void dkv_trust_facts_lost(dkv_trust *trust) {
    trust->replacement = !DKV_PLANTED(VOUCH_BLINDLY);
    trust->changes++;
    dkv_trust_mark_all_lost(trust);
}

void dkv_trust_mark_lost(dkv_trust *trust, uint64_t token) {
    int64_t share = dkv_shares_find(trust->shares, token);
    if (share >= 0) set_state(trust, (uint32_t)share, DKV_SHARE_LOST);
}

bool dkv_trust_can_regain(const dkv_trust *trust, uint32_t share, unsigned compared) {
    for (unsigned k = 0; k < trust->shares->all[share].n; k++) {
        if (!(compared >> k & 1) && dkv_trust_needs(trust, share, k)) return false;
    }
    return true;
}

void dkv_trust_regained(dkv_trust *trust, uint32_t share) {
    set_state(trust, share, DKV_SHARE_IN_SYNC);
}

static void horizon_moved(dkv_trust *trust) {
    if (trust->closed < trust->horizons.latest) trust->closed = trust->horizons.latest;
    trust->changes++;
}

int dkv_trust_learn_horizon(dkv_trust *trust, uint64_t first, uint64_t last, dkv_hlc time) {
    if (time <= trust->horizons.least) return DKV_OK; /* the usual case */
    if (dkv_horizons_within(&trust->horizons, first, last) >= time) return DKV_OK;
    int err = dkv_horizons_raise(&trust->horizons, first, last, time);
    if (!err) horizon_moved(trust);
    return err;
}

int dkv_trust_learn_horizons(dkv_trust *trust, const dkv_horizons *told) {
    if (dkv_horizons_cover(&trust->horizons, told)) return DKV_OK;
    int err = dkv_horizons_merge(&trust->horizons, told);
    if (!err) horizon_moved(trust);
    return err;
}

dkv_left dkv_trust_left(const dkv_trust *trust) {
    uint32_t n = trust->map->n_numbers;
    while (n && !trust->left[n - 1]) n--;
    return (dkv_left){n, trust->left};
}

void dkv_trust_learn_mark(dkv_trust *trust, uint16_t member, dkv_hlc mark) {
    if (mark <= trust->left[member]) return;
    trust->left[member] = mark;
    trust->changes++;
    dkv_hlc time = mark & ~(dkv_hlc)DKV_LEFT_HEARD;
    if (trust->closed < time) trust->closed = time;
    if (member != trust->self) return;
    if (!DKV_PLANTED(IGNORE_OWN_MARK)) dkv_trust_mark_all_lost(trust);
    trust->left[member] |= DKV_LEFT_HEARD;
}

void dkv_trust_learn_left(dkv_trust *trust, dkv_left told) {
    for (uint16_t m = 0; m < told.n && m < trust->map->n_numbers; m++) {
        if (DKV_PLANTED(HIDE_OTHER_MARKS) && m != trust->self && !trust->restarted &&
            !dkv_trust_in_sync(trust))
            continue;
        if (is_member(trust->map, m)) dkv_trust_learn_mark(trust, m, told.times[m]);
    }
}

void dkv_trust_compared_all(dkv_trust *trust) {
    trust->changes += trust->has_waived;
    trust->has_waived = false;
}

int dkv_trust_add_sure_horizons(const dkv_trust *trust, dkv_horizons *out) {
    size_t most = 2u * (size_t)trust->shares->n + 1; /* the shares, and what is between them */
    dkv_horizons sure = {.ends = malloc(2 * most * sizeof(uint64_t))};
    if (!sure.ends) return DKV_ERR_NO_MEMORY;
    sure.times = sure.ends + most;
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        const dkv_share *share = &trust->shares->all[i];
        bool has_gap = share->first > (sure.n ? sure.ends[sure.n - 1] + 1 : 0);
        if (has_gap) {
            sure.times[sure.n] = 0;
            sure.ends[sure.n++] = share->first - 1;
        }
        sure.times[sure.n] = is_sure(trust, i)
                                 ? dkv_horizons_within(&trust->horizons, share->first, share->last)
                                 : 0;
        sure.ends[sure.n++] = share->last;
    }
    if (!sure.n || sure.ends[sure.n - 1] != UINT64_MAX) {
        sure.times[sure.n] = 0;
        sure.ends[sure.n++] = UINT64_MAX;
    }
    int err = dkv_horizons_merge(out, &sure);
    free(sure.ends);
    return err;
}

static bool has_facts(const dkv_trust *trust, uint16_t member) {
    return trust->remembered[member] || trust->lost_ms[member];
}

int dkv_trust_encode(const dkv_trust *trust, dkv_buf *out) {
    uint16_t count = 0;
    size_t bytes = FACTS_HEADER_BYTES + (size_t)trust->shares->n * FACTS_SHARE_BYTES;
    DKV_EACH_MEMBER(i, trust->map) {
        if (!has_facts(trust, i)) continue;
        count++;
        bytes += 1 + strlen(trust->map->members[i].id) + FACTS_MEMBER_BYTES;
    }
    int err = dkv_buf_reserve(out, bytes);
    if (err) return err;
    uint8_t *to = out->data + out->len;
    to[0] = FACTS_FORMAT;
    to[1] = (uint8_t)(trust->replacement | trust->is_running << 1);
    dkv_put_le16(to + 2, count);
    dkv_put_le32(to + 4, trust->shares->n);
    dkv_put_le64(to + 8, trust->map_digest);
    to += FACTS_HEADER_BYTES;
    DKV_EACH_MEMBER(i, trust->map) {
        if (!has_facts(trust, i)) continue;
        size_t len = strlen(trust->map->members[i].id);
        *to = (uint8_t)len;
        memcpy(to + 1, trust->map->members[i].id, len);
        dkv_put_le64(to + 1 + len, trust->remembered[i]);
        dkv_put_le64(to + 1 + len + 8, trust->lost_ms[i]);
        dkv_put_le64(to + 1 + len + 16, trust->positions[i].run);
        dkv_put_le64(to + 1 + len + 24, trust->positions[i].end);
        to += 1 + len + FACTS_MEMBER_BYTES;
    }
    for (uint32_t i = 0; i < trust->shares->n; i++) {
        uint16_t value = (uint16_t)(trust->states[i] | trust->waived[i] << STATE_BITS);
        dkv_put_le16(to + (size_t)i * FACTS_SHARE_BYTES, value);
    }
    out->len += bytes;
    return DKV_OK;
}

void dkv_trust_free(dkv_trust *trust) {
    if (!trust) return;
    free(trust->remembered);
    free(trust->lost_ms);
    free(trust->is_gone);
    free(trust->left);
    free(trust->positions);
    free(trust->consulted);
    free(trust->needed);
    free(trust->heard_from);
    free(trust->vouches);
    free(trust->states);
    free(trust->waived);
    dkv_horizons_free(&trust->horizons);
    *trust = (dkv_trust){0};
}
