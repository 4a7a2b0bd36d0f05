"""Interrupts a call again and again, each time at the first point that has not had its turn."""

import _thread
import asyncio
import contextlib
import gc
import itertools
import signal
import sys
import threading
import warnings

_tags = itertools.count()


def new_tag() -> bytes:
    """For the keys and values of one call, so that it cannot mistake another's answer."""
    return b"tag %d." % next(_tags)


class _Trigger:
    """`trigger[number]` makes a signal pending. Unlike after a call, CPython does not look for
    signals after a subscript, so the handler runs at the next point of the interrupted code."""

    __getitem__ = staticmethod(_thread.interrupt_main)


_TRIGGER = _Trigger()
_START = threading.Thread.start.__code__


class Sweep:
    """Raises KeyboardInterrupt wherever CPython runs signal handlers, from a real handler.

    Two points differ if they or their callers' places do. Iterate to get a tag for each round.
    """

    def __init__(self):
        self._seen = set()
        self._is_armed, self._has_fired = False, True
        self.count, self.where = 0, ""
        self.latest = None
        """The exception with its frames, which a notebook keeps too."""

    def __iter__(self):
        self._has_fired = True
        while self._has_fired:
            yield new_tag()

    def _handle(self, number, frame):
        if not self._is_armed:
            return
        frames = []
        while frame and frame.f_code is not Sweep.interrupt.__code__:
            frames.append((frame.f_code, frame.f_lasti, frame.f_lineno))
            frame = frame.f_back
        # An interrupted Thread.start may raise RuntimeError, or list its thread for ever. So it
        # is interrupted only where it begins to wait for the new thread.
        codes = [code for code, *_ in frames]
        is_spared = _START in codes and codes[:2] != [threading.Event.wait.__code__, _START]
        point = tuple((id(code), at) for code, at, _ in frames[:2])
        if is_spared or point in self._seen:
            _TRIGGER[number]
            return
        self._seen.add(point)
        self._is_armed, self._has_fired = False, True
        self.where = "\n".join(f"{code.co_filename}:{line}" for code, _, line in frames)
        raise KeyboardInterrupt

    def interrupt(self, call, *arguments):
        """Runs the call up to a new point, or else to its end."""
        self._has_fired = False
        try:
            self._is_armed = True
            _TRIGGER[signal.SIGINT]
            call(*arguments)
            self._is_armed = False
        except KeyboardInterrupt as error:
            self.latest, self.count = error, self.count + 1
        finally:
            self._is_armed = False

    @contextlib.contextmanager
    def installed(self):
        """Ignores what no program can prevent: Python drops an interruption of a finalizer, and
        warns of a socket or a coroutine that was interrupted just after its creation."""
        gc.collect()  # the finalizers of earlier tests must not be interrupted
        report, former = sys.unraisablehook, signal.signal(signal.SIGINT, self._handle)
        sys.unraisablehook = lambda lost: lost.exc_type is KeyboardInterrupt or report(lost)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", ResourceWarning)
            warnings.filterwarnings("ignore", "coroutine .* was never awaited")
            try:
                yield self
            except Exception as error:
                raise AssertionError(f"after an interruption at\n{self.where}") from error
            finally:
                self.latest = None
                gc.collect()
                sys.unraisablehook = report
                signal.signal(signal.SIGINT, former)


# ---- asyncio ----


def _state_of(task):
    """Where it waits, and whether it is about to continue."""
    places, waiting = [], task.get_coro()
    while frame := getattr(waiting, "cr_frame", None):
        places.append((frame.f_code, frame.f_lasti))
        waiting = waiting.cr_await
    return (*places, task._fut_waiter is None or task._fut_waiter.done())


async def _once(call, cancels):
    cancels.append(asyncio.current_task().cancel)
    await call()


async def _again_and_again(call, cancels):
    task, loop = asyncio.current_task(), asyncio.get_running_loop()

    def cancel():
        if task.cancel():
            loop.call_soon(cancel)

    cancels.append(cancel)
    await call()


async def _with_anyio(call, cancels):
    import anyio

    with anyio.CancelScope() as scope:
        cancels.append(scope.cancel)
        await call()


CANCELLATIONS = {"once": _once, "again and again": _again_and_again, "anyio": _with_anyio}


async def cancel_at_new_point(cancellation, call, seen):
    """Cancels `call()` when it, or a task that it has started, is in a state that is not in `seen`.

    Returns whether that has happened, after the end of the call.
    """
    others, cancels = asyncio.all_tasks(), []
    task = asyncio.create_task(cancellation(call, cancels))
    while not task.done():
        await asyncio.sleep(0)
        states = {(_state_of(task), _state_of(one)) for one in asyncio.all_tasks() - others}
        if not task.done() and (new := states - seen):
            seen |= new
            cancels[0]()
            await asyncio.wait([task])
            assert task.cancelled() or not task.result()
            return True
    task.result()
    return False
