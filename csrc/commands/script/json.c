/* The library `cjson`, with the results and the errors of Lua CJSON 2.1.0. */
#include <ctype.h>
#include <limits.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "script/libraries.h"

enum {
    SPARSE_CONVERTS,
    SPARSE_RATIO,
    SPARSE_SAFE,
    ENCODE_DEPTH,
    DECODE_DEPTH,
    PRECISION,
    KEEPS_BUFFER,
    ENCODES_INVALID,
    DECODES_INVALID,
    SETTINGS
};
enum { OFF, ON, AS_NULL }; /* the values of a switch */

/* The settings are the first upvalue of each function. */
static int *settings_of(lua_State *lua) {
    return lua_touserdata(lua, lua_upvalueindex(1));
}

static bool may_nest(lua_State *lua, int depth, int setting) {
    if (depth > settings_of(lua)[setting]) return false;
    if (depth > DKV_NESTING_MAX)
        dkv_machine_stop_at_limit(dkv_machine_of(lua), DKV_NESTING_MAX, "nested tables");
    return lua_checkstack(lua, 4);
}

/* The letters that follow a backslash, and what they stand for. */
static const char letters[] = "\"\\/bfnrt", meanings[] = "\"\\/\b\f\n\r\t";

/* ---- encoding ---- */

static void add_word(dkv_text *text, const char *word) {
    dkv_text_add(text, word, strlen(word));
}

static void refuse(lua_State *lua, int at, const char *why) {
    luaL_error(lua, "Cannot serialise %s: %s", luaL_typename(lua, at), why);
}

static void encode_string(dkv_text *text, dkv_slice bytes) {
    dkv_text_add_byte(text, '"');
    size_t copied = 0;
    for (size_t i = 0; i < bytes.len; i++) {
        uint8_t byte = bytes.data[i];
        if (byte >= ' ' && byte != '"' && byte != '\\' && byte != '/' && byte != 127) continue;
        dkv_text_add(text, bytes.data + copied, i - copied);
        copied = i + 1;
        const char *meaning = byte ? strchr(meanings, byte) : NULL;
        char escape[] = {
            '\\', 'u', '0', '0', (char)('0' + byte / 16), "0123456789abcdef"[byte % 16]};
        if (meaning) escape[1] = letters[meaning - meanings];
        dkv_text_add(text, escape, meaning ? 2 : sizeof escape);
    }
    dkv_text_add(text, bytes.data + copied, bytes.len - copied);
    dkv_text_add_byte(text, '"');
}

static void encode_number(lua_State *lua, dkv_text *text, int at) {
    const int *settings = settings_of(lua);
    double number = lua_tonumber(lua, at);
    char digits[32];
    dkv_machine_charge(text->machine, DKV_NUMBER_STEPS);
    snprintf(digits, sizeof digits, "%.*g", settings[PRECISION], isnan(number) ? NAN : number);
    int invalid = isfinite(number) ? ON : settings[ENCODES_INVALID];
    if (invalid == OFF) refuse(lua, at, "must not be NaN or Inf");
    add_word(text, invalid == AS_NULL ? "null" : digits);
}

/* The length of the table on top of the stack as an array, or 0 if it becomes an object. */
static double array_length(lua_State *lua, dkv_machine *machine) {
    const int *settings = settings_of(lua);
    double last = 0, n = 0;
    for (lua_pushnil(lua); lua_next(lua, -2); lua_pop(lua, 1)) {
        dkv_machine_charge(machine, 2);
        double index = lua_type(lua, -2) == LUA_TNUMBER ? lua_tonumber(lua, -2) : 0;
        if (index < 1 || index != floor(index)) {
            lua_pop(lua, 2);
            return 0;
        }
        last = fmax(last, index);
        n++;
    }
    if (!settings[SPARSE_RATIO] || last <= n * settings[SPARSE_RATIO] ||
        last <= settings[SPARSE_SAFE]) {
        return last;
    }
    if (!settings[SPARSE_CONVERTS]) refuse(lua, -1, "excessively sparse array");
    return 0;
}

static void encode_top(lua_State *lua, dkv_text *text, int depth);

