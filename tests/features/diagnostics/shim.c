/* Loaded with LD_PRELOAD: gives one process a slow or failing disk, or a clock that is off. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long number(const char *variable) {
    const char *value = getenv(variable);
    return value ? atol(value) : 0;
}

/* SHIM_SYNC_MS: each sync takes so much longer. SHIM_FAIL_FILE: syncs fail once there is such a file. */
int fdatasync(int descriptor) {
    int (*real)(int) = dlsym(RTLD_NEXT, "fdatasync");
    const char *fail = getenv("SHIM_FAIL_FILE");
    if (fail && access(fail, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    usleep(number("SHIM_SYNC_MS") * 1000);
    return real(descriptor);
}

/* SHIM_AHEAD_SECONDS: the time of day is so much ahead. */
int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) {
        real = dlsym(RTLD_NEXT, "clock_gettime");
    }
    int result = real(clock, time);
    if (clock == CLOCK_REALTIME) {
        time->tv_sec += number("SHIM_AHEAD_SECONDS");
    }
    return result;
}
