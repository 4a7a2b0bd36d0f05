/* The part of Lua's own libraries that scripts get. */
#include <limits.h>
#include <lualib.h>
#include <math.h>
#include <stdio.h>

#include "script/libraries.h"

/* All other globals of Lua are removed. */
static const char *const kept[] = {
    "_G",     "_VERSION", "assert", "coroutine", "error",    "getmetatable", "ipairs",
    "math",   "next",     "pairs",  "rawequal",  "rawget",   "rawset",       "select",
    "string", "table",    "type",   "xpcall",    "tonumber", "tostring",     "setmetatable",
};

/* ---- Lua's functions, with a price ---- */

/* Calls the function of Lua that the running one replaces. */
static int call_original(lua_State *lua) {
    return lua_tocfunction(lua, lua_upvalueindex(1))(lua);
}

static void charge_for_string(lua_State *lua, int at, uint64_t steps) {
    if (lua_type(lua, at) == LUA_TSTRING) steps += lua_objlen(lua, at) / DKV_BYTES_PER_STEP;
    dkv_machine_charge(dkv_machine_of(lua), steps);
}

/* For functions whose work is proportional to their results. */
static int by_results(lua_State *lua) {
    int n = call_original(lua);
    if (n) charge_for_string(lua, -1, (uint64_t)n);
    return n;
}

static int to_number(lua_State *lua) {
    charge_for_string(lua, 1, 4);
    return call_original(lua);
}

/* Shows places in the arena instead of addresses. */
static int to_string(lua_State *lua) {
    dkv_machine *machine = dkv_machine_of(lua);
    dkv_machine_charge(machine, DKV_NUMBER_STEPS);
    const uint8_t *object = lua_topointer(lua, 1);
    if (!object) return call_original(lua);
    if (luaL_callmeta(lua, 1, "__tostring")) return 1;
    char text[40];
    snprintf(text, sizeof text, "%s: 0x%08x", luaL_typename(lua, 1),
             (unsigned)(object - machine->arena));
    lua_pushstring(lua, text);
    return 1;
}

static int format(lua_State *lua) {
    charge_for_string(lua, 1, DKV_NUMBER_STEPS * (uint64_t)lua_gettop(lua));
    return by_results(lua);
}

/* Charges for moving the items from a place to the end of the table. */
static void charge_for_items(lua_State *lua, double from) {
    luaL_checktype(lua, 1, LUA_TTABLE);
    double n = (double)lua_objlen(lua, 1);
    if (n >= INT_MAX || !(fabs(from) < INT_MAX)) luaL_error(lua, "position out of bounds");
    if (from < n) dkv_machine_charge(dkv_machine_of(lua), (uint64_t)(n - from));
}

static int insert(lua_State *lua) {
    charge_for_items(lua, lua_gettop(lua) == 3 ? lua_tonumber(lua, 2) : INT_MAX - 1);
    return call_original(lua);
}

static int remove_item(lua_State *lua) {
    double from = lua_tonumber(lua, 2);
    charge_for_items(lua,
                     lua_isnoneornil(lua, 2) || (from < 1 && from > INT_MIN) ? INT_MAX - 1 : from);
    return call_original(lua);
}

static int largest_index(lua_State *lua) {
    charge_for_items(lua, 0);
    return call_original(lua);
}

static int is_less(lua_State *lua) {
    charge_for_string(lua, 1, 0);
    lua_pushboolean(lua, lua_lessthan(lua, 1, 2));
    return 1;
}

/* Each comparison is a call, and so it is counted. */
static int sort(lua_State *lua) {
    luaL_checktype(lua, 1, LUA_TTABLE);
    if (lua_objlen(lua, 1) > dkv_machine_of(lua)->arena_bytes)
        luaL_argerror(lua, 1, "array too big");
    if (lua_isnoneornil(lua, 2)) {
        lua_settop(lua, 1);
        lua_pushcfunction(lua, is_less);
    }
    return call_original(lua);
}

/* ---- replacements ---- */

static int64_t optional_integer(lua_State *lua, int at, int64_t otherwise) {
    return lua_isnoneornil(lua, at) ? otherwise : dkv_lua_truncate(luaL_checknumber(lua, at));
}

static void push_item(lua_State *lua, int64_t index) {
    lua_pushnumber(lua, (double)index);
    lua_rawget(lua, 1);
}