static void encode_key(lua_State *lua, dkv_text *text) {
    if (lua_type(lua, -2) == LUA_TSTRING) {
        encode_string(text, dkv_lua_bytes(lua, -2));
    } else if (lua_type(lua, -2) == LUA_TNUMBER) {
        dkv_text_add_byte(text, '"');
        encode_number(lua, text, -2);
        dkv_text_add_byte(text, '"');
    } else {
        refuse(lua, -2, "table key must be a number or string");
    }
    dkv_text_add_byte(text, ':');
}

static void encode_table(lua_State *lua, dkv_text *text, int depth) {
    if (!may_nest(lua, depth, ENCODE_DEPTH)) {
        luaL_error(lua, "Cannot serialise, excessive nesting (%d)", depth);
    }
    double len = array_length(lua, text->machine);
    dkv_text_add_byte(text, len > 0 ? '[' : '{');
    if (len > 0) {
        for (int i = 1; i <= len; i++) { /* the limits end the run long before i overflows */
            if (i > 1) dkv_text_add_byte(text, ',');
            lua_rawgeti(lua, -1, i);
            encode_top(lua, text, depth);
        }
    } else {
        lua_pushnil(lua);
        for (bool is_first = true; lua_next(lua, -2); is_first = false) {
            if (!is_first) dkv_text_add_byte(text, ',');
            encode_key(lua, text);
            encode_top(lua, text, depth);
        }
    }
    dkv_text_add_byte(text, len > 0 ? ']' : '}');
}

/* Pops the value. */
static void encode_top(lua_State *lua, dkv_text *text, int depth) {
    switch (lua_type(lua, -1)) {
    case LUA_TSTRING: encode_string(text, dkv_lua_bytes(lua, -1)); break;
    case LUA_TNUMBER: encode_number(lua, text, -1); break;
    case LUA_TBOOLEAN: add_word(text, lua_toboolean(lua, -1) ? "true" : "false"); break;
    case LUA_TTABLE: encode_table(lua, text, depth + 1); break;
    case LUA_TNIL:
    case LUA_TLIGHTUSERDATA: add_word(text, "null"); break; /* cjson.null is the only one */
    default: refuse(lua, -1, "type not supported");
    }
    lua_pop(lua, 1);
}

static int encode(lua_State *lua) {
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    dkv_text text = dkv_text_begin(lua);
    encode_top(lua, &text, 0);
    dkv_text_push(&text, lua);
    return 1;
}

/* ---- decoding; the input ends at its first zero byte ---- */

typedef struct parser {
    lua_State *lua;
    dkv_machine *machine;
    const char *start, *at;
    /* The last token. A string, a number, a boolean or null is on the stack. */
    char kind;            /* its character if it is one, SCALAR or WRONG; 0 at the end */
    const char *name;     /* for errors */
    const char *token_at; /* where it begins, or its mistake */
} parser;

enum { STRING = '"', SCALAR = 's', WRONG = '?' };

static void found(parser *p, char kind, const char *name) {
    p->kind = kind;
    p->name = name;
    if (kind == WRONG) p->token_at = p->at;
}

/* The number in an escape with "u" and four digits, or -1. */
static long read_unit(const char *at) {
    if (at[0] != '\\' || at[1] != 'u') return -1;
    char digits[5] = {0};
    for (int i = 0; i < 4; i++) {
        if (!isxdigit((uint8_t)at[2 + i])) return -1;
        digits[i] = at[2 + i];
    }
    return strtol(digits, NULL, 16);
}

static bool decode_unicode(parser *p, dkv_text *text) {
    long code = read_unit(p->at);
    if (code < 0 || (code >= 0xdc00 && code < 0xe000)) return false;
    if (code >= 0xd800 && code < 0xdc00) {
        long low = read_unit(p->at + 6);
        if (low < 0xdc00 || low >= 0xe000) return false;
        code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        p->at += 6;
    }
    p->at += 6;
    static const uint8_t marks[] = {0, 0xc0, 0xe0, 0xf0};
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    dkv_text_add_byte(text, marks[more] | (unsigned)(code >> 6 * more));
    while (more--) dkv_text_add_byte(text, 0x80 | (unsigned)(code >> 6 * more & 63));
    return true;
}

