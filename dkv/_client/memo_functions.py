"""Tells apart the functions that `memoize` gets without `name=`.

A name is enough for most functions. Closures, bound methods and wrappers also *carry* values, and
one name can stand for different code. What can be described of that at decoration becomes part of
the keys, so `forget` finds them from any process.

The rest decides the *owner* of the entries (memo_entries.py):

- If a value has changed before the first call, or other code assigns a variable later, the owner is
  a digest of the present values.
- If a value has no description, the owner is random. It does not follow the object, which may be a
  proxy such as Flask's `request`.
- If other code changes the inside of a value later, the function keeps its results until `forget`,
  as if a global variable had changed. But its new results would be wrong for functions that still
  carry the old value, so its next miss makes the owner random.

The function's own changes, such as counting its calls, make no difference.
"""

import contextlib
import dataclasses
import dis
import functools
import hashlib
import inspect
import marshal
import os
import secrets
import sys
from collections.abc import Callable, Collection, Iterator
from enum import Enum
from pathlib import Path
from types import (
    BuiltinMethodType,
    CellType,
    CodeType,
    FrameType,
    FunctionType,
    MethodType,
    ModuleType,
)
from typing import Any, NamedTuple

from dkv._client.memo_annotations import annotated_names
from dkv._client.memo_values import Describer, digest, extra_attributes
from dkv.errors import InvalidArgumentError

_MAIN = ("__main__", "__mp_main__")  # every script has these names

_UNBOUND: Any = object()


class Owner(NamedTuple):
    """Who may read an entry that is not for everybody."""

    tag: bytes

    advice: str = ""
    """For the warning, if the program could share the entry by passing an option."""


def _name_of(function: Any) -> str:
    module = function.__module__
    if module in _MAIN:
        variables = getattr(_innermost(function), "__globals__", {})
        if variables.get("__name__") not in _MAIN:
            variables = getattr(sys.modules.get(module), "__dict__", {})
        module = Path(variables.get("__file__") or "__main__").stem
    return f"{module}.{function.__qualname__}"


def _innermost(function: Any) -> Any:
    function = inspect.unwrap(function)
    return getattr(function, "__func__", function)


def found_by_name(value: Any) -> Any:
    """What the value's name stands for in its module at present, or None."""
    found = sys.modules.get(getattr(value, "__module__", None) or "")
    for name in getattr(value, "__qualname__", "<none>").split("."):
        found = getattr(found, name, None)
    return found


def _is_interactive(value: Any) -> bool:
    """Whether it comes from a prompt, a notebook or `exec`, so that no file names its code."""
    if _name_of(value).startswith("__main__."):
        return True
    function = _innermost(value)
    if not isinstance(function, FunctionType):
        return False
    file, script = function.__code__.co_filename, function.__globals__.get("__file__") or ""
    is_cell = function.__module__ in _MAIN and Path(file).stem != Path(script).stem
    return is_cell or (file.startswith("<") and not file.startswith("<frozen"))


def _defining_frame(code: CodeType) -> FrameType | None:
    """The frame with the function's `def`, if that is still running."""
    frame = inspect.currentframe()
    while frame and not any(one is code for one in frame.f_code.co_consts):
        frame = frame.f_back
    return frame


def _has_twin(code: CodeType) -> bool:
    """Whether another `def` next to this one has the same name, as in `if` and `else`."""
    frame = _defining_frame(code)
    constants = frame.f_code.co_consts if frame else ()
    return sum(isinstance(one, CodeType) and one.co_name == code.co_name for one in constants) > 1


def _code(code: Any) -> Any:
    """Describes what code does, without its file and its lines."""
    if isinstance(code, CodeType):
        names = [code.co_names, code.co_varnames, code.co_freevars]
        steps = code.co_code + getattr(code, "co_exceptiontable", b"")
        counts = [code.co_argcount, code.co_kwonlyargcount]
        return digest([steps.hex(), names, counts, _code(code.co_consts)]).hex()
    if isinstance(code, frozenset):
        return {"set": sorted(map(repr, code))}
    return [*map(_code, code)] if isinstance(code, tuple) else repr(code)


@functools.lru_cache(maxsize=1024)
def _assigned_by(code: CodeType) -> set[str]:
    return {one.argval for one in dis.get_instructions(code) if one.opname == "STORE_DEREF"}


def _content(cell: CellType) -> Any:
    try:
        return cell.cell_contents
    except ValueError:
        return _UNBOUND


def variables_of(function: Any) -> dict[str, Any]:
    """The variables that a function has captured, and that have a value."""
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    return {name: value for name, cell in cells if (value := _content(cell)) is not _UNBOUND}


