"""Ids for the transactions of a client with write="quorum" whose caller has named none.

Only a transaction with an id can be retried when its node fails. The receipt of such an id is
short-lived, and holds just the number of the run that has committed, so any result is allowed.
"""

import os
import time
from collections.abc import Awaitable, Callable
from typing import Any

from dkv._client.calls import level_number
from dkv.errors import ConditionError, NoSpaceError, OutOfMemoryError, UnavailableError

RECEIPT_MS = 180_000
DOUBT_S = 55
"""A run begins at most so long after one that is in doubt, so that it still finds its receipt."""

Reply = tuple[list[Any], bool]


class OwnId:
    """The id of all runs of one transaction. `send` takes a `Proposal`."""

    def __init__(self, client: Any, send: Callable[[Any], Awaitable[Reply]]) -> None:
        self._send = send
        self.id = os.urandom(16) if client._write == level_number("quorum") else b""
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

    async def send(self, proposal: Any, writes: bool) -> Reply:
        """Returns the answers, and whether they come from a receipt."""
        if proposal.id or not self.id or (not writes and self._doubted is None):
            return await self._send(proposal)
        sent = time.monotonic()
        if self._doubted is not None and sent > self._doubted + DOUBT_S:
            raise UnavailableError(
                "the outcome of the transaction is unknown: a node has failed with an earlier run",
                outcome="unknown",
            )
        try:
            return await self._send(proposal._replace(id=self.id, ttl_ms=RECEIPT_MS))
        except ConditionError as conflict:
            if conflict.outcome == "unknown" and self._doubted is None:
                self._doubted = sent
            raise
        except (NoSpaceError, OutOfMemoryError) as error:
            if error.outcome != "not applied" or self._doubted is not None:
                raise
        return await self._send(proposal)  # a full cluster may lack room only for the receipt
