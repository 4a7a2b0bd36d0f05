/* The subcommands of MEMORY, OBJECT, XGROUP and XINFO: all that Redis 7.4 has, also those that dkv
 * lacks, so that an error can name the real fault. The key follows the subcommand. HELP has none.
 */
#ifndef DKV_VALUE_SUBCOMMANDS_H
#define DKV_VALUE_SUBCOMMANDS_H

#include "value/value.h"

typedef struct dkv_subcommand {
    const char *command, *name;  /* in small letters */
    int8_t arity;                /* see dkv_command */
    void (*run)(dkv_call *call); /* private; NULL: dkv lacks it, and `text` says what to use */
    const char *text;            /* its line in HELP; NULL: only dkv's own clients use it */
} dkv_subcommand;

extern const dkv_subcommand dkv_subcommands[];
extern const size_t dkv_subcommands_n;

/* The one that argument 1 names, or NULL. */
const dkv_subcommand *dkv_subcommand_find(const dkv_command *command, dkv_args args);

typedef struct dkv_capitals {
    char text[32];
} dkv_capitals;

/* The name of a command or subcommand, as errors and HELP write it. */
dkv_capitals dkv_in_capitals(const char *name);

/* Fails a command with subcommands whose arguments do not fit its row. */
void dkv_subcommand_refuse(dkv_call *call);

/* The function in the rows of these commands. */
void dkv_run_subcommand(dkv_call *call);

#endif
