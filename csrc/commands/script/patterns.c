/* The patterns of Lua 5.1 (section 5.4.1 of its manual), with limits on steps and on recursion.
 * A pattern ends at its first zero byte. Like every string of Lua, the subject has one after it. */
#include <ctype.h>

#include "script/libraries.h"

#define DEPTH_MAX 200
#define CAPTURES_MAX 32

typedef const uint8_t *place; /* in the subject or in the pattern; NULL: no match */

typedef struct capture {
    place start;
    place end; /* NULL while it is open */
    bool is_position;
} capture;

typedef struct search {
    lua_State *lua;
    dkv_machine *machine;
    place start, end; /* of the subject */
    int depth;
    int n;
    capture captures[CAPTURES_MAX];
} search;

/* One character class of a pattern. */
typedef struct item {
    place start, end;
} item;

/* ---- single characters ---- */

/* What follows a percent sign. */
static bool is_in_class(int byte, int letter) {
    int found;
    switch (tolower(letter)) {
    case 'a': found = isalpha(byte); break;
    case 'c': found = iscntrl(byte); break;
    case 'd': found = isdigit(byte); break;
    case 'l': found = islower(byte); break;
    case 'p': found = ispunct(byte); break;
    case 's': found = isspace(byte); break;
    case 'u': found = isupper(byte); break;
    case 'w': found = isalnum(byte); break;
    case 'x': found = isxdigit(byte); break;
    case 'z': found = byte == 0; break;
    default: return byte == letter;
    }
    return !found == (letter < 'a');
}

static bool is_in_set(int byte, item set) {
    bool is_inverted = set.start[1] == '^';
    place bracket = set.end - 1;
    for (place at = set.start + 1 + is_inverted; at < bracket;) {
        int len = at[0] == '%' ? 2 : at[1] == '-' && at + 2 < bracket ? 3 : 1;
        bool is_in = len == 2 ? is_in_class(byte, at[1]) : at[0] <= byte && byte <= at[len - 1];
        if (is_in) return !is_inverted;
        at += len;
    }
    return is_inverted;
}

static item item_at(search *s, place pattern) {
    place at = pattern + 1;
    if (*pattern == '%') {
        if (!*at++) luaL_error(s->lua, "malformed pattern (ends with '%%')");
    } else if (*pattern == '[') {
        at += *at == '^';
        for (place first = at; at == first || *at != ']'; at += at[0] == '%' && at[1] ? 2 : 1) {
            if (!*at) luaL_error(s->lua, "malformed pattern (missing ']')");
        }
        at++;
    }
    dkv_machine_charge(s->machine, 1 + (uint64_t)(at - pattern) / 4);
    return (item){pattern, at};
}

static bool accepts(search *s, item class, place at) {
    if (at == s->end) return false;
    dkv_machine_charge(s->machine, 1 + (uint64_t)(class.end - class.start) / 4);
    switch (*class.start) {
    case '.': return true;
    case '%': return is_in_class(*at, class.start[1]);
    case '[': return is_in_set(*at, class);
    default: return *at == *class.start;
    }
}

/* ---- items without alternatives; they move *pattern past themselves ---- */

static place balanced(search *s, place at, place *pattern) {
    place pair = *pattern + 2;
    if (!pair[0] || !pair[1]) luaL_error(s->lua, "unbalanced pattern");
    *pattern += 4;
    if (at == s->end || *at != pair[0]) return NULL;
    for (size_t open = 1; ++at < s->end; open += *at == pair[0] && *at != pair[1]) {
        dkv_machine_charge(s->machine, 1);
        if (*at == pair[1] && --open == 0) return at + 1;
    }
    return NULL;
}

static place frontier(search *s, place at, place *pattern) {
    if ((*pattern)[2] != '[') luaL_error(s->lua, "missing '[' after '%%f' in pattern");
    item set = item_at(s, *pattern + 2);
    *pattern = set.end;
    return !is_in_set(at == s->start ? 0 : at[-1], set) && is_in_set(*at, set) ? at : NULL;
}

static place repeated_capture(search *s, place at, place *pattern) {
    int index = (*pattern)[1] - '1';
    *pattern += 2;
    if (index < 0 || index >= s->n || !s->captures[index].end) {
        luaL_error(s->lua, "invalid capture index");
        return NULL;
    }
    capture earlier = s->captures[index];
    size_t len = (size_t)(earlier.end - earlier.start);
    if (earlier.is_position || len > (size_t)(s->end - at)) return NULL;
    dkv_machine_charge(s->machine, len / DKV_BYTES_PER_STEP);
    return memcmp(earlier.start, at, len) == 0 ? at + len : NULL;
}

/* ---- backtracking; these return where the match of the whole rest of the pattern ends ---- */

static place match(search *s, place at, place pattern);

