"""The signals and messages of `dkv import --follow`."""

import contextlib
import signal
import sys
import time
from collections.abc import Iterator

from dkv._transfer import _following
from dkv._transfer._exporting import Report
from dkv._transfer._from_redis import Source
from dkv._transfer._large_keys import Place
from dkv._transfer._libraries import Loader
from dkv._transfer._mirror import Mirror
from dkv._transfer._rows import Reading, shown
from dkv.cli.common import EXIT_OTHER, counted

LINE_S = 5.0
"""Without a terminal, the progress is a line after each such time."""

ECHO_S = 1.0
"""A signal within this time repeats the first: `timeout` sends it to the process and its group."""

_SETTLED_TOPICS = frozenset(("gone", "changed", "replica"))
"""Warnings of a one-time import. With --follow, the import copies again or fails instead."""


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class _User:
    """See `_following.User`."""

    def __init__(self, source: Source, report: Report) -> None:
        self.wants_end = False
        self.asked_at = 0.0
        self._source, self._report = source, report
        self._line_at = time.monotonic() + LINE_S
        self._count = 0
        self._is_warned = False
        self._named_commands: set[str] = set()

    def on_signal(self, *_: object) -> None:
        if not self.wants_end:
            self.wants_end, self.asked_at = True, time.monotonic()
        elif time.monotonic() > self.asked_at + ECHO_S:
            raise KeyboardInterrupt

    def show(self, phase: str, share: float, count: int) -> None:
        self._report(phase, share, count)
        if self.wants_end and phase in ("copying", "deleting") and not self._is_warned:
            self._is_warned = True
            self.tell("the copy is not complete, and goes on to its end; another signal gives up")
        if not sys.stderr.isatty() and time.monotonic() >= self._line_at and count != self._count:
            done = f" ({share:.0%})" if share < 1 else ""
            _say(f"{phase}: {counted(count, 'key', 'keys')} copied{done}")
            pause_s = 12 * LINE_S if phase == "following" else LINE_S
            self._line_at, self._count = time.monotonic() + pause_s, count

    def tell(self, text: str) -> None:
        _say(f"dkv: {text}")

    def missing_commands(self, calls: dict[str, int]) -> None:
        if new := sorted(calls.keys() - self._named_commands):
            self._named_commands.update(new)
            names = ", ".join(
                f"{name.upper().replace('|', ' ')} ({counted(calls[name], 'call', 'calls')})"
                for name in new
            )
            self.tell(
                f"Redis has run commands that dkv lacks: {names}; programs that still send them "
                "will get errors after the switch"
            )

    def caught_up(self, costs: dict[Place, float]) -> None:
        if left_out := self._source.left_out:
            self.tell(_left_out_text(self._source, "cannot"))
        if costs:
            _, key = max(costs, key=costs.__getitem__)
            self.tell(
                f"large keys such as {shown(key)} keep changing; their last copy will add about "
                f"{sum(costs.values()):.1f} s to the stop"
            )
        but = f", except for {counted(len(left_out), 'key', 'keys')}" if left_out else ""
        _say(f"caught up{but}: stop the application, then press Ctrl-C or send SIGTERM")


@contextlib.contextmanager
def _taking_signals(user: _User) -> Iterator[None]:
    """Also takes SIGINT if it is ignored, as it is for a job in the background of a script."""
    former = {one: signal.signal(one, user.on_signal) for one in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    except KeyboardInterrupt:
        user.tell("given up; dkv may differ from Redis")
        raise
    finally:
        for number, handler in former.items():
            signal.signal(number, signal.SIG_IGN if user.wants_end else handler)


def _left_out_text(source: Source, verb: str) -> str:
    total = counted(len(source.left_out), "key", "keys")
    return "\n  ".join([f"{total} {verb} be imported:", *source.left_out.lines()])


def fail_for_left_out(source: Source) -> None:
    """Names the keys that dkv could not take, and exits, if there are any."""
    if source.left_out:
        _say(f"dkv: {_left_out_text(source, 'could not')}")
        raise SystemExit(EXIT_OTHER)


def conclude(source: Source | None, loader: Loader | None) -> None:
    """Names the keys and libraries that dkv could not take, and fails if there are any."""
    for remark in loader.remarks() if loader else ():
        _say(f"dkv: {remark}")
    if source:
        fail_for_left_out(source)
    if loader and loader.refused:
        raise SystemExit(EXIT_OTHER)


def _tell_notes(user: _User, reading: Reading, omitted: frozenset[str]) -> frozenset[str]:
    """Returns the topics to omit next time."""
    for topic, note in reading.notes.items():
        if topic not in omitted:
            user.tell(note)
    return omitted.union(reading.notes)


def follow_source(mirror: Mirror, reading: Reading, report: Report, *, is_empty: bool) -> None:
    """Follows until a signal. Returns only if dkv equals the source then."""
    user = _User(mirror.source, report)
    former_caches = mirror.caches()
    if mirror.source.server.info:  # otherwise `follow` refuses the source
        mirror.source.note_the_rest()
    told = _tell_notes(user, reading, _SETTLED_TOPICS)
    with _taking_signals(user):
        _following.follow(mirror, user, is_empty=is_empty)
    _tell_notes(user, reading, told)
    conclude(mirror.source, mirror.loader)
    caches = ", ".join(map(str, sorted({*former_caches, *mirror.caches()})))
    took_s = time.monotonic() - user.asked_at
    but = f", except for the keys that dkv has evicted from database {caches}" if caches else ""
    _say(f"dkv equals {mirror.source.server.name}{but}; the last step took {took_s:.1f} s")
