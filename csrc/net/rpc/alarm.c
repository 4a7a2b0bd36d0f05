#include "rpc/alarm.h"

#include <stdbool.h>
#include <sys/epoll.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "base/units.h"

/* Each ring is an event, so nobody has to read the number. */
static bool open_timer(dkv_alarm *alarm, int epoll) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    alarm->fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
    if (alarm->fd >= 0 && epoll_ctl(epoll, EPOLL_CTL_ADD, alarm->fd, &event)) {
        dkv_alarm_close(alarm);
    }
    return alarm->fd >= 0;
}

static bool set(dkv_alarm *alarm, int epoll, int64_t now_ns, int64_t until_ns) {
    struct itimerspec once = {.it_value.tv_nsec = (long)(until_ns - now_ns)};
    if (alarm->fd < 0 && !open_timer(alarm, epoll)) return false;
    if (timerfd_settime(alarm->fd, 0, &once, NULL)) return false;
    alarm->rings_ns = until_ns;
    return true;
}

int dkv_alarm_timeout_ms(dkv_alarm *alarm, int epoll, int64_t now_ns, int64_t until_ns) {
    if (until_ns == INT64_MAX) return -1;
    if (until_ns <= now_ns) return 0;
    int own_ms = dkv_timeout_ms(until_ns - now_ns);
    if (until_ns - now_ns > DKV_ALARM_SHORT_NS) return own_ms;
    bool follows_closely = now_ns - alarm->asked_ns < DKV_ALARM_SOON_NS;
    alarm->asked_ns = now_ns;
    if (alarm->rings_ns >= now_ns + DKV_ALARM_SOON_NS && alarm->rings_ns <= until_ns) return -1;
    bool lasts = until_ns - now_ns > 2 * DKV_ALARM_SOON_NS; /* for further waits */
    return follows_closely && lasts && set(alarm, epoll, now_ns, until_ns) ? -1 : own_ms;
}

void dkv_alarm_close(dkv_alarm *alarm) {
    if (alarm->fd >= 0) close(alarm->fd);
    *alarm = DKV_ALARM_NONE;
}
