#include "base/plant.h"

#include "base/err.h"

#ifdef DKV_PLANTS

#include <stdbool.h>
#include <string.h>

/* X(NAME), and what the bug does. */
#define DKV_PLANT_MAP(X)                                                                           \
    X(CONFIRM_BEFORE_SYNC)  /* confirms a write when it was passed to the disk, unsynced */        \
    X(BELIEVE_OLDER)        /* a read returns the older of two records */                          \
    X(FORGET_HINT)          /* a hint without room does not mark its share dirty */                \
    X(BELIEVE_EMPTY)        /* a new, empty store claims to be the one that it replaces */         \
    X(SKIP_LAST_RANGE)      /* repair does not compare the last range of each SUMS request */      \
    X(REPAIR_WITH_OLDER)    /* repair transfers the older of two records */                        \
    X(KEEP_DIGEST)          /* replacing a record does not update the digests */                   \
    X(DROP_BEHIND_DAMAGE)   /* recovery ignores the rest of a segment after damage */              \
    X(GIVE_UP_ALL)          /* declaring one replica lost gives up all others too */               \
    X(LEAVE_ROTTEN)         /* scrub ignores the damage that it finds */                           \
    X(IGNORE_NEWER)         /* a write ignores that replicas have a newer version */               \
    X(TRUST_OLD_COPY)       /* a store that was restored from an old copy stays in sync */         \
    X(VOUCH_BLINDLY)        /* a store that has forgotten all peers vouches for them */            \
    X(REFUSE_FUTURE)        /* a write is refused if its client has seen a time far ahead */       \
    X(USE_ANY_DISK)         /* a store ignores the cluster id of its directory */                  \
    X(MEET_ANY_CLUSTER)     /* peers ignore each other's cluster id */                             \
    X(FOUND_UNASKED)        /* a new store serves before all listed members were tried */          \
    X(FOUND_IN_SILENCE)     /* ... or while enough of them for a cluster are silent */             \
    X(SERVE_UNLISTED)       /* ... or although the list of a founding member lacks it */           \
    X(MERGE_NEW_FOUNDER)    /* a store that has founded a second cluster is merged */              \
    X(ACCEPT_TWIN)          /* any process with a member's id counts as that member */             \
    X(ACCEPT_UNREACHED)     /* ... if nobody answers at the member's address */                    \
    X(KEEP_LINK_OF_TWIN)    /* ... or on a link that it opened before it was replaced */           \
    X(KEEP_LINK_TO_TWIN)    /* ... or on a link to it */                                           \
    X(SERVE_REFUSED)        /* a node serves clients although its peers refuse it */               \
    X(SHARE_LAST_SPACE)     /* merge and recovery have no space of their own on a full disk */     \
    X(RENEW_RESENT)         /* a write that a client sends again gets another version */           \
    X(BEGIN_LATE)           /* a write begins although its client may have given up */             \
    X(RENEW_COPY)           /* a copy of an earlier write gets a new version */                    \
    X(GAP_OVER_KEY)         /* a list tells the client to skip a range that has a key */           \
    X(SKIP_LISTED)          /* a list leaves out the key that did not fit on a page */             \
    X(BELIEVE_HEAD)         /* a listing takes a key that the index does not confirm */            \
    X(BELIEVE_HEAD_END)     /* a listing takes a key for expired without its checksum */           \
    X(HEAD_OF_ANY_TYPE)     /* a listing reads only the head of a root or a lock */                \
    X(MARK_LIVE_ONLY)       /* a search skips the keys that only a cut has */                      \
    X(MISS_RECENT_KEYS)     /* a search ignores the keys that are in no list yet */                \
    X(MISS_WAITING_LIST)    /* a search ignores the key lists that wait for the disk */            \
    X(MISS_NEW_KEY)         /* a search lacks the keys that were written after it */               \
    X(SKIP_FIRST_BLOCK)     /* a search skips the block in which its prefix begins */              \
    X(IGNORE_UNLISTED)      /* a search ignores that a segment lacks key lists */                  \
    X(IGNORE_MISSING_LIST)  /* a gap between two key lists counts as covered */                    \
    X(IGNORE_DAMAGED_LIST)  /* a search goes on without a list that is damaged */                  \
    X(LIST_HALF_A_RUN)      /* the first key list lacks keys from before the upgrade */            \
    X(LIST_AROUND_DAMAGE)   /* backfill makes a list without a damaged record's key */             \
    X(DROP_WANTED)          /* a read that waited for the disk is dropped although it is wanted */ \
    X(REFUSE_STARTED)       /* a full index refuses a write that other replicas have taken */      \
    X(REFUSE_BY_SIZE)       /* ... and so does a store that is not behind, if it is large */       \
    X(FORCE_RELAYED)        /* a replica takes a tentative record despite a recent ballot */       \
    X(WITHDRAW_EARLY)       /* a relay forwards a write that some replicas have taken */           \
    X(COUNT_DECLINED)       /* a relay counts a replica that has declined the record */            \
    X(RELAY_BLINDLY)        /* a relay takes the version that it has issued for the latest one */  \
    X(TRUST_RELAY)          /* replicas do not compare what a relay has sent them */               \
    X(BLAME_PEERS)          /* a node that was stopped considers its peers dead */                 \
    X(IGNORE_QUEUE)         /* a node with a long queue considers its peers dead */                \
    X(BLAME_ACCEPTING)      /* a slow node counts a peer as silent that accepts its links */       \
    X(TRY_ONCE)             /* a node considers a peer dead as soon as a link fails */             \
    X(RETURN_DAMAGED)       /* a record that was given up returns from its catalog */              \
    X(IGNORE_ACCEPTED)      /* a proposal ignores the maps that voters have accepted */            \
    X(SKIP_BARRIER)         /* a move goes on while members still work under an earlier map */     \
    X(SKIP_FENCE)           /* a member that was declared lost still writes under its old map */   \
    X(READ_TOO_EARLY)       /* reads ask a new replica before it has the records */                \
    X(FORGET_TOO_EARLY)     /* former replicas forget records that new ones lack */                \
    X(JOIN_TOO_EARLY)       /* a new replica compares its records with one former replica only */  \
    X(WRITE_FORMER)         /* writes do not wait for new replicas */                              \
    X(NEW_MEMBER_DOWN)      /* a member that was tried before its start stays DOWN */              \
    X(KEEP_SURPLUS)         /* records of keys that have moved away return after a crash */        \
    X(NEVER_COMPACT)        /* the space of keys that have moved away stays in use */              \
    X(MOVE_INTO_MARGIN)     /* a move fills the store of a new replica */                          \
    X(PUSH_INTO_MARGIN)     /* new replicas fill each other's stores */                            \
    X(MARGIN_DESPITE_LOSS)  /* the margin keeps a dead node from being replaced */                 \
    X(RETURN_DROPPED)       /* a range of keys that was dropped returns after a crash */           \
    X(DROP_GUARDS)          /* the log forgets a deletion while it still has an older value */     \
    X(AWAIT_LOST)           /* a change goes on waiting for a member that was declared lost */     \
    X(FILL_LOST)            /* keys still move to a member that was declared lost */               \
    X(END_ON_LOST)          /* a change ends although only former replicas of a key are left */    \
    X(RETURN_TO_LOST)       /* a cancelled change gives keys back to lost members only */          \
    X(PLAN_FOR_LOST)        /* a change begins that moves keys to lost members only */             \
    X(TEAM_IN_ONE_ZONE)     /* a team has two members in one zone */                               \
    X(BALANCE_TEAMS)        /* balancing changes the tokens of a team's member */                  \
    X(TEAMS_TOO_EARLY)      /* teams form below their feature level */                             \
    X(IGNORE_HEIRS)         /* a new replica ignores what another one has from a lost member */    \
    X(LOSE_RUNNING)         /* a change gives up a member that can be reached */                   \
    X(LOSE_UNMET)           /* a cancellation gives up new members without a link */               \
    X(DISMISS_UNTRIED)      /* it trusts a try from before a new member started */                 \
    X(LOSE_AT_ANY_LEVEL)    /* a change gives up a member below feature level 2 */                 \
    X(RECOVER_HALF)         /* a recovery ignores replicas that reads did not ask */               \
    X(IGNORE_REGISTRY)      /* a node adopts the map that it has proposed, whatever is decided */  \
    X(VOTE_TOO_EARLY)       /* a replica that has lost its disk votes before it was compared */    \
    X(BREAK_PROMISE)        /* a plain write counts in spite of a promise */                       \
    X(FORGET_PROMISES)      /* a replica forgets its promises in a restart */                      \
    X(VOTE_FOR_RESENT)      /* a restarted replica votes for a SET that it had no vote for */      \
    X(RUN_AGAIN)            /* a conditional write runs again after its record was sent */         \
    X(JUDGE_LATE)           /* a record is compared with a later time than that of its read */     \
    X(EXPIRE_ALONE)         /* a node tells by its own clock whether a key has expired */          \
    X(KEEP_WRONG_CLOCK)     /* a node works with its own clock although it knows better */         \
    X(IGNORE_VERDICT)       /* of two clocks, the one that has just jumped counts as much */       \
    X(TRUST_NEW_CLOCK)      /* a clock that has just jumped outweighs a corrected one */           \
    X(COUNT_DEAD_CLOCKS)    /* the last clocks of dead peers count like all others */              \
    X(KEEP_REMOVED_CLOCK)   /* the only member goes on with the slow time of a removed one */      \
    X(AWAIT_NEW_CLOCK)      /* a single node needs the clock of one that has yet to join */        \
    X(TRUST_OWN_CLOCK)      /* a node that is alone since its start ends keys by its own clock */  \
    X(WRITE_BY_OWN_CLOCK)   /* a node that is alone issues versions by its own clock */            \
    X(IGNORE_RECORDS)       /* of two clocks, one that is behind the stored records may count */   \
    X(FOLLOW_JUMP)          /* a node works with its own clock right after this has jumped */      \
    X(TRUST_SLOW_PING)      /* a node takes each comparison of clocks for exact */                 \
    X(FORGET_FAST_PING)     /* ... or lets a slow one replace a better one */                      \
    X(READ_WHEN_WOKEN)      /* a node that was stopped answers reads without asking a peer */      \
    X(TRUST_SLOW_CLOCK)     /* a node that is alone serves keys that live by its own clock */      \
    X(TRUST_FAR_CLOCK)      /* a clock that is a little slow makes a very fast one count */        \
    X(WAIT_FOR_SLOW_CLOCK)  /* an old key lives until a slow clock has reached its end */          \
    X(NO_COUNTDOWN)         /* a key lives until an end that may come from a fast clock */         \
    X(SHORT_COUNTDOWN)      /* a countdown ends after at most a second */                          \
    X(DELETE_ANY_END)       /* a countdown deletes a key that has got another end */               \
    X(ONLY_OWNER_EXPIRES)   /* only the first home of a key announces `expired` */                 \
    X(EXPIRE_RENEWED)       /* a timer deletes a key that has not expired */                       \
    X(NO_TIMER_FOR_REPAIR)  /* a repaired record gets no timer for `expired` */                    \
    X(FORGET_TIMERS)        /* nor do the records that a store has already */                      \
    X(LAST_FIELD_AS_KEY)    /* the end of the last field is announced as `expired` */              \
    X(NO_FIELD_TIMERS)      /* only a write announces that fields have expired */                  \
    X(SEAL_DROPS_EXPIRED)   /* a round without a change deletes an expired root */                 \
    X(LOCK_DROPS_EXPIRED)   /* a lock does not keep the expired value */                           \
    X(END_BY_EARLIER)       /* the end of a key is computed from a clock that may be slow */       \
    X(RENEW_END)            /* a write that a client sends again lives longer */                   \
    X(CLOSE_IN_MINORITY)    /* nodes close a time although most members are away */                \
    X(PRODUCER_IN_RESERVE)  /* a script that adds may use the reserve of a full store */           \
    X(UNPAID_NOTE)          /* a pop does not pay for the note of its job */                       \
    X(POP_WITHOUT_ROOM)     /* pops go as far into the reserve as the notes of their jobs */       \
    X(READ_NEEDS_ROOM)      /* a full disk refuses rounds that only read */                        \
    X(SEND_DELETION_ONCE)   /* a started deletion fails at the first replica without room */       \
    X(DELETE_AT_ONCE)       /* deletions do not wait until merge has made room */                  \
    X(NO_OVERDRAFT)         /* the copy of a long job must fit into the reserve for pops */        \
    X(FORGET_ALONE)         /* nodes forget deletions that a node which is away does not know */   \
    X(FILL_UNWRITTEN)       /* a share gets in sync with records that are only in memory */        \
    X(KEEP_UNWRITTEN)       /* the number of copies goes down although one is only in memory */    \
    X(FORGET_UNWRITTEN)     /* the horizon passes records that a full disk has not taken */        \
    X(TAKE_FORGOTTEN)       /* a node takes a late record of a key whose deletion it forgot */     \
    X(COUNT_FORGOTTEN)      /* a comparison fails if only one node has forgotten a deletion */     \
    X(SKIP_TOMBSTONE)       /* nodes in sync send no deletion of a key that the peer lacks */      \
    X(DELETE_AHEAD)         /* a repair stores a tombstone with too late a version */              \
    X(RENEW_LIVE_COPY)      /* an old copy of the present value gets a new version */              \
    X(FORGET_VOTES)         /* a node that restarts while keys move has forgotten its votes */     \
    X(COUNT_ANY_LOSS)       /* a round gives a key up if any members were declared lost */         \
    X(DOUBT_UPDATES)        /* most updates end as unknown, which hides wrong sums */              \
    X(IGNORE_END)           /* a conditional write finds a value that has expired */               \
    X(KEEP_FORMER_END)      /* a write of a new end keeps the former one */                        \
    X(RETURN_NEW_VALUE)     /* a put returns its own value as the one before */                    \
    X(REFUSE_VERSION)       /* if_version fails for the version of an ordinary write */            \
    X(ALWAYS_RENEW)         /* a round that changes nothing writes the record again */             \
    X(EXPIRE_WHEN_WOKEN)    /* a node that was stopped ends keys by its fast clock */              \
    X(ROUND_END_DOWN)       /* the end of a key is rounded down to a whole second */               \
    X(BELIEVE_PARTIAL_RUN)  /* a run that has lacked a page counts */                              \
    X(DRAW_AGAIN)           /* each run for lacking pages gets other random numbers */             \
    X(STORE_ALL_PAGES)      /* new pages that the final root does not reach are stored */          \
    X(EMPTY_IF_GONE)        /* a query whose page is gone takes the key for absent */              \
    X(HIDE_STAGED)          /* a lock does not name the pages of its staged root */                \
    X(PASS_LARGE_STAGE)     /* a STAGE goes to a home that cannot fetch its pages */               \
    X(FAIL_WITH_STAGE)      /* all updates of a round fail if a STAGE gets no pages */             \
    X(COMMIT_UNSTAGED)      /* a transaction commits although a STAGE has failed */                \
    X(LOAD_CACHED_PAGE)     /* a run lacks a page that is in the kernel's cache */                 \
    X(BORROW_ROOT)          /* a query reads pages into the cache that has its root */             \
    X(RENAME_ROOT_ONLY)     /* RENAME and COPY leave the pages with the former key */              \
    X(SPLIT_IN_RUN)         /* a run of children stays whole when its page splits */               \
    X(RUN_PAST_SPLICE)      /* ... or includes the child at whose end an item is inserted */       \
    X(SORT_WITHOUT_PAUSE)   /* a heavy request sorts names without a pause */                      \
    X(SCAN_BY_PLACE)        /* the cursor of a scan is a place, which removals shift */            \
    X(CUT_TOO_EARLY)        /* collections are cut into pages below feature level 3 */             \
    X(COMMIT_PAST_LIMIT)    /* the other commands of a request go on after a limit */              \
    X(KEEP_HALF_CHANGE)     /* a command whose result is too large leaves half of its change */    \
    X(KEEP_EMPTY)           /* a collection without items stays */                                 \
    X(RENEW_OLD_COPY)       /* an old copy replaces the newer value of its key */                  \
    X(AWAIT_HORIZON)        /* a disk that is full of expired values waits for the horizon */      \
    X(READ_WHILE_BEHIND)    /* a node that was away answers reads from its own store at once */    \
    X(TRUST_MISSING)        /* a get relies on a replica that has missed a write of its client */  \
    X(TRUST_WOKEN)          /* a node that was paused answers reads from its own store at once */  \
    X(READY_WHEN_IN_SYNC)   /* a node that has missed writes says that it has caught up */         \
    X(NEVER_INQUIRE)        /* a write does not ask for versions while a replica is missing */     \
    X(IGNORE_INQUIRY)       /* a write ignores the versions for which it has asked */              \
    X(HIDE_PROMISE)         /* a newer ordinary write hides a promise from an older one */         \
    X(KEEP_COORDINATOR)     /* a client tries no other coordinator for a write at level all */     \
    X(FORWARD_ONCE)         /* a node tries no other coordinator after a refusal */                \
    X(FORWARD_UNKNOWN)      /* a node tries another coordinator after an unknown outcome */        \
    X(KEEP_SLOW)            /* a slow coordinator is not avoided */                                \
    X(TELL_NO_OTHERS)       /* other replicas do not hear what an unreachable one has missed */    \
    X(IGNORE_OWN_MISSED)    /* a node that accepts no links ignores what it has missed */          \
    X(TELL_ANY_BUILD)       /* a node sends MISSED before the cluster has feature level 2 */       \
    X(CONFIRM_IN_LEASE)     /* a write is confirmed without a replica that holds a lease */        \
    X(DECIDE_IN_LEASE)      /* the same for a conditional write */                                 \
    X(KEEP_TERM)            /* a holder does not hear that it has missed a write */                \
    X(SHOW_PAST_HOLDER)     /* a linearizable read returns a record that a holder lacks */         \
    X(SHOW_IN_TERM)         /* ... or that a later holder lacks, which is not told */              \
    X(SHOW_AT_OUTSIDER)     /* ... at a node that knows no grants */                               \
    X(SHOW_IN_BUNDLE)       /* ... in a bundle */                                                  \
    X(SHOW_IN_ROUND)        /* ... in a round that writes for another update */                    \
    X(REFUSE_PAST_HOLDER)   /* ... in a round that changes nothing */                              \
    X(RENEW_FOR_HOLDER)     /* such a round writes the record again for the holder */              \
    X(QUERY_UNSETTLED)      /* a holder answers a query with a record that is in flight */         \
    X(QUERY_AT_ANY_LEVEL)   /* a holder answers a query alone below feature level 7 */             \
    X(TRACK_AT_HOLDER)      /* a holder answers a tracked query alone */                           \
    X(FORGET_GRANTS)        /* a node that has restarted ignores its earlier leases */             \
    X(DELETE_IN_LEASE)      /* the same for a deletion */                                          \
    X(LOCK_IN_LEASE)        /* the same for the lock of a transaction */                           \
    X(HIT_WITHOUT_LEASE)    /* a replica answers a fresh get alone without leases */               \
    X(FRESH_AT_ANY_LEVEL)   /* leases cover hits below feature level 5 */                          \
    X(READ_OUTVOTED)        /* a replica answers alone while a majority of replicas is DOWN */     \
    X(OBSERVE_WHILE_BUSY)   /* a busy node opens links to all co-replicas for its gets */          \
    X(IDLE_WITNESSES)       /* a busy node trusts links that it does not ping */                   \
    X(LINK_FOR_LATE_DISK)   /* a node with many co-replicas opens links for late reads */          \
    X(READ_UNOBSERVED)      /* a node that serves only gets never finds out that it is cut off */  \
    X(HIDE_DOUBT)           /* a node does not tell its client that a value may be old */          \
    X(IGNORE_DELETION)      /* a client prefers a doubtful value to a later deletion */            \
    X(USE_EARLIER_MAP)      /* a client uses a node that has forgotten the other members */        \
    X(ALONE_BY_SUSPICION)   /* a fresh get does without replicas that are only suspected */        \
    X(AWAIT_SLOW)           /* short delays by a replica do not add up */                          \
    X(OUTRUN_UNTOLD)        /* a replica ignores that writes no longer wait for it */              \
    X(LEASE_TO_SLOW)        /* a replica that delays writes gets a new lease at once */            \
    X(COORDINATE_WHEN_NEW)  /* a new replica confirms writes while old leases last */              \
    X(LEASE_WITHOUT_DIGEST) /* a holder answers alone without a comparison */                      \
    X(TAKE_EARLY_DIGEST)    /* a digest from before a new term counts */                           \
    X(LEASE_FROM_ANSWER)    /* a lease begins when the grant arrives */                            \
    X(TAKE_REVOKED)         /* a grant counts although REVOKE has overtaken it */                  \
    X(LEASE_AFTER_LOSS)     /* a holder answers alone after it has lost a record */                \
    X(LEASE_WHEN_FULL)      /* a holder ignores that its store has refused a write */              \
    X(LEASE_WHILE_LEAVING)  /* a node uses its leases after LEAVING */                             \
    X(LEASE_IN_SLEEP)       /* a lease outlasts the sleep of its machine */                        \
    X(LEASE_AT_ANY_LEVEL)   /* a node asks for a lease below feature level 2 */                    \
    X(LEAVE_AT_ONCE)        /* a node that stops does not wait for the answers of its peers */     \
    X(RELEASE_AT_ONCE)      /* a peer answers LEAVING while a write is in flight */                \
    X(RETRY_UNKNOWN)        /* a write whose outcome is unknown is repeated with a new version */  \
    X(RETRY_WHEN_GONE)      /* a write that waits is tried again after its client has gone */      \
    X(DECIDE_AT_ONCE)       /* a node that returns coordinates updates at once */                  \
    X(LOCK_WATCHED_FIRST)   /* an attempt that yields breaks its own watch */                      \
    X(PASS_UNCOMPARED)      /* a member passes a barrier without the writes it has missed */       \
    X(PASS_LOCKED)          /* ... while a transaction has yet to unlock its keys */               \
    X(PASS_UNSYNCED)        /* ... before its sync */                                              \
    X(JOIN_BEGUN_BARRIER)   /* a barrier counts for writes after its beginning */                  \
    X(SKIP_ONLY_COPY)       /* ... or although it has skipped their only holder */                 \
    X(COUNT_MISSED_LOCK)    /* WAIT needs no barrier although a replica lacks a lock */            \
    X(STAGE_AT_MAJORITY)    /* ... or may lack the pages of a STAGE */                             \
    X(JOIN_UNAWAITED)       /* a member with `awaits_all` uses locks that had none */              \
    X(DECIDE_ON_ANY_TEAM)   /* a coordinator draws only one id for an attempt */                   \
    X(PUBLISH_AGAIN)        /* a publication is sent again after its link has broken */            \
    X(COUNT_NO_LOSS)        /* a node does not count the publications that a member has missed */  \
    X(DELIVER_OVERTAKEN)    /* a publication is delivered after a later one */                     \
    X(NEVER_POLL)           /* a node with subscribers does not ask for losses */                  \
    X(TRUST_NEW_RUN)        /* subscribers stay although a node has crashed */                     \
    X(TRUST_ANY_SUCCESSOR)  /* a final ledger also excuses a run that nobody has met */            \
    X(DOUBT_FELLOW_JOINER)  /* a new member closes its subscribers when the next one starts */     \
    X(EXCUSE_NOBODY)        /* a cancellation with a silent new member closes subscribers */       \
    X(OUTLIVE_PROBATION)    /* a new member with a witness confirms what no old one has got */     \
    X(SKIP_PROBATION)       /* a new member confirms a lost publication without a witness */       \
    X(ANY_WITNESS)          /* ... or with another new member as its witness */                    \
    X(FORGET_DOUBT)         /* a witness that restarts takes the change for lossless */            \
    X(IGNORE_LATE_DOUBT)    /* a doubt that arrives after the cancellation closes nobody */        \
    X(TRUST_GONE_MEMBER)    /* subscribers stay although a member has gone without a word */       \
    X(FAREWELL_EARLY)       /* a node sends its final ledger while it still publishes */           \
    X(IGNORE_NUMBERS)       /* a publication is delivered although the one before is missing */    \
    X(CLOSE_UNCONFIRMED)    /* a lost confirmation counts as a lost publication */                 \
    X(DOUBT_SILENT_RUN)     /* the crash of a silent node closes subscribers */                    \
    X(NO_GAP_AFTER_CRASH)   /* it does not even close those of notifications */                    \
    X(PUBLISH_BEFORE_MARK)  /* PUBLISH succeeds before META says that the run publishes */         \
    X(AWAIT_IDLE_MEMBER)    /* PUBLISH waits for a node that does not listen */                    \
    X(AWAIT_LATE_MEMBER)    /* ... or for one that is late */                                      \
    X(LATE_FOR_EVER)        /* a node that has caught up is still not counted */                   \
    X(BELIEVE_OLD_IDLE)     /* an overtaken ledger makes a listener count as idle */               \
    X(SKIP_WITHOUT_LOSS)    /* an idle node is not told what it was not sent */                    \
    X(ENDLESS_BACKLOG)      /* the queue for a late node has no limit */                           \
    X(SAY_NO_FAREWELL)      /* a planned restart closes the subscribers of other nodes */          \
    X(DEPART_AT_ONCE)       /* a removed node is cut off with requests in flight */                \
    X(LISTEN_AT_ONCE)       /* losses from before a subscription close its connection */           \
    X(UPGRADE_ANY_BUILD)    /* a node asks a member with an earlier release for a promise */       \
    X(SKIP_PROMISES)        /* the feature level rises although no member has promised it */       \
    X(PROMISE_EARLY)        /* a node reports its promise before that is durable */                \
    X(KEEP_PROMISE)         /* a node cannot go back after an upgrade was cancelled */             \
    X(FOUND_WITH_ANYBODY)   /* a node with an empty disk raises the feature level */               \
    X(FOUND_ABOVE_PROMISE)  /* a new cluster begins at a level that a store has not promised */    \
    X(MEET_ENDS_PROMISE)    /* news of a level ends the promise of a higher one */                 \
    X(MEET_ANY_BUILD)       /* a node accepts a peer that does not support its feature level */    \
    X(DROP_LEVEL)           /* a change takes the feature level from the operator's map */         \
    X(REPAIR_WITHOUT_TYPE)  /* a read repairs a replica with a collection as a string */           \
    X(RENEW_WITHOUT_TYPE)   /* a round that changes nothing writes a collection as a string */     \
    X(QUERY_ONE_REPLICA)    /* commands that only read ask one replica */                          \
    X(REVIVE_ITEMS)         /* a round finds the items of a collection that has expired */         \
    X(FIELD_END_AS_OWN)     /* a hash takes the end of its last field for its own */               \
    X(KEEP_FIELD_END)       /* a change of its fields leaves that end in the record */             \
    X(END_LASTING_FIELDS)   /* a hash ends although a field has no end */                          \
    X(KEEP_EXPIRED_FIELDS)  /* changes remove no expired fields */                                 \
    X(JUDGE_FIELDS_LATE)    /* a slow read hides a field that was renewed meanwhile */             \
    X(EXPIRE_UNVOTED)       /* so does a slow round */                                             \
    X(FIELDS_BY_OWN_CLOCK)  /* a read of fields does not wait for other clocks */                  \
    X(FIELDS_BY_GUESS)      /* fields get ends from a clock that is only a guess */                \
    X(FIELDS_END_EARLY)     /* of two clocks, the earlier one gives fields their ends */           \
    X(OUTLIVE_FIELD)        /* trackers and watchers do not learn when a field ends */             \
    X(LOCK_UNCHANGED)       /* a transaction locks every key that its commands could change */     \
    X(WATCH_PAST_LOCK)      /* a watch of an absent key holds if its get has met a lock */         \
    X(WATCH_PAST_PUT)       /* a watch misses an ordinary write after a lock */                    \
    X(WATCH_PAST_COMMIT)    /* a watch misses the write of a transaction */                        \
    X(LOCK_BREAKS_WATCH)    /* a lock counts as a write */                                         \
    X(WATCH_ONLY_VALUES)    /* a watch misses that an absent key was set and deleted */            \
    X(WATCH_NO_TOMBSTONE)   /* a watch fails because its key was deleted before */                 \
    X(SUBSCRIBE_BLINDLY)    /* a replica does not report the newer record that it has already */   \
    X(CLEAR_AFTER_GET)      /* a node ignores what replicas report while it reads the key */       \
    X(SUBSCRIBE_AT_OWNER)   /* a node subscribes only at the owner of a key */                     \
    X(WAIT_AT_LEVEL_ONE)    /* a waiting read asks one replica */                                  \
    X(MISS_FORGOTTEN)       /* a key without any record is no news for a waiting read */           \
    X(SILENT_REPAIR)        /* a replica does not report the records of repairs */                 \
    X(RESUME_AT_LATEST)     /* a node subscribes from the latest version of any key on */          \
    X(JOIN_EARLIER_GET)     /* a wait gets the result of a get that began before it */             \
    X(SUBSCRIBE_ONCE)       /* a node does not subscribe again on a new link */                    \
    X(WAIT_PAST_END)        /* a waiting read does not notice that its key expires */              \
    X(REVIVE_FOR_WATCHER)   /* a slow clock shows a watcher a value that it saw expire */          \
    X(REPORT_NO_REPAIR)     /* a feed lacks the records of repairs */                              \
    X(RESUME_SILENTLY)      /* a new feed causes no reset */                                       \
    X(NEVER_BLIND)          /* a follower relies on a minority of the replicas */                  \
    X(DROP_REPEAT)          /* a follower passes on only the first report of a version */          \
    X(ONLY_FIRST_REPORT)    /* the same for names */                                               \
    X(WIDEN_SILENTLY)       /* a client with a new prefix does not wait for the members */         \
    X(ONLY_NEW_ENDS)        /* keys that are older than a feed expire without a name */            \
    X(TRACK_AT_ONE)         /* a tracked read asks one replica */                                  \
    X(TRACK_AFTER_READ)     /* an entry hears no report before its answer */                       \
    X(RAISE_ENTRY)          /* a second read gives an entry its version */                         \
    X(OVERTAKE_READ)        /* a notice is not repeated behind an answer */                        \
    X(OUTLIVE_END)          /* an entry does not notice that its key expires */                    \
    X(NOTICE_OWN_RENEWAL)   /* a script's own write outdates its entry */                          \
    X(TRUST_TRANSACTION)    /* the entries of a transaction last */                                \
    X(DROP_ENTRY_SILENTLY)  /* an entry gives way without a notice */                              \
    X(SKIP_CHECK)           /* a transaction does not check that it still has its locks */         \
    X(CHECK_EARLY)          /* a transaction checks a key before it has locked all others */       \
    X(DECIDE_IN_KEY)        /* a write that replaces a lock also erases its decision */            \
    X(READ_THROUGH)         /* a get returns the value that a lock contains */                     \
    X(UNLOCK_BLINDLY)       /* an unlock writes its value although the lock has gone */            \
    X(ABORT_BY_READ)        /* no decision counts as an abort, without a write */                  \
    X(NO_FENCE)             /* a slow coordinator commits after the abort was forgotten */         \
    X(END_DECISION_EARLY)   /* a commit is forgotten while its keys are locked */                  \
    X(BELIEVE_LATE_ABORT)   /* a coordinator takes a forgotten commit for an abort */              \
    X(CHECK_ONLY_LOCKS)     /* a transaction does not check the keys that it only reads */         \
    X(UNDO_UNKNOWN)         /* a coordinator unlocks the old values if its commit is in doubt */   \
    X(FINISH_EARLY)         /* a commit is finished although an unlock has failed */               \
    X(LOCK_WITH_END)        /* a lock expires with the value that it contains */                   \
    X(UNLOCK_EXPIRED)       /* an update finds a value that has expired under a lock */            \
    X(IGNORE_RECEIPT)       /* a transaction runs again although its id has a receipt */           \
    X(SHARE_TIME)           /* two calls of scripts get the same TIME */                           \
    X(KEEP_LEFTOVERS)       /* a lock stays until somebody needs its key */                        \
    X(NEVER_YIELD)          /* transactions wait for each other until they are aborted */          \
    X(HOME_BY_RING)         /* the updates of a key meet at its first replica */                   \
    X(TWO_HOMES)            /* a replica that cannot reach the home stands in at once */           \
    X(UNFIT_HOME)           /* a home coordinates although it is unfit */                          \
    X(REPORT_ONCE)          /* a request that cannot leave a suspect at once never does */         \
    X(AWAIT_SUSPECT)        /* each node finds out by itself that a home hangs */                  \
    X(SUSPECT_LATE)         /* a silent peer is trusted until it is DOWN */                        \
    X(REFUSE_ON_SUSPICION)  /* requests avoid suspects even if no majority is left */              \
    X(KEEP_SLOW_HOME)       /* a peer with slow links is not avoided */                            \
    X(IGNORE_JITTER)        /* a busy peer counts as slow or silent although all are busy */       \
    X(BUSY_IS_SLOW)         /* a node does not notice that it lacks CPU time */                    \
    X(AVOID_DISTANT)        /* a peer counts as slow although all others are, too */               \
    X(FORWARD_TO_FULL)      /* a write is forwarded to a full or suspected replica */              \
    X(UNEQUAL_FENCES)       /* a coordinator gives a short ticket the long fence */                \
    X(IGNORE_BALLOT)        /* the next ticket ignores the ballot of a refusal */                  \
    X(GIVE_UP_EARLY)        /* an early doubt that remains ends its request */                     \
    X(CONFIRM_IN_DOUBT)     /* notices are confirmed during an early doubt */                      \
    X(IGNORE_LATE_LOCK)     /* a lock stays that arrives after its attempt has ended */            \
    X(AWAIT_DEAD_LOCK)      /* the lock of a failed node gets the full patience */                 \
    X(MEET_AT_JOB)          /* transactions meet at their lowest key, hot or not */                \
    X(MEET_APART)           /* transactions meet at their own hot keys only */                     \
    X(MEET_WITHOUT_STEM)    /* scripts ignore the common beginning of their keys */                \
    X(GO_HOME_AND_STAY)     /* a transaction goes home, and also stays in its line */              \
    X(YIELD_ONE_BY_ONE)     /* each yield takes only one key out of the shared line */             \
    X(STAY_APART)           /* a busy line of one meeting key never merges again */                \
    X(RUN_TOO_LATE)         /* transactions join an attempt just before their deadline */          \
    X(QUEUE_TOO_LONG)       /* an overloaded gate runs what clients have given up */               \
    X(ONE_JOB_PER_RUN)      /* members miss the changes of one that met an unread key */           \
    X(STARVE_WAITER)        /* a new LOCK overtakes those that have waited for the key */          \
    X(BLOCK_LINE)           /* a locked key holds up the transactions of other keys */             \
    X(FEW_LOCKS)            /* an attempt has few steps in flight, however small */                \
    X(STAY_BLIND)           /* a replica that misses ballots coordinates its own clients */        \
    X(NO_OWN_PROMISE)       /* a coordinator offers without a promise to itself */                 \
    X(IGNORE_PREVIOUS)      /* a replica takes an offer although it has a newer record */          \
    X(OWN_STORE_FIRST)      /* the own store gets an offer that all may decline */                 \
    X(VOTE_LATE)            /* the own vote for an offer ignores a later promise */                \
    X(COUNT_FORMER_RUN)     /* a replica's answer to an offer counts after its restart */          \
    X(VOTE_WITHOUT_OWN)     /* votes count although the own store has refused the offer */         \
    X(WITHDRAW_OFFER)       /* an offer is withdrawn although a replica may have taken it */       \
    X(AWAIT_SILENT_TWICE)   /* a commit waits again for a replica that ignored its offer */        \
    X(AWAIT_OWN_DISK_TWICE) /* a round that gave up its own read waits for its own sync */         \
    X(OFFER_OUT_OF_SYNC)    /* a replica that has lost records makes or takes an offer */          \
    X(OFFER_UNCOVERED)      /* a replica takes an offer whose promise it could forget */           \
    X(OFFER_WHILE_MOVING)   /* a round makes an offer while its key moves */                       \
    X(BUNDLE_UNPROMISED)    /* the coordinator of a bundle promises nothing to itself */           \
    X(BUNDLE_ON_NEWER)      /* a replica takes a bundle although it has a newer record */          \
    X(BUNDLE_ON_OLDER)      /* or although it has an older one */                                  \
    X(BUNDLE_PAST_PROMISE)  /* or although it has promised a later ballot */                       \
    X(BUNDLE_UNVOTED)       /* it vouches for a record that is no vote */                          \
    X(BUNDLE_UNSYNCED)      /* it answers a bundle before its sync */                              \
    X(BUNDLE_OF_TWO)        /* a bundle counts although only one peer has taken it */              \
    X(RESEND_GUEST_LOCK)    /* a forwarded lock is sent again after its bundle failed */           \
    X(CHECK_BY_ANY_BUNDLE)  /* bundles of different sets count as one validation */                \
    X(BUNDLE_OWN_FIRST)     /* the own store gets a bundle that no peer has taken */               \
    X(BUNDLE_UNCHECKED)     /* a bundle is the check although the own store has changed */         \
    X(BUNDLE_EXPIRED)       /* a bundle ignores that a key has expired */                          \
    X(BUNDLE_AWAITS_SLOW)   /* a bundle waits for a slow replica */                                \
    X(BUNDLE_PAST_MAP)      /* a change of the cluster does not wait for bundles */                \
    X(FOLLOW_PAST_OWN)      /* a bundle builds on an offer although the own store is newer */      \
    X(KEEP_OLD_STAGE)       /* what a LOCK has staged counts after another run */                  \
    X(KEEP_OLD_MOMENT)      /* a bundle is the check for a run that came after it */               \
    X(COUNT_UNSYNCED)       /* the own store votes for an offer before its sync */                 \
    X(AWAIT_UNLOCK)         /* the answer to a transaction waits until its keys are unlocked */    \
    X(ADOPT_STOPPED)        /* a stopped script keeps its changes of undeclared keys */            \
    X(KEEP_WRONG_GUESS)     /* results count although a read has found another state */            \
    X(KEEP_WITHOUT_MEMBER)  /* ... or although an earlier member has left the attempt */           \
    X(KEEP_OLD_TIME)        /* ... or although the reads have taken long */                        \
    X(PROLONG_READ_KEY)     /* a key that was read alive outlives the time of its attempt */       \
    X(EXPIRE_UNCHECKED)     /* an attempt without a check ends a key that it has read alive */     \
    X(TIME_BEFORE_END)      /* an attempt's time stays before the end of an expired key */         \
    X(TIME_BEFORE_READS)    /* ... or before that of a key which ended during its reads */         \
    X(TIME_BEFORE_FIELD)    /* ... or before that of such a field */                               \
    X(FOLD_BEFORE_STAGE)    /* a commit checks a staged key against the version of its LOCK */     \
    X(READ_UNCHECKED)       /* bytes from the kernel's cache are kept without a check */           \
    X(TRUST_GUESS)          /* a transaction does not read a key that it has guessed */            \
    X(TRUST_MEMO)           /* a remembered state counts without its step */                       \
    X(SKIP_OWN_CHECK)       /* the coordinator of a commit ignores its checks */                   \
    X(SKIP_PEER_CHECK)      /* the receiver of an offer ignores its checks */                      \
    X(FOLD_ONLY_LOCKS)      /* the checks of a commit lack the keys that are only read */          \
    X(NEW_TICKET_IN_DOUBT)  /* a client sends a new try instead of asking for the last one */      \
    X(REPEAT_BLINDLY)       /* a client repeats a write without a version or a ticket */           \
    X(BELIEVE_REFUSAL)      /* a client takes a refusal for the end of its doubt */                \
    X(RUN_PAST_FENCE)       /* an update runs under any ballot, whatever its ticket */             \
    X(STAY_IN_DOUBT)        /* an entry node does not find out an outcome */                       \
    X(SEAL_BY_READ)         /* a seal writes nothing */                                            \
    X(SEAL_IN_LEASE)        /* a seal does not wait for the holders of leases */                   \
    X(BELIEVE_ANY_RECEIPT)  /* a receipt counts although its round has lost */                     \
    X(SEAL_EARLY)           /* an update is repeated after a seal before its fence */              \
    X(GAP_IS_NO)            /* an update is repeated although its trace has a gap */               \
    X(PUT_WITHOUT_TICKET)   /* a client's put at quorum has only its version */                    \
    X(MISS_RECEIPT_OF_PUT)  /* the question for such a put looks only for a version */             \
    X(OUTWAIT_DEADLINE)     /* a large write waits for a hung node until its deadline */           \
    X(STAY_WITH_AILING)     /* a client keeps waiting for a node that is cut off or slow */        \
    X(SKIP_POLLS)           /* a trace gives up at an ordinary record */                           \
    X(CONFIRM_SKIPPED_SET)  /* a SET is confirmed although the rounds have passed it by */         \
    X(OUTRUN_PROMISE)       /* a round takes new ballots faster than a slow disk can promise */    \
    X(DROP_OFFER_AT_ALL)    /* an offer at ALL gives up a slow replica after a second */           \
    X(FAIL_AFTER_PAUSE)     /* long after a pause, a put at ALL counts its own store as failed */  \
    X(LEAVE_PUT_UNTRACED)   /* a put at ALL that a round has overtaken ends as UNKNOWN */          \
    X(RETRY_AT_QUORUM)      /* the retry of such a put needs only a majority */                    \
    X(TRACE_PAST_WEAK)      /* such a put is confirmed although an earlier one at ONE wins */      \
    X(REPEAT_SEEN_SET)      /* a SET is repeated although a round has built on it */               \
    X(TRACE_MINORITY)       /* a trace goes on at a record that only a minority has stored */      \
    X(DROP_TIED_ROUND)      /* a round is lost although a missing replica may have stored it */    \
    X(ADOPT_LATECOMER)      /* an update counts as earlier than a write confirmed before it */     \
    X(BREAK_TIE_ALONE)      /* polls that hear different replicas do not agree on one path */      \
    X(REPEAT_READ_SET)      /* a SET is repeated although a quorum read has returned it */         \
    X(FORGET_OWN_READ)      /* the same if a surviving replica has coordinated that read */        \
    X(RETURN_DENIED_SET)    /* a replica returns a SET that it has reported as unread */           \
    X(SHOW_DENIED_SET)      /* a read gets the vote for a SET that counts as unread */             \
    X(BELIEVE_CUT_OFF)      /* replicas count as missing if a cut-off one reports them */          \
    X(RECALL_EARLY)         /* a replica says what it has replaced before it has done so */        \
    X(RECALL_PAST_START)    /* a replica denies what it has stored before its start */             \
    X(NEVER_VOUCH)          /* races stay unknown during a membership change */                    \
    X(SETTLE_IN_DOUBT)      /* a change does not wait for the search for an outcome */             \
    X(SHIFT_PANEL_EARLY)    /* polls count the new replicas before LEAVES has settled */           \
    X(KEEP_PANEL)           /* polls count the former replicas after it has settled */             \
    X(GUESS_PANEL)          /* a node that starts in LEAVES counts the new replicas */             \
    X(AGREE_IN_PANEL)       /* polls of a moving key agree in one of its two sets */               \
    X(VOUCH_FOR_PAST)       /* the new replicas answer for a try before the move */                \
    X(VOTE_ONLY_IN_SYNC)    /* a replica that fills does not vote in polls */                      \
    X(RECALL_LOST_STORE)    /* a new member's second store denies what the first had */            \
    X(ORDER_BY_NEWCOMERS)   /* replicas that fill prove the order of a round */                    \
    X(FORGET_WITH_SURPLUS)  /* a key that is given away silences polls of others */                \
    X(SKIP_OLD_JOURNALS)    /* a trace after a move asks only the new replicas */                  \
    X(FORGET_IN_STALL)      /* other writes push out the versions of a stalled node */             \
    X(FORWARD_BARE_SET)     /* a SET is forwarded without a ticket */                              \
    X(FORGET_CONTEST)       /* SETs that keep meeting do not ask for versions first */             \
    X(SET_PAST_PROMISE)     /* a SET ignores a round in which its node takes part */               \
    X(EXPIRED_AFTER_SET)    /* a subscriber hears `expired` after the next `set` */                \
    X(SHORT_RECEIPTS)       /* a receipt keeps no answer above 64 KiB */                           \
    X(OUTGROW_RECEIPT)      /* a write is applied although its answer fits no receipt */           \
    X(UNKNOWN_AT_DEADLINE)  /* a Redis client gets UNKNOWN when the time of a try is up */         \
    X(REFUSE_AFTER_STALL)   /* a stall of the entry node fails a request that has not run */       \
    X(TICKET_WITHOUT_LANE)  /* other requests push out the receipts of a stalled node */           \
    X(DOUBT_FREES_LANE)     /* the next request replaces the receipt of one in doubt */            \
    X(FORGOTTEN_IS_ABSENT)  /* a trace passes rounds whose receipts are gone */                    \
    X(DOUBT_LATE_ABORT)     /* every abort after the fence leaves the outcome unknown */           \
    X(COMMIT_UNNOTICED)     /* an attempt commits without the confirmation of a notice */          \
    X(CONFIRM_NOTICE_LATE)  /* an entry node confirms a notice after it has repeated */            \
    X(DECIDE_BY_READ)       /* an entry node takes a missing decision for an abort */              \
    X(BELIEVE_ANY_COMMIT)   /* an entry node takes its member for a part of any commit */          \
    X(NOTICE_DIRECTLY)      /* a notice does not go back through the node between */               \
    X(CONCLUDE_ON_TIMER)    /* a read at QUORUM whose peer is slow ends like one at ONE */         \
    X(LOCK_ALL_AT_ONCE)     /* an attempt has any number of steps in flight */                     \
    X(STAY_LIGHT)           /* a script that finds one key in each run never becomes heavy */      \
    X(RUN_FOR_EACH_KEY)     /* a heavy run never waits for a key */                                \
    X(WAIT_FOR_EACH_KEY)    /* a heavy run has no stand-ins */                                     \
    X(STOP_AT_FIRST_KEY)    /* a script runs again for each key that it does not name */           \
    X(BELIEVE_ABSENT)       /* a run counts although it has taken an unread key for absent */      \
    X(UNLOCK_TO_OLD)        /* an unlock ignores the state that was staged */                      \
    X(FINISH_UNNAMED)       /* a decision leaves out the keys whose states are staged */           \
    X(TRUST_OLD_SETTINGS)   /* a copy of the settings decides on events at any age */              \
    X(NOTIFY_IN_RUN)        /* each run of a transaction announces its events */                   \
    X(NOTIFY_ONLY_AWAITED)  /* a write whose client has gone announces nothing */                  \
    X(LEAK_KEY_NAME)        /* a subscriber gets events of keys that it may not read */            \
    X(CLOSE_ALL_SUBSCRIBERS)     /* lost events count as lost publications */                      \
    X(HIDE_GAP)                  /* events that a request has lost close nobody */                 \
    X(EVENTS_COST_ANSWER)        /* events push the answers out of a receipt */                    \
    X(SWALLOW_EXPIRED)           /* an update replaces an expired value silently */                \
    X(PUBLISH_WHEN_SESSION_RUNS) /* the messages of a MULTI leave some time after its reply */     \
    X(PUBLISH_BY_ARRIVAL)        /* they leave before those of an earlier round for the key */     \
    X(PUBLISH_PAST_SCRIPT)       /* ... or of a script that has not named the key */               \
    X(PUBLISH_BESIDE_LARGE)      /* they leave while a large message is in flight */               \
    X(GUESS_SUBSCRIBERS)         /* a script commits with a guess for the result of PUBLISH */     \
    X(PUBLISH_IN_RUN)            /* each run of a script sends what it publishes */                \
    X(PUBLISH_AT_COORDINATOR)    /* the coordinator sends that, not the node of the client */      \
    X(SWEEP_STAGED)           /* the pages that a STAGE names are swept while it is in flight */   \
    X(ABORT_LARGE)            /* a large attempt is resolved as early as any other */              \
    X(COUNT_NO_PAGES)         /* the pages of a cache do not count for its budget */               \
    X(COUNT_DEAD_PAGES)       /* they count until a sweep has removed them */                      \
    X(COUNT_TOMBSTONES)       /* caches shrink because tombstones fill the index */                \
    X(CACHE_BELOW_LEVEL)      /* a cluster below feature level 4 gets a cache */                   \
    X(EVICT_ANY_DATABASE)     /* a node evicts keys of databases that are no caches */             \
    X(EVICT_NEWEST)           /* a node evicts the newest value of its sample */                   \
    X(EVICT_BY_OLD_SETTINGS)  /* a node does not read the settings after its choice */             \
    X(EVICT_ANY_VERSION)      /* an eviction deletes a later value of its key */                   \
    X(EVICT_AFTER_PERSIST)    /* a volatile cache evicts a key that once had an end */             \
    X(EVICT_AFTER_READ)       /* a key goes although it was read after its choice */               \
    X(EVICT_AFTER_START)      /* a node that knows no reads yet evicts like the others */          \
    X(SAVE_NO_READ_TIMES)     /* a clean stop forgets when keys were read */                       \
    X(ASK_NO_READ_TIMES)      /* a node does not ask its peers when keys were read */              \
    X(ASK_READ_TIMES_LATE)    /* a new replica asks only when it has all records */                \
    X(LEAVE_WITH_READ_TIMES)  /* a change does not wait for these questions */                     \
    X(TELL_ONE_REPLICA)       /* only the owner of a cached key learns of its reads */             \
    X(TRUST_HINTED_END)       /* a victim that had expired goes without a condition */             \
    X(LEARN_NO_ENDS)          /* a cache knows only the ends of newly stored keys */               \
    X(HOLD_JOBS_BACK)         /* all writes to a volatile cache wait and fail like others */       \
    X(GIVE_UP_ON_EVICTION)    /* a write stops waiting although evictions make progress */         \
    X(EVICT_LOCALLY)          /* a node evicts from its own store alone */                         \
    X(EVICT_WHEN_BEHIND)      /* a node evicts although it has missed evictions */                 \
    X(OUTRUN_EVICTION)        /* writes to a cache never wait */                                   \
    X(CACHE_TAKES_RESERVE)    /* a cache fills a store as far as any database */                   \
    X(OUTRUN_GIVING_WAY)      /* other databases never wait for caches to free the disk */         \
    X(AWAIT_STUCK_CACHE)      /* they wait although no eviction succeeds */                        \
    X(THROTTLE_EACH_ALONE)    /* their wait ignores how many others wait */                        \
    X(ALL_ARE_SPARE)          /* a node that is short of room ignores that others are too */       \
    X(NONE_IS_SPARE)          /* caches give way to a single node that is short of room */         \
    X(PASS_TO_FULL)           /* an unfit replica passes updates to one that is full */            \
    X(FULL_COORDINATES)       /* the only full replica keeps updates that others could run */      \
    X(FILL_BY_QUORUM)         /* a cache grows although another replica has no room */             \
    X(POLICY_OF_ANY_DATABASE) /* a database that is no cache claims to evict */                    \
    X(CLIENT_WRITES_SETTINGS) /* any command may change the cluster's keys */                      \
    X(CONFIRM_EARLY)          /* a change is confirmed while earlier copies are fresh */           \
    X(ECHO_SETTINGS)          /* a read of the settings causes the next one */                     \
    X(LOSE_LIBRARY)           /* FUNCTION LOAD does not build on the present libraries */          \
    X(LIBRARY_BY_NAME)        /* nodes recognise forwarded code by its first line */               \
    X(SHARE_FIRST_SOURCE)     /* each reference in a MULTI gets the source of its first call */    \
    X(RUN_WITHOUT_SOURCE)     /* a coordinator runs a request although it lacks a script */        \
    X(RELOAD_EARLY)           /* loading the same code again overtakes the first load */           \
    X(KEEP_UPVALUES)          /* the variables of a library outlast a call */                      \
    X(FLUSH_LIBRARIES)        /* FLUSHALL deletes the libraries */                                 \
    X(CALL_OLD_CODE)          /* FCALL uses a copy of the libraries that is not fresh */           \
    X(POP_AGAIN)              /* a session repeats a pop whose outcome is unknown */               \
    X(POP_FOR_GONE)         /* a pop takes an item for a client that has closed its connection */  \
    X(REPEAT_TRANSACTION)   /* a session repeats a MULTI or a script whose outcome is unknown */   \
    X(HIDE_UNKNOWN)         /* a session reports an unknown outcome like a refusal */              \
    X(SPLIT_MULTI)          /* a MULTI for several keys runs as one request for each */            \
    X(SPLIT_EARLY_MULTI)    /* a MULTI is a batch until a new store knows its feature level */     \
    X(SPLIT_LATE_MULTI)     /* a MULTI becomes a batch if an older node calls it late and large */ \
    X(LATE_IS_LARGE)        /* a transaction that misses its deadline counts as too large */       \
    X(LATE_STAYS_LIGHT)     /* ... or fails, although it has many keys and could become heavy */   \
    X(CUT_PIPELINE)         /* a node that stops closes connections within their pipelines */      \
    X(WAIT_PER_COMMAND)     /* each write of a pipeline waits again for a restart */               \
    X(PASS_REFUSED)         /* a write runs although an earlier one has waited too long */         \
    X(OUTRUN_IO_THREAD)     /* a round goes on before its I/O threads have finished */             \
    X(SKIP_UNSENT)          /* a partial send of an I/O thread counts as complete */               \
    X(REPEAT_SENT)          /* ... or is repeated */                                               \
    X(STALE_IO_CLOCK)       /* the clock is not refreshed after I/O threads have received */       \
    X(DROP_READ_AHEAD)      /* what they have received is lost if its turn is postponed */         \
    X(KEEP_OUTDATED_READ)   /* a pipelined read returns an older state than the one before */      \
    X(READ_PAST_FORGOTTEN)  /* the same after a read whose tombstone was forgotten */              \
    X(OVERTAKE_WRITE)       /* a push does not wait for the SET before it */                       \
    X(WAKE_NO_NEXT)         /* a sleeper that leaves does not wake the next one */                 \
    X(LOOK_ONCE)            /* a lookout whose wait has ended without news is not renewed */       \
    X(FAVOUR_FAST)          /* a slow client of a hot key never gets its turn */                   \
    X(TAKE_ROOT_ALONE)      /* a store takes a root without its pages */                           \
    X(IGNORE_BASE)          /* a replica takes a round's root although it lacks the base */        \
    X(TRUST_NAMED)          /* the pages that went ahead of a root count as arrived */             \
    X(MARK_REFUSED)         /* the new pages of a root without its base are marked */              \
    X(LEAVE_NEW_UNMARKED)   /* the new pages of a round are never marked */                        \
    X(TRUST_PRESENT)        /* a page that is present counts as marked */                          \
    X(MARK_AT_START)        /* the pages that a start finds are marked */                          \
    X(KEEP_TORN_ROOT)       /* recovery keeps a root behind a gap in the torn tail */              \
    X(TRUST_CACHED_TAIL)    /* recovery on a full disk syncs a tail without writing it again */    \
    X(KEEP_TORN_TAIL)       /* recovery on a full disk keeps a tail with a gap in it */            \
    X(KEEP_MARKS)           /* a damaged page does not void the marks */                           \
    X(BUILD_ON_HOLE)        /* a base with a damaged page counts as whole */                       \
    X(SYNC_WITH_HOLE)       /* a share is in sync again although a page is missing */              \
    X(NEVER_GIVE_UP)        /* a root stays although no replica has one of its pages */            \
    X(MERGE_DROPS_MARK)     /* the copy of a page has no mark */                                   \
    X(WALK_NEWEST)          /* a sweep walks a later record than that of its mark */               \
    X(SWEEP_UNSYNCED)       /* dead pages leave the disk before the newer root is durable */       \
    X(KEEP_ORPHANS)         /* the pages of a deleted key are not swept */                         \
    X(SWEEP_LATE)           /* a full store sweeps no more often than any other */                 \
    X(HOLD_SWEEPS)          /* no sweep begins while roots wait for pages */                       \
    X(SWEEP_AWAITED)        /* a sweep removes the pages of a root that waits */                   \
    X(SWEEP_NEWCOMERS)      /* a sweep removes pages that have come since it began */              \
    X(MARK_INCOMPLETE)      /* a survey marks a page although a leaf below is missing */           \
    X(DROP_LATE_PAGES)      /* a walk that a sweep interrupts drops the pages in flight */         \
    X(FORGET_WHEN_FULL)     /* a root does not wait for room */                                    \
    X(KEEP_ROOTLESS)        /* a full store keeps pages for a repair that cannot begin */          \
    X(HOLE_STOPS_SWEEP)     /* a token with a hole is never swept */                               \
    X(WALK_IN_NO_RESERVE)   /* a full store neither mends nor takes a smaller root */              \
    X(WALK_IN_RESERVE)      /* a new collection uses up the reserve of a full store */             \
    X(REFUSE_SMALLER)       /* a full disk fetches no value that replaces a larger one */          \
    X(DOUBT_ONLY_COPY)      /* after a loss, the only replica answers no read at QUORUM */         \
    X(KEEP_EXPIRED_PAGES)   /* the pages of an expired key wait for merge to notice its root */    \
    X(REUSE_IDS)            /* each start of a node counts page ids from 1 */                      \
    X(PAGES_IN_DIGEST)      /* digests count pages */                                              \
    X(JUDGE_AT_ARRIVAL)     /* a root is stored after its walk although it is too late by then */  \
    X(VOTE_AT_ARRIVAL)      /* a promise during a walk does not void the vote for its root */      \
    X(READ_IN_WALK)         /* a replica that fetches the pages of a newer root answers alone */   \
    X(SEND_TO_FEW)          /* a round changes a tree although only a minority has its base */     \
    X(AWAIT_FORMER_BASE)    /* a round waits for replicas that have just forgotten its base */     \
    X(NEVER_PLEDGE)         /* writes wait until new replicas have fetched a whole tree */         \
    X(FORGET_PLEDGE)        /* a new replica gets in sync without a root that it pledged */        \
    X(COPY_AS_PLEDGE)       /* a reply omits a new replica that has stored the write */            \
    X(OMIT_PREVIOUS)        /* a round whose pages go ahead does not name its base */              \
    X(RETURN_EXPIRED_ROOT)  /* merge forgets an expired root without a guard */                    \
    X(TAKE_WITHOUT_BASE)    /* a replica takes the offer of a root if it has nothing newer */      \
    X(NO_HOLD)              /* a node goes on confirming writes while a snapshot is taken */       \
    X(COUNT_LATE_CUT)       /* a node that answers HOLD after the moment is a witness */           \
    X(KEEP_LAPSED_CUT)      /* a node whose hold has lapsed is a witness */                        \
    X(SHOW_NEW_KEY)         /* a cut has the keys that were created after it */                    \
    X(SWEEP_CUT)            /* a cut loses the tombstones and expired keys that are forgotten */   \
    X(SWEEP_PINNED_PAGE)    /* a cut loses the pages that a sweep removes */                       \
    X(REMOVE_PINNED)        /* merge takes the segments of a cut without need */                   \
    X(BUSY_WHEN_PINNED)     /* pinned segments hold writes up */                                   \
    X(SEARCH_LIVE_ONLY)     /* a search skips pinned segments without live records */              \
    X(PIN_FOR_EVER)         /* a snapshot stays although nobody renews it */                       \
    X(PIN_WHEN_FULL)        /* a cut keeps its segments on a full disk */                          \
    X(PIN_ANY_MEMORY)       /* cuts take memory without a limit */                                 \
    X(KEEP_OVER_MAP)        /* a snapshot stays after the map has changed */                       \
    X(WITNESS_OUT_OF_SYNC)  /* a witness counts in shares that it has lost */                      \
    X(READ_ONE_WITNESS)     /* a snapshot has the records of the first witness */                  \
    X(SKIP_LACKING_KEY)     /* a snapshot lacks the keys that the first witness lacks */           \
    X(IGNORE_LONE_COMMIT)   /* a snapshot ignores a commit that only one witness has */            \
    X(GUESS_DECISION)       /* a snapshot takes the newest decision although a witness is gone */  \
    X(REPLAY_COMMIT)        /* a snapshot applies a commit to keys without its lock */             \
    X(EXPIRE_BY_NOW)        /* the keys of a snapshot expire after its moment */                   \
    X(CONFIRM_IN_HOLD)      /* with an interval, a node that holds goes on writing its log */      \
    X(DATABASES_NOW)        /* a snapshot lacks a database that was emptied after the cut */       \
    X(LOSE_EXPIRED)         /* a cut loses the values that expire after it */                      \
    X(LIVE_DECISION)        /* a snapshot settles a lock by a decision from after the cut */       \
    X(PREFER_COMMIT)        /* a snapshot takes any commit that a witness has */                   \
    X(TIME_BY_GUESS)        /* a snapshot gets its time from a clock that nobody has confirmed */  \
    X(SUM_LATER)            /* the sum of a cut includes entries that came after it */             \
    X(BACKUP_WIPED)         /* a backup counts a witness that has lost data */                     \
    X(BACKUP_JOINING)       /* a backup counts a replica that reads do not ask */                  \
    X(BACKUP_UNNAMED)       /* a backup counts a cut that the snapshot's handle does not name */   \
    X(BACKUP_ONE_WITNESS)   /* a backup believes one witness instead of a majority */              \
    X(BACKUP_NO_DELETION)   /* a backup keeps deleted keys */                                      \
    X(BACKUP_SKIP_LOCK)     /* a backup skips locked keys */                                       \
    X(BACKUP_PARENT_FIRST)  /* a backup saves a page or root before its children */                \
    X(BACKUP_UNFINISHED)    /* a round that lacks witnesses for some keys is a moment */           \
    X(BACKUP_BY_VERSION)    /* a ledger keeps the newer version, not the later entry */            \
    X(STARVE_FULL_INDEX)    /* a full index gets none of the keys that it has missed */            \
    X(REFUSE_DECISION)      /* a full index has no room for the decision of a transaction */       \
    X(ENDLESS_RESERVE)      /* a full index takes decisions and missed keys without a limit */     \
    X(SPARSE_IS_FULL)       /* an index stays full although many of its keys have gone */          \
    X(KEEP_FEW_EXPIRED)     /* a full index keeps expired keys that take little disk space */      \
    X(NEVER_TIDY)           /* deleted and expired data stays in segments that are mostly live */  \
    X(TIDY_OVERWRITTEN)     /* tidying copies the segments that steady puts are emptying */        \
    X(SPARE_EXPIRED)        /* an erasure leaves expired values that the index still has */        \
    X(SPARE_LOCKS)          /* an erasure does not wait for earlier transactions */                \
    X(SPARE_PAGES)          /* an erasure does not wait for sweeps */                              \
    X(SPARE_ACTIVE)         /* an erasure leaves the dead values of the active segment */          \
    X(ERASE_UNSYNCED)       /* an erasure ends before the removal of its segments is durable */    \
    X(WAIT_FROM_NOW)        /* a blocking XREAD misses an entry that comes before it sleeps */     \
    X(CHASE_HOT_KEY)        /* a repair takes a write in flight for a reason to compare again */   \
    X(FORGET_FRESH)         /* a fresh record from a repair never reaches the third replica */     \
    X(DEFER_CLOSED)         /* a record from the closed time counts as fresh */                    \
    X(AWAIT_HOT_HINT)       /* the horizon waits for the hints of hot keys */                      \
    X(IGNORE_OLD_HINT)      /* the horizon waits for no hint */                                    \
    X(PASS_UNSYNCED)        /* a store that is not in sync agrees to leave a member behind */      \
    X(PASS_WAIVED)          /* so does one that is in sync by a waiver */                          \
    X(PASS_REACHED)         /* so does one that can reach the member */                            \
    X(PASS_IN_MINORITY)     /* a minority of the members leaves the others behind */               \
    X(PASS_MOST_REPLICAS)   /* most replicas of a key are left behind */                           \
    X(PASS_WHILE_MOVING)    /* a member is left behind during a membership change */               \
    X(TAKE_LEFT_LOCKS)      /* the others take a returning member's old locks and commits */       \
    X(PASS_AT_ONCE)         /* a short outage leaves a member behind */                            \
    X(PASS_UNPRESSED)       /* so does a small backlog */                                          \
    X(PASS_FORBIDDEN)       /* a member is left behind against the setting */                      \
    X(PASS_UNMARKED)        /* the horizon passes a member before the others store that */         \
    X(IGNORE_OWN_MARK)      /* a store that was left behind goes on trusting itself */             \
    X(HIDE_OTHER_MARKS)     /* an emptied node or a new member learns no marks */                  \
    X(KEEP_LEFT_LINKS)      /* a link from before the pass stays open */                           \
    X(VOUCH_FOR_ERASED)     /* a slow read shows an erased record as one of a store in sync */     \
    X(STAY_LEFT)            /* a member that was back still counts as left behind */               \
    X(LOSE_MARKS)           /* a restart loses the marks and the waiver */                         \
    X(REPAIR_IN_DATABASE_0) /* a read repairs a key of another database in database 0 */           \
    X(STARVE_LAST_STREAM)   /* a read of many streams leaves the last ones out */                  \
    X(RUN_WHILE_HELD)       /* requests run again and again while a heavy one has their key */     \
    X(LOAD_BEFORE_LOCK)     /* a heavy attempt locks its keys only after it has run */             \
    X(HEAVY_NEVER_YIELDS)   /* two heavy attempts wait for each other */                           \
    X(HEAVY_AFTER_UNKNOWN)  /* a heavy request runs again although it may have committed */        \
    X(WAIT_WITH_LOCKS)      /* a heavy attempt keeps its locks while it waits for memory */        \
    X(NEVER_RENEW)          /* others abort a heavy attempt that lives */                          \
    X(RENEW_CREATES)        /* a late renewal brings an aborted attempt back */                    \
    X(DELETE_UNSTAGED)      /* a heavy attempt stages no deletion */                               \
    X(RESOLVER_FINISHES)    /* another node finishes the decision of a heavy attempt */            \
    X(STAGE_ANY_PART)       /* a part that comes late replaces a later one */                      \
    X(DROP_LOOSE_PAGES)     /* a scaffold does not reach all pages so far */                       \
    X(COMMIT_FOR_NOBODY)    /* a heavy attempt commits although its answer is lost */              \
    X(LONG_KEY_TOO_EARLY)   /* a node takes a long key before all nodes know such keys */          \
    X(MARK_FIRST_PIECE)     /* a long leaf reaches only its first piece */                         \
    X(SHORT_MIDDLE_ITEM)    /* a long string grows, but its last chunk is not padded */            \
    X(LONG_AS_EMPTY)        /* a get takes a long string for an empty one */                       \
    X(DELIVER_WITH_GAP)     /* a long publication is delivered although a part is missing */       \
    X(KEEP_OLD_CHECKS)      /* a client that takes a request over gets an outdated answer */       \
    X(REORDER_IN_GROUP)     /* the commands of a group run in another order */                     \
    X(LIMIT_FAILS_GROUP)    /* the members of a group that is too large get an error */            \
    X(SPLIT_AFTER_UNKNOWN)  /* the members of a group run singly although it may have run */       \
    X(GROUP_IN_RESERVE)     /* a group may use the reserve of a full store */                      \
    X(UNFIT_BY_REPAIR)      /* a home passes all updates on while repairs bring records */         \
    X(HINT_FRESH)           /* a read that meets a write in flight begins a repair */              \
    X(NEVER_COMPARE_FRESH)  /* nobody mends a fresh difference that a read has seen */             \
    X(LOCAL_AFTER_WATCH)    /* a query after WATCH asks one replica */                             \
    X(SKIP_EMPTY_ROUND)     /* a round whose item has gone to a parked pop writes nothing */       \
    X(END_IN_ROUND)         /* the time of a parked pop ends after it has got an item */           \
    X(BELIEVE_NOTHING)      /* a pop takes the answer of a parked one for a read */                \
    X(HAND_TO_GONE)         /* a parked pop gets an item although its client has gone */           \
    X(STARVE_SLEEPER)       /* a sleeper does not notice that parked pops get all items */         \
    X(PARK_BESIDE_WORK)     /* a worker parks at its first key while a later one has items */      \
    X(WRITE_CLOSED_BALLOT)  /* a slow round stores a record from the closed time */                \
    X(REFUSE_MOVED)         /* an update fails if its key leaves the node while it waits */        \
    X(REFUSE_IN_DRAIN)      /* updates wait for as long as their stopping home drains */           \
    X(STOP_UNANNOUNCED)     /* a request that waits for a lock fails in a planned restart */       \
    X(SET_AT_MAJORITY)      /* a plain SET does not wait for the other live replicas */            \
    X(RELAY_CONFIRMS)       /* a relay confirms a write that a holder of leases may lack */        \
    X(READ_WHILE_FULL)      /* a replica with a full disk serves the values that it still has */   \
    X(RENEW_PAST_WEAK)      /* a read renews an old record without waiting for a newer one */      \
    X(RECLAIM_PAST_WEAK)    /* a sweep deletes an expired key without waiting for a newer one */   \
    X(RECLAIM_HOLDS_UP)     /* clients of the key wait as long as that deletion does */            \
    X(LIST_WHILE_BEHIND)    /* FLUSHDB trusts the keys of a node that has missed writes */         \
    X(MERGE_CLIENTS)        /* the equal request of another client takes a heavy one over */       \
    X(TAKE_ONE_HEIR)        /* a heavy request commits at once when its second client has gone */  \
    X(COMMIT_PAST_UNREAD)   /* it commits for nobody while its repeat may wait at the port */      \
    X(COMMIT_AT_DEADLINE)   /* it begins its commit too late to learn the outcome */               \
    X(SKIP_PARTS)           /* a heavy request stages a root without sending all new pages */      \
    X(HAND_PAST_FENCE)      /* a parked pop gets an item after the fence of its ticket */          \
    X(HAND_IN_LOCK)         /* a parked pop runs on the lock of a transaction */                   \
    X(ANSWER_AT_HAND_OVER)  /* a parked pop is answered before the replicas have voted */          \
    X(BORROW_ACROSS_SLICE)  /* a heavy run keeps using a page in the store's cache */              \
    X(SHORT_ROUNDS)         /* a long pipeline for one key is still read 16 KiB at a time */       \
    X(RECLAIM_BLINDLY)      /* a full node deletes a key whose newer value it has missed */

#define DEFINE_FLAG(name) bool dkv_planted_##name;
DKV_PLANT_MAP(DEFINE_FLAG)

#define ROW(name) {#name, &dkv_planted_##name},
static const struct {
    const char *name;
    bool *flag;
} plants[] = {DKV_PLANT_MAP(ROW)};

int dkv_plant_choose(const char *name) {
    static bool *active;
    bool *chosen = NULL;
    for (size_t i = 0; name && i < sizeof plants / sizeof *plants; i++) {
        if (strcmp(plants[i].name, name) == 0) chosen = plants[i].flag;
    }
    if (name && *name && !chosen) return DKV_ERR_INVALID;
    if (active) *active = false;
    active = chosen;
    if (active) *active = true;
    return DKV_OK;
}

#else

int dkv_plant_choose(const char *name) {
    return name ? DKV_ERR_INVALID : DKV_OK;
}

#endif
