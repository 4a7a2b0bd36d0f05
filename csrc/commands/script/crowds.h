/* Makes a string of Lua in constant time, also among many similar ones.
 *
 * Lua keeps one copy of each string, in a hash table with chains. Version 5.1 hashes only about 32
 * bytes of a string, so jobs that differ in nothing but a counter *crowd* one chain. A script that
 * reads 100,000 of them would compare five billion pairs.
 *
 * So crowded strings are also kept in an index by a hash of all their bytes. While Lua makes the
 * string, its chain has only the equal one, or none. The result is the same as without the index.
 *
 * The API of Lua has no way to the chains. This needs the layout of three structs of Lua 5.1, whose
 * last release was in 2012, and a collector that never runs (machine.h). The Lua of the wheels
 * hashes all bytes, and has no crowds. */
#ifndef DKV_SCRIPT_CROWDS_H
#define DKV_SCRIPT_CROWDS_H

#include <lua.h>

#include "base/bytes.h"
#include "base/map.h"

/* All zero is a valid empty index. */
typedef struct dkv_crowds {
    dkv_map by_hash;
    int n_chains; /* of Lua's table, at the last look */
} dkv_crowds;

/* Like lua_pushlstring. It marks the strings that it indexes, so take no image afterwards. If Lua's
 * allocator jumps out of it, the state must not be used again. */
void dkv_crowds_push(dkv_crowds *crowds, lua_State *lua, dkv_slice bytes);

/* Empties the index. That is necessary before it serves another state, or an earlier image. */
void dkv_crowds_clear(dkv_crowds *crowds);

#endif
