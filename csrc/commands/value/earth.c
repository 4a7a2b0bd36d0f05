/* The order of the arithmetic matters here: answers agree with those of Redis to the last digit. */
#include "value/earth.h"

#include <math.h>

#include "value/numbers.h"

#define LEVEL_MAX 26u
#define LONGITUDE_MAX 180.0
#define LATITUDE_MAX 85.05112878
#define POLE 90.0
#define RADIUS_M 6372797.560856
#define HALF_EQUATOR_M 20037726.37
#define RADIANS_PER_DEGREE (M_PI / 180)

/* ---- grids ---- */

/* A point at the eastern or northern end of the map is in the part 2^level, beyond the grid. */
typedef struct cell {
    uint32_t column, row;
    unsigned level;
} cell;

static double parts_at(unsigned level) {
    return (double)(UINT32_C(1) << level);
}

/* The part that has an angle between -most and most. */
static uint32_t part_of(double degrees, double most, unsigned level) {
    return (uint32_t)((degrees + most) / (2 * most) * parts_at(level));
}

/* The angle at which a part begins. */
static double edge_of(uint32_t part, double most, unsigned level) {
    return part / parts_at(level) * (2 * most) - most;
}

static double middle_of(uint32_t part, double most) {
    double middle = (edge_of(part, most, LEVEL_MAX) + edge_of(part + 1, most, LEVEL_MAX)) / 2;
    return middle > most ? most : middle;
}

static cell cell_of(dkv_point point, double latitude_max, unsigned level) {
    return (cell){part_of(point.longitude, LONGITUDE_MAX, level),
                  part_of(point.latitude, latitude_max, level), level};
}

/* masks[i] has blocks of 2^i ones, with as many zeros between them. */
static const uint64_t masks[] = {0x5555555555555555, 0x3333333333333333, 0x0f0f0f0f0f0f0f0f,
                                 0x00ff00ff00ff00ff, 0x0000ffff0000ffff, 0x00000000ffffffff};

static uint64_t to_even_bits(uint64_t bits) {
    for (unsigned i = 5; i--;) bits = (bits | bits << (1u << i)) & masks[i];
    return bits;
}

static uint32_t from_even_bits(uint64_t bits) {
    bits &= masks[0];
    for (unsigned i = 0; i < 5; i++) bits = (bits | bits >> (1u << i)) & masks[i + 1];
    return (uint32_t)bits;
}

static uint64_t number_of(cell c) {
    return to_even_bits(c.column) << 1 | to_even_bits(c.row);
}

/* ---- points ---- */

bool dkv_arg_point(dkv_call *call, size_t at, dkv_point *point) {
    if (!dkv_number_is_double(call->arg[at], &point->longitude) ||
        !dkv_number_is_double(call->arg[at + 1], &point->latitude)) {
        dkv_fail_float(call);
        return false;
    }
    if (fabs(point->longitude) <= LONGITUDE_MAX && fabs(point->latitude) <= LATITUDE_MAX)
        return true;
    dkv_fail(call, "ERR invalid longitude,latitude pair %f,%f", point->longitude, point->latitude);
    return false;
}

double dkv_point_score(dkv_point point) {
    return (double)number_of(cell_of(point, LATITUDE_MAX, LEVEL_MAX));
}

/* C leaves the conversion of negative and huge scores open. This is what x86-64 does. */
static uint64_t bits_of(double score) {
    if (score < 0) return (uint64_t)(int64_t)fmax(score, -0x1p63);
    return score < 0x1p64 ? (uint64_t)score : 0;
}

dkv_point dkv_point_of(double score) {
    uint64_t bits = bits_of(score);
    return (dkv_point){middle_of(from_even_bits(bits >> 1), LONGITUDE_MAX),
                       middle_of(from_even_bits(bits), LATITUDE_MAX)};
}

