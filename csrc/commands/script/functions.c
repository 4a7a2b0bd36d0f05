#include "script/functions.h"

#include "script/convert.h"

#define REGISTER "redis.register_function"

/* The places of a function's parts: on the stack while it is registered, and then in its entry. The
 * table of functions has each entry under its name, and under its number. */
enum { NAME = 1, CALLBACK, DESCRIPTION, FLAGS, PARTS = FLAGS };

/* ---- redis.register_function; each reader returns an error, or NULL ---- */

/* Replaces the table on top of the stack with its bits. */
static const char *read_flags(lua_State *lua) {
    unsigned flags = 0;
    if (!lua_istable(lua, -1))
        return "ERR flags argument to " REGISTER " must be a table representing function flags";
    for (int i = 1; lua_rawgeti(lua, -1, i), !lua_isnil(lua, -1); i++) {
        dkv_slice flag = dkv_lua_bytes(lua, -1);
        unsigned bit = 0;
        while (bit < DKV_FUNCTION_FLAGS && !dkv_slice_is_word(flag, dkv_function_flags[bit])) bit++;
        if (bit == DKV_FUNCTION_FLAGS) return "ERR unknown flag given";
        flags |= 1u << bit;
        dkv_machine_charge(dkv_machine_of(lua), DKV_FUNCTION_FLAGS);
        lua_pop(lua, 1);
    }
    lua_pop(lua, 2);
    lua_pushinteger(lua, flags);
    return NULL;
}

/* Moves the value on top of the stack to the place that the key below it names. */
static const char *read_field(lua_State *lua) {
    if (!lua_isstring(lua, -2))
        return "ERR named argument key given to " REGISTER " is not a string";
    dkv_slice key = dkv_lua_bytes(lua, -2);
    if (dkv_slice_is_word(key, "function_name")) {
        if (!lua_isstring(lua, -1))
            return "ERR function_name argument given to " REGISTER " must be a string";
        lua_replace(lua, NAME);
    } else if (dkv_slice_is_word(key, "description")) {
        if (!lua_isstring(lua, -1))
            return "ERR description argument given to " REGISTER " must be a string";
        lua_replace(lua, DESCRIPTION);
    } else if (dkv_slice_is_word(key, "callback")) {
        if (!lua_isfunction(lua, -1))
            return "ERR callback argument given to " REGISTER " must be a function";
        lua_replace(lua, CALLBACK);
    } else if (dkv_slice_is_word(key, "flags")) {
        const char *error = read_flags(lua);
        if (error) return error;
        lua_replace(lua, FLAGS);
    } else {
        return "ERR unknown argument given to " REGISTER;
    }
    return NULL;
}

static const char *read_table(lua_State *lua) {
    if (!lua_istable(lua, 1)) {
        return "ERR calling " REGISTER
               " with a single argument is only applicable to Lua table "
               "(representing named arguments).";
    }
    lua_pushvalue(lua, 1);
    lua_pushnil(lua);
    lua_replace(lua, NAME);
    for (lua_pushnil(lua); lua_next(lua, PARTS + 1);) {
        const char *error = read_field(lua);
        if (error) return error;
        dkv_machine_charge(dkv_machine_of(lua), PARTS);
    }
    if (lua_isnil(lua, NAME)) return "ERR " REGISTER " must get a function name argument";
    return lua_isnil(lua, CALLBACK) ? "ERR " REGISTER " must get a callback argument" : NULL;
}

static const char *read_parts(lua_State *lua) {
    int n = lua_gettop(lua);
    lua_settop(lua, PARTS);
    if (!dkv_machine_of(lua)->run.is_registering)
        return "ERR " REGISTER " can only be called on FUNCTION LOAD command";
    if (n == 1) return read_table(lua);
    if (n != 2) return "ERR wrong number of arguments to " REGISTER;
    if (!lua_isstring(lua, NAME)) return "ERR first argument to " REGISTER " must be a string";
    if (!lua_isfunction(lua, CALLBACK))
        return "ERR second argument to " REGISTER " must be a function";
    return NULL;
}

static const char *add_entry(lua_State *lua, int table) {
    dkv_slice name = dkv_lua_bytes(lua, NAME);
    dkv_machine_charge(dkv_machine_of(lua), DKV_NUMBER_STEPS + name.len / 4);
    if (!dkv_function_name_is_valid(name)) return DKV_FUNCTION_BAD_NAME;
    dkv_lua_push_bytes(lua, name);
    lua_rawget(lua, table);
    if (!lua_isnil(lua, -1)) return "ERR Function already exists in the library";
    dkv_lua_push_bytes(lua, name);
    lua_createtable(lua, PARTS, 0);
    for (int part = NAME; part <= PARTS; part++) {
        lua_pushvalue(lua, part);
        lua_rawseti(lua, -2, part);
    }
    lua_pushvalue(lua, -1);
    lua_rawseti(lua, table, (int)lua_objlen(lua, table) + 1);
    lua_rawset(lua, table);
    return NULL;
}

static int register_function(lua_State *lua) {
    const char *error = read_parts(lua);
    if (!error) error = add_entry(lua, lua_upvalueindex(1));
    if (!error) return 0;
    lua_pushstring(lua, error);
    dkv_lua_wrap(lua, "err");
    return lua_error(lua);
}

