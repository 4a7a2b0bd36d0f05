"""Says where nodes differ in a setting that Redis clients notice, see host/settings.h."""

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from dkv._views import display

if TYPE_CHECKING:
    from dkv.results import NodeStatus

Answers = Mapping[str, "NodeStatus | None"]


def _nodes_by_value(answers: Answers) -> dict[str, dict[str, list[str]]]:
    """For each setting, the nodes with each value. Leaves out nodes that do not tell it."""
    found: dict[str, dict[str, list[str]]] = {}
    for node, answer in answers.items():
        for name, value in answer.get("settings", {}).items() if answer else ():
            found.setdefault(name, {}).setdefault(value, []).append(node)
    return found


def sentences(answers: Answers) -> Iterator[str]:
    """One for each setting in which the nodes differ."""
    for name, nodes in _nodes_by_value(answers).items():
        if len(nodes) > 1:
            parts = (
                f"{value or 'the default'} at {display.listed(nodes[value])}" for value in nodes
            )
            yield (
                f"settings differ: listen.{name} is {'; '.join(parts)}. Redis clients notice "
                "which node they use, so give all nodes the same value."
            )


def reminders(answers: Answers, joining: Sequence[str]) -> Iterator[str]:
    """What new nodes must have in their own files. They do not answer before they have joined."""
    needed = [
        f"{name}: [{', '.join(value.split())}]" if " " in value else f"{name}: {value}"
        for name, (value, *others) in _nodes_by_value(answers).items()
        if value and not others
    ]
    if joining and needed:
        yield (
            f"New nodes inherit no settings. Like the others, {display.listed(joining)} should "
            f"have `listen: {{{', '.join(needed)}}}`, in the file of --config or DKV_NODE_SETTINGS."
        )