/* Returns a mistake, or NULL. */
static const char *decode_string(parser *p) {
    dkv_text text = dkv_text_begin(p->lua);
    const char *mistake = NULL;
    for (p->at++; !mistake && *p->at != '"';) {
        size_t plain = strcspn(p->at, "\"\\");
        const char *letter = *p->at == '\\' && p->at[1] ? strchr(letters, p->at[1]) : NULL;
        if (plain) {
            dkv_text_add(&text, p->at, plain);
            p->at += plain;
        } else if (letter) {
            dkv_text_add(&text, &meanings[letter - letters], 1);
            p->at += 2;
        } else if (!*p->at) {
            mistake = "unexpected end of string";
        } else if (p->at[1] != 'u') {
            mistake = "invalid escape code";
        } else if (!decode_unicode(p, &text)) {
            mistake = "invalid unicode escape code";
        }
    }
    p->at += !mistake;
    dkv_text_push(&text, p->lua);
    return mistake;
}

/* Whether strtod might read a number here that JSON forbids. */
static bool is_invalid_number(const char *at) {
    if (*at == '+') return true;
    at += *at == '-';
    if (*at == '0') return at[1] == 'x' || at[1] == 'X' || isdigit((uint8_t)at[1]);
    return strncasecmp(at, "inf", 3) == 0 || strncasecmp(at, "nan", 3) == 0;
}

static void decode_number(parser *p) {
    bool is_invalid = is_invalid_number(p->at),
         is_usual = *p->at == '-' || isdigit((uint8_t)*p->at);
    bool is_allowed = is_invalid ? settings_of(p->lua)[DECODES_INVALID] : is_usual;
    char *end = NULL;
    if (is_allowed) lua_pushnumber(p->lua, strtod(p->at, &end));
    dkv_machine_charge(p->machine, DKV_NUMBER_STEPS / 2);
    if (!is_allowed || end == p->at) {
        found(p, WRONG, is_usual || is_allowed ? "invalid number" : "invalid token");
    } else {
        p->at = end;
        found(p, SCALAR, "T_NUMBER");
    }
}

static bool take(parser *p, const char *word) {
    if (strncmp(p->at, word, strlen(word)) != 0) return false;
    p->at += strlen(word);
    return true;
}

static void next_token(parser *p) {
    static const char signs[] = "{}[]:,";
    static const char *const names[] = {"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END",
                                        "T_COLON",     "T_COMMA",   "T_END"};
    dkv_machine_charge(p->machine, 3);
    p->token_at = p->at += strspn(p->at, " \t\r\n");
    const char *sign = strchr(signs, *p->at);
    if (sign) {
        found(p, *sign, names[sign - signs]);
        p->at += *sign != 0;
    } else if (*p->at == '"') {
        const char *mistake = decode_string(p);
        found(p, mistake ? WRONG : STRING, mistake ? mistake : "T_STRING");
    } else if (take(p, "true") || take(p, "false")) {
        lua_pushboolean(p->lua, *p->token_at == 't');
        found(p, SCALAR, "T_BOOLEAN");
    } else if (take(p, "null")) {
        lua_pushlightuserdata(p->lua, NULL);
        found(p, SCALAR, "T_NULL");
    } else {
        decode_number(p);
    }
}

static void expect(parser *p, bool holds, const char *what) {
    if (holds) return;
    luaL_error(p->lua, "Expected %s but found %s at character %d", what, p->name,
               (int)(p->token_at - p->start) + 1);
}

/* Pushes the value that begins with the last token. */
static void decode_value(parser *p, int depth) {
    if (p->kind == STRING || p->kind == SCALAR) return;
    bool is_object = p->kind == '{';
    expect(p, is_object || p->kind == '[', "value");
    if (!may_nest(p->lua, ++depth, DECODE_DEPTH)) {
        luaL_error(p->lua, "Found too many nested data structures (%d) at character %d", depth,
                   (int)(p->at - p->start));
    }
    lua_newtable(p->lua);
    next_token(p);
    int closing = is_object ? '}' : ']';
    if (p->kind == closing) return;
    for (int i = 1;; i++) {
        if (is_object) {
            expect(p, p->kind == STRING, "object key string");
            next_token(p);
            expect(p, p->kind == ':', "colon");
            next_token(p);
        }
        decode_value(p, depth);
        is_object ? lua_rawset(p->lua, -3) : lua_rawseti(p->lua, -2, i);
        next_token(p);
        if (p->kind == closing) return;
        expect(p, p->kind == ',', is_object ? "comma or object end" : "comma or array end");
        next_token(p);
    }
}

