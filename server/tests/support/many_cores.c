// For LD_PRELOAD: the process believes that it may run on 96 CPUs.
#define _GNU_SOURCE
#include <sched.h>
#include <string.h>

int sched_getaffinity(pid_t process, size_t bytes, cpu_set_t *cpus) {
    (void)process;
    memset(cpus, 0, bytes);
    memset(cpus, 0xff, bytes < 12 ? bytes : 12);
    return 0;
}
