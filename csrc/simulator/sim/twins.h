/* A spare machine that runs a second process with the id of a member (member/twins.h). */
#ifndef DKV_SIM_TWINS_H
#define DKV_SIM_TWINS_H

#include "sim/world.h"

/* From now on, the spare `machine` runs with the id of `member`. Its disk is empty, or with
 * `copies` a copy of the member's. Its process must not run; dkv_world_start starts it.
 * NO_MEMORY. */
int dkv_world_make_twin(dkv_world *world, uint16_t machine, uint16_t member, bool copies);

/* New links to `member` lead to `machine` from now on. Open ones stay. */
void dkv_world_move_address(dkv_world *world, uint16_t member, uint16_t machine);

#endif
