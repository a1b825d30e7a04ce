/* Preloaded into each process of fault_lab.py. A file with four numbers switches its faults while it runs. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SYNC_MS, WALL_AHEAD_MS, MONOTONIC_BEHIND_MS, BUCKET_MS, SWITCHES };

static const int64_t all_off[SWITCHES];
static const volatile int64_t *switches = all_off;
static int own_number, first_port, relay_port;
static int (*system_clock)(clockid_t, struct timespec *);

__attribute__((constructor)) static void start(void) {
    system_clock = dlsym(RTLD_NEXT, "clock_gettime");
    switches = mmap(0, sizeof all_off, PROT_READ, MAP_SHARED, open(getenv("LAB_SWITCHES"), O_RDONLY), 0);
    own_number = atoi(getenv("LAB_NUMBER"));
    first_port = atoi(getenv("LAB_FIRST_PORT"));
    relay_port = atoi(getenv("LAB_RELAY_PORT"));
}

/* A sync takes only the time of its switch, so that the real disk, which all processes share, has no say. A negative time hangs. */
int fsync(int file) {
    (void)file;
    while (switches[SYNC_MS] < 0) usleep(20000);
    int64_t ms = switches[SYNC_MS];
    if (ms > 0) usleep(ms * 1000);
    return 0;
}

int fdatasync(int file) { return fsync(file); }

/* The bucket is the directory "objects". Each read or write of an object opens one file, which stands for its round trip. */
int open64(const char *path, int flags, ...) {
    va_list more;
    va_start(more, flags);
    int mode = va_arg(more, int);
    va_end(more);
    int64_t ms = switches[BUCKET_MS];
    if (ms > 0 && strstr(path, "/objects/")) usleep(ms * 1000);
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = system_clock ? system_clock(clock, time) : syscall(SYS_clock_gettime, clock, time);
    int64_t ms = clock == CLOCK_REALTIME ? switches[WALL_AHEAD_MS] : clock == CLOCK_MONOTONIC ? -switches[MONOTONIC_BEHIND_MS] : 0;
    if (result == 0 && ms != 0) {
        int64_t ns = time->tv_sec * 1000000000LL + time->tv_nsec + ms * 1000000;
        time->tv_sec = ns / 1000000000;
        time->tv_nsec = ns % 1000000000;
    }
    return result;
}

/* Sends connections to the lab's ports through its relay. The source address 127.0.CALLER.PORT says who calls which port. */
int connect(int file, const struct sockaddr *address, socklen_t size) {
    if (address->sa_family != AF_INET) return syscall(SYS_connect, file, address, size);
    struct sockaddr_in target = *(const struct sockaddr_in *)address;
    int port = ntohs(target.sin_port);
    if (port >= first_port && port < relay_port) {
        struct sockaddr_in source = {.sin_family = AF_INET};
        source.sin_addr.s_addr = htonl(127u << 24 | (own_number + 1) << 8 | (port - first_port + 1));
        syscall(SYS_bind, file, &source, sizeof source);
        target.sin_port = htons(relay_port);
    }
    return syscall(SYS_connect, file, &target, sizeof target);
}
