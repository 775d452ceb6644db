/* With LD_PRELOAD, counts a process's allocations in the 8 bytes of the file $ALLOCATIONS/PID. Needs glibc. */

#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);

static _Atomic uint64_t before_start, *count = &before_start;

__attribute__((constructor)) static void start(void) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%d", getenv("ALLOCATIONS"), getpid());
    int file = open(path, O_RDWR | O_CREAT, 0600);
    if (file < 0 || ftruncate(file, sizeof *count) != 0) abort();
    count = mmap(NULL, sizeof *count, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (count == MAP_FAILED) abort();
    close(file);
}

void *malloc(size_t size) {
    ++*count;
    return __libc_malloc(size);
}

void *calloc(size_t items, size_t size) {
    ++*count;
    return __libc_calloc(items, size);
}

void *realloc(void *old, size_t size) {
    ++*count;
    return __libc_realloc(old, size);
}
