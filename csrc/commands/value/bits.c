/* Commands for the bits of strings. Bit 0 is the highest one of the first byte. */
#include "value/long.h"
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
    dkv_string s;
    uint64_t at;
    if (read_offset(call, 2, 0, &at) && dkv_string_open(call, &s))
        dkv_say_integer(call, bit_at(dkv_string_from(&s, at / 8), at % 8));
}

void dkv_run_setbit(dkv_call *call) {
    dkv_string s;
    uint64_t at;
    uint8_t byte = 0;
    if (!read_offset(call, 2, 0, &at)) return;
    bool bit = dkv_call_has(call, 3, "1");
    if (!bit && !dkv_call_has(call, 3, "0"))
        dkv_fail(call, "ERR bit is not an integer or out of range");
    if (!dkv_string_open(call, &s)) return;
    dkv_string_copy(&s, at / 8, 1, &byte);
    unsigned before = bit_at((dkv_slice){&byte, 1}, at % 8);
    dkv_say_integer(call, before);
    if ((before == bit && at / 8 < s.len) || !dkv_string_edit(&s, at / 8 + 1)) return;
    put_bit(&byte, at % 8, bit);
    dkv_string_write(&s, at / 8, (dkv_slice){&byte, 1});
    dkv_string_store(&s);
}

/* ---- BITCOUNT and BITPOS ---- */

static void check_unit(dkv_call *call, size_t at) {
    if (at < call->n && !dkv_call_has(call, at, "bit") && !dkv_call_has(call, at, "byte"))
        dkv_fail_syntax(call);
}

/* Turns a range of bytes into one of bits, unless argument `unit_at` is BIT. Returns whether the
 * range contains anything. */
static bool find_bits(const dkv_string *s, size_t unit_at, int64_t *first, int64_t *last) {
    int64_t len = (int64_t)s->len;
    if (dkv_call_has(s->call, unit_at, "bit")) return dkv_range_clamp(first, last, 8 * len);
    if (!dkv_range_clamp(first, last, len)) return false;
    *first *= 8;
    *last = *last * 8 + 7;
    return true;
}

/* The bits of a range that are in one chunk. The places count from the first of `bytes`. */
typedef struct stretch {
    dkv_slice bytes;
    uint64_t at, end;
} stretch;

/* Takes the next one from a range. False at its end, and after a failure. */
static bool take_stretch(dkv_string *s, int64_t *first, int64_t last, stretch *out) {
    if (*first > last) return false;
    out->bytes = dkv_string_from(s, (uint64_t)*first / 8);
    out->at = (uint64_t)*first % 8;
    out->end = out->at + (uint64_t)(last - *first) + 1;
    if (out->end > 8 * (uint64_t)out->bytes.len) out->end = 8 * (uint64_t)out->bytes.len;
    *first += (int64_t)(out->end - out->at);
    return out->bytes.len;
}

/* Its next 64 bits, if it has so many, and they begin with a byte. */
static bool read_word(const stretch *bits, uint64_t *word) {
    if (bits->at % 8 || bits->at + 64 > bits->end) return false;
    *word = dkv_le64(bits->bytes.data + bits->at / 8);
    return true;
}

static int64_t count_ones(dkv_string *s, int64_t first, int64_t last) {
    int64_t count = 0;
    dkv_string_want(s, (uint64_t)first / 8, (uint64_t)(last / 8 - first / 8 + 1));
    for (stretch bits; take_stretch(s, &first, last, &bits);) {
        for (uint64_t word; bits.at < bits.end; s->call->work += DKV_WORK_VISIT) {
            bool is_word = read_word(&bits, &word);
            count += __builtin_popcountll(is_word ? word : bit_at(bits.bytes, bits.at));
            bits.at += is_word ? 64 : 1;
        }
    }
    return count;
}

