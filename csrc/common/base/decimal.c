#include "base/decimal.h"

#include <float.h>
#include <inttypes.h>
#include <math.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define EXACT_POWERS 22 /* of ten, in a double */

/* A positive number: `digits` times ten to the `power`. */
typedef struct decimal {
    uint64_t digits;
    int power;
} decimal;

/* Finds prices and timestamps quickly. Dividing two exact doubles rounds just as strtod does. */
static bool find_by_scaling(double real, decimal *out) {
    double scale = 10;
    for (int places = 1; places <= EXACT_POWERS && real * scale < 0x1p52; places++) {
        *out = (decimal){((uint64_t)(2 * real * scale) + 1) / 2, -places};
        if ((double)out->digits / scale == real) return true;
        scale *= 10;
    }
    return false;
}

static decimal find_by_printing(double real) {
    char text[DKV_DECIMAL_TEXT], *end;
    int places = real < DBL_MIN ? 0 : DBL_DIG - 1;
    for (;; places++) {
        snprintf(text, sizeof text, "%#.*e", places, real);
        if (places == DBL_DECIMAL_DIG - 1 || strtod(text, NULL) == real) break;
    }
    text[1] = text[0]; /* over the point */
    uint64_t digits = strtoull(text + 1, &end, 10);
    return (decimal){digits, (int)strtol(end + 1, NULL, 10) - places};
}

/* Inserts a point after the first `whole` digits. */
static void put_point(char *digits, int whole) {
    memmove(digits + whole + 1, digits + whole, strlen(digits + whole) + 1);
    digits[whole] = '.';
}

static void write_decimal(decimal d, char *text, size_t room) {
    for (; d.digits % 10 == 0; d.digits /= 10) d.power++;
    int n = snprintf(text, room, "%" PRIu64, d.digits), exponent = n - 1 + d.power;
    if (d.power >= 0 && d.power < 8) {
        memset(text + n, '0', (size_t)d.power);
        text[n + d.power] = 0;
    } else if (d.power < 0 && (d.power > -7 || abs(exponent) < 4)) {
        if (exponent < 0) n = snprintf(text, room, "%0*" PRIu64, 1 - d.power, d.digits);
        put_point(text, n + d.power);
    } else {
        if (n > 1) put_point(text, 1);
        size_t len = strlen(text);
        snprintf(text + len, room - len, "e%+d", exponent);
    }
}

void dkv_decimal_text(double real, char text[DKV_DECIMAL_TEXT]) {
    decimal d;
    if (!isfinite(real) || real == 0) {
        snprintf(text, DKV_DECIMAL_TEXT, "%g", real);
    } else if (fabs(real) <= 0x1p62 && (double)(int64_t)real == real) {
        snprintf(text, DKV_DECIMAL_TEXT, "%" PRId64, (int64_t)real);
    } else {
        if (!find_by_scaling(fabs(real), &d)) d = find_by_printing(fabs(real));
        text[0] = '-';
        write_decimal(d, text + (real < 0), DKV_DECIMAL_TEXT - 1);
    }
}
