/* Points on the earth as scores of a sorted set, with the numbers of Redis.
 *
 * A grid of level n divides the longitudes, and the latitudes of the Mercator map, into 2^n equal
 * parts each. The number of a cell interleaves the bits of its column and its row; the row has the
 * lowest bit. A score is the number of a cell at level 26, and stands for its middle. So each cell
 * of a coarser grid is one range of scores. The earth is a sphere. */
#ifndef DKV_VALUE_EARTH_H
#define DKV_VALUE_EARTH_H

#include "value/call.h"

typedef struct dkv_point {
    double longitude, latitude; /* in degrees */
} dkv_point;

/* Reads a longitude and a latitude from `at` on. Fails if they are outside of the map. */
bool dkv_arg_point(dkv_call *call, size_t at, dkv_point *point);

double dkv_point_score(dkv_point point);

/* Any score has a point, because ZADD may have stored it. */
dkv_point dkv_point_of(double score);

#define DKV_GEOHASH_LEN 11u

/* The common geohash, whose grid reaches the poles. It has no NUL. */
void dkv_point_geohash(dkv_point point, uint8_t text[DKV_GEOHASH_LEN]);

double dkv_point_distance_m(dkv_point from, dkv_point to);

/* A circle or a box. Its lengths are in a unit of the client's choice. */
typedef struct dkv_area {
    dkv_point middle;
    bool is_box;
    double radius;
    double width, height;
    double unit_m;
} dkv_area;

/* Whether the area has the point. If so, it sets the point's distance from the middle. */
bool dkv_area_has(const dkv_area *area, dkv_point point, double *distance_m);

typedef struct dkv_scores {
    double from, below;
} dkv_scores;

#define DKV_AREA_RANGES_MAX 9u

/* The ranges of scores in which Redis looks for the points of the area, in its order: the cell of
 * the middle, in a grid that is coarse enough, and some of its neighbours. Returns their number. */
size_t dkv_area_ranges(const dkv_area *area, dkv_scores ranges[DKV_AREA_RANGES_MAX]);

#endif
