/* The library `cmsgpack`. As in Redis, it knows MessagePack without binary and extension types. */
#include <float.h>
#include <math.h>

#include "script/libraries.h"

#define PACKED_DEPTH_MAX 16 /* deeper tables become nil */

/* The first bytes of values. Those with longer numbers or lengths follow each of them. */
enum {
    SHORT_MAP = 0x80,
    SHORT_ARRAY = 0x90,
    SHORT_STRING = 0xa0,
    NIL = 0xc0,
    NO = 0xc2,
    YES = 0xc3,
    FLOAT32 = 0xca,
    FLOAT64 = 0xcb,
    UNSIGNED8 = 0xcc,
    SIGNED8 = 0xd0,
    STRING8 = 0xd9,
    ARRAY16 = 0xdc,
    MAP16 = 0xde,
    SHORT_NEGATIVE = 0xe0,
};

/* ---- packing ---- */

static void put(dkv_text *text, unsigned mark, uint64_t number, unsigned bytes) {
    uint8_t *to = dkv_text_extend(text, 1 + bytes);
    *to++ = (uint8_t)mark;
    while (bytes--) *to++ = (uint8_t)(number >> 8 * bytes);
}

/* Uses the shortest form in which `magnitude` fits. The form `mark` has so many bytes. */
static void put_shortest(dkv_text *text, unsigned mark, unsigned bytes, uint64_t magnitude,
                         uint64_t number) {
    for (; bytes < 8 && magnitude >> 8 * bytes; bytes *= 2) mark++;
    put(text, mark, number, bytes);
}

static void pack_number(dkv_text *text, double number) {
    int64_t whole = dkv_lua_truncate(number);
    uint64_t bits = (uint64_t)whole;
    if ((double)whole == number) {
        if (whole >= -32 && whole < 128) {
            put(text, bits & 255, 0, 0);
        } else {
            put_shortest(text, whole < 0 ? SIGNED8 : UNSIGNED8, 1, whole < 0 ? ~bits << 1 : bits,
                         bits);
        }
    } else if (isinf(number) || (fabs(number) <= FLT_MAX && (float)number == number)) {
        uint32_t short_bits;
        memcpy(&short_bits, &(float){(float)number}, sizeof short_bits);
        put(text, FLOAT32, short_bits, 4);
    } else {
        memcpy(&bits, &number, sizeof bits);
        put(text, FLOAT64, bits, 8);
    }
}

static void pack_string(dkv_text *text, dkv_slice bytes) {
    if (bytes.len < 32) {
        put(text, SHORT_STRING + (unsigned)bytes.len, 0, 0);
    } else {
        put_shortest(text, STRING8, 1, bytes.len, bytes.len);
    }
    dkv_text_add(text, bytes.data, bytes.len);
}

static void pack_top(lua_State *lua, dkv_text *text, int depth);

static void pack_table(lua_State *lua, dkv_text *text, int depth) {
    luaL_checkstack(lua, 4, "too many arguments");
    unsigned n = 0;
    double last = 0; /* infinite if a key is no index */
    for (lua_pushnil(lua); lua_next(lua, -2); lua_pop(lua, 1)) {
        dkv_machine_charge(text->machine, 2);
        double index = lua_type(lua, -2) == LUA_TNUMBER ? lua_tonumber(lua, -2) : 0;
        last = index >= 1 && index == floor(index) ? fmax(last, index) : INFINITY;
        n++;
    }
    bool is_array = last == n;
    if (n < 16) {
        put(text, (is_array ? SHORT_ARRAY : SHORT_MAP) + n, 0, 0);
    } else {
        put_shortest(text, is_array ? ARRAY16 : MAP16, 2, n, n);
    }
    if (is_array) {
        for (int i = 1; i <= (int)n; i++) {
            lua_rawgeti(lua, -1, i);
            pack_top(lua, text, depth);
        }
        return;
    }
    for (lua_pushnil(lua); lua_next(lua, -2);) {
        lua_pushvalue(lua, -2);
        pack_top(lua, text, depth);
        pack_top(lua, text, depth);
    }
}

/* Pops the value. */
static void pack_top(lua_State *lua, dkv_text *text, int depth) {
    int type = lua_type(lua, -1);
    dkv_machine_charge(text->machine, 2);
    if (type == LUA_TSTRING) {
        pack_string(text, dkv_lua_bytes(lua, -1));
    } else if (type == LUA_TNUMBER) {
        pack_number(text, lua_tonumber(lua, -1));
    } else if (type == LUA_TTABLE && depth < PACKED_DEPTH_MAX) {
        pack_table(lua, text, depth + 1);
    } else {
        put(text, type != LUA_TBOOLEAN ? NIL : lua_toboolean(lua, -1) ? YES : NO, 0, 0);
    }
    lua_pop(lua, 1);
}

static int pack(lua_State *lua) {
    int n = lua_gettop(lua);
    luaL_argcheck(lua, n > 0, 0, "MessagePack pack needs input.");
    dkv_text text = dkv_text_begin(lua);
    for (int i = 1; i <= n; i++) {
        lua_pushvalue(lua, i);
        pack_top(lua, &text, 0);
    }
    dkv_text_push(&text, lua);
    return 1;
}

/* ---- unpacking ---- */

static dkv_slice take(lua_State *lua, dkv_slice *in, uint64_t len) {
    if (len > in->len) luaL_error(lua, "Missing bytes in input.");
    *in = (dkv_slice){in->data + len, in->len - len};
    return (dkv_slice){in->data - len, len};
}

