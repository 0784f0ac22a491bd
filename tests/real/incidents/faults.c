// Preloaded into a node. Its disk hangs while its directory has the file `hung-disk`, and its clock is ten minutes ahead
// while it has `wrong-clock`.
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int exists(const char *file) {
    int saved = errno;
    int found = access(file, F_OK) == 0;
    errno = saved;
    return found;
}

int fsync(int file) {
    while (exists("hung-disk")) usleep(100000);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) { return fsync(file); }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && exists("wrong-clock")) time->tv_sec += 600;
    return result;
}