static int decode(lua_State *lua) {
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    size_t len;
    const char *text = luaL_checklstring(lua, 1, &len);
    if (len >= 2 && (!text[0] || !text[1])) {
        return luaL_error(lua, "JSON parser does not support UTF-16 or UTF-32");
    }
    parser p = {.lua = lua, .machine = dkv_machine_of(lua), .start = text, .at = text};
    dkv_machine_charge(p.machine, len / DKV_BYTES_PER_STEP);
    next_token(&p);
    decode_value(&p, 0);
    next_token(&p);
    expect(&p, p.kind == 0, "the end");
    return 1;
}

/* ---- settings ---- */

static const struct {
    const char *function; /* NULL: a further argument of the one before */
    int initial, least, most;
    bool is_switch;
} options[SETTINGS] = {
    [SPARSE_CONVERTS] = {"encode_sparse_array", OFF, OFF, ON, true},
    [SPARSE_RATIO] = {NULL, 2, 0, INT_MAX, false},
    [SPARSE_SAFE] = {NULL, 10, 0, INT_MAX, false},
    [ENCODE_DEPTH] = {"encode_max_depth", DKV_NESTING_MAX, 1, INT_MAX, false},
    [DECODE_DEPTH] = {"decode_max_depth", DKV_NESTING_MAX, 1, INT_MAX, false},
    [PRECISION] = {"encode_number_precision", 14, 1, 14, false},
    [KEEPS_BUFFER] = {"encode_keep_buffer", ON, OFF, ON, true},
    [ENCODES_INVALID] = {"encode_invalid_numbers", OFF, OFF, AS_NULL, true},
    [DECODES_INVALID] = {"decode_invalid_numbers", ON, OFF, ON, true},
};

static int read_option(lua_State *lua, int at, int setting) {
    int least = options[setting].least, most = options[setting].most;
    if (options[setting].is_switch) {
        const char *const words[] = {"off", "on", most == AS_NULL ? "null" : NULL, NULL};
        return lua_isboolean(lua, at) ? lua_toboolean(lua, at)
                                      : luaL_checkoption(lua, at, NULL, words);
    }
    int64_t number = dkv_lua_truncate(luaL_checknumber(lua, at));
    if (number < least || number > most) {
        luaL_argerror(lua, 1,
                      lua_pushfstring(lua, "expected integer between %d and %d", least, most));
    }
    return (int)number;
}

/* Changes the settings for which it has arguments, and returns all of its settings. */
static int configure(lua_State *lua) {
    int first = (int)lua_tointeger(lua, lua_upvalueindex(2)), n = first == SPARSE_CONVERTS ? 3 : 1;
    luaL_argcheck(lua, lua_gettop(lua) <= n, n + 1, "found too many arguments");
    lua_settop(lua, n);
    for (int i = 0; i < n; i++) {
        int *value = &settings_of(lua)[first + i];
        if (!lua_isnil(lua, i + 1)) *value = read_option(lua, i + 1, first + i);
        if (!options[first + i].is_switch) {
            lua_pushinteger(lua, *value);
        } else {
            *value == AS_NULL ? lua_pushliteral(lua, "null") : lua_pushboolean(lua, *value);
        }
    }
    return n;
}

/* The library and its settings are on top of the stack. */
static void add_function(lua_State *lua, const char *name, lua_CFunction function, int setting) {
    lua_pushvalue(lua, -1);
    lua_pushinteger(lua, setting);
    lua_pushcclosure(lua, function, 2);
    lua_setfield(lua, -3, name);
}

static int new_library(lua_State *lua) {
    lua_createtable(lua, 0, 16);
    int *settings = lua_newuserdata(lua, SETTINGS * sizeof *settings);
    for (int i = 0; i < SETTINGS; i++) {
        settings[i] = options[i].initial;
        if (options[i].function) add_function(lua, options[i].function, configure, i);
    }
    add_function(lua, "encode", encode, 0);
    add_function(lua, "decode", decode, 0);
    add_function(lua, "new", new_library, 0);
    lua_pop(lua, 1);
    lua_pushlightuserdata(lua, NULL);
    lua_setfield(lua, -2, "null");
    lua_pushliteral(lua, "cjson");
    lua_setfield(lua, -2, "_NAME");
    lua_pushliteral(lua, "2.1.0"); /* of the library in Redis */
    lua_setfield(lua, -2, "_VERSION");
    return 1;
}

void dkv_lua_open_cjson(lua_State *lua) {
    new_library(lua);
    lua_setglobal(lua, "cjson");
}