static uint64_t take_number(lua_State *lua, dkv_slice *in, unsigned bytes) {
    const uint8_t *from = take(lua, in, bytes).data;
    uint64_t number = 0;
    while (bytes--) number = number << 8 | *from++;
    return number;
}

static double take_real(lua_State *lua, dkv_slice *in, unsigned mark) {
    if (mark == FLOAT32) {
        float real;
        memcpy(&real, &(uint32_t){(uint32_t)take_number(lua, in, 4)}, sizeof real);
        return real;
    }
    if (mark == FLOAT64) {
        double real;
        memcpy(&real, &(uint64_t){take_number(lua, in, 8)}, sizeof real);
        return real;
    }
    unsigned bytes = 1u << mark % 4;
    uint64_t sign = mark >= SIGNED8 ? UINT64_C(1) << (8 * bytes - 1) : 0;
    return (double)(int64_t)((take_number(lua, in, bytes) ^ sign) - sign);
}

static void unpack_value(lua_State *lua, dkv_slice *in, int depth);

/* Allocates only for items that are there, whatever `n` claims. */
static void unpack_table(lua_State *lua, dkv_slice *in, bool is_map, uint64_t n, int depth) {
    if (depth > DKV_NESTING_MAX)
        dkv_machine_stop_at_limit(dkv_machine_of(lua), DKV_NESTING_MAX, "nested tables");
    lua_newtable(lua);
    for (uint64_t i = 1; i <= n; i++) {
        is_map ? unpack_value(lua, in, depth) : lua_pushnumber(lua, (double)i);
        unpack_value(lua, in, depth);
        lua_rawset(lua, -3);
    }
}

static void unpack_value(lua_State *lua, dkv_slice *in, int depth) {
    dkv_machine_charge(dkv_machine_of(lua), 4);
    luaL_checkstack(lua, 3,
                    "too many return values at once; use unpack_one or unpack_limit instead.");
    unsigned mark = (unsigned)take_number(lua, in, 1);
    if (mark < SHORT_MAP || mark >= SHORT_NEGATIVE) {
        lua_pushinteger(lua, (int8_t)mark);
    } else if (mark < SHORT_STRING) {
        unpack_table(lua, in, mark < SHORT_ARRAY, mark % 16, depth + 1);
    } else if (mark < NIL) {
        dkv_lua_push_bytes(lua, take(lua, in, mark % 32));
    } else if (mark == NIL) {
        lua_pushnil(lua);
    } else if (mark == NO || mark == YES) {
        lua_pushboolean(lua, mark == YES);
    } else if (mark >= FLOAT32 && mark < SIGNED8 + 4) {
        lua_pushnumber(lua, take_real(lua, in, mark));
    } else if (mark >= ARRAY16) {
        unpack_table(lua, in, mark >= MAP16, take_number(lua, in, 2u << mark % 2), depth + 1);
    } else if (mark >= STRING8) {
        dkv_lua_push_bytes(lua, take(lua, in, take_number(lua, in, 1u << (mark - STRING8))));
    } else {
        luaL_error(lua, "Bad data format in input.");
    }
}

/* Returns the offset of the next value, or -1 at the end, and then the values. If both numbers are
 * 0, it returns only the values, and all of them. */
static int unpack_some(lua_State *lua, int64_t most, int64_t offset) {
    dkv_slice all = dkv_lua_check_bytes(lua, 1), in = all;
    if (offset < 0 || most < 0) {
        return luaL_error(lua, "Invalid request to unpack with offset of %f and limit of %f.",
                          (double)offset, (double)most);
    }
    if ((uint64_t)offset > all.len) {
        return luaL_error(lua, "Start offset %f greater than input length %d.", (double)offset,
                          (int)all.len);
    }
    take(lua, &in, (uint64_t)offset);
    lua_settop(lua, 1);
    bool wants_all = !most && !offset;
    int n = 0;
    for (; in.len && (wants_all || n < most); n++) unpack_value(lua, &in, 0);
    if (wants_all) return n;
    lua_pushinteger(lua, in.len ? in.data - all.data : -1);
    lua_replace(lua, 1);
    return n + 1;
}

static int unpack(lua_State *lua) {
    return unpack_some(lua, 0, 0);
}

static int unpack_one(lua_State *lua) {
    return unpack_some(lua, 1, dkv_lua_truncate(luaL_optnumber(lua, 2, 0)));
}

static int unpack_limit(lua_State *lua) {
    int64_t most = dkv_lua_truncate(luaL_checknumber(lua, 2));
    return unpack_some(lua, most, dkv_lua_truncate(luaL_optnumber(lua, 3, 0)));
}

void dkv_lua_open_cmsgpack(lua_State *lua) {
    static const luaL_Reg functions[] = {{"pack", pack},
                                         {"unpack", unpack},
                                         {"unpack_one", unpack_one},
                                         {"unpack_limit", unpack_limit},
                                         {NULL, NULL}};
    luaL_register(lua, "cmsgpack", functions);
    lua_pushliteral(lua, "cmsgpack");
    lua_setfield(lua, -2, "_NAME");
    lua_pushliteral(lua, "lua-cmsgpack 0.4.0"); /* of the library in Redis */
    lua_setfield(lua, -2, "_VERSION");
    lua_pop(lua, 1);
}
