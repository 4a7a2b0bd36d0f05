/* Passes the functions that Zig brings with it on to glibc.
 *
 * Zig's own ones round otherwise. Distances and the results of scripts would then differ in their
 * last bit from those of Redis, and from those of dkv built from source. */
#ifdef __x86_64__
#define OLDEST_GLIBC "GLIBC_2.2.5"
#else
#define OLDEST_GLIBC "GLIBC_2.17"
#endif

#define NAME_IN_GLIBC(name) __asm__(".symver glibc_" #name ", " #name "@" OLDEST_GLIBC)

#define FROM_GLIBC(name)           \
    double name(double x);         \
    double glibc_##name(double x); \
    double name(double x) {        \
        return glibc_##name(x);    \
    }                              \
    NAME_IN_GLIBC(name)

FROM_GLIBC(cos);
FROM_GLIBC(exp);
FROM_GLIBC(log);
FROM_GLIBC(log10);
FROM_GLIBC(sin);
FROM_GLIBC(tan);
