"""Works on several machines at once."""

import contextlib
import threading
from collections import deque
from collections.abc import Callable, Iterable
from typing import TypeVar

from dkv.errors import Error

AT_ONCE = 8  # sshd refuses some connections if ten are logging in

_Item = TypeVar("_Item")
_Result = TypeVar("_Result")


def each(action: Callable[[_Item], _Result], items: Iterable[_Item]) -> list[_Result]:
    """Acts on several machines at once. The error names all that have failed.

    Python's pool of threads cannot even be imported after the main thread has ended.
    """
    waiting = deque(enumerate(items))
    results: dict[int, _Result] = {}
    failures: dict[int, Exception] = {}

    def work(is_done: threading.Event) -> None:
        with contextlib.suppress(IndexError):
            while True:
                i, item = waiting.popleft()
                try:
                    results[i] = action(item)
                except Exception as error:
                    failures[i] = error
        is_done.set()

    started = []  # events, because Ctrl-C in `Thread.join` makes a thread seem to have ended
    try:
        for is_done in [threading.Event() for _ in range(min(AT_ONCE, len(waiting)))]:
            threading.Thread(target=work, args=[is_done], daemon=True).start()
            started.append(is_done)
        for is_done in started:
            is_done.wait()
    finally:
        waiting.clear()  # after Ctrl-C, only the actions that have begun go on
        for is_done in started:
            is_done.wait()
    errors = [failures[i] for i in sorted(failures)]
    known = [error for error in errors if isinstance(error, Error)]
    if len(known) == len(errors) > 1:
        message = "\n".join(dict.fromkeys(error.message for error in known))
        raise type(known[0])(message, nodes=[node for error in known for node in error.nodes])
    if errors:
        raise errors[0]
    return [results[i] for i in sorted(results)]
