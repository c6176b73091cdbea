// An LD_PRELOAD library that makes the monotonic clocks, and the timeouts of Rust and tokio, SLOWDOWN times slower.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <linux/futex.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

#define SECOND 1000000000L

long syscall(long number, long a, long b, long c, long d, long e, long f) {
    static long (*next)(long, ...);
    if (!next) next = dlsym(RTLD_NEXT, "syscall");
    // Both clocks start at zero, so deadlines scale like durations.
    struct timespec real;
    int operation = b & ~FUTEX_PRIVATE_FLAG;
    if (number == SYS_futex && d && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET)) {
        const struct timespec *slow = (const struct timespec *)d;
        long nanos = slow->tv_nsec * SLOWDOWN;
        real = (struct timespec){slow->tv_sec * SLOWDOWN + nanos / SECOND, nanos % SECOND};
        d = (long)&real;
    }
    return next(number, a, b, c, d, e, f);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, (long)time, 0, 0, 0, 0);
    if (clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_BOOTTIME) {
        unsigned long nanos = (unsigned long)(time->tv_sec * SECOND + time->tv_nsec) / SLOWDOWN;
        *time = (struct timespec){nanos / SECOND, nanos % SECOND};
    }
    return result;
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int millis) {
    return epoll_pwait(epoll, events, count, millis > INT_MAX / SLOWDOWN ? INT_MAX : millis * SLOWDOWN, NULL);
}
