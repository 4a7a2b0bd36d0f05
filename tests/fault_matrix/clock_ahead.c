/* Sets the wall clock of a process 400 ms ahead: a library for LD_PRELOAD, used by nodes.py. */
#include <dlfcn.h>
#include <time.h>

#define AHEAD_NS 400000000L
#define SECOND_NS 1000000000L

typedef int (*clock_gettime_type)(clockid_t id, struct timespec *now);

__attribute__((visibility("default"))) int clock_gettime(clockid_t id, struct timespec *now) {
    static _Thread_local clock_gettime_type real;
    if (!real) *(void **)&real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(id, now);
    if (result != 0 || id != CLOCK_REALTIME) return result;
    long ns = now->tv_nsec + AHEAD_NS;
    now->tv_sec += ns / SECOND_NS;
    now->tv_nsec = ns % SECOND_NS;
    return 0;
}
