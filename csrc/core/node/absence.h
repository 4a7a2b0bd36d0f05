/* Lets the horizon (heal/horizon.h) pass members that stay away, so that the others don't fill up
 * with tombstones. Such a member is *left behind*: the tombstones that it needs may be gone.
 *
 * It takes two more questions at the end of an attempt of horizon.c, when all members that the
 * driver can reach have closed a time and compared their records. The others are the *absentees*.
 *
 *     POLL   the driver names the absentees, and each member answers with its stance
 *     MARK   each member stores the time as the mark of each absentee (member/trust.h, rule 12)
 *     then   the time is the horizon of all keys
 *
 * Rules:
 * 1. Each of the remaining members is in sync, without a waived comparison, and has compared its
 *    records with all the others. They are a majority of the replicas of every key. So they have
 *    every write up to the time that a majority has confirmed.
 * 2. They are a majority of all members, and none of them reaches an absentee. So the two sides of
 *    a partition cannot leave each other behind. No keys are moving.
 * 3. They all have the marks on disk before the horizon moves. So a node that hears of that
 *    horizon has heard of the marks.
 * 4. An absentee that hears of its mark is no longer in sync. Then rules 1 and 4 of heal/horizon.h
 *    keep its old records out of repairs, reads and rounds. That includes its locks and commits,
 *    whose transactions the others have ended and forgotten. Nothing is waived: a store that loses
 *    data still needs a comparison with the absentee.
 * 5. When a node's horizon reaches a mark, it closes its links with that member. So the member has
 *    heard of both before the node believes it again.
 * 6. Either an operator has declared the absentees lost at all remaining members. Or each was away
 *    for `absence_ms`, all settings allow the step, and waiting deletions threaten some member.
 *    A member that was left behind needs neither time nor threat until it has been back.
 * 7. With the durability `interval`, only an operator decides. One power cut could leave no store
 *    in sync, and then the old records of an absentee would stay (heal/horizon.h, rule 3).
 *
 * The price: writes at level ONE that only absentees had may be lost. */
#ifndef DKV_NODE_ABSENCE_H
#define DKV_NODE_ABSENCE_H

#include "node/internal.h"

#define DKV_ABSENTEES_MAX 64u /* if a node cannot reach more members, the horizon waits */

/* The trust and the store exist. */
void dkv_absence_init(dkv_node *node, uint32_t after_ms);

/* Acts on new marks and horizons (rules 4 and 5). */
void dkv_absence_follow(dkv_node *node, const dkv_moment *at);

/* Notes when waived comparisons were made up for, and when nothing waits any more. */
void dkv_absence_tick(dkv_node *node);

/* This member's stance on the absentees that `asked` names. */
uint32_t dkv_absence_stance(dkv_node *node, const dkv_moment *at, const dkv_closing *asked);

/* Notes how many deletions wait, and for error messages, for which member that is away. */
void dkv_absence_note_backlog(dkv_node *node, const dkv_moment *at);

typedef enum dkv_pass {
    DKV_PASS_NO,    /* the horizon waits for the absentees */
    DKV_PASS_ASKS,  /* answers are due */
    DKV_PASS_MOVES, /* the proposed time is the horizon of all keys */
} dkv_pass;

/* The driver's next step. All members that it can reach have compared their records. */
dkv_pass dkv_absence_drive(dkv_node *node, const dkv_moment *at);

/* Notes since when the driver cannot reach each member. */
void dkv_absence_note_away(dkv_node *node, const dkv_moment *at);

/* Notes a CLOSE_REPLY. Returns true if it was the last answer that the driver was waiting for. */
bool dkv_absence_answered(dkv_node *node, uint16_t member, const dkv_message *reply);

#endif
