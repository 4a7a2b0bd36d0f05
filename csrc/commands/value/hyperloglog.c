/* PFADD, PFCOUNT and PFMERGE. A HyperLogLog is a string in the format of Redis:
 *
 *     "HYLL"           4
 *     encoding         1   0: dense, 1: sparse
 *     unused           3
 *     cached count     8   little-endian; stale if its highest bit is set
 *     the registers
 *
 * There are 16,384 registers. The low 14 bits of an element's hash choose one, and the element's
 * *rank* is the place of the lowest 1 among the other bits. A register has the highest rank of its
 * elements. Dense registers have 6 bits each, from the lowest bit of each byte on. Sparse ones are
 * runs of equal registers, whose numbers are stored less one:
 *
 *     00llllll             1 to 64 zeros
 *     01llllll llllllll    1 to 16,384 zeros
 *     1rrrrrll             1 to 4 registers with a rank of 1 to 32
 *
 * 1. Users can store any string. A command finds damaged runs only if it reads them.
 * 2. A change gives the bytes that Redis would give, so it edits runs in place.
 * 3. PFCOUNT uses a cached count, but stores none, so it stays a read. */
#include <math.h>

#include "value/call.h"

#define INDEX_BITS 14u
#define REGISTERS (1u << INDEX_BITS)
#define RANK_MAX (64 - INDEX_BITS + 1)

#define ENCODING_AT 4u
#define CACHE_AT 8u
#define HEAD_BYTES 16u
#define STALE 0x80u /* in the last byte of the head */
#define DENSE_BYTES (HEAD_BYTES + REGISTERS * 6 / 8)

#define SPARSE_BYTES_MAX 3000u /* a string becomes dense instead of growing beyond this */
#define SPARSE_RANK_MAX 32u
#define SHORT_ZEROS_MAX 64u
#define RANKS_MAX 4u  /* in one run */
#define SPLIT_MAX 5u  /* bytes: a run becomes at most three */
#define JOIN_STEPS 5u /* see join_runs */

#define WORK_REGISTER 2u /* or a run */

enum { DENSE, SPARSE };

static const uint8_t empty[] = {'H', 'Y', 'L', 'L', SPARSE, [HEAD_BYTES] = 0x7f, 0xff};

/* MurmurHash64A, with the seed of Redis. */
static uint64_t hash_of(dkv_slice element) {
    const uint64_t factor = UINT64_C(0xc6a4a7935bd1e995);
    uint64_t hash = UINT64_C(0xadc83b19) ^ element.len * factor;
    size_t at = 0;
    for (; element.len - at >= 8; at += 8) {
        uint64_t word = dkv_le64(element.data + at) * factor;
        hash = (hash ^ (word ^ word >> 47) * factor) * factor;
    }
    if (at < element.len) {
        uint8_t rest[8] = {0};
        memcpy(rest, element.data + at, element.len - at);
        hash = (hash ^ dkv_le64(rest)) * factor;
    }
    hash = (hash ^ hash >> 47) * factor;
    return hash ^ hash >> 47;
}

/* ---- reading ---- */

static bool fail_damaged(dkv_call *call) {
    return dkv_fail(call, "INVALIDOBJ Corrupted HLL object detected");
}

/* Opens the key in this argument, and checks the head. An absent key is an empty HyperLogLog. */
static bool open_key(dkv_call *call, size_t at, dkv_slice *bytes) {
    *bytes = (dkv_slice){empty, sizeof empty};
    if (!dkv_call_turn(call, at) || !dkv_call_open(call)) return false;
    if (!call->value->is_present) return true;
    dkv_slice found = call->value->bytes;
    if (found.len < HEAD_BYTES || memcmp(found.data, empty, ENCODING_AT) != 0 ||
        found.data[ENCODING_AT] > SPARSE ||
        (found.data[ENCODING_AT] == DENSE && found.len != DENSE_BYTES))
        return dkv_fail(call, "WRONGTYPE Key is not a valid HyperLogLog string value.");
    *bytes = found;
    return true;
}

/* Four dense registers share three bytes. */
static uint32_t group_of(const uint8_t *string, unsigned index) {
    const uint8_t *group = string + HEAD_BYTES + (size_t)(index / 4) * 3;
    return dkv_le16(group) | (uint32_t)group[2] << 16;
}

static unsigned dense_rank(const uint8_t *string, unsigned index) {
    return group_of(string, index) >> index % 4 * 6 & 63;
}

typedef struct run {
    unsigned rank, n;
    unsigned bytes; /* 0: the string ends before the run does */
} run;

static inline run run_at(dkv_slice string, size_t at) {
    if (at >= string.len) return (run){0};
    unsigned first = string.data[at];
    if (first & 0x80) return (run){(first >> 2 & 31) + 1, (first & 3) + 1, 1};
    if (!(first & 0x40)) return (run){0, first + 1, 1};
    if (at + 1 == string.len) return (run){0};
    return (run){0, ((first & 63) << 8 | string.data[at + 1]) + 1, 2};
}

