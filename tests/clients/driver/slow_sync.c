/* A slow disk, for LD_PRELOAD: each fsync takes SYNC_MS milliseconds longer. Several can run at once. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor) {
    usleep(SYNC_MS * 1000);
    return (int)syscall(SYS_fsync, descriptor);
}