void dkv_point_geohash(dkv_point point, uint8_t text[DKV_GEOHASH_LEN]) {
    static const uint8_t digits[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    uint64_t number = number_of(cell_of(point, POLE, LEVEL_MAX));
    for (unsigned i = 0; i + 1 < DKV_GEOHASH_LEN; i++)
        text[i] = digits[number >> (2 * LEVEL_MAX - 5 * (i + 1)) & 31];
    text[DKV_GEOHASH_LEN - 1] = '0'; /* Redis drops the last two bits */
}

static double radians(double degrees) {
    return degrees * RADIANS_PER_DEGREE;
}

static double along_meridian_m(dkv_point from, dkv_point to) {
    return RADIUS_M * fabs(radians(to.latitude) - radians(from.latitude));
}

/* The haversine formula. */
double dkv_point_distance_m(dkv_point from, dkv_point to) {
    double east = sin((radians(to.longitude) - radians(from.longitude)) / 2);
    if (east == 0) return along_meridian_m(from, to);
    double north = sin((radians(to.latitude) - radians(from.latitude)) / 2);
    double square =
        north * north + cos(radians(from.latitude)) * cos(radians(to.latitude)) * east * east;
    return 2 * RADIUS_M * asin(sqrt(fmin(square, 1)));
}

/* ---- areas ---- */

bool dkv_area_has(const dkv_area *area, dkv_point point, double *distance_m) {
    dkv_point abreast = {area->middle.longitude, point.latitude};
    if (area->is_box && (along_meridian_m(point, area->middle) > area->height * area->unit_m / 2 ||
                         dkv_point_distance_m(point, abreast) > area->width * area->unit_m / 2))
        return false;
    *distance_m = dkv_point_distance_m(area->middle, point);
    return area->is_box || *distance_m <= area->radius * area->unit_m;
}

/* In degrees. They may be beyond the map, and an infinite area has NaN. */
typedef struct edges {
    double west, east, south, north;
} edges;

static edges edges_of_area(const dkv_area *area) {
    dkv_point middle = area->middle;
    double across_m = area->unit_m * (area->is_box ? area->width / 2 : area->radius);
    double up_m = area->unit_m * (area->is_box ? area->height / 2 : area->radius);
    double up = up_m / RADIUS_M / RADIANS_PER_DEGREE;
    double nearest_to_pole = fabs(middle.latitude) + up;
    double across = across_m / RADIUS_M / cos(radians(nearest_to_pole)) / RADIANS_PER_DEGREE;
    return (edges){middle.longitude - across, middle.longitude + across, middle.latitude - up,
                   middle.latitude + up};
}

static edges edges_of_cell(cell c) {
    return (edges){
        edge_of(c.column, LONGITUDE_MAX, c.level), edge_of(c.column + 1, LONGITUDE_MAX, c.level),
        edge_of(c.row, LATITUDE_MAX, c.level), edge_of(c.row + 1, LATITUDE_MAX, c.level)};
}

/* The grid wraps around in both directions. */
static cell neighbour(cell c, int east, int north) {
    uint32_t last = (UINT32_C(1) << c.level) - 1;
    if (east) c.column = (c.column + (uint32_t)east) & last;
    if (north) c.row = (c.row + (uint32_t)north) & last;
    return c;
}

/* A level whose cells are a few times as wide as the area reaches. They narrow near the poles. */
static unsigned guess_level(const dkv_area *area) {
    double across = area->width / 2, up = area->height / 2;
    double reach_m = (area->is_box ? sqrt(across * across + up * up) : area->radius) * area->unit_m;
    double latitude = fabs(area->middle.latitude);
    int level = -1 - (latitude > 66) - (latitude > 80);
    for (; reach_m < HALF_EQUATOR_M && level < (int)LEVEL_MAX; level++) reach_m *= 2;
    return level < 1 ? 1 : (unsigned)level;
}

static cell middle_cell(const dkv_area *area, edges wanted) {
    cell c = cell_of(area->middle, LATITUDE_MAX, guess_level(area));
    bool is_too_small = edges_of_cell(neighbour(c, 0, 1)).north < wanted.north ||
                        edges_of_cell(neighbour(c, 0, -1)).south > wanted.south ||
                        edges_of_cell(neighbour(c, 1, 0)).east < wanted.east ||
                        edges_of_cell(neighbour(c, -1, 0)).west > wanted.west;
    return is_too_small && c.level > 1 ? cell_of(area->middle, LATITUDE_MAX, c.level - 1) : c;
}

static bool reaches_beyond(edges wanted, edges own, int east, int north) {
    return !((north < 0 && own.south < wanted.south) || (north > 0 && own.north > wanted.north) ||
             (east < 0 && own.west < wanted.west) || (east > 0 && own.east > wanted.east));
}

size_t dkv_area_ranges(const dkv_area *area, dkv_scores ranges[DKV_AREA_RANGES_MAX]) {
    static const struct {
        int east, north;
    } ways[] = {{0, 0}, {0, 1}, {0, -1}, {1, 0}, {-1, 0}, {1, 1}, {-1, 1}, {1, -1}, {-1, -1}};
    edges wanted = edges_of_area(area);
    cell middle = middle_cell(area, wanted);
    unsigned shift = 2 * (LEVEL_MAX - middle.level);
    size_t n = 0;
    for (size_t i = 0; i < DKV_AREA_RANGES_MAX; i++) {
        int east = ways[i].east, north = ways[i].north;
        /* At level 1, opposite neighbours are the same cell. They follow each other in `ways`. */
        if (middle.level > 1 && !reaches_beyond(wanted, edges_of_cell(middle), east, north))
            continue;
        uint64_t number = number_of(neighbour(middle, east, north));
        dkv_scores range = {(double)(number << shift), (double)((number + 1) << shift)};
        if (!n || range.from != ranges[n - 1].from) ranges[n++] = range;
    }
    return n;
}
