/* Cuts between a simulated client and a node. As in TCP, a request or an answer on a cut path waits
 * until the path is back, or until the client has given up. dkv_world_heal ends all cuts. */
#ifndef DKV_SIM_REACH_H
#define DKV_SIM_REACH_H

#include "sim/world.h"

#define DKV_SIM_REQUESTS 1u /* the way from the client to the node */
#define DKV_SIM_ANSWERS 2u  /* the way back */

/* Cuts exactly these ways; 0: restores both. NO_MEMORY. */
int dkv_world_cut_client(dkv_world *world, uint32_t client, uint16_t node, unsigned ways);

/* The ways that are cut. */
unsigned dkv_world_client_cuts(const dkv_world *world, uint32_t client, uint16_t node);

/* ---- for the simulator ---- */

/* The client has got no answer on a cut path. It avoids the node until the path is back. */
void dkv_sim_note_silence(dkv_world *world, uint32_t client, uint16_t node);
bool dkv_sim_is_silent(const dkv_world *world, uint32_t client, uint16_t node);

/* Ends all cuts, and frees their memory. */
void dkv_sim_cuts_free(dkv_world *world);

#endif