static int unpack(lua_State *lua) {
    luaL_checktype(lua, 1, LUA_TTABLE);
    int64_t first = optional_integer(lua, 2, 1);
    int64_t last = optional_integer(lua, 3, (int64_t)lua_objlen(lua, 1));
    if (first > last) return 0;
    uint64_t more = (uint64_t)last - (uint64_t)first;
    if (more >= LUAI_MAXCSTACK || !lua_checkstack(lua, (int)more + 1)) {
        return luaL_error(lua, "too many results to unpack");
    }
    dkv_machine_charge(dkv_machine_of(lua), more);
    for (int64_t i = 0; i <= (int64_t)more; i++) push_item(lua, first + i);
    return (int)more + 1;
}

static int concat(lua_State *lua) {
    dkv_slice between = lua_isnoneornil(lua, 2) ? (dkv_slice){0} : dkv_lua_check_bytes(lua, 2);
    luaL_checktype(lua, 1, LUA_TTABLE);
    int64_t first = optional_integer(lua, 3, 1);
    int64_t last = optional_integer(lua, 4, (int64_t)lua_objlen(lua, 1));
    dkv_text text = dkv_text_begin(lua);
    for (int64_t i = first; i <= last; i++) {
        push_item(lua, i);
        dkv_machine_charge(text.machine, lua_type(lua, -1) == LUA_TNUMBER ? DKV_NUMBER_STEPS : 1);
        dkv_slice item = dkv_lua_bytes(lua, -1);
        if (!item.data) {
            return luaL_error(lua, "invalid value (%s) at index %f in table for 'concat'",
                              luaL_typename(lua, -1), (double)i);
        }
        if (i > first) dkv_text_add(&text, between.data, between.len);
        dkv_text_add(&text, item.data, item.len);
        lua_pop(lua, 1);
    }
    dkv_text_push(&text, lua);
    return 1;
}

static int repeat(lua_State *lua) {
    dkv_slice part = dkv_lua_check_bytes(lua, 1);
    double times = floor(luaL_checknumber(lua, 2));
    dkv_text text = dkv_text_begin(lua);
    if (part.len && times > 0) {
        double beyond = (double)text.machine->limits->block_bytes + 1;
        size_t len = (size_t)fmin(times * (double)part.len, beyond);
        uint8_t *to = dkv_text_extend(&text, len);
        memcpy(to, part.data, part.len);
        for (size_t done = part.len; done < len; done *= 2) {
            memcpy(to + done, to, done < len - done ? done : len - done);
        }
    }
    dkv_text_push(&text, lua);
    return 1;
}

/* As in Redis, the caller gets the text of an error of redis.call, not its table. */
static int protected_call(lua_State *lua) {
    luaL_checkany(lua, 1);
    bool has_failed = lua_pcall(lua, lua_gettop(lua) - 1, LUA_MULTRET, 0) != 0;
    if (has_failed) dkv_machine_charge(dkv_machine_of(lua), DKV_NUMBER_STEPS);
    if (has_failed && lua_istable(lua, 1)) {
        lua_getfield(lua, 1, "err");
        lua_remove(lua, lua_isstring(lua, 2) ? 1 : 2);
    }
    luaL_checkstack(lua, 1, "too many results");
    lua_pushboolean(lua, !has_failed);
    lua_insert(lua, 1);
    return lua_gettop(lua);
}

static int used_kib(lua_State *lua) {
    lua_pushinteger(lua, (lua_Integer)(dkv_machine_of(lua)->used / 1024));
    return 1;
}

/* os.clock. It counts steps, so that a repeated run gets the same results. */
static int used_seconds(lua_State *lua) {
    lua_pushnumber(lua, (double)dkv_machine_of(lua)->steps * DKV_WORK_PER_STEP / 1e9);
    return 1;
}

/* Collects nothing, see machine.h. */
static int collect_garbage(lua_State *lua) {
    static const char *const options[] = {"count",   "step",     "collect",    "stop",
                                          "restart", "setpause", "setstepmul", NULL};
    int option = luaL_checkoption(lua, 1, "collect", options);
    if (option == 0) return used_kib(lua);
    if (option == 1) {
        lua_pushboolean(lua, true); /* a cycle has ended */
    } else {
        lua_pushinteger(lua, 0);
    }
    return 1;
}

