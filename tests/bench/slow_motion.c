/* Gives each server a core and a disk of its own on a small machine, by slowing time down.
 *
 * slow_motion.py preloads this library into servers and clients. Their clocks run `factor` times
 * slower, and their timeouts last that much longer. A server sleeps whenever it has used more CPU
 * time than has passed on its clock. So it has exactly one core, and queues and batches grow as on
 * a busy machine. Clients have no such limit. Each of dkv's I/O threads has a further core. The
 * environment has:
 *
 *   SLOW_MOTION          the directory of the files "clock" and "used.PID"
 *   SLOW_MOTION_CLIENT   set in clients
 *   SLOW_MOTION_BOOT     the boot id of the machine that a client stands for */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <unistd.h>

#define SYNC_NS 200000    /* how long a simulated sync takes */
#define SYNC_CPU_NS 30000 /* the CPU time that it is charged */
#define DEBT_NS 100000    /* a server sleeps when it is so far ahead of its clock */
#define CREDIT_NS 100000  /* it may catch up by so much after the scheduler has delayed it */
#define LOOK_NS 50000     /* real time between two looks at its CPU time */
#define WAIT_MAX_MS 200   /* longer waits end early, because the factor may change */

#define IO_NAME "dkv-io"
#define IO_THREADS_MAX 64
#define IO_DEBT_NS 20000 /* like DEBT_NS; small, so that the threads share a batch evenly */
#define WAKE_NS 20000    /* until a core that slept runs its thread */

#define WEAK_CREDIT_NS 50000000 /* with a weight: real clocks do not shorten such delays */
#define ERAS_MAX 1024
#define SECOND INT64_C(1000000000)
#define WALL_MIN_S 1000000000 /* a later deadline is one of the wall clock */
#define NEVER_S (4 * SECOND)

/* The C library's function of this name. */
#define REAL(name)                                   \
    __extension__({                                  \
        static __typeof__(name) *found;              \
        if (!found) found = dlsym(RTLD_NEXT, #name); \
        found;                                       \
    })

/* A period with one factor, and its beginning by both clocks. */
typedef struct era {
    int64_t real_ns, slow_ns, factor;
} era;

static volatile struct {
    int64_t wall_gap_ns; /* from the monotonic clock to the wall clock */
    int64_t has_real_syncs;
    int64_t weight; /* CPU time counts so many times, which leaves a server a part of a core */
    int64_t latest; /* of the eras */
    era eras[ERAS_MAX];
} * shared;

static struct {
    _Atomic int64_t extra_ns; /* CPU time charged for syncs, minus that of this library's sleeps */
    _Atomic int64_t syncs, packets;
    _Atomic int64_t pauses; /* sleeps that a real server would not have */
} * used;                   /* NULL in a client */

/* dkv's I/O threads. */
static struct {
    clockid_t clocks[IO_THREADS_MAX];
    _Atomic int n;
    _Atomic int64_t slept_ns; /* their CPU time in this library's sleeps */
    _Atomic int64_t begun_ns; /* when the server's core has begun the latest batch ... */
    _Atomic int64_t ended_ns; /* ... and when the slowest of their cores will have ended it */
} io;

static _Thread_local bool leads_batch; /* this thread has begun one, and not awaited it yet */

/* The core of an I/O thread. */
static _Thread_local struct {
    bool is_io;
    int64_t counted_ns; /* the thread's CPU time so far ... */
    int64_t free_ns;    /* ... and when its core will have done that work */
    int64_t counted_era;
} own;

static void *map_file(const char *name, size_t len) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", getenv("SLOW_MOTION"), name);
    int fd = open(path, O_RDWR | O_CREAT, 0600);
    if (fd < 0 || ftruncate(fd, (off_t)len)) abort();
    void *mapped = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (mapped == MAP_FAILED) abort();
    close(fd);
    return mapped;
}

__attribute__((constructor)) static void begin(void) {
    char name[32];
    shared = map_file("clock", sizeof *shared);
    snprintf(name, sizeof name, "used.%d", getpid());
    if (!getenv("SLOW_MOTION_CLIENT")) used = map_file(name, sizeof *used);
}

/* ---- clocks ---- */

static int64_t ns_of(const struct timespec *t) {
    return t->tv_sec * SECOND + t->tv_nsec;
}

static struct timespec spec_of(int64_t ns) {
    return (struct timespec){ns / SECOND, ns % SECOND};
}

static int64_t real_ns(clockid_t id) {
    struct timespec t = {0};
    REAL(clock_gettime)(id, &t);
    return ns_of(&t);
}

static int64_t factor(void) {
    return shared ? shared->eras[shared->latest].factor : 1;
}

