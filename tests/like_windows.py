"""Hides from dkv what Python lacks on Windows, and gives it an event loop like the one there.

A directory with a copy of this file as sitecustomize.py does that in every process. Only dkv's
modules miss these names. With DKV_TEST_RUNS_NODES, those that run the nodes of a test keep them.
"""

import asyncio
import builtins
import os
import re
import sys
import types

MODULES = {
    "fcntl",
    "grp",
    "posix",
    "pty",
    "pwd",
    "readline",
    "resource",
    "syslog",
    "termios",
    "tty",
}
NAMES = {
    "os": r"fork.*|register_at_fork|get(e?[ug]id|pgid|loadavg)|set(e?[ug]id|pgid|sid)|killpg|nice"
    r"|sched_.*|wait(3|4|id)?|W[A-Z]+|mkfifo|p(read|write)v?|pipe2|pidfd_open|posix_.*|[fl]?chown"
    r"|fchmod|fdatasync|f?statvfs|uname|sysconf|[gs]et_blocking|eventfd|memfd_create|sendfile"
    r"|O_(NONBLOCK|ASYNC|CLOEXEC|DIRECTORY|NOFOLLOW|SYNC|TMPFILE)",
    "select": r"e?poll|E?POLL.*|PIPE_BUF",
    "selectors": r"(Poll|Epoll)Selector",
    "signal": r"SIG(?!ABRT$|FPE$|ILL$|INT$|SEGV$|TERM$|_DFL|_IGN).*|pthread_.*|alarm|pause"
    r"|sig(?!nal$).+|[gs]etitimer",
    "socket": r"AF_UNIX|MSG_(DONTWAIT|NOSIGNAL)|SOCK_(CLOEXEC|NONBLOCK)|SO_REUSEPORT|TCP_USER_.*",
    "time": r"clock_.*|CLOCK_.*|tzset",
}
RUN_NODES = re.compile(
    r"dkv\.(cluster|_cluster\.(process|site|runner|faults|interrupts)|running|sim\..+)$"
)

_import = builtins.__import__


class Reduced(types.ModuleType):
    def __getattr__(self, name):
        if re.fullmatch(NAMES[self.__name__], name):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r} on Windows")
        return getattr(sys.modules[self.__name__], name)


def import_less(name, globals=None, locals=None, fromlist=(), level=0):
    importer = (globals or {}).get("__name__") or ""
    keeps_all = "DKV_TEST_RUNS_NODES" in os.environ and RUN_NODES.match(importer)
    is_limited = importer.partition(".")[0] == "dkv" and not keeps_all
    if is_limited and name in MODULES:
        raise ModuleNotFoundError(f"No module named {name!r} on Windows")
    module = _import(name, globals, locals, fromlist, level)
    return Reduced(name) if is_limited and name in NAMES else module


def refuse(*_):
    raise NotImplementedError


builtins.__import__ = import_less
for method in ("add_reader", "add_writer", "remove_reader", "remove_writer", "add_signal_handler"):
    setattr(asyncio.SelectorEventLoop, method, refuse)
