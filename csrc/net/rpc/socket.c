#include "rpc/socket.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

void dkv_socket_note(dkv_socket *s, uint32_t events) {
    const uint32_t ends = EPOLLRDHUP | EPOLLHUP | EPOLLERR;
    if (events & (EPOLLIN | ends)) s->is_readable = true;
    if (events & ends) s->has_hung_up = true;
    if (!(events & EPOLLOUT)) return;
    s->is_blocked = false;
    if (s->tls) s->is_readable = true; /* it may have had to send something before it could read */
}

/* Makes room after the bytes that are not handled yet. Returns its size; 0: there is no memory. */
static size_t make_room(dkv_socket *s, size_t least, dkv_buf *spare) {
    if (!s->in.cap) {
        s->in = *spare;
        *spare = (dkv_buf){0};
    }
    s->in.len -= s->in_at;
    if (s->in_at && s->in.len) memmove(s->in.data, s->in.data + s->in_at, s->in.len);
    s->in_at = 0;
    size_t room = s->needed > s->in.len ? s->needed - s->in.len : 0;
    if (room < least) room = least;
    /* Doubling would give a value of 1 MiB a buffer of 2 MiB. */
    bool is_jump = s->needed > DKV_SOCKET_LARGE && s->needed > 2 * s->in.cap;
    if (is_jump && dkv_buf_enlarge(&s->in, s->needed + least)) return 0;
    return dkv_buf_reserve(&s->in, room) ? 0 : room;
}

int dkv_socket_receive(dkv_socket *s, const dkv_tls_functions *functions, size_t least,
                       dkv_buf *spare) {
    size_t room = make_room(s, least, spare);
    if (!room) return ENOMEM;
    uint8_t *to = s->in.data + s->in.len;
    ssize_t n = s->tls ? functions->recv(s->tls, to, room) : recv(s->fd, to, room, 0);
    if (n < 0 && errno != EAGAIN) return errno == EINTR ? 0 : errno;
    if (n > 0) s->in.len += (size_t)n;
    if (n == 0) s->is_finished = true;
    /* After the last bytes, epoll may have nothing more to report. */
    bool is_over = s->has_hung_up || (s->tls && functions->is_over(s->tls));
    s->is_readable = (size_t)n == room || (n > 0 && is_over);
    return 0;
}

int dkv_socket_send(dkv_socket *s, const dkv_tls_functions *functions, dkv_slice bytes,
                    size_t *sent) {
    *sent = 0;
    while (!s->is_blocked && *sent < bytes.len) {
        const uint8_t *from = bytes.data + *sent;
        size_t len = bytes.len - *sent;
        ssize_t n =
            s->tls ? functions->send(s->tls, from, len) : send(s->fd, from, len, MSG_NOSIGNAL);
        if (n >= 0) {
            *sent += (size_t)n;
        } else if (errno == EAGAIN) {
            s->is_blocked = true;
        } else if (errno != EINTR) {
            return errno;
        }
    }
    return 0;
}

uint32_t dkv_socket_silence_ms(const dkv_socket *s) {
    struct tcp_info info = {0};
    socklen_t len = sizeof info;
    return getsockopt(s->fd, IPPROTO_TCP, TCP_INFO, &info, &len) ? 0 : info.tcpi_last_data_recv;
}

bool dkv_socket_has_hung_up(const dkv_socket *s) {
    struct pollfd ask = {.fd = s->fd, .events = POLLRDHUP};
    return s->has_hung_up || poll(&ask, 1, 0) > 0;
}

void dkv_socket_close(int fd, int epoll) {
    epoll_ctl(epoll, EPOLL_CTL_DEL, fd, NULL);
    shutdown(fd, SHUT_RDWR);
    close(fd);
}

void dkv_socket_release(dkv_socket *s, size_t max, dkv_buf *spare) {
    if (s->in_at < s->in.len || !s->in.cap) return;
    s->in_at = 0;
    dkv_socket_leave(&s->in, max, spare);
}

void dkv_socket_leave(dkv_buf *buf, size_t max, dkv_buf *spare) {
    buf->len = 0;
    if (spare->cap || buf->cap > max) {
        dkv_buf_free(buf);
    } else {
        *spare = *buf;
        *buf = (dkv_buf){0};
    }
}
