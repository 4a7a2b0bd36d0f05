/* How often a node asks other members the same about a change of the cluster map. */
#include <stdlib.h>

#include "node/internal.h"

bool dkv_change_may_ask(dkv_node *node, const dkv_moment *at, uint16_t member, uint32_t pause_ms) {
    dkv_change *change = &node->change;
    if (!change->again_ns) {
        change->again_ns = calloc(dkv_map_of(node)->n_numbers, sizeof *change->again_ns);
        if (!change->again_ns) return true;
    }
    if (change->again_ns[member] > at->now_ns) return false;
    change->again_ns[member] = at->now_ns + dkv_ns_of_ms(pause_ms);
    return true;
}

void dkv_change_forget_questions(dkv_change *change) {
    free(change->again_ns);
    change->again_ns = NULL;
}
