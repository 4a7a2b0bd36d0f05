#include "value/numbers.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

static bool terminate(dkv_slice text, char copy[DKV_NUMBER_TEXT]) {
    if (text.len >= DKV_NUMBER_TEXT) return false;
    if (text.len) memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    return true;
}

static bool begins_well(dkv_slice text) {
    return text.len && !strchr(" \t\n\v\f\r", text.data[0]);
}

bool dkv_number_is_loose(dkv_slice text, double *out, bool *is_in_range) {
    char copy[DKV_NUMBER_TEXT], *end;
    if (!terminate(text, copy)) return false;
    errno = 0;
    *out = strtod(copy, &end);
    *is_in_range = errno != ERANGE;
    return !*end && !isnan(*out);
}

bool dkv_number_is_double(dkv_slice text, double *out) {
    bool is_in_range;
    if (!begins_well(text) || memchr(text.data, 0, text.len)) return false;
    if (!dkv_number_is_loose(text, out, &is_in_range)) return false;
    return is_in_range || (!isinf(*out) && *out != 0);
}

bool dkv_number_is_long_double(dkv_slice text, long double *out) {
    char copy[DKV_NUMBER_TEXT], *end;
    if (!begins_well(text) || !terminate(text, copy)) return false;
    errno = 0;
    *out = strtold(copy, &end);
    if (end != copy + text.len || isnan(*out)) return false;
    return errno != ERANGE || (!isinf(*out) && *out != 0);
}

bool dkv_number_add(dkv_call *call, int64_t *number, int64_t by, char text[DKV_NUMBER_TEXT]) {
    if (__builtin_add_overflow(*number, by, number)) {
        dkv_fail(call, "ERR increment or decrement would overflow");
        return false;
    }
    snprintf(text, DKV_NUMBER_TEXT, "%" PRId64, *number);
    return true;
}

bool dkv_number_add_real(dkv_call *call, long double number, long double by,
                         char text[DKV_NUMBER_TEXT]) {
    number += by;
    if (!isfinite(number)) {
        dkv_fail(call, "ERR increment would produce NaN or Infinity");
        return false;
    }
    int len = snprintf(text, DKV_NUMBER_TEXT, "%.17Lf", number);
    call->work += DKV_WORK_SORT + (uint64_t)len * DKV_WORK_EDIT;
    while (text[len - 1] == '0') len--;
    text[text[len - 1] == '.' ? len - 1 : len] = 0;
    if (strcmp(text, "-0") == 0) memcpy(text, "0", 2);
    return true;
}

bool dkv_fail_float(dkv_call *call) {
    return dkv_fail(call, "ERR value is not a valid float");
}

bool dkv_range_clamp(int64_t *first, int64_t *last, int64_t len) {
    if (*first < 0) *first = *first < -len ? 0 : *first + len;
    if (*last < 0) *last = *last < -len ? 0 : *last + len;
    if (*last >= len) *last = len - 1;
    return *first <= *last;
}
