// Loaded into a server (LD_PRELOAD): while the file that FAILING_READS names is not empty, a read fails and takes a byte of it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "no_page_cache.h"

ssize_t pread64(int fd, void *to, size_t size, off_t at) {
    ssize_t (*real)(int, void *, size_t, off_t) = dlsym(RTLD_NEXT, "pread64");
    const char *path = getenv("FAILING_READS");
    struct stat left;
    if (stat(path, &left) == 0 && 0 < left.st_size && truncate(path, left.st_size - 1) == 0) {
        errno = EIO;
        return -1;
    }
    return real(fd, to, size, at);
}
