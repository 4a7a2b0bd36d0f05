#include "campaign/checks/typed_model.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

void dkv_typed_note(char text[DKV_TYPED_TEXT_MAX], dkv_answer answer) {
    size_t len = strlen(text), room = DKV_TYPED_TEXT_MAX - len;
    if (answer.kind == DKV_ANSWER_INTEGER) {
        snprintf(text + len, room, " %" PRId64, answer.number);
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

static void push(run *r, char type, char item) {
    assert(r->key.n + 1u < DKV_TYPED_ITEMS_MAX);
    begin_change(r, type);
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
    } else {
        push(r, 'l', c.item);
        if (c.verb == DKV_DO_SCRIPT && r->key.n > 2) pop(r);
    }
}

static void run_hash(run *r, dkv_typed_command c) {
    char *items = r->key.items, *field = &items[dkv_typed_field(c.item) - 'a'];
    if (c.verb == DKV_DO_HSET) {
        say_number(r, !*field);
        begin_change(r, 'h');
        r->key.n = 2;
        *field = c.item;
    } else if (c.verb == DKV_DO_HDEL) {
        say_number(r, *field != 0);
        r->has_changed |= *field != 0;
        *field = 0;
        if (!items[0] && !items[1]) drop(r);
    } else if (c.verb == DKV_DO_HSET_TOO_MUCH) {
        say(r, DKV_ANSWER_ERROR, "", 0);
        r->is_at_limit = true;
    }
    for (unsigned i = 0; c.verb == DKV_DO_HGETALL && i < 2; i++) {
        if (items[i]) say(r, DKV_ANSWER_BYTES, i ? "b" : "a", 1);
        if (items[i]) say(r, DKV_ANSWER_BYTES, &items[i], 1);
    }
}

static void run_string(run *r, dkv_typed_command c) {
    if (c.verb == DKV_DO_APPEND) {
        push(r, 's', c.item);
        return;
    }
    bool is_nil = c.verb == DKV_DO_GETDEL && !r->key.type;
    say(r, is_nil ? DKV_ANSWER_NIL : DKV_ANSWER_BYTES, r->key.items, r->key.n);
    if (c.verb == DKV_DO_GETDEL) drop(r);
}

static void run_any(run *r, dkv_typed_command c) {
    char type = r->key.type;
    if (c.verb == DKV_DO_TYPE) {
        const char *name = !type ? "none" : type == 'l' ? "list" : type == 'h' ? "hash" : "string";
        say(r, DKV_ANSWER_STATUS, name, strlen(name));
    } else if (c.verb == DKV_DO_SETNX && !type) {
        push(r, 's', c.item);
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
                                 dkv_typed_state *key) {
    uint8_t client_bit = (uint8_t)(1u << op->client);
    if (op->is_watched && !(key->watching & client_bit)) return DKV_TYPED_MISFIT;
    if (has_answers && op->turn < key->turns[op->client]) return DKV_TYPED_MISFIT;
    if (has_answers) key->turns[op->client] = op->turn;
    if (!op->n) key->watching |= client_bit;
    run r = {.key = *key, .effect = DKV_TYPED_KEEPS_END};
    if (!is_present) empty(&r.key);
    for (unsigned i = 0; i < op->n; i++) run_one(&r, op->commands[i]);
    if (r.is_at_limit && op->n > 1) return DKV_TYPED_MISFIT; /* it must be refused as a whole */
    /* One without answers and without effect needs no place. */
    if (has_answers ? strcmp(r.answers, op->answers) != 0 : !r.has_changed) return DKV_TYPED_MISFIT;
    if (!r.has_changed) return DKV_TYPED_KEEPS_END;
    *key = r.key;
    key->watching = 0;
    return r.effect;
}
