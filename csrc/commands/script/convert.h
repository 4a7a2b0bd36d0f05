/* Converts between answers and values of Lua, by the rules of Redis 7.0. No metamethod runs. */
#ifndef DKV_SCRIPT_CONVERT_H
#define DKV_SCRIPT_CONVERT_H

#include "script/machine.h"

/* Takes the first answer from the list, and pushes it. */
void dkv_lua_push_answer(lua_State *lua, dkv_slice *list);

/* Replaces the value on top of the stack with a table that has it in this field. */
void dkv_lua_wrap(lua_State *lua, const char *field);

/* Pushes this field of the table on top of the stack, if it has this type. */
bool dkv_lua_push_field(lua_State *lua, const char *field, int type);

/* Pops a value, and adds it as one answer. Stops the run if that is too long or too deep. */
void dkv_lua_pop_answer(lua_State *lua, dkv_answers *answers);

/* Adds a STATUS or an ERROR. The text ends at a zero byte, and its line breaks become spaces. */
void dkv_script_add_line(dkv_answers *answers, dkv_answer_kind kind, const char *text);

#endif
