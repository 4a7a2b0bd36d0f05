/* Writes doubles as Redis does from 7.2 on: 0.1 is "0.1", and not "0.10000000000000001". */
#ifndef DKV_BASE_DECIMAL_H
#define DKV_BASE_DECIMAL_H

#define DKV_DECIMAL_TEXT 32u

/* The fewest digits that give the same double when they are read. */
void dkv_decimal_text(double real, char text[DKV_DECIMAL_TEXT]);

#endif
