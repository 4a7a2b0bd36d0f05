/* Gives a node the times at which its cached keys were last read (replica/ages.h), after it has
 * started or gained keys. Without them, it would first evict the keys that were written long ago,
 * however often clients read them. Example: n4 joins, asks n1, n2 and n3, and keeps the latest time
 * that any of them knows for each of its keys.
 *
 * 1. A node that stops in good order saves its times in the file "reads", and loads them when it
 *    starts. That covers single nodes, and clusters that stop as a whole.
 * 2. After a start, it also asks the other replicas of its keys. That covers crashes, new disks,
 *    and the reads that it has missed.
 * 3. A new replica asks in both steps of a change that copy records. These steps wait for it,
 *    because all former replicas may leave. Times can arrive before their records.
 * 4. Meanwhile the node evicts only if writes are waiting for room on its disk or in its index.
 * 5. Times are only hints. So the node skips a peer that is down or does not answer, and the file
 *    is neither synced nor checksummed. An outdated file is still true, since later times win.
 *
 * The file has the eight bytes "dkvread1", followed by the rows of dkv_ages_export. */
#ifndef DKV_NODE_READ_TIMES_H
#define DKV_NODE_READ_TIMES_H

#include "node/node.h"

/* Rule 1. Call the first before the node's first step. Both ignore errors of the disk. */
void dkv_read_times_load(dkv_node *node, dkv_disk_run run, void *disk);
void dkv_read_times_save(const dkv_node *node, dkv_disk_run run, void *disk);

/* Notices a start or a new map. Call it after each tick of the replica. */
void dkv_read_times_tick(dkv_node *node, const dkv_moment *at);

/* Takes a READ_TIMES or its reply. */
void dkv_read_times_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                            const dkv_message *message);

/* Rule 3: whether the current step of a change must wait. */
bool dkv_read_times_are_awaited(const dkv_node *node);

#endif