static place open_capture(search *s, place at, place pattern) {
    if (s->n == CAPTURES_MAX) luaL_error(s->lua, "too many captures");
    bool is_position = pattern[1] == ')';
    s->captures[s->n++] = (capture){at, is_position ? at : NULL, is_position};
    place end = match(s, at, pattern + 1 + is_position);
    if (!end) s->n--;
    return end;
}

static place close_capture(search *s, place at, place pattern) {
    for (int i = s->n - 1; i >= 0; i--) {
        if (s->captures[i].end) continue;
        s->captures[i].end = at;
        place end = match(s, at, pattern + 1);
        if (!end) s->captures[i].end = NULL;
        return end;
    }
    luaL_error(s->lua, "invalid pattern capture");
    return NULL;
}

static place shortest(search *s, place at, item class) {
    place end;
    while (!(end = match(s, at, class.end + 1)) && accepts(s, class, at)) at++;
    return end;
}

static place longest(search *s, place at, item class, size_t least, size_t most) {
    size_t n = 0;
    while (n < most && accepts(s, class, at + n)) n++;
    for (n++; n-- > least;) {
        place end = match(s, at + n, class.end + 1);
        if (end) return end;
    }
    return NULL;
}

static place match_items(search *s, place at, place pattern) {
    while (at && *pattern) {
        dkv_machine_charge(s->machine, 1);
        int escaped = *pattern == '%' ? pattern[1] : 0;
        if (*pattern == '(') return open_capture(s, at, pattern);
        if (*pattern == ')') return close_capture(s, at, pattern);
        if (*pattern == '$' && !pattern[1]) return at == s->end ? at : NULL;
        if (escaped == 'b') {
            at = balanced(s, at, &pattern);
        } else if (escaped == 'f') {
            at = frontier(s, at, &pattern);
        } else if (isdigit(escaped)) {
            at = repeated_capture(s, at, &pattern);
        } else {
            item class = item_at(s, pattern);
            switch (*class.end) {
            case '?': return longest(s, at, class, 0, 1);
            case '*': return longest(s, at, class, 0, SIZE_MAX);
            case '+': return longest(s, at, class, 1, SIZE_MAX);
            case '-': return shortest(s, at, class);
            default: at = accepts(s, class, at) ? at + 1 : NULL;
            }
            pattern = class.end;
        }
    }
    return at;
}

static place match(search *s, place at, place pattern) {
    if (++s->depth > DEPTH_MAX)
        dkv_machine_stop_at_limit(dkv_machine_of(s->lua), DEPTH_MAX, "levels for a pattern");
    place end = match_items(s, at, pattern);
    s->depth--;
    return end;
}

/* ---- the functions of `string` ---- */

static void begin(search *s, lua_State *lua, dkv_slice subject) {
    s->lua = lua;
    s->machine = dkv_machine_of(lua);
    s->start = subject.data;
    s->end = subject.data + subject.len;
    s->depth = 0;
}

/* Finds the first match that begins at or after *at, and moves *at there. Returns its end. */
static place next_match(search *s, place *at, place pattern, bool is_anchored) {
    for (;; ++*at) {
        dkv_machine_charge(s->machine, 1);
        s->n = 0;
        place end = match(s, *at, pattern);
        if (end || is_anchored || *at == s->end) return end;
    }
}

/* Without captures, the first one is the whole match. */
static void push_capture(search *s, int index, place start, place end) {
    if (index && index >= s->n) luaL_error(s->lua, "invalid capture index");
    capture found = s->n ? s->captures[index] : (capture){start, end, false};
    if (!found.end) luaL_error(s->lua, "unfinished capture");
    if (found.is_position) {
        lua_pushinteger(s->lua, found.start - s->start + 1);
    } else {
        dkv_lua_push_bytes(s->lua, (dkv_slice){found.start, (size_t)(found.end - found.start)});
    }
}

static int push_captures(search *s, int least, place start, place end) {
    int n = s->n > least ? s->n : least;
    luaL_checkstack(s->lua, n, "too many captures");
    for (int i = 0; i < n; i++) push_capture(s, i, start, end);
    return n;
}

static int find_or_match(lua_State *lua, bool wants_places) {
    dkv_slice subject = dkv_lua_check_bytes(lua, 1), pattern = dkv_lua_check_bytes(lua, 2);
    int64_t len = (int64_t)subject.len, from = dkv_lua_truncate(luaL_optnumber(lua, 3, 1));
    if (from < 0) from += len + 1;
    search s;
    begin(&s, lua, subject);
    place at = s.start + (from < 1 ? 0 : from > len ? len : from - 1), end;
    dkv_machine_charge(s.machine, pattern.len / DKV_BYTES_PER_STEP);
    if (wants_places &&
        (lua_toboolean(lua, 4) || !strpbrk((const char *)pattern.data, "^$*+?.([%-"))) {
        place found = memmem(at, (size_t)(s.end - at), pattern.data, pattern.len);
        dkv_machine_charge(s.machine,
                           (uint64_t)((found ? found : s.end) - at) / DKV_BYTES_PER_STEP);
        s.n = 0;
        at = found;
        end = found ? found + pattern.len : NULL;
    } else {
        bool is_anchored = pattern.data[0] == '^';
        end = next_match(&s, &at, pattern.data + is_anchored, is_anchored);
    }
    if (!end) {
        lua_pushnil(lua);
        return 1;
    }
    if (!wants_places) return push_captures(&s, 1, at, end);
    lua_pushinteger(lua, at - s.start + 1);
    lua_pushinteger(lua, end - s.start);
    return 2 + push_captures(&s, 0, at, end);
}

