/* The library `struct`: packs numbers and strings into bytes, as a format describes. */
#include <ctype.h>
#include <limits.h>

#include "script/libraries.h"

#define INTEGER_BYTES_MAX 32

typedef struct format {
    lua_State *lua;
    const char *rest;
    bool is_big_endian;
    size_t alignment;
    char letter; /* of the current field */
    size_t size; /* of the current field; 0: it depends on the data */
} format;

static format format_of(lua_State *lua) {
    return (format){.lua = lua, .rest = luaL_checkstring(lua, 1), .alignment = 1};
}

static size_t read_count(format *f, size_t otherwise) {
    if (!isdigit((uint8_t)*f->rest)) return otherwise;
    uint64_t count = 0;
    while (isdigit((uint8_t)*f->rest)) {
        count = count * 10 + (uint64_t)(*f->rest++ - '0');
        if (count > INT_MAX) luaL_error(f->lua, "integral size overflow");
    }
    return count;
}

/* Moves to the next field, past the options. False at the end. */
static bool next_field(format *f) {
    static const char letters[] = "xbBhHlLTfds";
    static const uint8_t sizes[] = {1, 1, 1, 2, 2, 8, 8, 8, 4, 8, 0};
    while ((f->letter = *f->rest)) {
        dkv_machine_charge(dkv_machine_of(f->lua), 4);
        f->rest++;
        const char *fixed = strchr(letters, f->letter);
        if (fixed || f->letter == 'c') {
            f->size = fixed ? sizes[fixed - letters] : read_count(f, 1);
            return true;
        }
        if (f->letter == 'i' || f->letter == 'I') {
            f->size = read_count(f, 4);
            if (f->size <= INTEGER_BYTES_MAX) return true;
            luaL_error(f->lua, "integral size %d is larger than limit of %d", (int)f->size,
                       INTEGER_BYTES_MAX);
        } else if (f->letter == '<' || f->letter == '>') {
            f->is_big_endian = f->letter == '>';
        } else if (f->letter == '!') {
            f->alignment = read_count(f, 8);
            if (!f->alignment || f->alignment & (f->alignment - 1)) {
                luaL_error(f->lua, "alignment %d is not a power of 2", (int)f->alignment);
            }
        } else if (f->letter != ' ') {
            luaL_argerror(f->lua, 1,
                          lua_pushfstring(f->lua, "invalid format option '%c'", f->letter));
        }
    }
    return false;
}

/* The bytes between this offset and the current field. */
static size_t padding(const format *f, size_t offset) {
    if (!f->size || f->letter == 'c') return 0;
    size_t unit = f->size < f->alignment ? f->size : f->alignment;
    return (unit - (offset & (unit - 1))) & (unit - 1);
}

/* Where the byte with this weight is in the field. */
static size_t place_of(const format *f, size_t weight) {
    return f->is_big_endian ? f->size - 1 - weight : weight;
}

static uint64_t bits_of(const format *f, double number) {
    if (f->letter == 'f') {
        uint32_t bits;
        memcpy(&bits, &(float){(float)number}, sizeof bits);
        return bits;
    }
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    if (f->letter == 'd') return bits;
    return number >= 0x1p63 && number < 0x1p64 ? (uint64_t)number
                                               : (uint64_t)dkv_lua_truncate(number);
}

static double number_of(const format *f, const uint8_t *field) {
    size_t size = f->size < 8 ? f->size : 8;
    uint64_t bits = 0;
    for (size_t i = 0; i < size; i++) bits |= (uint64_t)field[place_of(f, i)] << 8 * i;
    if (f->letter == 'f') {
        float real;
        memcpy(&real, &(uint32_t){(uint32_t)bits}, sizeof real);
        return real;
    }
    double real;
    memcpy(&real, &bits, sizeof real);
    if (f->letter == 'd') return real;
    if (f->letter < 'a' || !size) return (double)bits;
    uint64_t sign = UINT64_C(1) << (8 * size - 1);
    return (double)(int64_t)((bits ^ sign) - sign);
}

static int pack(lua_State *lua) {
    format f = format_of(lua);
    dkv_text text = dkv_text_begin(lua);
    for (int at = 2; next_field(&f);) {
        size_t zeros = padding(&f, text.end - text.start) + (f.letter == 'x');
        memset(dkv_text_extend(&text, zeros), 0, zeros);
        if (f.letter == 'c' || f.letter == 's') {
            dkv_slice bytes = dkv_lua_check_bytes(lua, at++);
            luaL_argcheck(lua, bytes.len >= f.size, at - 1, "string too short");
            dkv_text_add(&text, bytes.data, f.size ? f.size : bytes.len);
            if (f.letter == 's') dkv_text_add_byte(&text, 0);
        } else if (f.letter != 'x') {
            uint64_t bits = bits_of(&f, luaL_checknumber(lua, at++));
            uint8_t *field = dkv_text_extend(&text, f.size);
            for (size_t i = 0; i < f.size; i++, bits >>= 8) field[place_of(&f, i)] = (uint8_t)bits;
        }
    }
    dkv_text_push(&text, lua);
    return 1;
}

/* Returns the fields, and then the position after them. */
static int unpack(lua_State *lua) {
    format f = format_of(lua);
    dkv_slice data = dkv_lua_check_bytes(lua, 2);
    int64_t position = dkv_lua_truncate(luaL_optnumber(lua, 3, 1));
    luaL_argcheck(lua, position > 0, 3, "offset must be 1 or greater");
    size_t at = (size_t)position - 1;
    luaL_argcheck(lua, at <= data.len || !*f.rest, 2, "data string too short");
    lua_settop(lua, 2);
    while (next_field(&f)) {
        luaL_checkstack(lua, 2, "too many results");
        at += padding(&f, at);
        if (f.letter == 'c' && !f.size) {
            if (lua_gettop(lua) == 2 || !lua_isnumber(lua, -1)) {
                return luaL_error(lua, "format 'c0' needs a previous size");
            }
            f.size = (size_t)dkv_lua_truncate(lua_tonumber(lua, -1));
            lua_pop(lua, 1);
        }
        luaL_argcheck(lua, at <= data.len && f.size <= data.len - at, 2, "data string too short");
        if (f.letter == 's') {
            f.size = strlen((const char *)data.data + at) + 1; /* Lua adds a zero to each string */
            dkv_lua_push_bytes(lua, (dkv_slice){data.data + at, f.size - 1});
            if (f.size > data.len - at) return luaL_error(lua, "unfinished string in data");
        } else if (f.letter == 'c') {
            dkv_lua_push_bytes(lua, (dkv_slice){data.data + at, f.size});
        } else if (f.letter != 'x') {
            lua_pushnumber(lua, number_of(&f, data.data + at));
        }
        at += f.size;
    }
    lua_pushnumber(lua, (double)at + 1);
    return lua_gettop(lua) - 2;
}

static int size(lua_State *lua) {
    format f = format_of(lua);
    size_t len = 0;
    while (next_field(&f)) {
        luaL_argcheck(lua, f.letter != 's', 1, "option 's' has no fixed size");
        luaL_argcheck(lua, f.letter != 'c' || f.size, 1, "option 'c0' has no fixed size");
        len += padding(&f, len) + f.size;
    }
    lua_pushnumber(lua, (double)len);
    return 1;
}

void dkv_lua_open_struct(lua_State *lua) {
    static const luaL_Reg functions[] = {
        {"pack", pack}, {"unpack", unpack}, {"size", size}, {NULL, NULL}};
    luaL_register(lua, "struct", functions);
    lua_pop(lua, 1);
}
