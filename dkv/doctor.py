"""The result of `Client.doctor`: what is wrong with a cluster, and how to fix it."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass
from textwrap import fill
from typing import Any, Literal

from dkv._views import display

__all__ = ["Diagnosis", "Finding"]


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing to fix."""

    check: str
    """The name of the check that found it, such as "clocks"."""

    nodes: Sequence[str]
    """The nodes that it concerns. Empty if it concerns the whole cluster."""

    message: str
    fix: str

    severity: Literal["problem", "advice"] = "problem"
    """Advice is about a choice that may be deliberate, such as having no continuous backup."""

    def __str__(self) -> str:
        head = f"{self.severity} ({self.check}): {self.message}"
        lines = fill(
            head, 90, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
        )
        return f"{lines}\n  fix: {self.fix}"  # in one line, so that commands can be copied


class Diagnosis(display.Tabular):
    """All findings, with the problems first. Print it, or iterate over it."""

    def __init__(self, findings: Iterable[Finding]) -> None:
        self.findings = tuple(sorted(findings, key=lambda one: one.severity != "problem"))

    @property
    def ok(self) -> bool:
        """Whether there is no problem. There may still be advice."""
        return all(one.severity != "problem" for one in self.findings)

    def to_dict(self) -> dict[str, Any]:
        """What `dkv doctor --json` prints."""
        return {"ok": self.ok, "findings": [asdict(one) for one in self.findings]}

    def __bool__(self) -> bool:
        return self.ok

    def __iter__(self) -> Iterator[Finding]:
        return iter(self.findings)

    def __repr__(self) -> str:
        return "\n\n".join([*map(str, self.findings), self._summary()])

    def _summary(self) -> str:
        n = sum(one.severity == "problem" for one in self.findings)
        return f"{n or 'No'} problem{'s' * (n != 1)} found."

    def _table(self) -> display.Table:
        names = ("severity", "check", "message", "fix")
        columns = tuple(display.Column(name, name, is_text=True) for name in names)
        return display.Table(
            self._summary(), self.to_dict()["findings"], columns, things="findings"
        )
