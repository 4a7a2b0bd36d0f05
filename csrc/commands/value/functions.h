/* The libraries of functions, as the cluster stores them (model/settings.h).
 *
 * All libraries share one string of at most DKV_VALUE_MAX bytes. It has the form of a list of
 * commands (model/commands.h), with one entry for each library:
 *
 *     its name, its code, and for each function: name, description, one byte of flags
 *
 * No two functions have the same name, whatever its case. Only this command changes the string:
 *
 *     DKV.FUNCTION libraries LOAD [REPLACE] code | DELETE name | FLUSH [ASYNC | SYNC]
 *
 * It runs in a round like any other command, so two loads cannot undo each other, and nobody has to
 * repeat one. LOAD runs the code in the sandbox, to learn its functions (script/script.h).
 *
 * A load is confirmed only when no node uses the previous code (node/settings.h). Loading the same
 * code again need not wait, unless it would overtake the first load. So from feature level 5 on, a
 * new entry has a random *stamp* as its last argument, and LOAD answers with an array of the name
 * and the stamp. After the wait, the client's node removes the stamp:
 *
 *     DKV.FUNCTION libraries CONFIRM stamp
 *
 * A load that finds the same code changes nothing, and waits only if the stamp is still there.
 *
 * A call travels as an EVAL whose source is DKV_CALL_MARK, the function's name, a line break, and
 * the code of its library. So other nodes need no copy, and a repeated run has the same code.
 * Between nodes, a hash usually stands for that code (replica/sources.h). */
#ifndef DKV_VALUE_FUNCTIONS_H
#define DKV_VALUE_FUNCTIONS_H

#include "model/commands.h"

#define DKV_FUNCTION_COMMAND "dkv.function"
#define DKV_CALL_MARK "#!function "

/* The names of the lowest bits of the flags. Only the first one makes a difference in dkv. */
#define DKV_FUNCTION_FLAGS 5u
extern const char *const dkv_function_flags[DKV_FUNCTION_FLAGS];
enum { DKV_FUNCTION_NO_WRITES = 1, DKV_FUNCTION_IS_DESCRIBED = 128 };

/* The slices of both borrow. */
typedef struct dkv_function {
    dkv_slice name, description;
    dkv_slice code; /* of its library */
    uint8_t flags;
    uint8_t habit; /* for the owner of an index */
} dkv_function;

typedef struct dkv_library {
    dkv_slice name, code;
    dkv_slice stamp;     /* empty once its load is confirmed */
    dkv_slice functions; /* for dkv_library_next */
    size_t n_functions;
} dkv_library;

/* Takes the first library from a string that has passed dkv_commands_check. False at its end. */
bool dkv_libraries_next(dkv_slice *all, dkv_library *out);

/* Takes the first function from a library. False if none is left. */
bool dkv_library_next(dkv_library *library, dkv_function *out);

/* Fills an empty buffer with all functions of the string, sorted by name. NO_MEMORY. */
int dkv_functions_index(dkv_slice all, dkv_buf *index);

/* NULL if there is none with this name. */
dkv_function *dkv_functions_find(const dkv_buf *index, dkv_slice name);

/* Whether a library or a function may have this name. */
bool dkv_function_name_is_valid(dkv_slice name);

#define DKV_FUNCTION_BAD_NAME                                                                      \
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least " \
    "one character long"

/* Whether the source of an EVAL is a call. If so, sets *name and *code. */
bool dkv_function_call_read(dkv_slice source, dkv_slice *name, dkv_slice *code);

#endif
