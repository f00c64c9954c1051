/* A machine that slept, for programs that are started with this in LD_PRELOAD.
 *
 * SLEEPY_MACHINE names a file with the seconds that it slept so far. The time of day and the time since
 * it booted have gone on meanwhile, and the monotonic clock has not.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long slept(void) {
    char text[32] = {0};
    int file = open(getenv("SLEEPY_MACHINE"), O_RDONLY | O_CLOEXEC);
    if (file < 0) return 0;
    ssize_t size = read(file, text, sizeof text - 1);
    close(file);
    return size > 0 ? atol(text) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int failed = real(clock, time);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_BOOTTIME)) time->tv_sec += slept();
    return failed;
}
