// Loaded with LD_PRELOAD. While the file that STALLED_WHILE names exists, writes to files do not return, as on a network
// volume that has lost its server. The log is exempt.
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_for_disk(int file) {
    int before = errno;
    struct stat about;
    if (file > STDERR_FILENO && fstat(file, &about) == 0 && S_ISREG(about.st_mode)) {
        while (access(getenv("STALLED_WHILE"), F_OK) == 0) {
            usleep(100000);
        }
    }
    errno = before;
}

int fsync(int file) {
    wait_for_disk(file);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for_disk(file);
    return syscall(SYS_fdatasync, file);
}

ssize_t write(int file, const void *data, size_t size) {
    wait_for_disk(file);
    return syscall(SYS_write, file, data, size);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) {
    wait_for_disk(file);
    return syscall(SYS_pwrite64, file, data, size, offset);
}
