/* Commands for the bits of strings. Bit 0 is the highest one of the first byte. */
#include "value/notify.h"
#include "value/numbers.h"

#define OFFSET_MAX INT64_C(0xFFFFFFFF) /* as in Redis; DKV_LONG_MAX limits writes further */

static unsigned bit_at(dkv_slice bytes, uint64_t at) {
    return at / 8 < bytes.len ? bytes.data[at / 8] >> (7 - at % 8) & 1 : 0;
}

static void put_bit(uint8_t *bytes, uint64_t at, bool bit) {
    unsigned mask = 0x80u >> at % 8;
    bytes[at / 8] = (uint8_t)(bit ? bytes[at / 8] | mask : bytes[at / 8] & ~mask);
}

/* With a `width`, "#n" is the offset of the n-th field of so many bits. */
static bool read_offset(dkv_call *call, size_t at, unsigned width, uint64_t *out) {
    dkv_slice text = call->arg[at];
    bool counts_fields = width && text.len && text.data[0] == '#';
    if (counts_fields) text = (dkv_slice){text.data + 1, text.len - 1};
    int64_t number, unit = counts_fields ? width : 1;
    bool is_valid =
        dkv_slice_is_number(text, &number) && number >= 0 && number <= OFFSET_MAX / unit;
    *out = is_valid ? (uint64_t)(number * unit) : 0;
    return is_valid || dkv_fail(call, "ERR bit offset is not an integer or out of range");
}

void dkv_run_getbit(dkv_call *call) {
    uint64_t at;
    if (read_offset(call, 2, 0, &at) && dkv_call_open(call))
        dkv_say_integer(call, bit_at(call->value->bytes, at));
}

void dkv_run_setbit(dkv_call *call) {
    uint64_t at;
    if (!read_offset(call, 2, 0, &at)) return;
    bool bit = dkv_call_has(call, 3, "1");
    if (!bit && !dkv_call_has(call, 3, "0"))
        dkv_fail(call, "ERR bit is not an integer or out of range");
    if (!dkv_call_open(call)) return;
    unsigned before = bit_at(call->value->bytes, at);
    dkv_say_integer(call, before);
    if (before == bit && at / 8 < call->value->bytes.len) return;
    uint8_t *bytes = dkv_call_widen(call, at / 8 + 1);
    if (bytes) put_bit(bytes, at, bit);
}

/* Turns a range of bytes into one of bits, unless argument `unit_at` is BIT. Returns whether the
 * range contains anything. */
static bool find_bits(dkv_call *call, size_t unit_at, int64_t *first, int64_t *last) {
    int64_t len = (int64_t)call->value->bytes.len;
    if (dkv_call_has(call, unit_at, "bit")) return dkv_range_clamp(first, last, 8 * len);
    if (unit_at < call->n && !dkv_call_has(call, unit_at, "byte")) return dkv_fail_syntax(call);
    if (!dkv_range_clamp(first, last, len)) return false;
    *first *= 8;
    *last = *last * 8 + 7;
    return true;
}

/* The 64 bits from `at` on, if they begin with a byte and are all within the range. */
static bool read_word(dkv_slice bytes, int64_t at, int64_t last, uint64_t *word) {
    if (at % 8 || at + 63 > last) return false;
    *word = dkv_le64(bytes.data + at / 8);
    return true;
}

void dkv_run_bitcount(dkv_call *call) {
    int64_t at = 0, last = -1, count = 0;
    if (!dkv_call_open(call)) return;
    if (call->value->is_present && call->n > 2) {
        if (call->n == 3 || call->n > 5) dkv_fail_syntax(call);
        if (call->has_failed || !dkv_arg_integer(call, 2, &at) || !dkv_arg_integer(call, 3, &last))
            return;
    }
    bool is_backwards = at < 0 && last < 0 && at > last;
    bool has_bits = call->value->is_present && !is_backwards && find_bits(call, 4, &at, &last);
    while (has_bits && at <= last) {
        uint64_t word;
        bool is_word = read_word(call->value->bytes, at, last, &word);
        count += __builtin_popcountll(is_word ? word : bit_at(call->value->bytes, (uint64_t)at));
        at += is_word ? 64 : 1;
        call->work += DKV_WORK_VISIT;
    }
    dkv_say_integer(call, count);
}

