#include "script/convert.h"

#include <stdio.h>

#define SLOTS 8 /* of Lua's stack, for one level of an answer */

/* ---- from answers ---- */

void dkv_lua_wrap(lua_State *lua, const char *field) {
    lua_createtable(lua, 0, 1);
    lua_insert(lua, -2);
    lua_setfield(lua, -2, field);
}

static void push_answer(lua_State *lua, dkv_slice *list, bool is_in_point);

static void push_array(lua_State *lua, dkv_slice *list, uint32_t n, bool is_point) {
    lua_createtable(lua, (int)n, 0);
    for (int i = 1; i <= (int)n; i++) {
        push_answer(lua, list, is_point);
        lua_rawseti(lua, -2, i);
    }
}

/* The kinds that scripts see only after redis.setresp(3), and arrays of pairs. */
static void push_collection(lua_State *lua, dkv_slice *list, dkv_answer answer) {
    lua_newtable(lua);
    uint32_t n = answer.kind == DKV_ANSWER_SET ? answer.n : answer.n / 2;
    for (uint32_t i = 1; i <= n; i++) {
        if (answer.kind == DKV_ANSWER_PAIRS) {
            lua_pushinteger(lua, i);
            push_array(lua, list, 2, false);
        } else {
            dkv_lua_push_answer(lua, list);
            if (answer.kind == DKV_ANSWER_MAP) dkv_lua_push_answer(lua, list);
            if (answer.kind == DKV_ANSWER_SET) lua_pushboolean(lua, true);
        }
        lua_rawset(lua, -3);
    }
    if (answer.kind == DKV_ANSWER_MAP) dkv_lua_wrap(lua, "map");
    if (answer.kind == DKV_ANSWER_SET) dkv_lua_wrap(lua, "set");
}

static void push_answer(lua_State *lua, dkv_slice *list, bool is_in_point) {
    dkv_machine *machine = dkv_machine_of(lua);
    bool has_resp3 = machine->run.has_resp3;
    dkv_answer answer = dkv_answers_next(list);
    dkv_machine_charge(machine, answer.kind == DKV_ANSWER_DOUBLE ? DKV_NUMBER_STEPS : 1);
    luaL_checkstack(lua, SLOTS, "the answer is too deep");
    if (answer.kind == DKV_ANSWER_NIL || answer.kind == DKV_ANSWER_NIL_ARRAY) {
        has_resp3 ? lua_pushnil(lua) : lua_pushboolean(lua, false);
    } else if (answer.kind == DKV_ANSWER_INTEGER) {
        lua_pushnumber(lua, (double)answer.number);
    } else if (answer.kind == DKV_ANSWER_DOUBLE && has_resp3) {
        lua_pushnumber(lua, answer.real);
        dkv_lua_wrap(lua, "double");
    } else if (answer.kind == DKV_ANSWER_DOUBLE) {
        char text[DKV_DOUBLE_TEXT];
        dkv_double_text(answer.real, is_in_point, text);
        lua_pushstring(lua, text);
    } else if (answer.kind < DKV_ANSWER_ARRAY) {
        dkv_lua_push_bytes(lua, answer.bytes);
        if (answer.kind == DKV_ANSWER_STATUS) dkv_lua_wrap(lua, "ok");
        if (answer.kind == DKV_ANSWER_ERROR) dkv_lua_wrap(lua, "err");
    } else if (answer.kind == DKV_ANSWER_BY_KEY) {
        answer.kind = has_resp3 ? DKV_ANSWER_MAP : DKV_ANSWER_PAIRS;
        push_collection(lua, list, answer);
    } else if (answer.kind == DKV_ANSWER_ARRAY || answer.kind == DKV_ANSWER_POINT || !has_resp3) {
        push_array(lua, list, answer.n, answer.kind == DKV_ANSWER_POINT);
    } else {
        push_collection(lua, list, answer);
    }
}

void dkv_lua_push_answer(lua_State *lua, dkv_slice *list) {
    push_answer(lua, list, false);
}

/* ---- to answers ---- */

typedef struct reply {
    lua_State *lua;
    dkv_machine *machine;
    dkv_answers *answers;
    size_t start; /* of the whole answer */
} reply;

/* Replaces the line breaks in the last `len` bytes. */
static void join_lines(dkv_answers *answers, size_t len) {
    if (answers->lacks_memory) return;
    uint8_t *end = answers->encoded.data + answers->encoded.len;
    for (uint8_t *at = end - len; at < end; at++) {
        if (*at == '\r' || *at == '\n') *at = ' ';
    }
}

void dkv_script_add_line(dkv_answers *answers, dkv_answer_kind kind, const char *text) {
    dkv_slice line = dkv_slice_of(text);
    while (kind == DKV_ANSWER_ERROR && line.len && strchr("\r\n", text[line.len - 1])) line.len--;
    dkv_answers_add(answers, (dkv_answer){.kind = kind, .bytes = line});
    join_lines(answers, line.len);
}

bool dkv_lua_push_field(lua_State *lua, const char *field, int type) {
    lua_pushstring(lua, field);
    lua_rawget(lua, -2);
    if (lua_type(lua, -1) == type) return true;
    lua_pop(lua, 1);
    return false;
}

