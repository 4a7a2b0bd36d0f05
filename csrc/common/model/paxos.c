#include "model/paxos.h"

static bool is_later(dkv_version a, dkv_version b) {
    return dkv_version_cmp(a, b) > 0;
}

dkv_version dkv_paxos_obstacle(dkv_version promised, dkv_version accepted, dkv_version ballot) {
    if (is_later(accepted, ballot)) return accepted;
    return is_later(promised, ballot) ? promised : (dkv_version){0};
}

void dkv_proposer_begin(dkv_proposer *proposer, dkv_version ballot) {
    proposer->ballot = ballot;
    dkv_proposer_forget_value(proposer);
}

void dkv_proposer_forget_value(dkv_proposer *proposer) {
    proposer->accepted = (dkv_version){0};
}

void dkv_proposer_note_obstacle(dkv_proposer *proposer, dkv_version obstacle) {
    if (is_later(obstacle, proposer->highest)) proposer->highest = obstacle;
}

bool dkv_proposer_is_refused(const dkv_proposer *proposer) {
    return is_later(proposer->highest, proposer->ballot);
}

dkv_reported dkv_proposer_note_promise(dkv_proposer *proposer, dkv_version accepted) {
    if (is_later(proposer->accepted, accepted)) return DKV_REPORTED_EARLIER;
    if (!is_later(accepted, proposer->accepted)) return DKV_REPORTED_SAME;
    proposer->accepted = accepted;
    return DKV_REPORTED_LATER;
}

bool dkv_tally_is_enough(const dkv_tally *tally) {
    return tally->yes - tally->forgot >= tally->needs || tally->yes >= tally->voters;
}
