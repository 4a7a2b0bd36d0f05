/* What scripts can call. Each function here adds its part to the globals of a new state.
 *
 * A function whose work depends on its arguments charges steps for it. Therefore the patterns are
 * not those of Lua's library, which cannot be interrupted. Debian's cjson and bit are not used
 * either: cjson allocates outside of the arena, and both lack security fixes (docs/scripts.md). */
#ifndef DKV_SCRIPT_LIBRARIES_H
#define DKV_SCRIPT_LIBRARIES_H

#include "script/machine.h"

/* Lua's own libraries, without all that reaches outside. Comes first. */
void dkv_lua_open_standard(lua_State *lua);

void dkv_lua_open_patterns(lua_State *lua); /* string.find, match, gmatch and gsub */
void dkv_lua_open_redis(lua_State *lua);
void dkv_lua_open_cjson(lua_State *lua);
void dkv_lua_open_cmsgpack(lua_State *lua);
void dkv_lua_open_struct(lua_State *lua);
void dkv_lua_open_bit(lua_State *lua);

/* Runs KEYS, and adds its answer to machine->answers. Returns an error instead, or NULL. Stops the
 * machine if run.listings lacks the pattern, and leaves the pattern in machine->answers. */
const char *dkv_script_list_keys(dkv_machine *machine, dkv_slice pattern);

/* Adds the answer of a script that has stopped for this reason. */
void dkv_script_ask_for_listing(const dkv_machine *machine, dkv_answers *answers);

/* From now on, it is an error to read or to set a global that does not exist. */
void dkv_lua_close_globals(lua_State *lua);

#endif
