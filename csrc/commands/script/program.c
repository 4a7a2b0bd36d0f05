#include "script/program.h"

#include "base/hash.h"
#include "base/plant.h"
#include "script/functions.h"
#include "script/libraries.h"

#define PROGRAMS_BYTES_MAX (64u << 20) /* of all images together */
#define HEAVY_BYTES_MAX (2u << 20)     /* the same in the machine of a heavy run */
#define PIECE_BYTES 256u               /* that the compiler reads between two checks of the time */
#define QUOTED(word) (int)((word).len < 100 ? (word).len : 100), (const char *)(word).data

typedef struct program {
    dkv_declared declared;
    size_t source_len, image_len;
    uint8_t bytes[]; /* the image, and then the source */
} program;

/* ---- the first line ---- */

static bool begins_with(dkv_slice text, const char *start) {
    return text.len >= strlen(start) && memcmp(text.data, start, strlen(start)) == 0;
}

static bool is_text(dkv_slice text, const char *other) {
    return dkv_slice_eq(text, dkv_slice_of(other));
}

/* Takes the text up to the next separator, and this separator. */
static dkv_slice take_word(dkv_slice *text, const char *separators) {
    dkv_slice word = {text->data, 0};
    while (word.len < text->len && !strchr(separators, word.data[word.len])) word.len++;
    size_t taken = word.len + (word.len < text->len);
    *text = (dkv_slice){text->data + taken, text->len - taken};
    return word;
}

/* Returns whether "no-writes" is among them. The other flags make no difference in dkv. */
static bool read_flags(dkv_machine *machine, dkv_slice flags) {
    bool has_no_writes = false;
    while (flags.len) {
        dkv_slice flag = take_word(&flags, ",");
        if (is_text(flag, "no-writes")) {
            has_no_writes = true;
        } else if (!is_text(flag, "allow-oom") && !is_text(flag, "allow-stale") &&
                   !is_text(flag, "no-cluster") && !is_text(flag, "allow-cross-slot-keys")) {
            dkv_machine_stop(machine, "ERR Unexpected flag in script shebang: %.*s", QUOTED(flag));
        }
    }
    return has_no_writes;
}

/* Takes the line from the source, but not its end, so that the other lines keep their numbers. */
static dkv_declared read_first_line(dkv_machine *machine, dkv_slice *source) {
    if (!begins_with(*source, "#!")) return DKV_DECLARES_NOTHING;
    const uint8_t *end = memchr(source->data, '\n', source->len);
    if (!end) dkv_machine_stop(machine, "ERR Invalid script shebang");
    dkv_slice line = {source->data, (size_t)(end - source->data)};
    *source = (dkv_slice){end, source->len - line.len};
    dkv_slice word = take_word(&line, " \t\r");
    if (!dkv_slice_is_word(word, "#!lua")) {
        dkv_machine_stop(machine, "ERR Unexpected engine in script shebang: %.*s", QUOTED(word));
    }
    dkv_declared declared = DKV_DECLARES_WRITES;
    while (line.len) {
        word = take_word(&line, " \t\r");
        if (!word.len) continue;
        if (!begins_with(word, "flags=")) {
            dkv_machine_stop(machine, "ERR Unknown lua shebang option: %.*s", QUOTED(word));
        }
        take_word(&word, "=");
        if (read_flags(machine, word)) declared = DKV_DECLARES_NO_WRITES;
    }
    return declared;
}

/* ---- compiling ---- */

static void restore_libraries(dkv_machine *machine) {
    if (machine->libraries.len) {
        dkv_machine_restore(machine, dkv_buf_slice(&machine->libraries));
        return;
    }
    dkv_machine_open(machine);
    lua_State *lua = machine->lua;
    dkv_lua_open_standard(lua);
    dkv_lua_open_patterns(lua);
    dkv_lua_open_redis(lua);
    dkv_lua_open_cjson(lua);
    dkv_lua_open_cmsgpack(lua);
    dkv_lua_open_struct(lua);
    dkv_lua_open_bit(lua);
    lua_pushboolean(lua, false);
    lua_setglobal(lua, "KEYS");
    lua_pushboolean(lua, false);
    lua_setglobal(lua, "ARGV");
    dkv_lua_close_globals(lua);
    if (dkv_buf_append(&machine->libraries, dkv_machine_image(machine))) {
        dkv_machine_stop_without_memory(machine);
    }
}

typedef struct reader {
    dkv_slice rest;
    bool has_begun;
} reader;

/* Lua recognises bytecode by its first byte. So the first byte is always a space. */
static const char *read_piece(lua_State *lua, void *state, size_t *len) {
    reader *r = state;
    if (!r->has_begun) {
        r->has_begun = true;
        *len = 1;
        return " ";
    }
    dkv_machine_check(dkv_machine_of(lua));
    if (!r->rest.len) return NULL;
    *len = r->rest.len < PIECE_BYTES ? r->rest.len : PIECE_BYTES;
    r->rest = (dkv_slice){r->rest.data + *len, r->rest.len - *len};
    return (const char *)r->rest.data - *len;
}