/* ---- the globals of a library ---- */

/* Replaces the table on top of the stack with a view of it, which refuses all writes, and reads of
 * names that it lacks. */
static void close_table(lua_State *lua) {
    int table = lua_gettop(lua);
    lua_newtable(lua);
    lua_createtable(lua, 0, 2);
    lua_pushvalue(lua, table);
    lua_setfield(lua, -2, "__index");
    lua_getmetatable(lua, LUA_GLOBALSINDEX);
    lua_getfield(lua, -1, "__newindex");
    lua_setfield(lua, -3, "__newindex");
    lua_setmetatable(lua, table);
    lua_setmetatable(lua, -2);
    lua_replace(lua, table);
}

static void push_first_globals(lua_State *lua, int functions, int redis) {
    static const char *const shared[] = {"log",
                                         "LOG_DEBUG",
                                         "LOG_VERBOSE",
                                         "LOG_NOTICE",
                                         "LOG_WARNING",
                                         "REDIS_VERSION",
                                         "REDIS_VERSION_NUM",
                                         "SERVER_NAME",
                                         "VALKEY_VERSION",
                                         "VALKEY_VERSION_NUM"};
    lua_newtable(lua);
    lua_newtable(lua);
    for (size_t i = 0; i < sizeof shared / sizeof *shared; i++) {
        lua_getfield(lua, redis, shared[i]);
        lua_setfield(lua, -2, shared[i]);
    }
    lua_pushvalue(lua, functions);
    lua_pushcclosure(lua, register_function, 1);
    lua_setfield(lua, -2, "register_function");
    close_table(lua);
    lua_pushvalue(lua, -1);
    lua_setfield(lua, -3, "server");
    lua_setfield(lua, -2, "redis");
    close_table(lua);
}

static void remove_field(lua_State *lua, int table, const char *name) {
    lua_pushnil(lua);
    lua_setfield(lua, table, name);
}

void dkv_lua_register_functions(lua_State *lua) {
    enum { CODE = 1, FUNCTIONS, REDIS, GLOBALS };
    dkv_machine *machine = dkv_machine_of(lua);
    lua_newtable(lua);
    lua_getglobal(lua, "redis");
    push_first_globals(lua, FUNCTIONS, REDIS);
    lua_pushvalue(lua, GLOBALS);
    lua_setfenv(lua, CODE);
    lua_pushvalue(lua, CODE);
    machine->run.is_registering = true;
    if (lua_pcall(lua, 0, 0, 0) != 0) {
        bool has_code = lua_istable(lua, -1) && dkv_lua_push_field(lua, "err", LUA_TSTRING);
        dkv_machine_stop(machine, "ERR Error registering functions: %s%s", has_code ? "" : "ERR ",
                         lua_isstring(lua, -1) ? lua_tostring(lua, -1) : "unknown error");
    }
    machine->run.is_registering = false;
    /* From now on, the view shows the globals of scripts. */
    lua_getmetatable(lua, GLOBALS);
    lua_pushvalue(lua, LUA_GLOBALSINDEX);
    lua_setfield(lua, -2, "__index");
    remove_field(lua, LUA_GLOBALSINDEX, "KEYS");
    remove_field(lua, LUA_GLOBALSINDEX, "ARGV");
    remove_field(lua, REDIS, "replicate_commands");
    lua_settop(lua, FUNCTIONS);
    lua_remove(lua, CODE);
}

/* ---- the table of functions ---- */

void dkv_lua_list_functions(lua_State *lua, dkv_answers *answers) {
    enum { ENTRY = 2 };
    for (int i = 1; lua_rawgeti(lua, 1, i), !lua_isnil(lua, ENTRY); i++) {
        for (int part = NAME; part <= PARTS; part++) lua_rawgeti(lua, ENTRY, part);
        uint8_t flags = (uint8_t)lua_tointeger(lua, ENTRY + FLAGS);
        if (!lua_isnil(lua, ENTRY + DESCRIPTION)) flags |= DKV_FUNCTION_IS_DESCRIBED;
        dkv_slice told[] = {
            dkv_lua_bytes(lua, ENTRY + NAME), dkv_lua_bytes(lua, ENTRY + DESCRIPTION), {&flags, 1}};
        for (size_t k = 0; k < sizeof told / sizeof *told; k++)
            dkv_answers_add(answers, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = told[k]});
        if (answers->encoded.len > DKV_VALUE_MAX)
            dkv_machine_stop_at_limit(dkv_machine_of(lua), DKV_VALUE_MAX,
                                      "bytes for names and descriptions");
        lua_settop(lua, 1);
    }
}

unsigned dkv_lua_choose_function(lua_State *lua, dkv_slice name) {
    dkv_lua_push_bytes(lua, name);
    lua_rawget(lua, 1);
    if (lua_isnil(lua, 2)) dkv_machine_stop(dkv_machine_of(lua), "ERR Function not found");
    lua_rawgeti(lua, 2, CALLBACK);
    lua_replace(lua, 1);
    lua_rawgeti(lua, 2, FLAGS);
    unsigned flags = (unsigned)lua_tointeger(lua, -1);
    lua_settop(lua, 1);
    return flags;
}
