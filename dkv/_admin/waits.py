"""What ends the wait of a change of the cluster, and how a waiting program shows that."""

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from dkv._admin import room
from dkv._views.display import REGISTRY_TROUBLES, listed

if TYPE_CHECKING:
    from dkv.client import ClusterMap
    from dkv.plan import Change
    from dkv.results import NodeStatus

NO_ANSWER = "does not answer"
"""A reason in `Change.waits_for`."""

STEPS = {
    1: "new nodes connect to the others",
    2: "keys are copied to their new nodes",
    3: "the new nodes serve the keys, and the former ones still get all writes",
    4: "the former nodes stop",
}
PATIENCE_S = 1.0
"""A shorter wait is not worth a line."""

Answers = Mapping[str, "NodeStatus | None"]


def can_lose(status: Answers) -> bool:
    """Whether the feature level lets a running change go on without a node."""
    return any(one.get("feature_level", 1) >= 2 for one in status.values() if one)


def lacks_majority(known: "ClusterMap", status: Answers) -> bool:
    """Whether too few nodes answer to decide on the next cluster map."""
    if any(answer and answer.registry for answer in status.values()):
        return False  # etcd decides
    return 2 * sum(status[node] is None for node in known.voters) >= len(known.voters)


def lacking_room(
    known: "ClusterMap", status: Answers, nodes: Iterable[str], part: str
) -> tuple[str, ...]:
    """Those of the nodes whose "disk" or "index" takes no more of the keys that move."""
    heirs = {member.id for member in known.adds if known.lost}

    def lacks(node: str, one: "NodeStatus") -> bool:
        fetches = known.step == 2 and one.shares_in_sync < one.shares
        has_margin = fetches and not known.is_cancelled and node not in heirs
        is_full = part == "disk" and one.full
        return is_full or (has_margin and room.is_exhausted(one, part, bool(known.lost)))

    return tuple(node for node in nodes if (one := status[node]) and lacks(node, one))


def advice(known: "ClusterMap", status: Answers, waits_for: Mapping[str, str]) -> Iterator[str]:
    """Sentences that say which commands end the wait for these nodes."""
    silent = tuple(node for node in waits_for if status[node] is None)
    full = [
        f"The {part} of {listed(nodes)} is full: {cure}, or run `dkv cancel`."
        for part, cure in room.CURES.items()
        if (nodes := lacking_room(known, status, waits_for, part))
    ]
    registries = {one.registry: one.registry_state for one in status.values() if one}
    troubles = [
        f"The registry {registry} {REGISTRY_TROUBLES[state]}"
        for registry, state in registries.items()
        if state in REGISTRY_TROUBLES
    ]
    yield from troubles
    if not any(status.values()):
        yield (
            "No node answers. Check that they run, and that this client can reach them: a tunnel "
            "to a node that has left must move to another node."
        )
    elif lacks_majority(known, status):
        yield (
            f"Start {listed(silent)}: no majority is left. If that is impossible, "
            "see `dkv recover`."
        )
    elif silent:
        yield from _about_silent(known, status, silent)
    elif full:
        yield from full
    elif waits_for:
        yield "This goes on by itself" + (", until `dkv cancel`." if known.step == 2 else ".")
        if can_lose(status):
            yield "If a node is stuck, restart it; or stop it, and see `dkv declare-lost`."
    elif not troubles:
        yield "If half of the nodes have new disks, they cannot vote: see `dkv recover`."


def _about_silent(known: "ClusterMap", status: Answers, silent: tuple[str, ...]) -> Iterator[str]:
    adds = {member.id for member in known.adds}
    if absent := tuple(node for node in silent if node in adds and known.step == 1):
        yield (
            f"Start {listed(absent)} with `dkv-node --join` and an empty data directory, "
            "or run `dkv cancel`."
        )
    for node in (node for node in silent if node not in absent):
        if can_lose(status):
            command = f"dkv declare-lost {node} --yes"
        else:
            command = "dkv cancel" if node in adds and known.step == 2 else "dkv recover"
        yield f"Start or restart {node}. If it is gone for good, run `{command}`."


@contextlib.contextmanager
def progress_bar() -> Iterator[Callable[["Change"], None]]:
    """Shows a bar in a terminal. Also without one, prints what a longer wait is for."""
    from rich.progress import BarColumn, Progress, TextColumn

    columns = (
        TextColumn("step {task.fields[step]} of 4"),
        BarColumn(),
        TextColumn("{task.description}"),
    )
    with Progress(*columns, transient=True) as bar:
        task = bar.add_task("", total=1.0, step=1)
        first_seen: dict[tuple[int, tuple[str, ...]], float] = {}
        printed = None

        def report(change: "Change") -> None:
            nonlocal printed
            waits = f"; waits for {listed(tuple(change.waits_for))}" if change.waits_for else ""
            text = STEPS[change.step] + waits
            bar.update(task, description=text, completed=change.done, step=change.step)
            state, now = (change.step, change.advice), time.monotonic()
            if state != printed and now >= first_seen.setdefault(state, now) + PATIENCE_S:
                printed = state
                lines = "\n  ".join((f"step {change.step} of 4: {text}", *change.advice))
                bar.console.print(lines, markup=False, highlight=False, soft_wrap=True)

        yield report
