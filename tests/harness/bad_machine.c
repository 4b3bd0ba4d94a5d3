// Preloaded into a node: a machine whose calendar is BAD_CLOCK_S seconds ahead.
// Its monotonic clock is BAD_UPTIME_S seconds ahead. If BAD_CLOCK_IF is set, both jump only once that file exists.
// If BAD_DETACH is set, detaching a thread crashes, as it rarely does in glibc 2.36 when that thread is exiting.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long setting(const char *name) {
    const char *value = getenv(name);
    return value ? atol(value) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int code = syscall(SYS_clock_gettime, clock, now);
    const char *trigger = getenv("BAD_CLOCK_IF");
    if (clock == CLOCK_REALTIME && (!trigger || access(trigger, F_OK) == 0)) now->tv_sec += setting("BAD_CLOCK_S");
    long uptime = clock == CLOCK_MONOTONIC ? setting("BAD_UPTIME_S") : 0;
    if (uptime && (!trigger || access(trigger, F_OK) == 0)) now->tv_sec += uptime;
    return code;
}

int pthread_detach(pthread_t thread) {
    if (getenv("BAD_DETACH")) abort();
    int (*real)(pthread_t) = dlsym(RTLD_NEXT, "pthread_detach");
    return real(thread);
}