void dkv_run_bitpos(dkv_call *call) {
    int64_t bit, at = 0, last = -1;
    if (!dkv_arg_integer(call, 2, &bit)) return;
    if (bit != 0 && bit != 1) dkv_fail(call, "ERR The bit argument must be 1 or 0.");
    if (!dkv_call_open(call)) return;
    if (!call->value->is_present) {
        dkv_say_integer(call, -bit);
        return;
    }
    if (call->n > 6) dkv_fail_syntax(call);
    if (call->n > 3) dkv_arg_integer(call, 3, &at);
    if (call->n > 5 && !dkv_call_has(call, 5, "bit") && !dkv_call_has(call, 5, "byte"))
        dkv_fail_syntax(call);
    if (call->n > 4) dkv_arg_integer(call, 4, &last);
    bool has_bits = find_bits(call, 5, &at, &last);
    dkv_slice bytes = call->value->bytes;
    while (has_bits && at <= last && bit_at(bytes, (uint64_t)at) != bit) {
        uint64_t word;
        at += read_word(bytes, at, last, &word) && word == (bit ? 0 : UINT64_MAX) ? 64 : 1;
        call->work += DKV_WORK_VISIT;
    }
    bool ends_with_zeros = !bit && call->n <= 4; /* without a last place, zeros follow the string */
    dkv_say_integer(call, has_bits && (at <= last || ends_with_zeros) ? at : -1);
}

/* ---- BITFIELD ---- */

typedef enum action { GET, SET, INCRBY } action;
typedef enum overflow { WRAP, SAT, FAIL } overflow;

typedef struct field {
    action action;
    overflow overflow;
    bool is_signed;
    unsigned width;
    uint64_t at;
    int64_t number;
} field;

static bool read_type(dkv_call *call, size_t at, field *f) {
    dkv_slice text = call->arg[at];
    int64_t width;
    f->is_signed = text.len && text.data[0] == 'i';
    if (text.len && (f->is_signed || text.data[0] == 'u') &&
        dkv_slice_is_number((dkv_slice){text.data + 1, text.len - 1}, &width) && width >= 1 &&
        width <= 63 + f->is_signed) {
        f->width = (unsigned)width;
        return true;
    }
    return dkv_fail(call,
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not "
                    "supported but i64 is.");
}

/* The place of an argument among three words, or 3. */
static unsigned choose(const dkv_call *call, size_t at, const char *a, const char *b,
                       const char *c) {
    return dkv_call_has(call, at, a)   ? 0
           : dkv_call_has(call, at, b) ? 1
           : dkv_call_has(call, at, c) ? 2
                                       : 3;
}

/* Returns the number of fields. */
static size_t read_fields(dkv_call *call, field *fields) {
    size_t n = 0;
    unsigned mode = WRAP;
    for (size_t i = 2; i < call->n && !call->has_failed;) {
        unsigned chosen = choose(call, i, "get", "set", "incrby");
        size_t words = chosen == GET ? 3 : 4;
        if (dkv_call_has(call, i, "overflow") && i + 1 < call->n) {
            mode = choose(call, i + 1, "wrap", "sat", "fail");
            if (mode > FAIL) dkv_fail(call, "ERR Invalid OVERFLOW type specified");
            words = 2;
        } else if (chosen > INCRBY || i + words > call->n) {
            dkv_fail_syntax(call);
        } else {
            field *f = &fields[n++];
            *f = (field){.action = chosen, .overflow = mode};
            if (read_type(call, i + 1, f)) read_offset(call, i + 2, f->width, &f->at);
            if (chosen != GET) dkv_arg_integer(call, i + 3, &f->number);
        }
        i += words;
    }
    return n;
}

static int64_t largest(const field *f) {
    return (int64_t)((UINT64_C(1) << (f->width - f->is_signed)) - 1);
}

/* The number that the lowest bits mean in this field. */
static int64_t wrap(const field *f, uint64_t bits) {
    uint64_t magnitude = (uint64_t)largest(f);
    bool is_negative = f->is_signed && (bits & (magnitude + 1));
    return (int64_t)(is_negative ? bits | ~magnitude : bits & magnitude);
}

/* The new number in the field. Returns false if it overflows, and must not. */
static bool compute(const field *f, int64_t before, int64_t *after) {
    int64_t most = largest(f), least = f->is_signed ? -most - 1 : 0;
    bool has_wrapped = __builtin_add_overflow(f->action == INCRBY ? before : 0, f->number, after);
    if (!has_wrapped && least <= *after && *after <= most) return true;
    /* SET takes a negative number as a large unsigned one. */
    bool is_high = f->number > 0 || (f->action == SET && !f->is_signed);
    *after = f->overflow == WRAP ? wrap(f, (uint64_t)*after) : is_high ? most : least;
    return f->overflow != FAIL;
}

