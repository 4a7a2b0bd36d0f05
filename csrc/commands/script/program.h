/* Compiles scripts, and keeps the images of the compiled ones (see machine.h). */
#ifndef DKV_SCRIPT_PROGRAM_H
#define DKV_SCRIPT_PROGRAM_H

#include "script/machine.h"

/* What the first line of a script declares, such as "#!lua flags=no-writes". */
typedef enum dkv_declared {
    DKV_DECLARES_NOTHING,
    DKV_DECLARES_WRITES,
    DKV_DECLARES_NO_WRITES,
} dkv_declared;

/* Gives the machine a fresh state, with only the script's function on its stack, and its whole
 * budget. The state is the same whether the script was known or not. Stops the machine if the
 * source has a mistake. */
dkv_declared dkv_program_load(dkv_machine *machine, dkv_slice source);

/* The same for the code of a library, with the table of its functions (functions.h). */
void dkv_program_load_library(dkv_machine *machine, dkv_slice code);

#endif
