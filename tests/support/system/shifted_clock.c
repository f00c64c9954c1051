/* A preload library that shifts the wall clock by SHIFT_SECONDS. tests/in_ten_years.sh builds it.
 *
 * Monotonic clocks, durations and file times do not change. The shift is compiled in, so that it applies
 * to programs with an empty environment. A program that starts with UNSHIFTED_CLOCK set has the real time.
 *
 * With -DSHIFT_FILE instead, all clocks are ahead by the nanoseconds in that file, which tests/soak/year increases.
 *
 * With -DSTATIC, this file is a part of a statically linked program, and shifts only readings of the clock.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

static int ask_kernel(clockid_t clock, struct timespec *now) { return syscall(SYS_clock_gettime, clock, now); }

#define SECOND 1000000000LL
static const long long no_shift = 0;
#ifdef SHIFT_FILE
#define SHIFTS_MONOTONIC 1
static const volatile long long *shift = &no_shift;
#else
#define SHIFTS_MONOTONIC 0
static const volatile long long *shift = &(const long long){SHIFT_SECONDS * SECOND};
#endif
/* Memory allocators read the clock before `set_up` has run, when it is not safe to call dlsym. */
static int (*read_clock)(clockid_t, struct timespec *) = ask_kernel;

__attribute__((constructor)) static void set_up(void) {
#ifdef SHIFT_FILE
    int file = open(SHIFT_FILE, O_RDONLY);
    shift = mmap(NULL, sizeof *shift, PROT_READ, MAP_SHARED, file, 0);
    if (shift == MAP_FAILED) abort();
    close(file);
#endif
    if (getenv("UNSHIFTED_CLOCK")) shift = &no_shift;
#ifndef STATIC
    read_clock = dlsym(RTLD_NEXT, "clock_gettime");
#endif
}

/* Leaves a time alone that would overflow, such as the deadline of an endless wait. */
static struct timespec *add(struct timespec *time, long long nanoseconds) {
    long long fraction = time->tv_nsec + nanoseconds % SECOND + SECOND;
    time_t seconds;
    if (!__builtin_add_overflow(time->tv_sec, nanoseconds / SECOND + fraction / SECOND - 1, &seconds))
        *time = (struct timespec){seconds, fraction % SECOND};
    return time;
}

/* Readings */

static int read_shifted(clockid_t clock, struct timespec *now) {
    int failed = read_clock(clock, now);
    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_REALTIME_ALARM ||
                  clock == CLOCK_TAI;
    int is_monotonic = clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME;
    if (!failed && (is_wall || (is_monotonic && SHIFTS_MONOTONIC))) add(now, *shift);
    return failed;
}

int clock_gettime(clockid_t, struct timespec *) __attribute__((alias("read_shifted")));

static int read_time_of_day(struct timeval *result, void *zone) {
    struct timespec now;
    if (read_shifted(CLOCK_REALTIME, &now)) return -1;
    if (result) TIMESPEC_TO_TIMEVAL(result, &now);
    if (zone) *(struct timezone *)zone = (struct timezone){0};
    return 0;
}

int gettimeofday(struct timeval *, void *) __attribute__((alias("read_time_of_day")));

time_t time(time_t *result) {
    struct timespec now;
    if (read_shifted(CLOCK_REALTIME, &now)) return -1;
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

int timespec_get(struct timespec *now, int base) {
    return base == TIME_UTC && !read_shifted(CLOCK_REALTIME, now) ? base : 0;
}

#ifndef STATIC

/* libfaketime reads the clock by these names, and then adds its own offset. */
int __clock_gettime(clockid_t, struct timespec *) __attribute__((alias("read_shifted")));
int __gettimeofday(struct timeval *, void *) __attribute__((alias("read_time_of_day")));

/* Absolute deadlines, which the kernel compares with the real clock */

/* A condition variable or a timer does not reveal its clock, but no monotonic clock has run for 31 years. */
#define FIRST_WALL_SECOND 1000000000

static struct timespec *unshift(struct timespec *deadline) {
    if (!SHIFTS_MONOTONIC) return deadline->tv_sec >= FIRST_WALL_SECOND ? add(deadline, -*shift) : deadline;
    if (add(deadline, -*shift)->tv_sec < 0) deadline->tv_sec = 0; /* the shift has grown past the deadline */
    return deadline;
}

#define REAL(deadline) unshift((struct timespec[]){*(deadline)})
#define WRAP(name, parameters, ...)                \
    int name parameters {                          \
        static int(*next) parameters;              \
        if (!next) next = dlsym(RTLD_NEXT, #name); \
        return next(__VA_ARGS__);                  \
    }

typedef const struct timespec *deadline_t;

WRAP(sem_timedwait, (sem_t *semaphore, deadline_t end), semaphore, REAL(end))
WRAP(sem_clockwait, (sem_t *semaphore, clockid_t clock, deadline_t end), semaphore, clock, REAL(end))
WRAP(pthread_mutex_timedlock, (pthread_mutex_t *mutex, deadline_t end), mutex, REAL(end))
WRAP(pthread_cond_timedwait, (pthread_cond_t *condition, pthread_mutex_t *mutex, deadline_t end),
     condition, mutex, REAL(end))
WRAP(pthread_cond_clockwait, (pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock, deadline_t end),
     condition, mutex, clock, REAL(end))
WRAP(clock_nanosleep, (clockid_t clock, int flags, deadline_t end, struct timespec *left),
     clock, flags, flags & TIMER_ABSTIME ? REAL(end) : end, left)
WRAP(timerfd_settime, (int timer, int flags, const struct itimerspec *new, struct itimerspec *old),
     timer, flags, flags & TFD_TIMER_ABSTIME ? &(struct itimerspec){new->it_interval, *REAL(&new->it_value)} : new, old)

#endif
