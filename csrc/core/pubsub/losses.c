#include "pubsub/losses.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"

static void report_gap(const dkv_moment *at) {
    if (DKV_PLANTED(CLOSE_ALL_SUBSCRIBERS)) dkv_close_subscribers(at);
    dkv_deliver(at, &(dkv_publication){.kind = DKV_PUBLICATION_GAP});
}

static void raise_to(uint64_t *count, uint64_t least) {
    if (*count < least) *count = least;
}

/* Rule 6. A member is new if it is added later, or is still joining when this node starts. */
int dkv_losses_grow(dkv_losses *all, const dkv_cluster_map *map) {
    dkv_account *accounts = realloc(all->accounts, map->n_numbers * sizeof *accounts);
    if (!accounts) return DKV_ERR_NO_MEMORY;
    for (uint16_t m = all->n_numbers; m < map->n_numbers; m++) {
        bool is_joining = dkv_is_on_probation(map, m) && !DKV_PLANTED(DOUBT_FELLOW_JOINER);
        bool is_new = all->n_numbers || is_joining;
        accounts[m] = (dkv_account){.passed = all->last_number, .heard.is_final = is_new};
    }
    all->accounts = accounts;
    all->n_numbers = map->n_numbers;
    return DKV_OK;
}

bool dkv_losses_has_numbers(const dkv_losses *all) {
    return dkv_has(dkv_peers_feature_level(all->peers), DKV_FEATURE_NUMBERED_MESSAGES);
}

/* ---- the publisher's node ---- */

dkv_ledger dkv_losses_tell(dkv_losses *all, uint16_t peer) {
    dkv_account *account = &all->accounts[peer];
    dkv_ledger told = all->own;
    uint32_t level = dkv_peers_feature_level(all->peers);
    if (dkv_has(level, DKV_FEATURE_NOTIFICATIONS)) told.gaps = account->gaps;
    if (dkv_has(level, DKV_FEATURE_NUMBERED_MESSAGES)) {
        told.passed = account->passed;
    } else {
        told.former_publisher = told.turns = 0;
        account->losses += account->has_numbered_loss;
        account->has_numbered_loss = false;
    }
    told.losses = account->losses;
    told.doubt = all->probation.doubt;
    return told;
}

void dkv_losses_settle(dkv_losses *all, uint16_t peer, uint64_t number, bool is_confirmed) {
    dkv_account *account = &all->accounts[peer];
    if (!is_confirmed && DKV_PLANTED(COUNT_NO_LOSS)) return;
    raise_to(&account->passed, number);
    account->has_numbered_loss |= !is_confirmed && number;
    account->losses += !is_confirmed && (!number || DKV_PLANTED(CLOSE_UNCONFIRMED));
}

void dkv_losses_count_for_all(dkv_losses *all, const dkv_moment *at) {
    for (uint16_t m = 0; m < all->n_numbers; m++) all->accounts[m].losses++;
    dkv_close_subscribers(at);
}

void dkv_losses_count_gap(dkv_losses *all, const dkv_moment *at) {
    for (uint16_t m = 0; m < all->n_numbers; m++) all->accounts[m].gaps++;
    report_gap(at);
}

/* ---- the subscriber's node ---- */

void dkv_losses_begin_listening(dkv_losses *all, const dkv_trust *trust) {
    for (uint16_t m = 0; m < all->n_numbers; m++) {
        all->accounts[m].met_run = trust->positions[m].run;
        all->accounts[m].met_store = trust->remembered[m];
    }
}

void dkv_losses_excuse(dkv_losses *all, const dkv_moment *at, uint64_t epoch) {
    dkv_probation_excuse(&all->probation, epoch);
    if (dkv_probation_revoke(&all->probation)) dkv_close_subscribers(at);
    report_gap(at);
}

/* Rules 5 and 6. */
static bool follows_in_order(const dkv_account *account, const dkv_ledger *told) {
    const dkv_ledger *known = &account->heard;
    if (DKV_PLANTED(TRUST_NEW_RUN)) return true;
    if (told->former_publisher && told->run == account->met_run) return true;
    return known->is_final && (told->former_run == known->run || DKV_PLANTED(TRUST_ANY_SUCCESSOR));
}

/* Rule 10. */
static bool follows_silent_runs(const dkv_account *account, const dkv_ledger *told) {
    const dkv_ledger *known = &account->heard;
    uint64_t publisher = told->former_publisher;
    if (!publisher || DKV_PLANTED(DOUBT_SILENT_RUN)) return false;
    if (publisher == known->former_publisher) return !known->passed;
    if (publisher == known->run && known->is_final) return true;
    if (publisher == account->met_store) return true;
    return account->met_run && told->former_run == account->met_run &&
           publisher != account->met_run;
}

/* Returns whether publications of earlier runs may be missing. */
static bool meet_run(dkv_account *account, const dkv_moment *at, const dkv_ledger *told) {
    bool is_known = follows_in_order(account, told);
    bool were_silent = !is_known && follows_silent_runs(account, told);
    if (were_silent && !DKV_PLANTED(NO_GAP_AFTER_CRASH)) report_gap(at);
    account->heard = (dkv_ledger){.run = told->run};
    return !is_known && !were_silent;
}

/* Rules 3 and 9. */
bool dkv_losses_hear(dkv_losses *all, const dkv_moment *at, uint16_t peer,
                     const dkv_broadcast_body *body) {
    dkv_account *account = &all->accounts[peer];
    dkv_ledger *known = &account->heard, told = body->ledger;
    bool has_missed = told.run != known->run && meet_run(account, at, &told);
    account->met_run = account->met_store = 0;
    dkv_probation_hear(&all->probation, peer, told.doubt);
    if (dkv_probation_revoke(&all->probation) && !DKV_PLANTED(IGNORE_LATE_DOUBT))
        dkv_close_subscribers(at);
    if (told.losses < known->losses) return DKV_PLANTED(DELIVER_OVERTAKEN);
    if (body->number && !DKV_PLANTED(IGNORE_NUMBERS)) raise_to(&told.passed, body->number - 1);
    has_missed |= told.losses > known->losses || told.passed > known->passed;
    if (told.gaps > known->gaps) report_gap(at);
    if (has_missed) dkv_close_subscribers(at);
    told.is_final |= known->is_final;
    raise_to(&told.gaps, known->gaps);
    raise_to(&told.passed, known->passed);
    if (!DKV_PLANTED(BELIEVE_OLD_IDLE)) raise_to(&told.turns, known->turns);
    *known = told;
    if (body->publication.kind == DKV_PUBLICATION_NOTIFIES) return body->ledger.gaps == known->gaps;
    return !body->number || body->number > known->passed;
}

void dkv_losses_note_arrival(dkv_losses *all, uint16_t peer, uint64_t number) {
    raise_to(&all->accounts[peer].heard.passed, number);
}
