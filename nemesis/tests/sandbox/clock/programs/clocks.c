// Prints the time, waits for an hour, and prints "done".
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/time.h>
#include <time.h>

int main(void) {
    struct timespec now, wait = {3600, 0};
    clock_gettime(CLOCK_REALTIME, &now);
    // The other functions of the vDSO agree, or still work.
    struct timeval day;
    struct timezone zone;
    struct timespec other;
    assert(gettimeofday(&day, &zone) == 0 && labs(day.tv_sec - now.tv_sec) < 600 && day.tv_usec < 1000000);
    assert(labs(time(NULL) - now.tv_sec) < 600);
    assert(clock_getres(CLOCK_MONOTONIC, &other) == 0 && other.tv_sec == 0 && other.tv_nsec > 0);
    assert(clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &other) == 0 && other.tv_sec < 600);
    assert(clock_gettime(99, &other) == -1);
    printf("%lld\n", now.tv_sec * 1000000000LL + now.tv_nsec);
    fflush(stdout);
    nanosleep(&wait, NULL);
    puts("done");
    return 0;
}
