/* With LD_PRELOAD, `localhost` is ::1 and then 127.0.0.1, whatever the machine's files say. Needs glibc. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *look_up = dlsym(RTLD_NEXT, "getaddrinfo");
    if (name == NULL || strcmp(name, "localhost") != 0 || (hints != NULL && hints->ai_flags & AI_NUMERICHOST)) {
        return look_up(name, service, hints, found);
    }
    const char *addresses[] = {"::1", "127.0.0.1"};
    struct addrinfo **end = found;
    *end = NULL;
    int error = 0;
    for (int index = 0; index < 2; index++) {
        /* The hints may exclude one of them. glibc frees each entry on its own, so two lists can be joined. */
        error = look_up(addresses[index], service, hints, end);
        while (error == 0 && *end != NULL) {
            end = &(*end)->ai_next;
        }
    }
    return *found == NULL ? error : 0;
}
