/* A socket that does not block, encrypted or not, and what was received from it.
 *
 * epoll reports a socket only when something changes (EPOLLET). So a dkv_socket remembers whether
 * it may have bytes, and whether it takes any.
 *
 * A connection that has handled all its bytes needs no buffer. It leaves its buffer to the next one
 * that receives something: the `spare` one. */
#ifndef DKV_RPC_SOCKET_H
#define DKV_RPC_SOCKET_H

#include "base/bytes.h"
#include "rpc/tls_socket.h"

#define DKV_SOCKET_LARGE 65536u          /* bytes; buffers up to this size need no special care */
#define DKV_SOCKET_STALL_NS 3000000000LL /* longer than a node usually needs for a request */

typedef struct dkv_socket {
    int fd;              /* −1: none, or closed */
    dkv_tls_socket *tls; /* NULL: not encrypted */
    bool is_readable;    /* it may have bytes */
    bool is_blocked;     /* it takes no bytes now */
    bool has_hung_up;    /* epoll has reported the end of the stream, which may follow some bytes */
    bool is_finished;    /* the end of the stream was read */
    dkv_buf in;          /* received; handled up to in_at */
    size_t in_at;
    size_t needed; /* bytes after in_at without which it is useless to look again */
} dkv_socket;

/* Notes what epoll has reported. */
void dkv_socket_note(dkv_socket *s, uint32_t events);

/* Receives what has arrived: at least `least` bytes if there are so many, or what is needed.
 * `functions` are for s->tls. Returns 0, or an errno if the connection has failed or there is no
 * memory. */
int dkv_socket_receive(dkv_socket *s, const dkv_tls_functions *functions, size_t least,
                       dkv_buf *spare);

/* Sends as many of the bytes as the socket takes, and sets *sent to their number, also after an
 * error. `functions` are for s->tls. Returns 0, or an errno if the connection has failed. */
int dkv_socket_send(dkv_socket *s, const dkv_tls_functions *functions, dkv_slice bytes,
                    size_t *sent);

/* The bytes that are not handled yet. There must be a buffer. */
static inline dkv_slice dkv_socket_left(const dkv_socket *s) {
    return (dkv_slice){s->in.data + s->in_at, s->in.len - s->in_at};
}

/* The time since the kernel last received a byte on this socket. 0: the time is unknown. */
uint32_t dkv_socket_silence_ms(const dkv_socket *s);

/* Whether the peer has closed its side, even if epoll has not reported that yet. */
bool dkv_socket_has_hung_up(const dkv_socket *s);

/* Does without the buffer of `in` if all bytes are handled. */
void dkv_socket_release(dkv_socket *s, size_t max, dkv_buf *spare);

/* Closes a socket, for its peer and for `epoll`, too: processes that this one has forked may have
 * copies, which would keep the connection, or the listening socket, alive. */
void dkv_socket_close(int fd, int epoll);

/* Leaves a buffer to the next connection, or frees it if there is a spare one already, or if it has
 * more than `max` bytes. */
void dkv_socket_leave(dkv_buf *buf, size_t max, dkv_buf *spare);

/* Whether a connection with buffers of so many bytes, on which nothing has happened for `idle_ns`,
 * should end first when memory is needed. */
static inline bool dkv_socket_has_stalled(size_t memory, int64_t idle_ns) {
    return memory > DKV_SOCKET_LARGE && idle_ns >= DKV_SOCKET_STALL_NS;
}

#endif
