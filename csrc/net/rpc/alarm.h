/* One timer for many short waits in epoll.
 *
 * A get may hedge after 2 ms. With such a short timeout, each epoll_wait sets the processor's timer
 * and sets it back, which is slow on a virtual machine. So if waits follow each other closely, they
 * get no timeout, and share an alarm: a timerfd in the same epoll. The alarm is never later than
 * the end of the current wait, and is put off only shortly before it rings.
 *
 * So a wait may end too early, with an event whose data is 0. It never ends too late. */
#ifndef DKV_RPC_ALARM_H
#define DKV_RPC_ALARM_H

#include <stdint.h>

#define DKV_ALARM_SOON_NS 500000    /* waits follow closely; the alarm is about to ring */
#define DKV_ALARM_SHORT_NS 10000000 /* a longer timeout follows the kernel's tick, and is cheap */

typedef struct dkv_alarm {
    int fd;           /* −1 until the alarm is needed */
    int64_t rings_ns; /* when the alarm rings */
    int64_t asked_ns; /* the beginning of the latest short wait */
} dkv_alarm;

#define DKV_ALARM_NONE ((dkv_alarm){.fd = -1})

/* Returns the timeout for an epoll_wait that must end at `until_ns` (INT64_MAX: never). `epoll` is
 * the same in each call. If the alarm cannot be set, the wait has a timeout of its own. */
int dkv_alarm_timeout_ms(dkv_alarm *alarm, int epoll, int64_t now_ns, int64_t until_ns);

void dkv_alarm_close(dkv_alarm *alarm);

#endif
