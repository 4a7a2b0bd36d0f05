/* The library `bit`: operations on 32 bits, with signed results. */
#include <math.h>
#include <stdio.h>

#include "script/libraries.h"

enum { TOBIT, BNOT, BSWAP, BAND, BOR, BXOR, LSHIFT, RSHIFT, ARSHIFT, ROL, ROR, OPERATIONS };

static const char *const names[OPERATIONS] = {"tobit",  "bnot",   "bswap",   "band", "bor", "bxor",
                                              "lshift", "rshift", "arshift", "rol",  "ror"};

/* The nearest integer, modulo 2^32. */
static uint32_t bits_at(lua_State *lua, int at) {
    return (uint32_t)dkv_lua_truncate(rint(luaL_checknumber(lua, at)));
}

static uint32_t apply(lua_Integer operation, uint32_t a, uint32_t b) {
    unsigned by = b % 32, back = (32 - by) % 32;
    switch (operation) {
    case BNOT: return ~a;
    case BSWAP: return __builtin_bswap32(a);
    case BAND: return a & b;
    case BOR: return a | b;
    case BXOR: return a ^ b;
    case LSHIFT: return a << by;
    case RSHIFT: return a >> by;
    case ARSHIFT: return a >> 31 ? ~(~a >> by) : a >> by;
    case ROL: return a << by | a >> back;
    case ROR: return a >> by | a << back;
    default: return a;
    }
}

/* The upvalue is the operation. */
static int operate(lua_State *lua) {
    lua_Integer operation = lua_tointeger(lua, lua_upvalueindex(1));
    int n = operation >= LSHIFT ? 2 : operation >= BAND ? lua_gettop(lua) : 1;
    dkv_machine_charge(dkv_machine_of(lua), (uint64_t)n);
    uint32_t bits = bits_at(lua, 1);
    if (operation < BAND) bits = apply(operation, bits, 0);
    for (int i = 2; i <= n; i++) bits = apply(operation, bits, bits_at(lua, i));
    lua_pushinteger(lua, (int32_t)bits);
    return 1;
}

/* A negative number of digits asks for capital letters. */
static int to_hex(lua_State *lua) {
    uint32_t bits = bits_at(lua, 1);
    int64_t digits = lua_isnone(lua, 2) ? 8 : (int32_t)bits_at(lua, 2);
    char text[9];
    snprintf(text, sizeof text, digits < 0 ? "%08X" : "%08x", bits);
    if (digits < 0) digits = -digits;
    dkv_machine_charge(dkv_machine_of(lua), DKV_NUMBER_STEPS);
    lua_pushstring(lua, text + (digits < 8 ? 8 - digits : 0));
    return 1;
}

void dkv_lua_open_bit(lua_State *lua) {
    lua_createtable(lua, 0, OPERATIONS + 1);
    for (int i = 0; i < OPERATIONS; i++) {
        lua_pushinteger(lua, i);
        lua_pushcclosure(lua, operate, 1);
        lua_setfield(lua, -2, names[i]);
    }
    lua_pushcfunction(lua, to_hex);
    lua_setfield(lua, -2, "tohex");
    lua_setglobal(lua, "bit");
}
