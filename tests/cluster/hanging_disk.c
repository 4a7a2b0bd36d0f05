/* A library for LD_PRELOAD. Each sync takes 0.3 s, and waits as long as the file exists that the
 * variable HANGS_WHILE names. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fildes) {
    const char *path = getenv("HANGS_WHILE");
    usleep(300000);
    while (path && access(path, F_OK) == 0) usleep(10000);
    return (int)syscall(SYS_fdatasync, fildes);
}
