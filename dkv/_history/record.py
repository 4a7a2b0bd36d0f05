"""What a `History` keeps, and what the answer or the error of a call means for its step."""

import copy
import itertools
import math
import threading
import time
from typing import Any

from dkv import errors
from dkv._history.steps import Step, Vague, content_of
from dkv._views.calls import Call, brief_arguments, brief_key
from dkv.results import GetResult, PutResult

Name = tuple[int, bytes]
"""A database and a key."""


class Record:
    """The calls of all clients of one history. Any thread may add to it."""

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.steps: dict[Name, list[Step]] = {}
        self.gaps: dict[Name, Call] = {}
        """For each key, the first call that has used it and has no step."""
        self.prefixes: dict[bytes, Call] = {}
        """The same for all keys with a prefix, in any database."""
        self.clients, self.events = itertools.count(1), itertools.count()
        self.lock = threading.RLock()
        """Only for changes of steps. Nobody waits while holding it."""
        self._began = math.inf

    def now(self) -> float:
        """The seconds since the first call."""
        now = time.monotonic()
        self._began = min(self._began, now)
        return now - self._began

    def names(self) -> list[Name]:
        """The keys that calls have used. A prefix counts as one."""
        prefixes = [(0, prefix) for prefix in list(self.prefixes)]
        return list(dict.fromkeys([*self.steps, *self.gaps, *prefixes]))

    def gap_of(self, name: Name) -> Call | None:
        """A call that has used this key, and has no step."""
        wide = (call for prefix, call in list(self.prefixes.items()) if name[1].startswith(prefix))
        return self.gaps.get(name) or next(wide, None)

    def steps_of(self, name: Name) -> list[Step]:
        """Copies of the steps that have found something, or may have written."""
        with self.lock:
            return [
                copy.copy(one) for one in self.steps.get(name, ()) if one.writes or one.observes
            ]


class Recorder:
    """Adds the calls of one client to a record."""

    def __init__(self, record: Record) -> None:
        self.record, self._number = record, next(record.clients)

    def call(self, name: str, key: object, *arguments: object, **options: object) -> Call:
        """Notes the start of a call."""
        text = brief_arguments(arguments, {k: v for k, v in options.items() if v is not None})
        call = Call(self._number, name, brief_key(key), text, self.record.now())
        self.record.calls.append(call)
        return call

    def begin(self, name: Name, step: Step) -> None:
        """Notes the start of a step."""
        with self.record.lock:
            step.began = next(self.record.events)
            self.record.steps.setdefault(name, []).append(step)

    def end(self, name: Name, step: Step, answer: object) -> None:
        """`answer` may be an exception. A step without an effect then neither reads nor writes."""
        error = answer if isinstance(answer, BaseException) else None
        step.call.finish(self.record.now(), answer, error)
        if isinstance(error, errors.WrongTypeError):
            self.record.gaps.setdefault(name, step.call)
        with self.record.lock:
            if error is None:
                _note_answer(step, answer)
            if error is None or _note_error(step, error):
                step.ended = next(self.record.events)


def _note_answer(step: Step, answer: Any) -> None:
    if isinstance(answer, GetResult | PutResult):
        step.version = answer.version
    if step.by is not None:
        step.written = b"%d" % answer
    elif isinstance(answer, bool):
        step.found = Vague.SOME if answer else None
    elif not step.writes:
        value = answer.value if isinstance(answer, GetResult) else answer
        step.found = content_of(value) if isinstance(value, bytes) else None
        step.call.result = step.call.result if isinstance(value, bytes) else "None"


def _note_error(step: Step, error: BaseException) -> bool:
    """Returns False if the step may still take effect."""
    outcome = getattr(error, "outcome", None)
    was_refused = outcome == "not applied" or (
        not outcome and isinstance(error, TypeError | ValueError | errors.ConditionError)
    )
    if step.writes and not was_refused:
        step.call.outcome = step.call.outcome or "unknown"
        return False
    step.writes, step.found, step.by, step.if_version = False, Vague.ANY, None, None
    if isinstance(error, errors.NotFoundError | errors.ConditionError):
        is_present = isinstance(error, errors.ConditionError) and error.version is not None
        step.found = Vague.SOME if is_present else None
    return True