static void compile_text(dkv_machine *machine, dkv_slice source, bool is_library) {
    restore_libraries(machine);
    const char *name = is_library ? "@user_function" : "@user_script";
    if (lua_load(machine->lua, read_piece, &(reader){source, false}, name) == 0) return;
    dkv_machine_stop(machine, "ERR Error compiling %s: %s",
                     is_library ? "function" : "script (new function)",
                     lua_tostring(machine->lua, -1));
}

static int write_piece(lua_State *lua, const void *bytes, size_t len, void *to) {
    if (dkv_buf_append(to, (dkv_slice){bytes, len}))
        dkv_machine_stop_without_memory(dkv_machine_of(lua));
    return 0;
}

/* Most of the arena is now the compiler's garbage, which every run would have to copy. So this
 * moves the function to a fresh state, as bytecode. Returns false if Lua's loader refuses it. */
static bool drop_garbage(dkv_machine *machine) {
    dkv_buf *bytecode = &machine->texts;
    bytecode->len = 0;
    lua_dump(machine->lua, write_piece, bytecode);
    restore_libraries(machine);
    int status = luaL_loadbuffer(machine->lua, (const char *)bytecode->data, bytecode->len, "");
    bytecode->len = 0;
    return status == 0;
}

static void compile(dkv_machine *machine, dkv_slice source, bool is_library) {
    dkv_machine_refill(machine);
    compile_text(machine, source, is_library);
    if (!drop_garbage(machine)) compile_text(machine, source, is_library);
}

static dkv_declared compile_script(dkv_machine *machine, dkv_slice source) {
    dkv_declared declared = read_first_line(machine, &source);
    compile(machine, source, false);
    return declared;
}

/* value/functions.c reads its first line. */
static dkv_declared compile_library(dkv_machine *machine, dkv_slice code) {
    while (code.len && code.data[0] != '\n') code = (dkv_slice){code.data + 1, code.len - 1};
    compile(machine, code, true);
    dkv_lua_set_version(machine->lua, machine->version);
    dkv_lua_register_functions(machine->lua);
    return DKV_DECLARES_NOTHING;
}

/* ---- images ---- */

/* Does nothing if there is no room. */
static void keep(dkv_machine *machine, uint64_t hash, dkv_slice source, dkv_declared declared) {
    dkv_slice image = dkv_machine_image(machine);
    size_t bytes = sizeof(program) + image.len + source.len;
    size_t most = machine->budget ? HEAVY_BYTES_MAX : PROGRAMS_BYTES_MAX;
    program *kept = dkv_lru_add(&machine->programs, hash, bytes, most);
    if (!kept) return;
    *kept = (program){declared, source.len, image.len};
    memcpy(kept->bytes, image.data, image.len);
    if (source.len) memcpy(kept->bytes + image.len, source.data, source.len);
}

static dkv_declared load(dkv_machine *machine, dkv_slice source, bool is_library) {
    if (source.len > DKV_SCRIPT_SOURCE_MAX) {
        dkv_machine_stop_at_limit(machine, DKV_SCRIPT_SOURCE_MAX, "bytes of source");
    }
    /* The code of a library has run in its image, and may have read the version. */
    uint64_t hash = dkv_checksum(source, 0) ^ (is_library ? machine->version : 0);
    const program *known = dkv_lru_get(&machine->programs, hash);
    dkv_declared declared;
    if (known &&
        dkv_slice_eq(source, (dkv_slice){known->bytes + known->image_len, known->source_len})) {
        dkv_machine_restore(machine, (dkv_slice){known->bytes, known->image_len});
        declared = known->declared;
    } else {
        declared = is_library ? compile_library(machine, source) : compile_script(machine, source);
        /* An image cannot have indexed strings (crowds.h). */
        if (!machine->crowds.by_hash.len) keep(machine, hash, source, declared);
    }
    dkv_machine_refill(machine);
    return declared;
}

dkv_declared dkv_program_load(dkv_machine *machine, dkv_slice source) {
    dkv_declared declared = load(machine, source, false);
    dkv_lua_set_version(machine->lua, machine->version);
    return declared;
}

void dkv_program_load_library(dkv_machine *machine, dkv_slice code) {
    if (DKV_PLANTED(KEEP_UPVALUES) && machine->libraries.len) {
        dkv_machine_refill(machine);
        lua_settop(machine->lua, 0);
        lua_pushlstring(machine->lua, (const char *)code.data, code.len);
        lua_rawget(machine->lua, LUA_REGISTRYINDEX);
        if (lua_istable(machine->lua, 1)) return;
    }
    load(machine, code, true);
    if (DKV_PLANTED(KEEP_UPVALUES)) {
        lua_pushlstring(machine->lua, (const char *)code.data, code.len);
        lua_pushvalue(machine->lua, 1);
        lua_rawset(machine->lua, LUA_REGISTRYINDEX);
    }
}
