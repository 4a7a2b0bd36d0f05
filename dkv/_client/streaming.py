"""Streams a pipeline through the client port, as fast as the nodes can take it.

It travels in parts, one after the other, whose size follows the client's pace (pace.py). Commands
that a busy node has refused are sent again before the next part. That keeps their order, because
the node *halts* at a refusal (csrc/commands/redis/commands/own_client.c).

Nodes before 0.7.0 go on instead. If they have refused a SET and applied a later SET of its key, the
first one keeps its error (csrc/commands/redis/requests/order.c).
"""

import bisect
import itertools
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from dkv import _net
from dkv._client import pace
from dkv._client.port import has_halted, is_lost
from dkv._client.requests import may_write, row_of
from dkv._client.stages import stages_of
from dkv._timeout import Seconds
from dkv.errors import Error, UnavailableError

Commands = list[list[bytes]]
Send = Callable[[Commands], Awaitable[list[Any]]]
"""Runs a part. Raises an error only if it has sent nothing."""


def unsent(cause: Error, n: int) -> list[Error]:
    """The errors of commands that follow a failure."""
    return [UnavailableError(f"not sent: {cause.message}", outcome="not applied") for _ in range(n)]


def to_repeat(part: Commands, answers: Sequence[Any], database: int) -> list[int]:
    """The places of the refused commands that no later one has overtaken, and of the reads that
    have missed these. All others keep their answers."""
    if halted := [at for at, answer in enumerate(answers) if has_halted(answer)]:
        return halted
    again: list[int] = []
    reads: dict[tuple[int, bytes], list[int]] = {}  # answered, and each of one key
    held: set[tuple[int, bytes]] = set()
    has_added = False
    for at in reversed(range(len(part))):
        command, row = part[at], row_of(part[at])
        keys, _ = _net.command_keys([command], database)
        writes, is_barrier = may_write(command[0]), row.is_script or not keys
        is_overtaken = not held.isdisjoint(keys) or (is_barrier and bool(held or reads))
        is_overtaken |= has_added and row.fills
        if pace.is_refusal(answers[at], writes=writes):
            if not is_overtaken:
                again.append(at)
                again += (later for key in keys if writes for later in reads.pop(key, ()))
        elif len(keys) == 1 and not (writes or is_barrier):
            reads.setdefault(keys[0], []).append(at)
        elif not (isinstance(answers[at], Error) and answers[at].outcome == "not applied"):
            if is_barrier:
                break
            held.update(keys)
            has_added |= row.adds
    return sorted(again)


def _ends(commands: Commands) -> list[int]:
    """For each command, the bytes up to its end."""
    return list(itertools.accumulate(sum(map(len, one)) + pace.REQUEST_BYTES for one in commands))


class Stream:
    """One pipeline in flight. Only the parts of one that writes much wait for their turn."""

    def __init__(
        self, client: Any, commands: Commands, timeout: Seconds | None, *, writes: bool
    ) -> None:
        self._stages = stages_of(commands) if writes else None
        if self._stages:
            commands = [commands[at] for at in self._stages.order]
        self._client, self._commands, self._seconds = client, commands, client._ms(timeout) / 1000
        self._ends = _ends(commands)
        is_paced = writes and self._ends[-1] > pace.SMALL_BYTES
        self._pace: pace.Pace | None = client._port.pace if is_paced else None
        self._answers: list[Any] = []
        self._completed = time.monotonic()

    def _size(self, start: int, end: int) -> int:
        return self._ends[end - 1] - (self._ends[start - 1] if start else 0)

    def _cut(self) -> range:
        """The places of the next part."""
        start = len(self._answers)
        room = self._pace.limit if self._pace else pace.MOST_BYTES
        end = bisect.bisect(self._ends, room + (self._ends[start - 1] if start else 0))
        if self._stages:
            end = min(end, self._stages.ends[bisect.bisect(self._stages.ends, start)])
        return range(start, max(end, start + 1))

    async def _turn(self, again: list[int]) -> tuple[Sequence[int], pace.Turn | None]:
        """Waits until there is room for `again`, or else for the next part."""
        if not self._pace:
            return again or self._cut(), None
        part, repeated = range(0), sum(self._size(at, at + 1) for at in again)

        def size() -> int:
            nonlocal part
            if repeated:
                return repeated
            part = self._cut()
            return self._size(part.start, part.stop)

        began = time.monotonic()
        turn = await self._pace.turn(self._client._port.driver, self, size)
        self._completed += turn.began - began  # other calls have used the nodes
        return again or part, turn

    async def _send(self, send: Send, again: list[int]) -> list[int]:
        """Sends `again`, or else the next part. Returns the places to repeat."""
        places, turn = await self._turn(again)
        part, kinds = [self._commands[at] for at in places], set()
        try:
            answers = await send(part)
            kinds = set(map(type, answers))
        finally:
            if self._pace and turn:
                self._pace.end(turn, is_refused=not kinds.isdisjoint(pace.TRANSIENT))
        if again:
            for at, answer in zip(again, answers, strict=True):
                self._answers[at] = answer
        else:
            self._answers += answers
        if is_lost(answers[-1]):  # a node that hangs might run this part after the next one
            self._answers += unsent(answers[-1], len(self._commands) - len(self._answers))
            return []
        repeats = []
        if not kinds.isdisjoint(pace.TRANSIENT):
            repeats = to_repeat(part, answers, self._client.database)
        skipped = set(repeats)
        if any(
            type(one) not in pace.TRANSIENT for i, one in enumerate(answers) if i not in skipped
        ):
            self._completed = time.monotonic()
        return [places[i] for i in repeats]

    async def run(self, send: Send) -> list[Any]:
        """An answer or an error for each command. Raises an error only if it has sent nothing."""
        answers = await self._run(send)
        if self._stages:
            for at, answer in zip(self._stages.order, answers[:], strict=True):
                answers[at] = answer
        return answers

    async def _run(self, send: Send) -> list[Any]:
        again: list[int] = []
        refusals = 0
        while True:
            try:
                again = await self._send(send, again)
            except Error as error:
                if not self._answers:
                    raise
                return self._answers + unsent(error, len(self._commands) - len(self._answers))
            rest = range(len(self._answers), len(self._commands))
            if not (again or rest) or time.monotonic() > self._completed + self._seconds:
                return self._answers + [pace.stalled(self._seconds, writes=True) for _ in rest]
            refusals = refusals + 1 if again else 0
            if again:
                await self._client._port.driver.sleep(pace.pause_after(refusals))