/* Raises `ranks` to the registers of a string with a valid head. */
static bool collect(dkv_call *call, dkv_slice string, uint8_t ranks[REGISTERS]) {
    unsigned index = 0;
    if (string.data[ENCODING_AT] == DENSE) {
        call->work += (uint64_t)REGISTERS * WORK_REGISTER;
        for (; index < REGISTERS; index++) {
            unsigned rank = dense_rank(string.data, index);
            ranks[index] = (uint8_t)(rank > ranks[index] ? rank : ranks[index]);
        }
        return true;
    }
    for (size_t at = HEAD_BYTES; at < string.len;) {
        run r = run_at(string, at);
        if (!r.bytes || r.n > REGISTERS - index) return fail_damaged(call);
        for (unsigned i = index; r.rank && i < index + r.n; i++) {
            if (r.rank > ranks[i]) ranks[i] = (uint8_t)r.rank;
        }
        call->work += DKV_WORK_VISIT;
        index += r.n;
        at += r.bytes;
    }
    return index == REGISTERS || fail_damaged(call);
}

/* Collects the registers of all keys. Returns them, or NULL after a failure. */
static uint8_t *collect_keys(dkv_call *call, bool *has_dense) {
    uint8_t *ranks = dkv_call_room(call, REGISTERS, 1);
    dkv_slice string;
    for (size_t i = 1; i < call->n && dkv_call_has_time(call) && open_key(call, i, &string); i++) {
        *has_dense |= string.data[ENCODING_AT] == DENSE;
        collect(call, string, ranks);
    }
    return call->has_failed ? NULL : ranks;
}

/* ---- counting: the improved estimator of Otmar Ertl, arXiv:1702.01284 ---- */

/* Corrects for the share of registers that are still 0. */
static double sigma(double share) {
    if (share == 1) return INFINITY;
    double sum = share, weight = 1, before;
    do {
        before = sum;
        share *= share;
        sum += share * weight;
        weight *= 2;
    } while (sum != before);
    return sum;
}

/* Corrects for the share of registers that have not reached the highest rank. */
static double tau(double share) {
    if (share == 0 || share == 1) return 0;
    double sum = 1 - share, weight = 1, before;
    do {
        before = sum;
        share = sqrt(share);
        weight /= 2;
        sum -= (1 - share) * (1 - share) * weight;
    } while (sum != before);
    return sum / 3;
}

static int64_t estimate(const uint8_t ranks[REGISTERS]) {
    const double all = REGISTERS, alpha = 0.5 / M_LN2;
    unsigned with_rank[64] = {0};
    for (unsigned i = 0; i < REGISTERS; i++) with_rank[ranks[i]]++;
    double sum = all * tau((all - with_rank[RANK_MAX]) / all);
    for (unsigned rank = RANK_MAX - 1; rank; rank--) sum = (sum + with_rank[rank]) / 2;
    sum += all * sigma(with_rank[0] / all);
    double count = sum > 0 ? alpha * all * all / sum : INFINITY;
    return count < 0x1p63 ? llround(count) : INT64_MAX;
}

void dkv_run_pfcount(dkv_call *call) {
    dkv_slice string;
    if (call->n == 2 && open_key(call, 1, &string) && !(string.data[HEAD_BYTES - 1] & STALE)) {
        dkv_say_integer(call, (int64_t)dkv_le64(string.data + CACHE_AT));
        return;
    }
    const uint8_t *ranks = collect_keys(call, &(bool){false});
    call->work += (uint64_t)REGISTERS * WORK_REGISTER;
    if (ranks) dkv_say_integer(call, estimate(ranks));
}

/* ---- changing ---- */

/* A copy of the string, so that a command that finds damage changes nothing. */
typedef struct draft {
    dkv_call *call;
    uint8_t *data; /* with room for DENSE_BYTES, which no sparse string outgrows */
    size_t len;
    bool has_changed;
} draft;

static dkv_slice bytes_of(const draft *d) {
    return (dkv_slice){d->data, d->len};
}

static bool begin_draft(dkv_call *call, draft *d) {
    dkv_slice string;
    if (!open_key(call, 1, &string)) return false;
    size_t room = string.len > DENSE_BYTES ? string.len : DENSE_BYTES;
    *d = (draft){call, dkv_call_room(call, room, 1), string.len, !call->value->is_present};
    if (!d->data) return false;
    memcpy(d->data, string.data, string.len);
    call->work += room / DKV_BYTES_PER_WORK;
    return true;
}

static void store_draft(draft *d) {
    d->data[HEAD_BYTES - 1] |= STALE;
    dkv_call_put(d->call, bytes_of(d));
}

static void raise_dense(draft *d, unsigned index, unsigned rank) {
    unsigned former = dense_rank(d->data, index);
    if (rank <= former) return;
    uint32_t bits = group_of(d->data, index) ^ (former ^ rank) << index % 4 * 6;
    uint8_t *group = d->data + HEAD_BYTES + (size_t)(index / 4) * 3;
    dkv_put_le16(group, (uint16_t)bits);
    group[2] = (uint8_t)(bits >> 16);
    d->has_changed = true;
}

