/* The beginnings of private structs of Lua 5.1, for what its API does not tell. */
#ifndef DKV_SCRIPT_LAYOUT_H
#define DKV_SCRIPT_LAYOUT_H

#include <lua.h>
#include <stdbool.h>
#include <stdint.h>

_Static_assert(LUA_VERSION_NUM == 501, "this file and crowds.c know the structs of Lua 5.1");

/* A CallInfo. */
typedef struct dkv_lua_frame {
    void *base, *function, *top, *instruction;
    int n_results; /* that the caller takes, or LUA_MULTRET */
} dkv_lua_frame;

/* A lua_State. */
typedef struct dkv_lua_state {
    void *next;
    uint8_t type, marked, status;
    void *top, *base;
    void *global;
    const dkv_lua_frame *frame;
} dkv_lua_state;

/* Whether the call of the running C function is a statement, so that nobody sees its results. */
static inline bool dkv_lua_discards_results(const lua_State *lua) {
    return ((const dkv_lua_state *)(const void *)lua)->frame->n_results == 0;
}

#endif
