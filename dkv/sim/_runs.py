"""The runs that an exploration has found to fail, and their displays."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from dkv._views.calls import brief_key, plain
from dkv._views.display import Column, Table, listed, number
from dkv._views.timeline import ROWS, HasTimeline, Timeline

if TYPE_CHECKING:
    from dkv.sim.world import World

DIFFERS = "a second run with it was different: the program depends on more than its seed"

_ERROR_MAX = 100


@dataclass(eq=False, repr=False)
class Run(HasTimeline):
    """A run of a program that has failed. It prints and displays as its `timeline`."""

    seed: int
    error: Exception
    """What the program has raised, with its traceback."""
    world: "World"
    """As the program has left it. Its nodes are freed after the first 20 failures, or already
    after the first one if the run has made more than 10,000 requests."""
    repeats: bool | None = None
    """Whether a second run with this seed had the same events. Only the first failure gets one."""

    def timeline(self, key: str | bytes | None = None, *, rows: int = ROWS) -> Timeline:
        """The calls, their outcomes and the faults: text in a terminal, a picture in a notebook.

        Notes point out writes whose outcome is unknown, their repetitions, and locks that have
        expired under their holder. Versions are abbreviated, as in "v6a0c4.8".

        With `key`, it has only the calls that name this key. If there are more than `rows` events,
        it keeps those around the notes, and the last ones. A world keeps its last 10,000 calls.
        """
        log = self.world._log
        title = [f"seed {self.seed}: {_text_of(self.error)}", *[DIFFERS] * (self.repeats is False)]
        if dropped := log.n_calls - len(log.calls):
            title.append(f"(without the first {dropped:,} calls)")
        name = brief_key(key)
        calls = [call for call in log.calls if key is None or name in (call.key, *call.keys)]
        return Timeline(title, calls, log.faults, rows=rows)


class Runs(list[Run]):
    """A list that displays as a table of the errors, and not as many timelines."""

    def __getitem__(self, index: Any) -> Any:
        found = super().__getitem__(index)
        return Runs(found) if isinstance(index, slice) else found

    def __repr__(self) -> str:
        return self._table().to_text() if self else "[]"

    def _repr_html_(self) -> str:
        return self._table().to_html()

    def _table(self) -> Table:
        seeds: dict[str, list[str]] = {}
        for run in self:
            error = plain(_text_of(run.error).partition("\n")[0][:_ERROR_MAX])
            seeds.setdefault(error, []).append(str(run.seed))
        return Table(
            f"{len(self):,} failed run{'s' * (len(self) != 1)}",
            [{"runs": len(some), "seeds": some, "error": error} for error, some in seeds.items()],
            (
                Column("runs", "runs", number),
                Column("seeds", "seeds", listed, is_text=True),
                Column("error", "error", is_text=True),
            ),
            notes=("Each item of this list displays as a timeline.",) if self else (),
            things="errors",
        )


def _text_of(error: Exception) -> str:
    return f"{type(error).__name__}: {error}".removesuffix(": ")
