// Preloaded into a server: the name peer.invalid resolves to 127.0.0.1, but only after three seconds.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>
#include <unistd.h>

typedef int Resolve(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
    Resolve *resolve = (Resolve *)dlsym(RTLD_NEXT, "getaddrinfo");
    if (host == NULL || strcmp(host, "peer.invalid") != 0) {
        return resolve(host, service, hints, result);
    }
    unsigned seconds = 3;
    while (seconds > 0) {
        seconds = sleep(seconds);
    }
    return resolve("127.0.0.1", service, hints, result);
}
