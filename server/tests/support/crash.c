// Kills the process before its CRASH_AT-th sync or rename of a file below CRASH_IN. Loaded with LD_PRELOAD.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static atomic_int steps;

static void step(const char *path) {
    const char *directory = getenv("CRASH_IN");
    if (strncmp(path, directory, strlen(directory)) == 0 && ++steps == atoi(getenv("CRASH_AT"))) {
        kill(getpid(), SIGKILL);
    }
}

int fsync(int descriptor) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) > 0) {
        step(path);
    }
    int (*real)(int) = dlsym(RTLD_NEXT, "fsync");
    return real(descriptor);
}

int rename(const char *from, const char *to) {
    step(from);
    int (*real)(const char *, const char *) = dlsym(RTLD_NEXT, "rename");
    return real(from, to);
}
