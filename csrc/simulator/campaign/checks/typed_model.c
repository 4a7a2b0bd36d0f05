#include "campaign/checks/typed_model.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"

void dkv_typed_note(char text[DKV_TYPED_TEXT_MAX], dkv_answer answer) {
    size_t len = strlen(text), room = DKV_TYPED_TEXT_MAX - len;
    if (answer.kind == DKV_ANSWER_INTEGER) {
        snprintf(text + len, room, " %" PRId64, answer.number);
    } else if (answer.kind == DKV_ANSWER_BYTES && answer.bytes.len &&
               memchr(answer.bytes.data, 0, answer.bytes.len)) {
        snprintf(text + len, room, " #%" PRIx64, dkv_checksum(answer.bytes, 0));
    } else if (answer.kind == DKV_ANSWER_BYTES || answer.kind == DKV_ANSWER_STATUS) {
        const char *bytes = answer.bytes.len ? (const char *)answer.bytes.data : "";
        snprintf(text + len, room, " %.*s", (int)answer.bytes.len, bytes);
    } else if (answer.kind < DKV_ANSWER_ARRAY) {
        snprintf(text + len, room, answer.kind == DKV_ANSWER_ERROR ? " !" : " -");
    }
}

typedef struct run {
    dkv_typed_state key;
    bool has_changed, is_at_limit;
    dkv_typed_effect effect;
    dkv_typed_fields fields;
    char answers[DKV_TYPED_TEXT_MAX];
} run;

static void say(run *r, dkv_answer_kind kind, const char *bytes, size_t len) {
    dkv_typed_note(r->answers, (dkv_answer){.kind = kind, .bytes = {(const uint8_t *)bytes, len}});
}

static void say_number(run *r, int number) {
    dkv_typed_note(r->answers, (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = number});
}

static void empty(dkv_typed_state *key) {
    key->type = 0;
    key->n = 0;
    key->expiring = 0;
    memset(key->offsets, 0, sizeof key->offsets);
    memset(key->items, 0, sizeof key->items);
}

static void drop(run *r) {
    if (!r->key.type) return;
    empty(&r->key);
    r->has_changed = true;
    r->effect = DKV_TYPED_LOSES_END;
}

static void begin_change(run *r, char type) {
    if (!r->key.type) r->effect = DKV_TYPED_LOSES_END;
    r->key.type = type;
    r->has_changed = true;
}

static void push(run *r, char item) {
    assert(r->key.n + 1u < DKV_TYPED_ITEMS_MAX);
    begin_change(r, 'l');
    r->key.items[r->key.n++] = item;
    say_number(r, r->key.n);
}

static void pop(run *r) {
    if (!r->key.n) return;
    r->has_changed = true;
    memmove(r->key.items, r->key.items + 1, r->key.n--);
    if (!r->key.n) drop(r);
}

static void run_list(run *r, dkv_typed_command c) {
    if (c.verb == DKV_DO_LRANGE) {
        for (unsigned i = 0; i < r->key.n; i++) say(r, DKV_ANSWER_BYTES, &r->key.items[i], 1);
    } else if (c.verb == DKV_DO_LPOP) {
        say(r, r->key.n ? DKV_ANSWER_BYTES : DKV_ANSWER_NIL, r->key.items, 1);
        pop(r);
    } else if (c.verb == DKV_DO_READ_SCRIPT) {
        say(r, c.variant < r->key.n ? DKV_ANSWER_BYTES : DKV_ANSWER_NIL, &r->key.items[c.variant],
            1);
    } else {
        push(r, c.item);
        if (c.verb == DKV_DO_SCRIPT && r->key.n > c.variant) pop(r);
    }
}

/* An expired field stays in the state, because a node with a slower clock may still find it. */
static bool has_field(const run *r, unsigned i) {
    return r->key.items[i] && !(r->fields.expired >> i & 1);
}

static bool has_fields(const run *r) {
    return has_field(r, 0) || has_field(r, 1);
}

/* The item 0 deletes the field. */
static void set_field(run *r, unsigned i, char item, bool expires) {
    uint8_t bit = (uint8_t)(1u << i);
    begin_change(r, 'h');
    r->key.n = DKV_TYPED_FIELDS;
    r->key.items[i] = item;
    r->key.expiring &= (uint8_t)~bit;
    r->fields.expired &= (uint8_t)~bit;
    if (expires) {
        r->key.expiring |= bit;
        r->fields.renewed |= bit;
    }
    if (!has_fields(r)) drop(r);
}

static void run_hash(run *r, dkv_typed_command c) {
    unsigned field = (unsigned)(dkv_typed_field(c.item) - 'a');
    bool is_present = has_field(r, field);
    if (c.verb == DKV_DO_HSET || c.verb == DKV_DO_HSETEX) {
        say_number(r, c.verb == DKV_DO_HSETEX || !is_present);
        set_field(r, field, c.item, c.verb == DKV_DO_HSETEX);
    } else if (c.verb == DKV_DO_HDEL) {
        say_number(r, is_present);
        if (is_present) set_field(r, field, 0, false);
    } else if (c.verb == DKV_DO_HPEXPIRE || c.verb == DKV_DO_HPERSIST) {
        bool expires = c.verb == DKV_DO_HPEXPIRE;
        bool changes = is_present && (expires || r->key.expiring >> field & 1);
        say_number(r, changes ? 1 : is_present ? -1 : -2);
        if (changes) set_field(r, field, r->key.items[field], expires);
    } else if (c.verb == DKV_DO_HSET_TOO_MUCH) {
        say(r, DKV_ANSWER_ERROR, "", 0);
        r->is_at_limit = true;
    }
    for (unsigned i = 0; c.verb == DKV_DO_HGETALL && i < DKV_TYPED_FIELDS; i++) {
        if (!has_field(r, i)) continue;
        say(r, DKV_ANSWER_BYTES, i ? "b" : "a", 1);
        say(r, DKV_ANSWER_BYTES, &r->key.items[i], 1);
    }
}

