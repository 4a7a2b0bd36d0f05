/* What scripts can call. Each function here adds its part to the globals of a new state.
 *
 * A function whose work depends on its arguments charges steps for it. Therefore the patterns are
 * not those of Lua's library, which cannot be interrupted. Debian's cjson and bit are not used
 * either: cjson allocates outside of the arena, and both lack security fixes.
 *
 * Lua 5.1 gets no more fixes, and Debian's package has only the last one below. These are the
 * advisories for the Lua in Redis and Valkey; tests/c/test_script_sandbox.c tests each guard.
 *
 * - CVE-2025-49844, CVE-2024-46981: the collector frees or runs something at the wrong time. Guard:
 *   it never runs, and scripts cannot start it.
 * - CVE-2025-46817: overflow in `unpack`. Guard: dkv's own `unpack`, which computes with 64 bits.
 * - CVE-2025-46819: overflow in the lexer, from a bracket of 2 GiB. Guard: the limit on the source;
 *   no `loadstring`.
 * - CVE-2025-46818, CVE-2022-24735, CVE-2022-24736: a script changes what later ones use. Guard:
 *   each run gets a fresh copy.
 * - CVE-2025-67733: line breaks in an error forge answers. Guard: they become spaces.
 * - CVE-2024-31449: overflow in `bit.tohex`. Guard: dkv's own `bit`.
 * - CVE-2022-24834, CVE-2018-11218: overflows in `cjson` and `cmsgpack`. Guard: dkv's own libraries
 *   check lengths and the stack.
 * - CVE-2018-11219, CVE-2015-8080, CVE-2020-14147: overflows in `struct`. Guard: dkv's own `struct`
 *   checks sizes and offsets.
 * - CVE-2022-0543: `package` loads native code. Guard: that library is never opened; a test lists
 *   all globals.
 * - CVE-2021-32626: deep answers overflow Lua's stack. Guard: the limit on levels; each level
 *   reserves its slots.
 * - CVE-2015-4335: bytecode escapes the sandbox. Guard: every source is compiled as text.
 * - CVE-2014-5461: functions with `...` overflow the stack. Guard: Debian's package has the fix. */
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

#define DKV_LUA_REDIS_VERSION 0x070400 /* of a new state */

/* Replaces that version in redis.REDIS_VERSION and redis.REDIS_VERSION_NUM. */
void dkv_lua_set_version(lua_State *lua, uint32_t version);

/* These run KEYS and SCAN, and add the answer to machine->answers. The second returns an error
 * instead, or NULL. Both stop the machine if run.listings lacks the keys. */
void dkv_script_list_keys(dkv_machine *machine, dkv_slice pattern);
const char *dkv_script_scan(dkv_machine *machine, dkv_args args);

/* Adds the answer of a script that has stopped for this reason. */
void dkv_script_ask_for_listing(const dkv_machine *machine, dkv_answers *answers);

/* From now on, it is an error to read or to set a global that does not exist. */
void dkv_lua_close_globals(lua_State *lua);

#endif
