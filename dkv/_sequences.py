"""The arguments and results of calls that take many keys."""

import sys
from typing import Any, AnyStr, TypeVar

Item = TypeVar("Item")

_WHOLE_MAX = 10  # results that are displayed in full
_SHOWN, _WIDTH = 3, 120


def common_length(first: AnyStr, second: AnyStr) -> int:
    """The length of their longest common prefix."""
    shorter = min(len(first), len(second))
    return next((place for place in range(shorter) if first[place] != second[place]), shorter)


def is_table(data: object) -> bool:
    """Whether it is a table of pandas, Polars or Arrow. A loop over one yields its columns."""
    return hasattr(type(data), "columns")


def refuse_table(data: object, what: str, example: str = 'table["key"]') -> None:
    """Raises `TypeError` for a table. `what` names the argument."""
    if is_table(data):
        raise TypeError(f"{what} cannot be a whole table: pass something like {example}")


class Results(list[Item]):
    """A long list that prompts and notebooks abbreviate. `print` shows all of it."""

    __slots__ = ()

    def __repr__(self) -> str:
        if len(self) <= _WHOLE_MAX:
            return str(self)
        texts = map(repr, self[:_SHOWN])
        first = [text if len(text) <= _WIDTH else f"{text[:_WIDTH]}…" for text in texts]
        counts = {
            "in all": len(self),
            "None": sum(one is None for one in self),
            "failed": sum(isinstance(one, Exception) for one in self),
        }
        summary = ", ".join(f"{n:,} {what}" for what, n in counts.items() if n)
        return "[" + ",\n ".join([*first, f"... {summary}"]) + "]"

    def __str__(self) -> str:
        return super().__repr__()

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # programs without this class may read the pickle


def abbreviated(results: list[Item], are_values: bool = True) -> list[Item]:
    """The same results, in a list that displays in a few lines.

    Values stay in a plain list except at a prompt or in a notebook. Programs pass them on to
    `repr`, and to serializers such as YAML's that refuse subclasses.
    """
    is_for_display = not are_values or hasattr(sys, "ps1")
    return Results(results) if is_for_display and len(results) > _WHOLE_MAX else results
