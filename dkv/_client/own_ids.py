"""Ids that the client gives to writes whose caller has named none.

Only a transaction with an id can be retried when its node fails. The receipt of such an id is
short-lived. The commands always end with an ECHO, for two reasons. A limit then fails the whole
request, instead of becoming an answer in the receipt. And a node that wakes up after the receipt
has expired does not commit for a client that has left (csrc/core/transaction/heavy.h, rule 9).
"""

import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from typing import Any

from dkv._client.calls import level_number
from dkv._client.proposals import Proposal
from dkv.errors import (
    ConditionError,
    Error,
    NoSpaceError,
    OutOfMemoryError,
    TimeoutError,
    UnavailableError,
)

RECEIPT_MS = 180_000
DOUBT_S = 55
"""A run begins at most so long after one that is in doubt, so that it still finds its receipt."""

Reply = tuple[list[Any], bool]
Send = Callable[[Proposal], Awaitable[Reply]]

_DONE, _VOID = b"1", b"void"
_MARK = "dkv.void:"


def are_wanted(client: Any) -> bool:
    """Whether the client pays for a receipt even in small transactions."""
    return bool(client._write == level_number("quorum"))


def _blames_receipt(error: Error) -> bool:
    """Whether the request may succeed without an id."""
    return error.outcome == "not applied" and (
        isinstance(error, NoSpaceError | OutOfMemoryError)
        or error.message.startswith("a transaction with an id can have at most")
    )


async def _settle(send: Send, id: bytes) -> list[Any] | None:
    """The answers of the try that has committed. None: there is none, and a void receipt now
    keeps all tries with this id from committing."""
    answers, _ = await send(Proposal([[b"ECHO", _VOID]], id=id, ttl_ms=RECEIPT_MS))
    return None if answers[-1] == _VOID else answers


async def once(send: Send, proposal: Proposal) -> list[Any]:
    """Sends a write with a new id, so that `send` can retry it. Returns its answers.

    If a retry is refused, the first try might still commit. A void receipt rules that out.
    """
    id, began = os.urandom(16), time.monotonic()
    commands = [*proposal.commands, [b"ECHO", _DONE]]
    try:
        answers, _ = await send(proposal._replace(commands=commands, id=id, ttl_ms=RECEIPT_MS))
        return answers[:-1]
    except (UnavailableError, TimeoutError):
        raise
    except Error as error:
        if error.outcome == "unknown" and time.monotonic() < began + DOUBT_S:
            with contextlib.suppress(Error):
                if committed := await _settle(send, id):
                    return committed[:-1]
                error.outcome = "not applied"
        if error.outcome == "unknown":  # after a ConditionError, callers would write again
            raise UnavailableError(
                f"a node has failed with this write, and its retry was refused: {error.message}",
                outcome="unknown",
            ) from error
        if not _blames_receipt(error):
            raise
    return (await send(proposal))[0]


def _still_in_doubt() -> UnavailableError:
    return UnavailableError(
        "the outcome of the transaction is unknown: a node has failed with an earlier run, which "
        "may still commit; if it has an id, repeat the transaction with the same id",
        outcome="unknown",
    )


class OwnId:
    """The id of all runs of a transaction's function.

    Its receipt holds the number of the run that has committed, so any result is allowed.
    """

    def __init__(self, client: Any, send: Send, remember_s: float) -> None:
        self._send, self._remember_s = send, remember_s
        self.id = os.urandom(16) if are_wanted(client) else b""
        self.mark = (_MARK + self.id.hex()).encode()
        """Identifies the runs of this call if the caller has named an id."""
        self._results: list[Any] = []
        self._doubted: float | None = None

    def note(self, result: Any) -> list[bytes]:
        """Keeps the result of a run, and returns its last command."""
        if self._doubted is None:
            self._results.clear()
        self._results.append(result)
        return [b"ECHO", b"%d" % (len(self._results) - 1)]

    def result(self, answers: list[Any]) -> Any:
        """That of the run with these answers."""
        return self._results[int(answers[-1])]

    async def give_up(self, cause: Exception, name: bytes) -> list[Any]:
        """Ends a call with a run in doubt: returns that run's answers if it has committed, and
        raises `cause` if it never will. `name` is the caller's id, if any."""
        if committed := await self._resolve(cause, name):
            return committed
        raise cause

    async def _resolve(self, cause: Exception, name: bytes) -> list[Any] | None:
        if self._doubted is None or time.monotonic() > self._doubted + DOUBT_S:
            raise _still_in_doubt() from cause
        try:
            committed = await (self._void(name) if name else _settle(self._send, self.id))
        except Error:
            raise _still_in_doubt() from cause
        if name and not committed and time.monotonic() > self._doubted + self._remember_s:
            raise _still_in_doubt() from cause  # its receipt may have expired
        return committed

    async def _void(self, name: bytes) -> list[Any] | None:
        """Like `_settle`, but a later call with this id can still run (value/void.h)."""
        void = Proposal([[b"DKV.VOID", self.mark]], id=name, ttl_ms=RECEIPT_MS, is_strict=True)
        answers, _ = await self._send(void)
        if answers == [self.mark.decode()]:
            return None
        if isinstance(answers[0], str) and answers[0].startswith(_MARK):  # that of another call
            raise _still_in_doubt()
        return answers

    async def send(self, proposal: Any, writes: bool) -> Reply:
        """Returns the answers, and whether they come from a receipt."""
        if not self.id or (not writes and self._doubted is None):
            return await self._send(proposal)
        sent, named = time.monotonic(), proposal
        if not proposal.id:
            if self._doubted is not None and sent > self._doubted + DOUBT_S:
                raise _still_in_doubt()
            named = proposal._replace(id=self.id, ttl_ms=RECEIPT_MS)
        try:
            return await self._send(named)
        except ConditionError as conflict:
            if conflict.outcome == "unknown" and self._doubted is None:
                self._doubted = sent
            raise
        except Error as error:
            was_in_doubt = self._doubted is not None
            is_outage = isinstance(error, UnavailableError | TimeoutError)
            if error.outcome == "unknown" and not is_outage:  # a retry was refused
                self._doubted = self._doubted or sent
                if committed := await self._resolve(error, proposal.id):
                    return committed, True
                error.outcome = "not applied"
            if proposal.id or not _blames_receipt(error) or was_in_doubt:
                raise
        self.id, self._doubted = os.urandom(16), None  # the old id may have a void receipt
        return await self._send(proposal)