/* The generator is POSIX's lrand48, so a seed gives the same numbers as in Redis. */
static int seed_random(lua_State *lua) {
    dkv_run *run = &dkv_machine_of(lua)->run;
    run->random = (uint64_t)(uint32_t)dkv_lua_truncate(luaL_checknumber(lua, 1)) << 16 | 0x330e;
    run->is_seeded = true;
    return 0;
}

static int draw_random(lua_State *lua) {
    dkv_run *run = &dkv_machine_of(lua)->run;
    int n = lua_gettop(lua);
    if (n > 2) return luaL_error(lua, "wrong number of arguments");
    if (!run->is_seeded) run->random = dkv_rand_next(run->context->rand);
    run->is_seeded = true;
    run->random = (run->random * 0x5deece66dU + 11) & ((UINT64_C(1) << 48) - 1);
    double number = (double)((run->random >> 17) % INT32_MAX) / INT32_MAX;
    if (n) {
        double low = n == 2 ? trunc(luaL_checknumber(lua, 1)) : 1;
        double high = trunc(luaL_checknumber(lua, n));
        luaL_argcheck(lua, low <= high, n, "interval is empty");
        number = floor(number * (high - low + 1)) + low;
    }
    lua_pushnumber(lua, number);
    return 1;
}

/* ---- the globals ---- */

static const struct {
    const char *library, *name;
    lua_CFunction function; /* NULL removes the name */
} changes[] = {
    {"_G", "collectgarbage", collect_garbage},
    {"_G", "gcinfo", used_kib},
    {"_G", "pcall", protected_call},
    {"_G", "tonumber", to_number},
    {"_G", "tostring", to_string},
    {"_G", "unpack", unpack},
    {"math", "random", draw_random},
    {"math", "randomseed", seed_random},
    {"os", "clock", used_seconds},
    {"string", "byte", by_results},
    {"string", "char", by_results},
    {"string", "dump", NULL},
    {"string", "format", format},
    {"string", "lower", by_results},
    {"string", "rep", repeat},
    {"string", "reverse", by_results},
    {"string", "sub", by_results},
    {"string", "upper", by_results},
    {"table", "concat", concat},
    {"table", "insert", insert},
    {"table", "maxn", largest_index},
    {"table", "remove", remove_item},
    {"table", "sort", sort},
};

static bool is_kept(const char *name) {
    for (size_t i = 0; i < sizeof kept / sizeof *kept; i++) {
        if (strcmp(name, kept[i]) == 0) return true;
    }
    return false;
}

void dkv_lua_open_standard(lua_State *lua) {
    const lua_CFunction openers[] = {luaopen_base, luaopen_table, luaopen_string, luaopen_math};
    for (size_t i = 0; i < sizeof openers / sizeof *openers; i++) {
        lua_pushcfunction(lua, openers[i]);
        lua_call(lua, 0, 0);
    }
    for (lua_pushnil(lua); lua_next(lua, LUA_GLOBALSINDEX); lua_pop(lua, 1)) {
        if (is_kept(lua_tostring(lua, -2))) continue;
        lua_pushvalue(lua, -2);
        lua_pushnil(lua);
        lua_rawset(lua, LUA_GLOBALSINDEX);
    }
    lua_newtable(lua);
    lua_setglobal(lua, "os");
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        lua_getglobal(lua, changes[i].library);
        if (changes[i].function) {
            lua_getfield(lua, -1, changes[i].name);
            lua_pushcclosure(lua, changes[i].function, 1);
        } else {
            lua_pushnil(lua);
        }
        lua_setfield(lua, -2, changes[i].name);
        lua_pop(lua, 1);
    }
}

static int refuse_reading(lua_State *lua) {
    return luaL_error(lua, "Script attempted to access nonexistent global variable '%s'",
                      lua_isstring(lua, 2) ? lua_tostring(lua, 2) : "?");
}

static int refuse_writing(lua_State *lua) {
    return luaL_error(lua, "Attempt to modify a readonly table");
}

/* This only reports mistakes as Redis does. A script that gets around it harms no other one. */
void dkv_lua_close_globals(lua_State *lua) {
    static const luaL_Reg refusals[] = {
        {"__index", refuse_reading}, {"__newindex", refuse_writing}, {NULL, NULL}};
    lua_createtable(lua, 0, 2);
    luaL_register(lua, NULL, refusals);
    lua_setmetatable(lua, LUA_GLOBALSINDEX);
}
