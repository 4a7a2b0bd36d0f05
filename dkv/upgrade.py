"""The last step of an upgrade, after every node has been restarted with the new version.

    dkv.upgrade.finish(client)

Until then the nodes write and send only what the former version understands, so each of them can
go back. The *feature level* of a cluster is the number of the formats that its nodes may use.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from dkv.errors import PreconditionError
from dkv.plan import _ask_any, wait
from dkv.results import NodeStatus

if TYPE_CHECKING:
    from dkv.client import Client

__all__ = ["cancel", "feature_level", "finish"]

_DECISION_MS = 15_000
_DECISION_EACH_MS = 50
"""A node gives up sooner, and then names the slow one: see csrc/core/node/upgrade.c."""

_Answers = Mapping[str, NodeStatus | None]


def __dir__() -> list[str]:
    return __all__


def _levels(answers: _Answers, metric: str = "feature_level") -> dict[str, int]:
    """One of the three levels of each node that answers. Version 0.1.0 reports none."""
    return {node: one.get(metric, 1) for node, one in answers.items() if one}


def _ask(client: "Client", answers: _Answers, *, cancels: bool) -> None:
    highest = _levels(answers, "highest_feature_level")
    timeout_ms = _DECISION_MS + _DECISION_EACH_MS * len(answers)

    def ask(node: str) -> None:
        client._native.upgrade(node, cancels, timeout_ms)

    effect = f"the upgrade is {'cancelled' if cancels else 'finished'}"
    newest = max([2, *highest.values()])  # for an older node, the upgrade may be finished already
    _ask_any(client, ask, effect, only=[node for node, level in highest.items() if level == newest])
    wait(client, progress=False, timeout=timeout_ms / 1000)


def feature_level(client: "Client") -> int:
    """The feature level of the cluster.

    >>> dkv.upgrade.feature_level(client)
    7
    """
    return max(_levels(client._observe(client._ms(None))[1]).values(), default=1)


def finish(client: "Client") -> int:
    """Turns the formats of the nodes' version on, and returns the new feature level.

    Afterwards no node can go back to the former version. It does no harm to call this again.

    Raises `PreconditionError` if a node runs an earlier version, or the cluster is changing;
    `UnavailableError` if a node does not answer. The message says whether anything has changed.
    """
    answers = client._observe(client._ms(None))[1]
    highest = _levels(answers, "highest_feature_level")
    if old := [node for node, level in highest.items() if level < max(2, *highest.values())]:
        raise PreconditionError(
            f"these nodes run an earlier version of dkv: {', '.join(old)}; upgrade and restart "
            "them first; nothing has changed",
            nodes=old,
        )
    _ask(client, answers, cancels=False)
    return feature_level(client)


def cancel(client: "Client") -> bool:
    """Undoes a `finish` that has failed halfway, so that all nodes can go back again.

    Returns False if there was nothing to undo. A node that is down now must run the new version
    once more before it can go back.

    Raises `PreconditionError` if the upgrade is finished.
    """
    answers = client._observe(client._ms(None))[1]
    promised = max(_levels(answers, "promised_feature_level").values(), default=1)
    highest = max(_levels(answers, "highest_feature_level").values(), default=1)
    level = max(_levels(answers).values(), default=1)
    if highest == 1 or (promised == level < highest and all(answers.values())):
        return False
    _ask(client, answers, cancels=True)
    return True


def _describe(answers: _Answers) -> Iterator[str]:
    """Sentences about the versions of the nodes, and the next step of an upgrade."""
    nodes_of: dict[str, list[str]] = {}
    for node, one in answers.items():
        if one:
            nodes_of.setdefault(one.version, []).append(node)
    if not nodes_of:
        return
    level = max(_levels(answers).values())
    highest = _levels(answers, "highest_feature_level")
    promised = _levels(answers, "promised_feature_level")
    if len(nodes_of) == 1:
        yield f"version {next(iter(nodes_of))}, feature level {level}"
    else:
        versions = (f"version {version}: {', '.join(ids)}" for version, ids in nodes_of.items())
        yield f"{'; '.join(versions)}; feature level {level}"
    if max(highest.values()) == level or any(
        one and one.get("founding") for one in answers.values()
    ):
        return
    bound = [node for node, one in promised.items() if one > level]
    if silent := [node for node, one in answers.items() if not one]:
        yield f"The version of {', '.join(silent)} is unknown; `dkv upgrade finish` needs it."
    elif old := [node for node, one in highest.items() if one < max(highest.values())]:
        yield f"Upgrade {', '.join(old)}, and then run `dkv upgrade finish`."
    else:
        yield "`dkv upgrade finish` turns the new formats on."
    if bound:
        yield f"Run `dkv upgrade cancel` before one of these goes back: {', '.join(bound)}."
    else:
        yield "Until then, any node can go back to its former version."