static unsigned string_len(const dkv_typed_state *key) {
    unsigned len = 0;
    for (unsigned i = 0; i < key->n; i++) {
        if (key->offsets[i] >= len) len = key->offsets[i] + 1u;
    }
    return len;
}

/* Returns the item at this offset of the string, which grows if needed. */
static char *byte_at(run *r, unsigned offset) {
    unsigned i = 0;
    while (i < r->key.n && r->key.offsets[i] != offset) i++;
    assert(i < DKV_TYPED_ITEMS_MAX && offset < DKV_TYPED_STRING_MAX);
    if (i == r->key.n) r->key.offsets[r->key.n++] = (uint16_t)offset;
    return &r->key.items[i];
}

static void write_range(run *r, unsigned offset, unsigned len, char item) {
    begin_change(r, 's');
    for (unsigned i = 0; i < len; i++) *byte_at(r, offset + i) = item;
    say_number(r, (int)string_len(&r->key));
}

static void say_range(run *r, unsigned offset, unsigned most) {
    char bytes[DKV_TYPED_STRING_MAX];
    unsigned len = string_len(&r->key), left = len > offset ? len - offset : 0;
    memset(bytes, 0, len);
    for (unsigned i = 0; i < r->key.n; i++) bytes[r->key.offsets[i]] = r->key.items[i];
    say(r, DKV_ANSWER_BYTES, bytes + offset, left < most ? left : most);
}

static void run_string(run *r, dkv_typed_command c) {
    if (c.verb == DKV_DO_APPEND) {
        write_range(r, string_len(&r->key), 1, c.item);
    } else if (c.verb == DKV_DO_SETRANGE) {
        write_range(r, c.offset, 2, c.item);
    } else if (c.verb == DKV_DO_SETBIT) {
        uint8_t *byte = (uint8_t *)byte_at(r, c.offset);
        say_number(r, *byte >> 7);
        if (*byte < 0x80) begin_change(r, 's');
        *byte |= 0x80;
    } else if (c.verb == DKV_DO_GET_PART) {
        say_range(r, c.offset, DKV_TYPED_PART_BYTES);
    } else if (c.verb == DKV_DO_GETDEL && !r->key.type) {
        say(r, DKV_ANSWER_NIL, "", 0);
    } else {
        say_range(r, 0, DKV_TYPED_STRING_MAX);
        if (c.verb == DKV_DO_GETDEL) drop(r);
    }
}

static void run_any(run *r, dkv_typed_command c) {
    char type = r->key.type;
    if (c.verb == DKV_DO_TYPE) {
        const char *name = !type ? "none" : type == 'l' ? "list" : type == 'h' ? "hash" : "string";
        say(r, DKV_ANSWER_STATUS, name, strlen(name));
    } else if (c.verb == DKV_DO_SETNX && !type) {
        write_range(r, 0, 1, c.item);
    } else {
        say_number(r, type && c.verb != DKV_DO_SETNX);
        if (c.verb == DKV_DO_DEL) drop(r);
    }
    if (c.verb != DKV_DO_PEXPIRE || !type) return;
    r->has_changed = true;
    r->effect = DKV_TYPED_SETS_END;
}

static void run_one(run *r, dkv_typed_command c) {
    int needs = c.verb < DKV_DO_HSET ? 'l' : c.verb < DKV_DO_APPEND ? 'h' : 's';
    if (c.verb >= DKV_DO_SETNX) {
        run_any(r, c);
    } else if (r->key.type && r->key.type != needs) {
        say(r, DKV_ANSWER_ERROR, "", 0);
    } else {
        (needs == 'l' ? run_list : needs == 'h' ? run_hash : run_string)(r, c);
    }
}

dkv_typed_effect dkv_typed_apply(const dkv_typed_op *op, bool has_answers, bool is_present,
                                 dkv_typed_fields *fields, dkv_typed_state *key) {
    uint8_t client_bit = (uint8_t)(1u << op->client);
    if (op->is_watched && !(key->watching & client_bit)) return DKV_TYPED_MISFIT;
    if (has_answers && op->turn < key->turns[op->client]) return DKV_TYPED_MISFIT;
    if (has_answers) key->turns[op->client] = op->turn;
    if (!op->n) key->watching |= client_bit;
    run r = {.key = *key, .effect = DKV_TYPED_KEEPS_END, .fields.expired = fields->expired};
    if (!is_present || (key->type == 'h' && !has_fields(&r))) empty(&r.key);
    for (unsigned i = 0; i < op->n; i++) run_one(&r, op->commands[i]);
    if (r.is_at_limit && op->n > 1) return DKV_TYPED_MISFIT; /* it must be refused as a whole */
    /* One without answers and without effect needs no place. */
    if (has_answers ? strcmp(r.answers, op->answers) != 0 : !r.has_changed) return DKV_TYPED_MISFIT;
    if (!r.has_changed) return DKV_TYPED_KEEPS_END;
    *key = r.key;
    fields->renewed = r.fields.renewed;
    key->watching = 0;
    return r.effect;
}
