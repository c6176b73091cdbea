/* Loaded with LD_PRELOAD: syncs and writeback of segments block for as long as the file $HELD_SEGMENTS_FILE exists. */
#define _GNU_SOURCE
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int when_released(int descriptor) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) > 0 && fnmatch("*.log", path, 0) == 0) {
        while (access(getenv("HELD_SEGMENTS_FILE"), F_OK) == 0) {
            usleep(10000);
        }
    }
    return descriptor;
}

int fdatasync(int descriptor) {
    return syscall(SYS_fdatasync, when_released(descriptor));
}

int sync_file_range(int descriptor, off64_t start, off64_t bytes, unsigned flags) {
    return syscall(SYS_sync_file_range, when_released(descriptor), start, bytes, flags);
}
