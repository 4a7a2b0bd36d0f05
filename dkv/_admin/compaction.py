"""Erases dead values from the files of all nodes: `Client.compact`.

csrc/core/node/erasure.h explains what each node does, and why the replicas are compared first.
"""

import math
import sys
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias

from dkv import errors

if TYPE_CHECKING:
    from dkv._admin.admin import Admin

Progress: TypeAlias = Callable[[str, float], object]
"""Receives the name of a phase, and the finished share of it."""

FIRST_LEVEL = 7
"""A node that supports only lower feature levels would close the connection if it were asked."""

PATIENCE_S = 10.0
"""How long a node may be silent or held up. The snapshot of a backup usually closes sooner."""

PAUSE_S = 0.1
LINE_S = 2.0
"""The least time between two printed lines about the same phase."""

COMPARE_S = 2.0
COMPARE_MAX_S = 60.0
"""One comparison may take `COMPARE_S`, and each further one twice as long, up to this."""

COMPARING = "comparing replicas"
PHASES = {"keys": "checking keys", "pages": "freeing pages", "log": "rewriting files"}
"""The stages of a node, in their order."""

_Replies: TypeAlias = dict[str, dict[str, Any]]


class Printer:
    """Shows progress on standard error."""

    def __init__(self) -> None:
        self._phase = ""
        self._printed = 0.0

    def __call__(self, phase: str, share: float) -> None:
        if phase != self._phase or time.monotonic() > self._printed + LINE_S:
            self._phase, self._printed = phase, time.monotonic()
            print(f"{phase}: {share:.0%}", file=sys.stderr, flush=True)


class Compaction:
    """One call of `Client.compact`."""

    def __init__(self, client: "Admin", progress: bool | Progress, timeout: float | None) -> None:
        self._client = client
        self._progress = Printer() if progress is True else progress
        self._timeout = timeout
        self._deadline = math.inf if timeout is None else time.monotonic() + timeout
        self._known = client._latest(client._ms(None))[0]

    def run(self) -> None:
        """Starts again if a node has restarted or found damage, since it may have lost data."""
        is_done = False
        while not is_done:
            self._check_nodes()
            self._ask_all(begin=False)
            self._compare()
            self._ask_all(begin=True)
            is_done = self._follow()
        self._check_nodes()

    def _check_nodes(self) -> None:
        known, status = self._client._latest(self._client._ms(None))
        if known.step or known.epoch != self._known.epoch:
            raise errors.PreconditionError(
                "cannot compact while the cluster changes: try again when the change is over"
            )
        if silent := [node for node, one in status.items() if not one]:
            raise _unreachable(silent)
        levels = {node: one.get("highest_feature_level", 1) for node, one in status.items() if one}
        if old := [node for node, level in levels.items() if level < FIRST_LEVEL]:
            raise _prevented(dict.fromkeys(old, "it runs a version before 0.7.0: upgrade it first"))

    def _report(self, phase: str, share: float) -> None:
        if self._progress:
            self._progress(phase, share)
        if time.monotonic() > self._deadline:
            raise errors.TimeoutError(
                f"the compaction is not over after {self._timeout:g} s: it was {phase}",
                outcome="unknown",
            )

    def _ask(self, *, begin: bool) -> tuple[_Replies, list[str]]:
        """The replies, and the nodes that are silent. Raises the other errors."""
        nodes = self._known.nodes
        answers = self._client._native.compact(nodes, begin, self._client._ms(None))
        replies, silent, refusals = {}, [], {}
        for node, answer in zip(nodes, answers, strict=True):
            if not isinstance(answer, errors.Error):
                replies[node] = answer
            elif isinstance(answer, errors.UnavailableError | errors.TimeoutError):
                silent.append(node)
            elif isinstance(answer, errors.PreconditionError):
                refusals[node] = str(answer)
            else:
                raise answer
        if refusals:
            raise _prevented(refusals)
        return replies, silent

    def _ask_all(self, *, begin: bool) -> None:
        if silent := self._ask(begin=begin)[1]:
            raise _unreachable(silent)

    def _compare(self) -> None:
        """Waits until each replica has all deletions and writes that any of them had before."""
        seconds, share, began = COMPARE_S, 0.0, time.monotonic()
        while True:
            self._report(COMPARING, share)
            left = max(PAUSE_S, self._deadline - time.monotonic())
            found = self._client.verify(timeout=min(seconds, left))
            if found.converged:
                return
            self._ask_all(begin=False)
            if time.monotonic() > began + PATIENCE_S:
                status = self._client.status().items()
                if full := [node for node, one in status if one and (one.full or one.index_full)]:
                    why = "it cannot catch up while its disk or index is full: make room first"
                    raise _prevented(dict.fromkeys(full, why))
            share = 1 - len(found.differences) / max(1, found.intervals)
            seconds = min(2 * seconds, COMPARE_MAX_S)

    def _follow(self) -> bool:
        """Waits until all nodes are done. Returns False if one has forgotten the compaction."""
        latest: _Replies = {}
        well = dict.fromkeys(self._known.nodes, time.monotonic())  # when each was last not stuck
        while True:
            replies, silent = self._ask(begin=False)
            stages = [reply["stage"] for reply in replies.values()]
            if "none" in stages:
                return False
            if not silent and set(stages) == {"done"}:
                return True
            now = time.monotonic()
            for node, reply in replies.items():
                if not reply["obstacle"] or reply["left"] < latest.get(node, reply)["left"]:
                    well[node] = now
            latest |= replies
            stuck = [node for node in well if now > well[node] + PATIENCE_S]
            if gone := [node for node in stuck if node in silent]:
                raise _unreachable(gone)
            if stuck:
                raise _prevented({node: replies[node]["obstacle"] for node in stuck})
            self._report(*_slowest(latest))
            time.sleep(PAUSE_S)


def _slowest(replies: _Replies) -> tuple[str, float]:
    """The earliest phase that a node is in, and the least share of it that one has finished."""
    for stage, phase in PHASES.items():
        if found := [one for one in replies.values() if one["stage"] == stage]:
            return phase, max(0.0, 1 - max(one["left"] / max(1, one["total"]) for one in found))
    return "waiting for an answer", 0.0


def _unreachable(nodes: list[str]) -> errors.Error:
    return errors.UnavailableError(
        f"cannot compact, because these nodes do not answer: {', '.join(nodes)}; their files may "
        "contain old values: start, replace or remove them",
        nodes=tuple(nodes),
    )


def _prevented(causes: Mapping[str, str]) -> errors.Error:
    nodes_of: dict[str, list[str]] = {}
    for node, cause in causes.items():
        nodes_of.setdefault(cause, []).append(node)
    text = "; ".join(f"{', '.join(nodes)}: {cause}" for cause, nodes in nodes_of.items())
    return errors.PreconditionError(f"cannot compact {text}", nodes=tuple(causes))