static void check(reply *r) {
    dkv_machine_charge(r->machine, 4);
    if (r->answers->lacks_memory) dkv_machine_stop_without_memory(r->machine);
    size_t most = r->machine->limits->answer_bytes;
    if (r->answers->encoded.len - r->start > most) {
        dkv_machine_stop_too_large(r->machine, most, "bytes for its answer");
    }
}

static void add(reply *r, dkv_answer answer) {
    dkv_answers_add(r->answers, answer);
    if (answer.bytes.len > 256) /* the others count as steps */
        dkv_budget_spend(r->machine->budget, answer.bytes.len / DKV_BYTES_PER_NEW_WORK);
    check(r);
}

static void add_string(reply *r) {
    add(r, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = dkv_lua_bytes(r->lua, -1)});
}

static void pop_value(reply *r, unsigned depth);

/* The table on top of the stack as an ARRAY, a SET or a MAP. */
static void add_items(reply *r, dkv_answer_kind kind, unsigned depth) {
    lua_State *lua = r->lua;
    add(r, (dkv_answer){.kind = kind});
    size_t count_at = r->answers->encoded.len - 4;
    uint32_t n = 0;
    if (kind == DKV_ANSWER_ARRAY) {
        for (; lua_rawgeti(lua, -1, (int)n + 1), !lua_isnil(lua, -1); n++) pop_value(r, depth + 1);
        lua_pop(lua, 1);
    } else {
        for (lua_pushnil(lua); lua_next(lua, -2); n += kind == DKV_ANSWER_MAP ? 2 : 1) {
            lua_pushvalue(lua, -2);
            pop_value(r, depth + 1);
            kind == DKV_ANSWER_MAP ? pop_value(r, depth + 1) : lua_pop(lua, 1);
        }
    }
    dkv_put_le32(r->answers->encoded.data + count_at, n);
}

/* Pushes the text of {verbatim_string = {format = ..., string = ...}}. */
static bool push_verbatim(lua_State *lua) {
    if (!dkv_lua_push_field(lua, "verbatim_string", LUA_TTABLE)) return false;
    if (dkv_lua_push_field(lua, "format", LUA_TSTRING)) {
        lua_pop(lua, 1);
        if (dkv_lua_push_field(lua, "string", LUA_TSTRING)) return true;
    }
    lua_pop(lua, 1);
    return false;
}

/* May leave values on the stack. */
static void add_table(reply *r, unsigned depth) {
    lua_State *lua = r->lua;
    dkv_machine_charge(r->machine, DKV_NUMBER_STEPS);
    if (dkv_lua_push_field(lua, "err", LUA_TSTRING)) {
        dkv_script_add_line(r->answers, DKV_ANSWER_ERROR, lua_tostring(lua, -1));
    } else if (dkv_lua_push_field(lua, "ok", LUA_TSTRING)) {
        dkv_script_add_line(r->answers, DKV_ANSWER_STATUS, lua_tostring(lua, -1));
    } else if (dkv_lua_push_field(lua, "double", LUA_TNUMBER)) {
        add(r, (dkv_answer){.kind = DKV_ANSWER_DOUBLE, .real = lua_tonumber(lua, -1)});
    } else if (dkv_lua_push_field(lua, "big_number", LUA_TSTRING)) {
        add_string(r);
        join_lines(r->answers, lua_objlen(lua, -1));
    } else if (push_verbatim(lua)) {
        add_string(r);
    } else if (dkv_lua_push_field(lua, "map", LUA_TTABLE)) {
        add_items(r, DKV_ANSWER_MAP, depth);
    } else if (dkv_lua_push_field(lua, "set", LUA_TTABLE)) {
        add_items(r, DKV_ANSWER_SET, depth);
    } else {
        add_items(r, DKV_ANSWER_ARRAY, depth);
    }
    check(r);
}

static void pop_value(reply *r, unsigned depth) {
    lua_State *lua = r->lua;
    int top = lua_gettop(lua), type = lua_type(lua, top);
    if (depth > DKV_ANSWER_DEPTH_MAX || !lua_checkstack(lua, SLOTS)) {
        dkv_machine_stop_at_limit(r->machine, DKV_ANSWER_DEPTH_MAX, "levels for its answer");
    }
    if (type == LUA_TSTRING) {
        add_string(r);
    } else if (type == LUA_TTABLE) {
        add_table(r, depth);
    } else if (type == LUA_TNUMBER) {
        int64_t number = dkv_lua_truncate(lua_tonumber(lua, top));
        add(r, (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = number});
    } else if (type == LUA_TBOOLEAN && (lua_toboolean(lua, top) || r->machine->run.has_resp3)) {
        add(r, (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = lua_toboolean(lua, top)});
    } else {
        add(r, (dkv_answer){.kind = DKV_ANSWER_NIL});
    }
    lua_settop(lua, top - 1);
}

void dkv_lua_pop_answer(lua_State *lua, dkv_answers *answers) {
    pop_value(&(reply){lua, dkv_machine_of(lua), answers, answers->encoded.len}, 0);
}