static bool make_dense(draft *d) {
    if (d->data[ENCODING_AT] == DENSE) return true;
    uint8_t *ranks = dkv_call_room(d->call, REGISTERS, 1);
    if (!ranks || !collect(d->call, bytes_of(d), ranks)) return false;
    d->data[ENCODING_AT] = DENSE;
    d->len = DENSE_BYTES;
    memset(d->data + HEAD_BYTES, 0, DENSE_BYTES - HEAD_BYTES);
    for (unsigned i = 0; i < REGISTERS; i++) raise_dense(d, i, ranks[i]);
    d->call->work += (uint64_t)REGISTERS * WORK_REGISTER;
    return true;
}

/* Returns its bytes: none if it has no registers. */
static size_t put_run(uint8_t *to, unsigned rank, unsigned n) {
    if (!n) return 0;
    if (rank || n <= SHORT_ZEROS_MAX) {
        to[0] = (uint8_t)((rank ? 0x80 | (rank - 1) << 2 : 0) | (n - 1));
        return 1;
    }
    to[0] = (uint8_t)(0x40 | (n - 1) >> 8);
    to[1] = (uint8_t)(n - 1);
    return 2;
}

static void replace(draft *d, size_t at, size_t former_len, const uint8_t *bytes, size_t len) {
    size_t rest = d->len - at - former_len;
    memmove(d->data + at + len, d->data + at + former_len, rest);
    memcpy(d->data + at, bytes, len);
    d->len = at + len + rest;
    d->call->work += rest / DKV_BYTES_PER_WORK;
}

/* Each step joins the run at `at` with the next one if they fit into one, or else moves on. */
static void join_runs(draft *d, size_t at) {
    for (unsigned step = 0; step < JOIN_STEPS; step++) {
        run r = run_at(bytes_of(d), at), next = run_at(bytes_of(d), at + r.bytes);
        uint8_t both[2];
        if (r.rank && r.rank == next.rank && r.n + next.n <= RANKS_MAX) {
            replace(d, at, 2, both, put_run(both, r.rank, r.n + next.n));
        } else {
            at += r.bytes;
        }
    }
}

/* Returns false if the string must become dense first. */
static bool raise_sparse(draft *d, unsigned index, unsigned rank) {
    if (rank > SPARSE_RANK_MAX) return false;
    dkv_slice string = bytes_of(d);
    size_t at = HEAD_BYTES, previous_at = at;
    run r;
    for (; (r = run_at(string, at)).bytes && index >= r.n; at += r.bytes) {
        index -= r.n;
        previous_at = at;
    }
    d->call->work += at * WORK_REGISTER;
    if (!r.bytes) return fail_damaged(d->call);
    if (rank <= r.rank) return true;
    uint8_t split[SPLIT_MAX];
    size_t len = put_run(split, r.rank, index);
    len += put_run(split + len, rank, 1);
    len += put_run(split + len, r.rank, r.n - index - 1);
    if (len > r.bytes && d->len + len - r.bytes > SPARSE_BYTES_MAX) return false;
    replace(d, at, r.bytes, split, len);
    join_runs(d, previous_at);
    d->has_changed = true;
    return true;
}

static void raise_register(draft *d, unsigned index, unsigned rank) {
    dkv_call *call = d->call;
    if (d->data[ENCODING_AT] == SPARSE && raise_sparse(d, index, rank)) {
        dkv_call_has_time_for(call, "add less at once");
    } else if (make_dense(d)) {
        raise_dense(d, index, rank);
    }
}

void dkv_run_pfadd(dkv_call *call) {
    draft d;
    if (!begin_draft(call, &d)) return;
    for (size_t i = 2; i < call->n && !call->has_failed; i++) {
        uint64_t hash = hash_of(call->arg[i]);
        int zeros = __builtin_ctzll(hash >> INDEX_BITS | UINT64_C(1) << (RANK_MAX - 1));
        raise_register(&d, (unsigned)(hash % REGISTERS), (unsigned)zeros + 1);
        call->work += DKV_WORK_ITEM + call->arg[i].len / 4;
    }
    dkv_say_integer(call, d.has_changed);
    if (d.has_changed) store_draft(&d);
}

void dkv_run_pfmerge(dkv_call *call) {
    bool has_dense = false;
    const uint8_t *ranks = collect_keys(call, &has_dense);
    draft d;
    if (!ranks || !begin_draft(call, &d) || (has_dense && !make_dense(&d))) return;
    for (unsigned i = 0; i < REGISTERS && !call->has_failed; i++) {
        if (ranks[i]) raise_register(&d, i, ranks[i]);
    }
    call->work += (uint64_t)REGISTERS * WORK_REGISTER;
    dkv_say_ok(call);
    store_draft(&d);
}
