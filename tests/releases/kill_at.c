/* A library for LD_PRELOAD. It kills the process before the n-th call that changes or syncs a file;
 * n is in the environment variable KILL_AT. */
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void count(void) {
    static atomic_long calls;
    const char *at = getenv("KILL_AT");
    if (at && ++calls == strtol(at, NULL, 10)) kill(getpid(), SIGKILL);
}

ssize_t pwrite(int fd, const void *buf, size_t n, off_t offset) {
    count();
    return syscall(SYS_pwrite64, fd, buf, n, offset);
}

ssize_t pwrite64(int fd, const void *buf, size_t n, off64_t offset) {
    return pwrite(fd, buf, n, offset);
}

int fdatasync(int fildes) {
    count();
    return (int)syscall(SYS_fdatasync, fildes);
}

int fsync(int fd) {
    count();
    return (int)syscall(SYS_fsync, fd);
}

int unlinkat(int fd, const char *name, int flag) {
    count();
    return (int)syscall(SYS_unlinkat, fd, name, flag);
}
