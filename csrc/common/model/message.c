#include "model/message.h"

/* The columns: name, role, owner, feature level. */
const dkv_message_row dkv_messages[DKV_MSG_NUMBERS] = {
    [DKV_MSG_HELLO] = {"hello", DKV_ROLE_LINK, DKV_TO_PEERS, 1},
    [DKV_MSG_HELLO_REPLY] = {"hello_reply", DKV_ROLE_LINK, DKV_TO_PEERS, 1},
    [DKV_MSG_PING] = {"ping", DKV_ROLE_LINK, DKV_TO_PEERS, 1},
    [DKV_MSG_PONG] = {"pong", DKV_ROLE_LINK, DKV_TO_PEERS, 1},
    [DKV_MSG_APPLY] = {"apply", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 1},
    [DKV_MSG_APPLY_REPLY] = {"apply_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 1},
    [DKV_MSG_FETCH] = {"fetch", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 1},
    [DKV_MSG_FETCH_REPLY] = {"fetch_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 1},
    [DKV_MSG_FORWARD] = {"forward", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 1},
    [DKV_MSG_FORWARD_REPLY] = {"forward_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 1},
    [DKV_MSG_SUMS] = {"sums", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 1},
    [DKV_MSG_SUMS_REPLY] = {"sums_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 1},
    [DKV_MSG_LIST] = {"list", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 1},
    [DKV_MSG_LIST_REPLY] = {"list_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 1},
    [DKV_MSG_CANCEL] = {"cancel", DKV_ROLE_ONE_WAY, DKV_TO_REPLICA, 1},
    [DKV_MSG_MAP] = {"map", DKV_ROLE_NEWS, DKV_TO_CHANGE, 1},
    [DKV_MSG_VOTE] = {"vote", DKV_ROLE_REQUEST, DKV_TO_CHANGE, 1},
    [DKV_MSG_VOTE_REPLY] = {"vote_reply", DKV_ROLE_REPLY, DKV_TO_CHANGE, 1},
    [DKV_MSG_MOVE] = {"move", DKV_ROLE_REQUEST, DKV_TO_CHANGE, 1},
    [DKV_MSG_MOVE_REPLY] = {"move_reply", DKV_ROLE_REPLY, DKV_TO_CHANGE, 1},
    [DKV_MSG_CLOSE] = {"close", DKV_ROLE_REQUEST, DKV_TO_HORIZON, 1},
    [DKV_MSG_CLOSE_REPLY] = {"close_reply", DKV_ROLE_REPLY, DKV_TO_HORIZON, 1},
    [DKV_MSG_UPGRADE] = {"upgrade", DKV_ROLE_REQUEST, DKV_TO_UPGRADE, 2},
    [DKV_MSG_UPGRADE_REPLY] = {"upgrade_reply", DKV_ROLE_REPLY, DKV_TO_UPGRADE, 2},
    [DKV_MSG_LEAVING] = {"leaving", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 2},
    [DKV_MSG_LEAVING_REPLY] = {"leaving_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 2},
    [DKV_MSG_RETURNED] = {"returned", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 2},
    [DKV_MSG_RETURNED_REPLY] = {"returned_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 2},
    [DKV_MSG_MISSED] = {"missed", DKV_ROLE_NEWS, DKV_TO_REPLICA, 2},
    [DKV_MSG_TOUCH] = {"touch", DKV_ROLE_ONE_WAY, DKV_TO_REPLICA, 5},
    [DKV_MSG_READ_TIMES] = {"read_times", DKV_ROLE_REQUEST, DKV_TO_READ_TIMES, 6},
    [DKV_MSG_READ_TIMES_REPLY] = {"read_times_reply", DKV_ROLE_REPLY, DKV_TO_READ_TIMES, 6},
    [DKV_MSG_WATCH] = {"watch", DKV_ROLE_ONE_WAY, DKV_TO_REPLICA, 2},
    [DKV_MSG_CHANGED] = {"changed", DKV_ROLE_PUSH, DKV_TO_REPLICA, 2},
    [DKV_MSG_FOLLOW] = {"follow", DKV_ROLE_ONE_WAY, DKV_TO_REPLICA, 4},
    [DKV_MSG_REPORTS] = {"reports", DKV_ROLE_PUSH, DKV_TO_REPLICA, 4},
    [DKV_MSG_BROADCAST] = {"broadcast", DKV_ROLE_REQUEST, DKV_TO_PUBSUB, 2},
    [DKV_MSG_BROADCAST_REPLY] = {"broadcast_reply", DKV_ROLE_REPLY, DKV_TO_PUBSUB, 2},
    [DKV_MSG_LEASE] = {"lease", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 2},
    [DKV_MSG_LEASE_REPLY] = {"lease_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 2},
    [DKV_MSG_REVOKE] = {"revoke", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 2},
    [DKV_MSG_REVOKE_REPLY] = {"revoke_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 2},
    [DKV_MSG_TRACE] = {"trace", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 3},
    [DKV_MSG_TRACE_REPLY] = {"trace_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 3},
    [DKV_MSG_NOTICE] = {"notice", DKV_ROLE_PUSH, DKV_TO_REPLICA, 3},
    [DKV_MSG_CONFIRM] = {"confirm", DKV_ROLE_ONE_WAY, DKV_TO_REPLICA, 3},
    [DKV_MSG_CUT] = {"cut", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 3},
    [DKV_MSG_CUT_REPLY] = {"cut_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 3},
    [DKV_MSG_PAGES] = {"pages", DKV_ROLE_ONE_WAY, DKV_TO_REPLICA, 3},
    [DKV_MSG_FETCH_PAGES] = {"fetch_pages", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 3},
    [DKV_MSG_PAGES_REPLY] = {"pages_reply", DKV_ROLE_REPLY, DKV_TO_REPLICA, 3},
    [DKV_MSG_BUNDLE] = {"bundle", DKV_ROLE_REQUEST, DKV_TO_REPLICA, 5},
};

bool dkv_range_part(uint64_t first, uint64_t last, uint32_t parts, uint32_t i, uint64_t *from,
                    uint64_t *upto) {
    uint64_t width = last - first;   /* number of tokens − 1, because the whole circle has 2^64 */
    uint64_t part = width / parts;   /* number of tokens in a part − 1 */
    uint64_t begin = i * (part + 1); /* may overflow only with one part, where i is 0 */
    if (begin > width) return false;
    *from = first + begin;
    *upto = width - begin < part ? last : *from + part;
    return true;
}