/* Returns whether the field counts as changed. In a string that has grown, any write does. */
static bool run_field(dkv_call *call, const field *f, uint8_t *bytes, bool has_grown) {
    uint64_t bits = 0;
    for (unsigned i = 0; i < f->width; i++)
        bits = bits << 1 | bit_at(call->value->bytes, f->at + i);
    int64_t before = wrap(f, bits), after = before;
    if (f->action != GET && !compute(f, before, &after)) {
        dkv_say_nil(call);
        return false;
    }
    dkv_say_integer(call, f->action == INCRBY ? after : before);
    for (unsigned i = 0; bytes && after != before && i < f->width; i++) {
        put_bit(bytes, f->at + i, (uint64_t)after >> (f->width - 1 - i) & 1);
    }
    return after != before || (has_grown && f->action != GET);
}

void dkv_run_bitfield(dkv_call *call) {
    field *fields = dkv_call_room(call, call->n / 3, sizeof *fields);
    if (!fields) return;
    size_t n = read_fields(call, fields);
    uint64_t len = 0; /* that the writes need */
    for (const field *f = fields; f < fields + n; f++) {
        uint64_t needed = (f->at + f->width + 7) / 8;
        if (f->action != GET && needed > len) len = needed;
    }
    if (len && !call->command->writes)
        dkv_fail(call, "ERR BITFIELD_RO only supports the GET subcommand");
    if (5 + 9 * (uint64_t)n > dkv_call_limits(call)->answer_bytes)
        dkv_fail_answer_size(call); /* before any change */
    if (!dkv_call_open(call)) return;
    bool grows = len > call->value->bytes.len, has_changed = false;
    uint8_t *bytes = len ? dkv_call_widen(call, len) : NULL;
    dkv_say_many(call, DKV_ANSWER_ARRAY, n);
    for (size_t i = 0; i < n && !call->has_failed; i++)
        has_changed |= run_field(call, &fields[i], bytes, grows);
    if (has_changed) dkv_notify(call, DKV_NOTIFY_SETBIT);
}

/* ---- BITOP ---- */

typedef enum logic { AND, OR, XOR, NOT } logic;

/* A shorter input counts as padded with zeros. */
static void apply(dkv_call *call, logic how, uint8_t *result, size_t len) {
    dkv_slice input = call->value->bytes;
    const uint8_t *bytes = input.data;
    for (size_t at = 0, end; at < input.len && !call->has_failed; at = end) {
        end = input.len - at < DKV_VALUE_MAX ? input.len : at + DKV_VALUE_MAX;
        for (size_t i = at; how == AND && i < end; i++) result[i] &= bytes[i];
        for (size_t i = at; how == OR && i < end; i++) result[i] |= bytes[i];
        for (size_t i = at; how >= XOR && i < end; i++) result[i] ^= bytes[i];
        dkv_call_pause(call, end - at);
    }
    if (how == AND) memset(result + input.len, 0, len - input.len);
}

void dkv_run_bitop(dkv_call *call) {
    static const char *const words[] = {"and", "or", "xor", "not"};
    unsigned how = AND;
    size_t len = 0;
    while (how <= NOT && !dkv_call_has(call, 1, words[how])) how++;
    if (how > NOT) dkv_fail_syntax(call);
    if (how == NOT && call->n != 4)
        dkv_fail(call, "ERR BITOP NOT must be called with a single source key.");
    for (size_t i = 3; i < call->n && dkv_call_turn(call, i) && dkv_call_open(call); i++) {
        if (call->value->bytes.len > len) len = call->value->bytes.len;
    }
    call->work += (uint64_t)len * (call->n - 3);
    uint8_t *result = dkv_call_has_time(call) ? dkv_call_room(call, len, 1) : NULL;
    if (!result) return;
    if (how == AND || how == NOT) memset(result, 0xFF, len);
    for (size_t i = 3; i < call->n && dkv_call_turn(call, i); i++)
        apply(call, (logic)how, result, len);
    dkv_say_size(call, len);
    dkv_call_turn(call, 2);
    if (!len) {
        dkv_call_delete(call);
    } else if (dkv_call_put(call, (dkv_slice){result, len})) {
        dkv_call_persist(call);
    }
}
