"""What a recorded call has found in one key and written to it, and the rules for such a step."""

import enum
import hashlib
import math
import re
from dataclasses import dataclass
from typing import TypeAlias

from dkv._views.calls import Call
from dkv.version import Version

_KEPT_MAX = 32  # bytes of a value that is not replaced by its digest
_NUMBER = re.compile(rb"[-+]?[0-9]+")


class Vague(enum.Enum):
    """A value that is not known."""

    ANY = enum.auto()
    """The key may not even exist."""
    SOME = enum.auto()
    """The key exists."""


Content: TypeAlias = bytes | Vague | None
"""None: the key does not exist."""

State: TypeAlias = tuple[Content, Version | None]
"""The value of a key, and the version of the write that has stored it, if that is known."""


def content_of(value: bytes) -> bytes:
    """A short text that only this value has."""
    return value if len(value) <= _KEPT_MAX else b"sha256:" + hashlib.sha256(value).digest()


@dataclass(eq=False, slots=True)
class Step:
    """One call's part in one key. At first it describes a call whose outcome is unknown."""

    call: Call
    found: Content = Vague.ANY
    """What a read has returned, or what the condition of a write demands."""
    writes: bool = False
    written: Content = Vague.ANY
    """For an increment, only its answer tells."""
    by: int | None = None
    """The amount of an increment."""
    if_version: Version | None = None
    version: Version | None = None
    """That of the answer."""
    began: int = 0
    ended: float = math.inf
    """These two count the events of the history: clocks may show the same time twice."""

    @property
    def is_optional(self) -> bool:
        """Whether it may have taken effect at any time after it began, or never."""
        return self.ended == math.inf

    @property
    def observes(self) -> bool:
        """Whether it depends on the value before it."""
        return self.found is not Vague.ANY or self.by is not None

    def after(self, state: State) -> State | None:
        """The state after this step, or None if its answer does not fit."""
        value, version = state
        if isinstance(value, Vague):
            if value is Vague.SOME and self.found is None:
                return None
            value = value if self.found is Vague.ANY else self.found
        elif self.found not in (Vague.ANY, value) and (
            self.found is not Vague.SOME or value is None
        ):
            return None
        if not self.writes:
            return value, version
        # A value can get a later version without a write, but never an earlier one.
        if self.if_version and version and version > self.if_version:
            return None
        if self.by is None:
            return self.written, self.version
        if isinstance(value, Vague):
            return Vague.SOME if self.is_optional else self.written, None
        if value is not None and not is_number(value):
            return None
        total = b"%d" % (int(b"0" if value is None else value) + self.by)
        return (total, None) if self.written in (Vague.ANY, total) else None


def is_number(value: Content) -> bool:
    """Whether an increment might take or produce this value."""
    return isinstance(value, bytes) and bool(_NUMBER.fullmatch(value))