static int find(lua_State *lua) {
    return find_or_match(lua, true);
}

static int first_match(lua_State *lua) {
    return find_or_match(lua, false);
}

/* The upvalues are the subject, the pattern, and the offset at which the search goes on. */
static int continue_matches(lua_State *lua) {
    search s;
    begin(&s, lua, dkv_lua_bytes(lua, lua_upvalueindex(1)));
    lua_Integer offset = lua_tointeger(lua, lua_upvalueindex(3));
    if (offset > s.end - s.start) return 0;
    place at = s.start + offset;
    place end = next_match(&s, &at, dkv_lua_bytes(lua, lua_upvalueindex(2)).data, false);
    if (!end) return 0;
    lua_pushinteger(lua, end - s.start + (end == at));
    lua_replace(lua, lua_upvalueindex(3));
    return push_captures(&s, 1, at, end);
}

static int all_matches(lua_State *lua) {
    dkv_lua_check_bytes(lua, 1);
    dkv_lua_check_bytes(lua, 2);
    lua_settop(lua, 2);
    lua_pushinteger(lua, 0);
    lua_pushcclosure(lua, continue_matches, 3);
    return 1;
}

static void add_top(search *s, dkv_text *text) {
    dkv_slice bytes = dkv_lua_bytes(s->lua, -1);
    if (!bytes.data) {
        luaL_error(s->lua, "invalid replacement value (a %s)", luaL_typename(s->lua, -1));
    }
    dkv_text_add(text, bytes.data, bytes.len);
    lua_pop(s->lua, 1);
}

static void add_template(search *s, dkv_text *text, place start, place end) {
    dkv_slice template = dkv_lua_bytes(s->lua, 3);
    for (size_t i = 0; i < template.len; i++) {
        bool is_escaped = template.data[i] == '%';
        uint8_t byte = template.data[i += is_escaped];
        if (!is_escaped || !isdigit(byte)) {
            dkv_text_add_byte(text, byte);
        } else if (byte == '0') {
            dkv_machine_charge(s->machine, 1);
            dkv_text_add(text, start, (size_t)(end - start));
        } else {
            push_capture(s, byte - '1', start, end);
            add_top(s, text);
        }
    }
}

static void add_replacement(search *s, dkv_text *text, place start, place end) {
    lua_State *lua = s->lua;
    if (lua_isstring(lua, 3)) {
        add_template(s, text, start, end);
        return;
    }
    if (lua_istable(lua, 3)) {
        push_capture(s, 0, start, end);
        lua_gettable(lua, 3);
    } else {
        lua_pushvalue(lua, 3);
        lua_call(lua, push_captures(s, 1, start, end), 1);
    }
    if (lua_toboolean(lua, -1)) {
        add_top(s, text);
    } else {
        lua_pop(lua, 1);
        dkv_text_add(text, start, (size_t)(end - start));
    }
}

static int substitute(lua_State *lua) {
    dkv_slice subject = dkv_lua_check_bytes(lua, 1), pattern = dkv_lua_check_bytes(lua, 2);
    int64_t n = 0, most = dkv_lua_truncate(luaL_optnumber(lua, 4, (double)subject.len + 1));
    luaL_argcheck(lua, lua_isstring(lua, 3) || lua_istable(lua, 3) || lua_isfunction(lua, 3), 3,
                  "string/function/table expected");
    bool is_anchored = pattern.data[0] == '^';
    if (is_anchored && most > 1) most = 1;
    search s;
    begin(&s, lua, subject);
    dkv_text text = dkv_text_begin(lua);
    place copied = s.start, at = s.start, end;
    while (n < most && (end = next_match(&s, &at, pattern.data + is_anchored, is_anchored))) {
        n++;
        dkv_text_add(&text, copied, (size_t)(at - copied));
        add_replacement(&s, &text, at, end);
        copied = end;
        if (at == s.end) break;
        at = end + (end == at);
    }
    dkv_text_add(&text, copied, (size_t)(s.end - copied));
    dkv_text_push(&text, lua);
    lua_pushinteger(lua, n);
    return 2;
}

void dkv_lua_open_patterns(lua_State *lua) {
    static const luaL_Reg functions[] = {{"find", find},          {"match", first_match},
                                         {"gmatch", all_matches}, {"gfind", all_matches},
                                         {"gsub", substitute},    {NULL, NULL}};
    luaL_register(lua, "string", functions);
    lua_pop(lua, 1);
}
