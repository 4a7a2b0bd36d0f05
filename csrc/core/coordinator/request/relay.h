/* A *relay* coordinates a write without being a replica of its key. It sends the records of many
 * writes to each replica in one message, so fewer messages and syncs are needed than if it
 * forwarded them.
 *
 * The write must wait for all replicas and must not have been sent before, and all must be able to
 * take it now. The rules of write.c hold for a relay too. It has no record, so it cannot deliver
 * hints. Instead, every replica that has received a record from a relay soon compares the share
 * with the other replicas (see dkv_heal_note_sender).
 *
 * dkv's client brings the version of the write. At feature level 2, a relay also issues versions,
 * for requests that are `in_bulk`. Their clients expect what forwarding gives them: a write of a
 * key with conditional writes joins these, and so does not end as UNKNOWN when it meets one. A
 * relay does not know such keys. Therefore its record is *tentative*:
 *
 * 1. A replica declines a tentative record, and stores nothing, if it has a recent ballot for the
 *    key. Only the two versions decide that, so replicas with the same record agree.
 * 2. If all replicas have declined, nothing was written. The relay drops the version and forwards
 *    the write.
 * 3. If any replica gives another answer, the version may be stored. Then the write keeps it, and
 *    those that have declined get the record again, not as a tentative one.
 *
 * A write with `awaits_all` succeeds without some replicas. But these may hold leases, which only
 * other replicas know and can revoke (leases.h). Therefore:
 *
 * 4. A relay confirms a write only if all replicas have it. If the level is reached, and the others
 *    have failed or are silent for DKV_AWAITS_MS, it forwards the write with its version to a
 *    replica that has confirmed it, like a client that has lost its coordinator.
 *    With `awaits_briefly`, it gives up a slow replica as soon as a coordinator would, and relays
 *    nothing during its pause. If the answers have already proved that no earlier write has a
 *    later version, the forwarded write `is_ordered`, and every confirmation counts.
 *
 * A relay needs a link to each member. Forwarded writes need one from each member to each other
 * one, and a link costs some milliseconds of CPU time. So a hundred nodes without links cannot take
 * a thousand forwarded writes in time, if they share a machine. Therefore a node of a large cluster
 * with many requests in flight is *crowded*. All writes of its clients are `in_bulk`, writes wait
 * for its links, and it opens these faster. It issues versions at feature level 1 too, which a new
 * cluster has until all its nodes have met; then its records are not tentative. */
#ifndef DKV_COORDINATOR_RELAY_H
#define DKV_COORDINATOR_RELAY_H

#include "replica/state.h"

struct write_request;

#define DKV_SMALL_CLUSTER_MAX 20u               /* members; a large cluster has more */
#define DKV_RELAY_DECLINED DKV_ERR_PRECONDITION /* the error of an APPLY_REPLY by rule 1 */

bool dkv_relay_is_crowded(const dkv_replica *replica);

/* Whether this node may be the relay of the write, provided that all replicas can take it. */
bool dkv_relay_may(dkv_replica *replica, struct write_request *w);

/* Whether the first record of the write is tentative. */
bool dkv_relay_is_tentative(const dkv_replica *replica, const struct write_request *w);

/* Rule 1, for an APPLY. */
bool dkv_relay_declines(const dkv_replica *replica, const dkv_message *message);

/* Rule 2, after an answer. If it returns true, the write must be attempted again. */
bool dkv_relay_withdraws(struct write_request *w);

/* Rule 3, after an answer. If it returns true, the replicas that are NOT_ASKED need the record. */
bool dkv_relay_insists(struct write_request *w);

/* Whether rule 4 applies to the write, whose record this node has sent. */
bool dkv_relay_awaits(const struct write_request *w);

/* Rule 4, when the time is up: the silent replicas count as failed if the others are enough. */
void dkv_relay_stop_waiting(struct write_request *w);

/* Rule 4, when no answer is due. If it returns true, the write must be attempted again. */
bool dkv_relay_hands_over(dkv_replica *replica, struct write_request *w);

/* The replicas that had not confirmed the write then. Borrows from the write's map. */
dkv_node_names dkv_relay_missing(const struct write_request *w);

#endif