def _is_global(function: Any) -> bool:
    """Whether its name stands for this function with these decorators, or will after its `def`."""
    inner = _innermost(function)
    if _is_interactive(function) or "<locals>" in function.__qualname__:
        return False
    if found_by_name(function) is function:
        return True
    if isinstance(function, MethodType) or not isinstance(inner, FunctionType):
        return False
    frame = _defining_frame(inner.__code__)
    if not frame or frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # a function's frame
        return False
    return inner.__code__.co_name not in frame.f_locals


def _options(function: Any) -> list[Any]:
    """The plain values in the decorator of a global function. Others are as global as it is."""
    found = []
    for cell in getattr(function, "__closure__", None) or ():
        with contextlib.suppress(ValueError, TypeError, RecursionError):
            found.append(Describer().described(cell.cell_contents))
    return found


def _attributes_of(function: Any) -> dict[str, Any]:
    """Those that the program has given to a function or a partial."""
    ours = ("forget", "_dkv_memo") if hasattr(function, "_dkv_memo") else ()
    own = vars(function).items()
    return {name: one for name, one in own if name not in ours and not name.startswith("__")}


@functools.lru_cache(maxsize=1024)
def _may_capture(kind: type) -> bool:
    """Whether a function has defined this class with members that could differ in each call."""
    fields = {*annotated_names(kind), *getattr(kind, "__members__", ())}
    names = {
        name for base in kind.__mro__ if "<locals>" in base.__qualname__ for name in vars(base)
    }
    own = {name for name in names - fields if not name.startswith("_")}
    return bool(own or names & {"__call__", "__getattr__", "__getitem__", "__missing__"})


class _Survey(Describer):
    """Describes what a function carries at one moment."""

    def __init__(self, function: Any, client: object, is_exact: bool = False) -> None:
        super().__init__(is_exact)
        self._function, self._client = function, client
        self._path: list[FunctionType] = []
        self._cells: list[tuple[CellType, Any]] = []
        self._counters: set[int] = set()  # the ids of cells that the code itself assigns
        self.unknown: list[str] = []
        """The variables without a description."""
        self.parts = self._carried(function)

    def is_outdated(self) -> bool:
        """Whether other code has assigned one of the variables since."""
        return any(
            _content(cell) is not value and id(cell) not in self._counters
            for cell, value in self._cells
        )

    def described(self, value: Any) -> Any:
        """Includes attributes that `==` ignores, such as the user of a repository. They come first,
        so that a mapping with a connection is refused before it is read."""
        kind: type = type(value)
        if _may_capture(kind):
            self.uniques.append(kind.__qualname__)
        is_data = isinstance(value, Collection) or dataclasses.is_dataclass(value)
        if is_data and not isinstance(value, type | Enum) and (extra := extra_attributes(value)):
            return {"attributes": self.described(extra), "value": super().described(value)}
        return super().described(value)

    def _carried(self, function: Any) -> list[Any]:
        if isinstance(function, MethodType):
            inner = function.__func__
            carried = _options(inner) if _is_global(inner) else self._carried(inner)
            return [*carried, *self._variable("self", function.__self__, self._bound_object)]
        is_plain = isinstance(function, FunctionType) and not hasattr(function, "__wrapped__")
        if is_plain and function.__name__ == function.__code__.co_name:
            return list(self._closure(function).values())
        return self._variable("self", function, self.described)

    def _bound_object(self, value: Any) -> Any:
        return {"self": self.described(value)}

    def _variable(self, name: str, value: Any, describe: Callable[[Any], Any]) -> list[Any]:
        try:
            return [describe(value)]
        except Exception:  # a proxy can raise anything
            self.unknown.append(name)
            return []

    def _closure(self, function: FunctionType) -> dict[str, Any]:
        found, code = {}, function.__code__
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            self._cells.append((cell, value := _content(cell)))
            if name in _assigned_by(code):
                self._counters.add(id(cell))
            if name == "__class__" or value is _UNBOUND or value is self._client:
                continue
            if self._is_own(value) and not (value := _attributes_of(value)):
                continue
            for description in self._variable(name, value, self.described):
                found[name] = description
        return found

    def _is_own(self, value: Any) -> bool:
        """Whether it is the function itself, of which only the attributes say anything new."""
        kind = type(value)  # `isinstance` would run the code of any proxy
        if kind is not FunctionType and kind.__module__ != "dkv._client.memo_proxies":
            return False
        return inspect.unwrap(value, stop=lambda one: one is self._function) is self._function

    def _other(self, value: Any) -> Any:
        if isinstance(value, ModuleType) and sys.modules.get(value.__name__) is value:
            return {"module": value.__name__}
        if callable(value) and found_by_name(value) is value and not _is_interactive(value):
            return {"global": _name_of(value)}
        if isinstance(value, functools.partial):
            parts = [value.func, value.args, value.keywords, _attributes_of(value)]
            return {"partial": self.described(parts)}
        if isinstance(value, MethodType):
            return {"method": self.described([value.__func__, value.__self__])}
        if isinstance(value, BuiltinMethodType):
            return {"method": self.described([value.__name__, value.__self__])}
        if isinstance(value, FunctionType):
            return self._local_function(value)
        return super()._other(value)

    def _local_function(self, function: FunctionType) -> Any:
        if function in self._path:
            return {"again": self._path.index(function)}
        self._path.append(function)
        try:
            attributes = self.described(_attributes_of(function))
            if function.__globals__.get("__name__") == "dkv._client.memoize":
                return {"memoized": [self.described(vars(function)["__wrapped__"]), attributes]}
            defaults = self.described([function.__defaults__, function.__kwdefaults__])
            code = [_name_of(function), _code(function.__code__)]
            return {"function": [*code, defaults, attributes, self._closure(function)]}
        finally:
            self._path.pop()


