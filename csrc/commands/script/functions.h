/* Runs the code of a library, which registers its functions (value/functions.h).
 *
 * That code sees only a small table `redis`, as in Redis. So it has no keys, time or random
 * numbers, and each node gets the same state from it. program.c keeps the image of that state, with
 * which each call begins: a library's variables do not outlast a call. */
#ifndef DKV_SCRIPT_FUNCTIONS_H
#define DKV_SCRIPT_FUNCTIONS_H

#include "script/machine.h"
#include "value/functions.h"

/* The stack has only the compiled code. Runs it, and leaves only the table of its functions. Stops
 * the machine after an error. */
void dkv_lua_register_functions(lua_State *lua);

/* Adds three answers for each function in that table: name, description and flags. */
void dkv_lua_list_functions(lua_State *lua, dkv_answers *answers);

/* Replaces that table with one function, and returns its flags. Stops the machine without one. */
unsigned dkv_lua_choose_function(lua_State *lua, dkv_slice name);

#endif
