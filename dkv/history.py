"""Records the calls of clients, and checks them for linearizability and staleness.

The clients may be blocking or for asyncio, and belong to a real cluster or to a `dkv.sim.World`.

>>> history = History()
>>> world = dkv.sim.World(3, in_sync=True)
>>> client = history.record(world.client(write="quorum"))
>>> _ = client.put("colour", "red")
>>> client.get("colour")
b'red'
>>> history.is_linearizable(), history.staleness("colour")
(True, [0.0])
"""

from dataclasses import dataclass
from typing import TypeVar

from dkv import aio
from dkv._client.calls import key_bytes, key_text
from dkv._history import linear, recording
from dkv._history.record import Name, Record
from dkv._history.staleness import reads_of
from dkv._history.steps import Step
from dkv._views.calls import Call, brief_key
from dkv._views.events import request
from dkv._views.timeline import ROWS, HasTimeline, Timeline
from dkv.client import Client
from dkv.ring import Key

__all__ = ["Call", "History", "UndecidedError", "Violation"]

AnyClient = TypeVar("AnyClient", bound=Client | aio.Client)

_NO_PLACE = "no order of the calls explains this answer"


def __dir__() -> list[str]:
    return __all__


class UndecidedError(Exception):
    """A history allows no verdict, for the reason in the message.

    It is no `dkv.Error`, so code that tolerates failed calls does not hide it.
    """


@dataclass(frozen=True, repr=False)
class Violation(HasTimeline):
    """Calls that no order explains. It prints and displays as their timeline."""

    key: bytes

    calls: tuple[Call, ...]
    """The last one has the impossible answer. The others show what the key held at that time."""

    def timeline(self) -> Timeline:
        """These calls: text in a terminal, and a picture in a notebook."""
        title = f"the calls for the key {key_text(self.key)} are not linearizable"
        return Timeline([title], self.calls, marked={id(self.calls[-1]): _NO_PLACE})


class History(HasTimeline):
    """The calls of the clients that it records. It prints and displays as its `timeline`.

    The checks understand `get`, `get_versioned`, `exists`, `put`, `delete` and `increment`, also
    with conditions and in bulk, and so counters and most calls of mappings. Any other call makes
    the keys that it uses *undecided*: a time to live, a lock, a collection, a command, a pipeline,
    a transaction, a watch, a listing, a snapshot, or a value above 1 MiB. A check of such a key
    raises `UndecidedError`, and so does one without calls.

    Record every client that writes the keys. A key may have any value when recording begins; to
    rule that out, delete it first. A write with an unknown outcome may take effect at any later
    time, or never. The checks find the most if no value is written twice.
    """

    def __init__(self) -> None:
        self._record = Record()

    def record(self, client: AnyClient) -> AnyClient:
        """Adds this client's calls from now on, and returns it. Threads and tasks may share it.

        A client belongs to the history that has recorded it last. It can no longer be pickled, and
        the history does not get the calls of a child process.
        """
        if not isinstance(client, Client | aio.Client):
            raise TypeError(f"a history records a client of dkv, not {type(client).__name__}")
        recording.attach(client, self._record)
        return client

    @property
    def calls(self) -> list[Call]:
        """In the order in which they began, with seconds since the first.

        A bulk call counts once for each key. A lock or collection appears as its requests.
        """
        return list(self._record.calls)

    def is_linearizable(self, key: Key | None = None) -> bool:
        """Whether each call can have taken effect at one moment between its start and its end.

        This is `not history.violations(key)`, and raises the same errors.
        """
        return not self.violations(key)

    def violations(self, key: Key | None = None) -> list[Violation]:
        """One violation for each key that is not linearizable. Without `key`, it checks all.

        The list is empty only if that is proved. If it finds no violation but a key is undecided,
        it raises `UndecidedError`. So does a search that takes more than a few seconds, which
        needs dozens of simultaneous writes to one key.
        """
        found, undecided, has_answers = [], None, False
        for name in self._names(key):
            try:
                steps = self._steps(name)
                has_answers |= not all(step.is_optional for step in steps)
                if steps := linear.conflict(steps):
                    found.append(Violation(name[1], tuple(step.call for step in steps)))
            except linear.TooHard:
                undecided = _undecided(name, "too many of its calls overlap")
            except UndecidedError as error:
                undecided = error
        if undecided and not found:
            raise undecided
        if not has_answers:
            raise UndecidedError("all calls have failed, so the history has no answer to check")
        return found

    def staleness(self, key: Key | None = None) -> list[float]:
        """For each read that has returned a value or its absence: for how many seconds a newer
        write had been confirmed when the read began. It is 0 for a read that is not stale.

        A write is newer than those that were confirmed before it began. The reads are in the order
        in which they began. Without `key`, these are the reads of all keys.

        Raises `UndecidedError` if a key is undecided, if there is no read, or if it cannot tell
        which write a value is from, as after an increment whose outcome is unknown.
        """
        found = []
        for name in self._names(key):
            reads = [one for one in reads_of(self._steps(name)) if "get" in one.step.call.name]
            first_values = {one.step.found for one in reads if not one.source}
            if len(first_values) > 1 or not all(one.is_traced for one in reads):
                raise _undecided(name, "a read has returned a value that no known write has stored")
            for step, _, newer, _ in reads:
                seconds = step.call.start - (newer.call.end or 0) if newer else 0.0
                found.append((step.began, max(seconds, 1e-9) if newer else 0.0))
        if not found:
            raise UndecidedError("the history has no read that staleness could measure")
        return [seconds for _, seconds in sorted(found)]

    def timeline(self, key: Key | None = None, *, rows: int = ROWS) -> Timeline:
        """The calls and their outcomes, like `dkv.sim.Run.timeline`. It runs no check."""
        shown = None if key is None else brief_key(key_bytes(key))
        calls = [call for call in self.calls if shown in (None, call.key)]
        return Timeline([f"{len(calls):,} call{'s' * (len(calls) != 1)}"], calls, rows=rows)

    def _names(self, key: Key | None) -> list[Name]:
        """The key in each database, or all keys."""
        wanted = None if key is None else key_bytes(key)
        if names := [name for name in self._record.names() if wanted in (None, name[1])]:
            return names
        about = "" if key is None else f" for the key {key_text(key)}"
        raise UndecidedError(f"the history has no calls{about}: pass each client to History.record")

    def _steps(self, name: Name) -> list[Step]:
        """Those that have found or may have written something."""
        if call := self._record.gap_of(name):
            raise _undecided(name, f"the checks cannot model {request(call)}")
        return self._record.steps_of(name)


def _undecided(name: Name, reason: str) -> UndecidedError:
    return UndecidedError(f"the key {key_text(name[1])} is undecided: {reason}")