static int64_t slow_ns(void) {
    int64_t ns = real_ns(CLOCK_MONOTONIC);
    volatile era *e = &shared->eras[shared->latest];
    while (ns < e->real_ns) e--; /* an era is announced before it begins */
    return e->slow_ns + (ns - e->real_ns) / e->factor;
}

int clock_gettime(clockid_t id, struct timespec *t) {
    bool is_wall = id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
    if (!shared || (!is_wall && id != CLOCK_MONOTONIC)) return REAL(clock_gettime)(id, t);
    *t = spec_of(slow_ns() + (is_wall ? shared->wall_gap_ns : 0));
    return 0;
}

int gettimeofday(struct timeval *out, void *zone) {
    (void)zone;
    struct timespec t;
    clock_gettime(CLOCK_REALTIME, &t);
    *out = (struct timeval){t.tv_sec, t.tv_nsec / 1000};
    return 0;
}

/* ---- one core, one disk ---- */

static void sleep_for(int64_t ns) {
    int64_t before_ns = real_ns(CLOCK_THREAD_CPUTIME_ID);
    struct timespec t = spec_of(ns * factor());
    nanosleep(&t, NULL);
    int64_t cost_ns = real_ns(CLOCK_THREAD_CPUTIME_ID) - before_ns;
    used->extra_ns -= cost_ns;
    if (!own.is_io) return;
    io.slept_ns += cost_ns;
    own.counted_ns += cost_ns;
}

static bool is_paced(void) {
    return used && factor() * shared->weight != 1;
}

/* The CPU time of the server without its I/O threads. */
static int64_t server_cpu_ns(void) {
    int64_t io_ns = -io.slept_ns;
    for (int i = 0; i < io.n; i++) io_ns += real_ns(io.clocks[i]);
    return real_ns(CLOCK_PROCESS_CPUTIME_ID) + used->extra_ns - io_ns;
}

/* Returns when the server's core will have done its work so far, and has waited until `until_ns`.
 */
static int64_t charge(int64_t until_ns) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static int64_t counted_ns, free_ns, counted_era;
    pthread_mutex_lock(&lock);
    int64_t cpu_ns = server_cpu_ns(), now_ns = slow_ns();
    int64_t weight = shared->weight;
    int64_t credit_ns = weight > 1 ? WEAK_CREDIT_NS : CREDIT_NS;
    if (free_ns < now_ns - credit_ns) free_ns = now_ns - credit_ns;
    if (counted_era == shared->latest) free_ns += (cpu_ns - counted_ns) * weight;
    if (free_ns < until_ns) free_ns = until_ns;
    counted_era = shared->latest;
    counted_ns = cpu_ns;
    int64_t result_ns = free_ns;
    pthread_mutex_unlock(&lock);
    return result_ns;
}

static void pause_if_ahead(int64_t free_ns, int64_t most_ns) {
    int64_t debt_ns = free_ns - slow_ns();
    if (debt_ns <= most_ns) return;
    int error = errno;
    sleep_for(debt_ns);
    used->pauses++;
    errno = error;
}

/* Sleeps until one core would have done the server's work so far. Call it before anything that
 * other processes can notice. */
static void keep_pace(void) {
    static _Atomic int64_t looked_ns;
    if (!is_paced() || own.is_io || leads_batch) return;
    if (real_ns(CLOCK_MONOTONIC) - looked_ns < LOOK_NS) return;
    int64_t free_ns = charge(0);
    looked_ns = real_ns(CLOCK_MONOTONIC);
    pause_if_ahead(free_ns, DEBT_NS * shared->weight);
}

/* The same for the core of an I/O thread. Call it after each job. */
static void keep_own_pace(void) {
    if (!own.is_io || !is_paced()) return;
    int64_t cpu_ns = real_ns(CLOCK_THREAD_CPUTIME_ID), ended_ns = io.ended_ns;
    if (own.counted_era == shared->latest)
        own.free_ns += (cpu_ns - own.counted_ns) * shared->weight;
    own.counted_era = shared->latest;
    own.counted_ns = cpu_ns;
    while (ended_ns < own.free_ns &&
           !atomic_compare_exchange_weak(&io.ended_ns, &ended_ns, own.free_ns))
        continue;
    pause_if_ahead(own.free_ns, IO_DEBT_NS);
}

int fdatasync(int fd) {
    if (used) used->syncs++;
    if (!used || shared->has_real_syncs) return REAL(fdatasync)(fd);
    used->extra_ns += SYNC_CPU_NS;
    sleep_for(SYNC_NS);
    return 0;
}

