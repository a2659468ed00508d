// Loaded into a server (LD_PRELOAD): while the file that SLOW_SYNC names exists, a sync takes 1.2 s longer.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    const char *slow = getenv("SLOW_SYNC");
    if (slow && access(slow, F_OK) == 0) nanosleep(&(struct timespec){1, 200000000}, 0);
    return next(file);
}
