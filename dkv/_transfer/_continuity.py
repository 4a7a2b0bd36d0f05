"""Makes sure that the source of `--follow` or `--delete` has not lost its keys at a stroke.

Copying such a loss would empty dkv. INFO shows a restart by its run_id, and a flush or SWAPDB by
its counts of commands, even if the import was not connected then.
"""

from dkv import errors
from dkv._transfer._command_counts import read_calls
from dkv._transfer._redis_connection import Connection
from dkv._transfer._tracking import Tracker

_FLUSHED = "was flushed"
_STROKES = {"flushall": _FLUSHED, "flushdb": _FLUSHED, "swapdb": "has swapped databases"}


class Continuity:
    """Compares each answer to INFO with the one before."""

    def __init__(self, server: Connection) -> None:
        if "run_id" not in server.info:
            lack = "does not tell its run_id" if server.info else "refuses INFO to this user"
            raise errors.PreconditionError(
                f"--follow needs client tracking, and INFO to notice a restart, but {server.name} "
                f"{lack}; allow it, or stop the writers and import without --follow"
            )
        self._server = server
        self.calls = read_calls(server)
        """How often each command has succeeded. Empty if Redis does not tell."""

    def _stop(self, event: str) -> errors.Error:
        return errors.PreconditionError(
            f"{self._server.name} {event}, so the import has stopped, and dkv keeps its keys; if "
            "Redis has the right ones, import again with --delete"
        )

    def check(self, tracker: Tracker | None = None, *, after_gap: bool = False) -> None:
        """Raises an error unless all that was read so far may be copied.

        Afterwards, the tracker knows all keys that have changed before the call.
        """
        self._server.check()
        calls, before = read_calls(self._server), self.calls
        if calls.get("info", 0) <= before.get("info", 0):  # CONFIG RESETSTAT, or no counts
            if after_gap:
                raise self._stop("may have been flushed while the connection was lost")
            before = {}
        for name, event in _STROKES.items():
            if calls.get(name, 0) > before.get(name, 0):
                raise self._stop(event)
        if tracker is not None:
            tracker.settle()
            if tracker.was_flushed:
                raise self._stop(_FLUSHED)
        self.calls = calls