void dkv_run_bitcount(dkv_call *call) {
    dkv_string s;
    int64_t first = 0, last = -1;
    if (call->n == 3 || call->n > 5) dkv_fail_syntax(call);
    if (call->n > 3 && dkv_arg_integer(call, 2, &first)) dkv_arg_integer(call, 3, &last);
    check_unit(call, 4);
    if (!dkv_string_open(call, &s)) return;
    bool is_backwards = first < 0 && last < 0 && first > last;
    bool has_bits = !is_backwards && find_bits(&s, 4, &first, &last);
    dkv_say_integer(call, has_bits ? count_ones(&s, first, last) : 0);
}

/* The place of the first such bit in a range, or else `otherwise`. */
static int64_t find_bit(dkv_string *s, bool bit, int64_t first, int64_t last, int64_t otherwise) {
    for (stretch bits; take_stretch(s, &first, last, &bits);) {
        for (uint64_t word; bits.at < bits.end; s->call->work += DKV_WORK_VISIT) {
            if (bit_at(bits.bytes, bits.at) == bit) return first - (int64_t)(bits.end - bits.at);
            bits.at += read_word(&bits, &word) && word == (bit ? 0 : UINT64_MAX) ? 64 : 1;
        }
    }
    return otherwise;
}

void dkv_run_bitpos(dkv_call *call) {
    dkv_string s;
    int64_t bit, first = 0, last = -1;
    if (!dkv_arg_integer(call, 2, &bit)) return;
    if (bit != 0 && bit != 1) dkv_fail(call, "ERR The bit argument must be 1 or 0.");
    if (call->n > 6) dkv_fail_syntax(call);
    if (call->n > 3) dkv_arg_integer(call, 3, &first);
    check_unit(call, 5);
    if (call->n > 4) dkv_arg_integer(call, 4, &last);
    if (!dkv_string_open(call, &s)) return;
    bool ends_with_zeros = !bit && call->n <= 4; /* without a last place, zeros follow the string */
    if (find_bits(&s, 5, &first, &last)) {
        dkv_say_integer(call, find_bit(&s, bit, first, last, ends_with_zeros ? last + 1 : -1));
    } else {
        dkv_say_integer(call, call->value->is_present ? -1 : -bit);
    }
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

/* How many bytes have bits of the field. */
static size_t bytes_of(const field *f) {
    return (size_t)(f->at % 8 + f->width + 7) / 8;
}

/* Returns whether the field counts as changed. In a string that has grown, any write does. */
static bool run_field(dkv_string *s, const field *f, bool has_grown) {
    dkv_call *call = s->call;
    uint8_t bytes[9] = {0};
    dkv_slice window = {bytes, bytes_of(f)};
    uint64_t bits = 0;
    dkv_string_copy(s, f->at / 8, window.len, bytes);
    for (unsigned i = 0; i < f->width; i++) bits = bits << 1 | bit_at(window, f->at % 8 + i);
    int64_t before = wrap(f, bits), after = before;
    if (f->action != GET && !compute(f, before, &after)) {
        dkv_say_nil(call);
        return false;
    }
    dkv_say_integer(call, f->action == INCRBY ? after : before);
    if (after == before) return has_grown && f->action != GET;
    for (unsigned i = 0; i < f->width; i++)
        put_bit(bytes, f->at % 8 + i, (uint64_t)after >> (f->width - 1 - i) & 1);
    dkv_string_write(s, f->at / 8, window);
    return true;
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
    dkv_string s;
    if (!dkv_string_open(call, &s)) return;
    for (size_t i = 0; i < n; i++) dkv_string_want(&s, fields[i].at / 8, bytes_of(&fields[i]));
    bool grows = len > s.len, has_changed = false;
    if (len && !dkv_string_edit(&s, len)) return;
    dkv_say_many(call, DKV_ANSWER_ARRAY, n);
    for (size_t i = 0; i < n && !call->has_failed; i++)
        has_changed |= run_field(&s, &fields[i], grows);
    dkv_string_store(&s);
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