class _Glance(_Survey):
    """Only tells whether the values have changed, but is quick enough for each miss of a function
    that carries a large table."""

    def described(self, value: Any) -> Any:
        """Later versions of marshal's format depend on the reference counts."""
        if type(value) in (list, tuple, dict, set, frozenset):
            with contextlib.suppress(ValueError):  # it contains objects of other classes
                return {"marshal": hashlib.sha256(marshal.dumps(value, 2)).hexdigest()}
        return super().described(value)


class OwnerChangedError(Exception):
    """The call must begin again, with the new owner."""


@dataclasses.dataclass
class Term:
    """The time in which a function has one owner."""

    survey: _Survey
    owner: Owner | None

    expected: bytes | None
    """A glance at the carried values, as the function has left them. None: they do not matter."""

    computations: int = 0


def _random_owner(reason: str) -> Owner:
    advice = "Pass it name=, with a name that includes whatever the results depend on"
    return Owner(secrets.token_bytes(32), f"{reason}. {advice}")


class Identity:
    """The name of a function, what else its keys contain, and the owner of its entries."""

    def __init__(self, function: Any, client: object, name: str | None) -> None:
        self._function, self._client = function, client
        self._terms: dict[int, Term] = {}  # by process
        self._carried: list[Any] | None = None  # None: the name says it all
        self.parts: list[Any] = []
        if not name and getattr(function, "__qualname__", "<lambda>").endswith("<lambda>"):
            raise InvalidArgumentError("this function has no name of its own: pass memoize a name")
        self.name = name or _name_of(function)
        if name:
            return
        if _is_global(function):
            self.parts = _options(function)
        else:
            self._carried = _Survey(function, client).parts
            self.parts = list(self._carried)
        code = getattr(_innermost(function), "__code__", None)
        if code and (_is_interactive(function) or _has_twin(code)):
            self.parts.append({"code": _code(code)})

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_terms": {}}

    def term(self) -> Term | None:
        """The present term. None if the name says everything about the function."""
        if self._carried is None:
            return None
        process = os.getpid()
        if not (term := self._terms.get(process)):
            term = self._terms.setdefault(process, self._new_term())  # threads must agree
        elif term.survey.is_outdated():
            term = self._terms[process] = self._new_term()
        return term

    @contextlib.contextmanager
    def computing(self, term: Term | None) -> Iterator[None]:
        """Surrounds a computation. Raises `OwnerChangedError` if its result is not for `term`."""
        if term is not self.term():
            raise OwnerChangedError
        if not term or not term.expected:
            yield
            return
        if not term.computations and self._glance() != term.expected:
            owner = _random_owner("a value that the function carries has changed")
            self._terms[os.getpid()] = Term(term.survey, owner, None)
            raise OwnerChangedError
        term.computations += 1
        try:
            yield
        finally:
            term.expected = self._glance()
            term.computations -= 1

    def _survey(self, is_exact: bool = False) -> _Survey:
        return _Survey(self._function, self._client, is_exact)

    def _glance(self) -> bytes:
        return digest(_Glance(self._function, self._client).parts)

    def _new_term(self) -> Term:
        expected, survey = self._glance(), self._survey()
        if names := ", ".join(f"`{name}`" for name in survey.unknown + survey.uniques):
            reason = f"it cannot compare {names}, which the function carries"
            return Term(survey, _random_owner(reason), None)
        if survey.is_doubtful or digest(survey.parts) != digest(self._carried):
            return Term(survey, Owner(digest(self._survey(is_exact=True).parts)), expected)
        return Term(survey, None, expected)
