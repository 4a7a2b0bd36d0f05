#include "model/loan.h"

#include "base/units.h"
#include "model/request.h"

#define ASK_AGAIN_NS (INT64_C(1000) * DKV_NS_PER_MS)

bool dkv_loan_asks(dkv_loan *loan, int64_t now_ns) {
    bool is_new = !dkv_version_is_none(loan->first) &&
                  now_ns - loan->since_ns < (int64_t)DKV_LENT_MS / 2 * DKV_NS_PER_MS;
    bool is_first = !loan->has_written;
    loan->has_written = true;
    if (is_first || is_new || (loan->asked_ns && now_ns - loan->asked_ns < ASK_AGAIN_NS))
        return false;
    loan->asked_ns = now_ns;
    return true;
}

void dkv_loan_begin(dkv_loan *loan, dkv_version lent, int64_t now_ns) {
    loan->first = lent;
    loan->since_ns = now_ns;
}

dkv_version dkv_loan_choose(dkv_loan *loan, dkv_hlc seen, int64_t now_ns) {
    uint64_t passed_ns = (uint64_t)(now_ns - loan->since_ns);
    uint64_t passed_ms = passed_ns / DKV_NS_PER_MS;
    if (dkv_version_is_none(loan->first) || passed_ms >= DKV_LENT_MS) return (dkv_version){0};
    uint64_t rest = (passed_ns % DKV_NS_PER_MS << DKV_HLC_COUNTER_BITS) / DKV_NS_PER_MS;
    dkv_hlc hlc = loan->first.hlc + dkv_hlc_of_ms(passed_ms) + rest;
    bool is_behind = seen > hlc && seen - hlc >= dkv_hlc_of_ms(2 * DKV_DRIFT_MAX_MS);
    if (is_behind) return (dkv_version){0}; /* or a clock is far ahead: a node can tell */
    if (seen > hlc) hlc = seen;
    if (loan->last > hlc) hlc = loan->last;
    hlc = (hlc | DKV_HLC_FLAGS) + 1;
    if (hlc - loan->first.hlc >= dkv_hlc_of_ms(DKV_LENT_MS)) return (dkv_version){0};
    loan->last = hlc;
    return (dkv_version){hlc, loan->first.origin};
}

uint64_t dkv_loan_time(const dkv_loan *loan, int64_t now_ns) {
    return dkv_hlc_ms(loan->first.hlc) + (uint64_t)(now_ns - loan->since_ns) / DKV_NS_PER_MS;
}
