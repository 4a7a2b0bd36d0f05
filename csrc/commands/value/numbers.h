/* Numbers as text, read and written as Redis does. Sums of texts have the precision of long
 * double, which depends on the processor. Replicas get the result, so they agree nevertheless. */
#ifndef DKV_VALUE_NUMBERS_H
#define DKV_VALUE_NUMBERS_H

#include "value/call.h"

#define DKV_NUMBER_TEXT 5120u /* bytes: any long double without an exponent, and NUL */

/* Whether the text is a number other than NaN that the type can hold, without spaces. */
bool dkv_number_is_double(dkv_slice text, double *out);
bool dkv_number_is_long_double(dkv_slice text, long double *out);

/* The same for the bounds of ranges, and for sorting. The text may be empty or begin with spaces.
 * *is_in_range tells whether the number is within the range of doubles. */
bool dkv_number_is_loose(dkv_slice text, double *out, bool *is_in_range);

/* These add `by` to the number, and write the sum as text. They fail if it is out of range. */
bool dkv_number_add(dkv_call *call, int64_t *number, int64_t by, char text[DKV_NUMBER_TEXT]);
bool dkv_number_add_real(dkv_call *call, long double number, long double by,
                         char text[DKV_NUMBER_TEXT]);

bool dkv_fail_float(dkv_call *call);

/* Moves a range into a string of `len` bytes or bits. Negative places count from its end, and those
 * before its beginning mean the first one. Returns whether the range contains anything. */
bool dkv_range_clamp(int64_t *first, int64_t *last, int64_t len);

#endif
