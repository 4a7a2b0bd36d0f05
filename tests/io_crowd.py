"""A crowd of Redis clients that makes a node use its I/O threads, on any machine."""

import contextlib
import os
import signal
import socket
from pathlib import Path

from processes import wait_until

CLIENTS = 200  # see CROWD in csrc/shell/plain/offload.c


def threads_of(pid):
    """The name and the state of each thread of the process."""
    found = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # the thread has ended
            name, _, rest = (thread / "stat").read_text().partition("(")[2].rpartition(") ")
            found.append((name, rest[0]))
    return found


def io_threads_of(pid):
    return sum(name == "dkv-io" for name, _ in threads_of(pid))


@contextlib.contextmanager
def connected(address, wrap=lambda link: link):
    """Connections that have had an answer each, one after the other."""
    host, _, port = address.rpartition(":")
    with contextlib.ExitStack() as stack:
        links = []
        for _ in range(CLIENTS):
            link = stack.enter_context(wrap(socket.create_connection((host, int(port)), 60)))
            link.sendall(b"PING\r\n")
            assert link.recv(99) == b"+PONG\r\n"
            links.append(link)
        yield links


def rush(pid, links):
    """Lets the node find a command on every connection at once, and checks the answers."""
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_until(lambda: all(state == "T" for _, state in threads_of(pid)), "a pause")
        for i, link in enumerate(links):
            link.sendall(b"ECHO %03d\r\n" % i)
    finally:
        os.kill(pid, signal.SIGCONT)
    for i, link in enumerate(links):
        assert link.recv(99) == b"$3\r\n%03d\r\n" % i