ssize_t send(int fd, const void *bytes, size_t len, int flags) {
    keep_pace();
    ssize_t n = REAL(send)(fd, bytes, len, flags);
    keep_own_pace();
    return n;
}

ssize_t recv(int fd, void *to, size_t len, int flags) {
    ssize_t n = REAL(recv)(fd, to, len, flags);
    keep_own_pace();
    return n;
}

/* Nodes use this function for peers and for dkv's own clients, but not for Redis clients. */
ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    keep_pace();
    if (used) used->packets++;
    return REAL(sendmsg)(fd, message, flags);
}

ssize_t write(int fd, const void *bytes, size_t len) {
    if (len != sizeof(uint64_t)) keep_pace(); /* these mostly wake a thread, under a lock */
    return REAL(write)(fd, bytes, len);
}

/* ---- I/O threads ---- */

int pthread_setname_np(pthread_t thread, const char *name) {
    if (used && strcmp(name, IO_NAME) == 0) {
        if (io.n == IO_THREADS_MAX || pthread_getcpuclockid(thread, &io.clocks[io.n])) abort();
        io.n++;
    }
    return REAL(pthread_setname_np)(thread, name);
}

/* dkv uses semaphores only to begin and to end a batch (plain/io_threads.c). Real threads run too
 * early, so these two functions pass on the time of their cores: a batch begins when the server's
 * core gets there, and that core is idle until the last thread's core has finished. */
int sem_post(sem_t *semaphore) {
    if (io.n && !own.is_io && !leads_batch && is_paced()) {
        io.begun_ns = charge(0);
        leads_batch = true;
    }
    keep_own_pace();
    return REAL(sem_post)(semaphore);
}

static bool has_io_name(void) {
    char name[16] = "";
    prctl(PR_GET_NAME, name);
    return strcmp(name, IO_NAME) == 0;
}

int sem_wait(sem_t *semaphore) {
    if (leads_batch) charge(0); /* its own share of the jobs */
    leads_batch = false;
    int result = REAL(sem_wait)(semaphore);
    if (result || !io.n) return result;
    own.is_io = own.is_io || has_io_name();
    if (!is_paced()) return 0;
    if (!own.is_io) {
        charge(io.ended_ns + WAKE_NS);
    } else if (own.free_ns < io.begun_ns + WAKE_NS) {
        own.free_ns = io.begun_ns + WAKE_NS;
    }
    return 0;
}

/* ---- timeouts ---- */

int epoll_wait(int fd, struct epoll_event *events, int n, int ms) {
    int64_t before_ns = ms > 0 ? slow_ns() : 0;
    keep_pace();
    if (ms > 0) {
        int64_t left_ms = (ms - (slow_ns() - before_ns) / 1000000) * factor();
        ms = left_ms < 0 ? 0 : left_ms > WAIT_MAX_MS ? WAIT_MAX_MS : (int)left_ms;
    }
    return REAL(epoll_wait)(fd, events, n, ms);
}

/* dkv sets only relative timers that ring once. */
int timerfd_settime(int fd, int flags, const struct itimerspec *slow, struct itimerspec *old) {
    struct itimerspec t = {.it_value = spec_of(ns_of(&slow->it_value) * factor())};
    return REAL(timerfd_settime)(fd, flags, &t, old);
}

static struct timespec real_deadline(const struct timespec *t) {
    if (!shared || t->tv_sec > NEVER_S) return *t;
    int64_t gap_ns = t->tv_sec > WALL_MIN_S ? shared->wall_gap_ns : 0;
    int64_t left_ns = ns_of(t) - gap_ns - slow_ns();
    if (left_ns < 0) left_ns = 0;
    if (left_ns <= SECOND) left_ns *= factor();
    return spec_of(real_ns(CLOCK_MONOTONIC) + gap_ns + left_ns);
}

int pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *mutex,
                           const struct timespec *until) {
    struct timespec t = real_deadline(until);
    return REAL(pthread_cond_timedwait)(cond, mutex, &t);
}

/* gRPC's threads wait for futexes. The fourth argument is their deadline. */
long syscall(long number, ...) {
    void *args[6];
    struct timespec t;
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, void *);
    va_end(list);
    if (number == SYS_futex && ((int)(intptr_t)args[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET &&
        args[3]) {
        t = real_deadline(args[3]);
        args[3] = &t;
    }
    return REAL(syscall)(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

/* ---- machines ---- */

/* dkv's client chooses its coordinators by the boot id (ring/route.c). */
FILE *fopen(const char *path, const char *mode) {
    char *id = getenv("SLOW_MOTION_BOOT");
    if (id && strstr(path, "random/boot_id")) return fmemopen(id, strlen(id), "r");
    return REAL(fopen)(path, mode);
}
