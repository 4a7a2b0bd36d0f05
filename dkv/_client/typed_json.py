"""The codec for a type: JSON, which Pydantic writes and validates.

The bytes name no class, so a reader gets the type that it has asked for, or an error. Pydantic
drops what the type does not cover, such as the fields of a subclass. So each value is read back
before it is stored.
"""

import contextlib
import dataclasses
import datetime
import typing
from collections.abc import Mapping
from typing import Any


def is_type(codec: object) -> bool:
    """Whether it is a class, or something like `list[date]`, `User | None` or an alias of them."""
    is_alias = type(codec).__name__ in ("NewType", "TypeAliasType")
    return is_alias or isinstance(codec, type) or typing.get_origin(codec) is not None


class TypedJson:
    """Stores the values of one type."""

    def __init__(self, kind: Any) -> None:
        try:
            import pydantic
        except ImportError as error:
            raise ImportError("storing by type needs Pydantic: pip install 'dkv[types]'") from error
        self._kind, self._model = kind, pydantic.BaseModel
        self._undefined = pydantic.PydanticUserError
        _mend_dataclasses(kind, {})
        try:
            self._adapter = pydantic.TypeAdapter[Any](kind)
        except pydantic.PydanticUserError as error:
            raise TypeError(f'JSON cannot hold the type {kind!r}; try codec="pickle"') from error

    def __reduce__(self) -> tuple[Any, ...]:
        return TypedJson, (self._kind,)

    def dumps(self, item: Any, /) -> bytes:
        """Raises `TypeError` unless `loads` would return an equal value."""
        problem = f"cannot store this {type(item).__qualname__} as {self._kind!r}"
        try:
            stored = self._adapter.dump_json(item, by_alias=False, round_trip=True, warnings=False)
            read = self.loads(stored)
        except self._undefined as error:
            raise self._unknown_names() from error
        except ValueError as error:
            raise TypeError(f"{problem}: {error}") from error
        if not self._is_same(item, read):
            raise TypeError(
                f'{problem}, because it would come back changed: correct the type, or try "pickle"'
            )
        return stored

    def loads(self, stored: bytes, /) -> Any:
        """Raises `ValueError` if the bytes do not fit the type."""
        try:
            return self._adapter.validate_json(stored, by_alias=False, by_name=True)
        except self._undefined as error:
            raise self._unknown_names() from error

    def _unknown_names(self) -> TypeError:
        """A pool of workers could not return Pydantic's own error."""
        return TypeError(
            f"the annotations of {self._kind!r} name a type that is not defined in this process: "
            "define both at the top level of a module that it can import"
        )

    def _is_same(self, item: Any, read: Any) -> bool:
        """`==` is too strict: classes may lack it, and it denies that a time with a zone equals
        the same time with an offset in the hour that is repeated in autumn."""
        if isinstance(item, datetime.datetime) and isinstance(read, datetime.datetime):
            return item.isoformat() == read.isoformat()
        if isinstance(item, self._model) or dataclasses.is_dataclass(item):
            return type(item) is type(read) and self._is_same(_fields(item), _fields(read))
        if isinstance(item, Mapping) and isinstance(read, Mapping):
            return self._is_same(list(item.items()), list(read.items())) or item == read
        if isinstance(item, list | tuple) and isinstance(read, list | tuple):
            return len(item) == len(read) and all(map(self._is_same, item, read))
        return bool(item == read)


def _mend_dataclasses(kind: Any, seen: dict[int, Any]) -> None:
    """cloudpickle carries a script's dataclass to a worker, and back, with a copy of
    `dataclasses.MISSING`. Pydantic would take that copy for a default. Since Python 3.15 it is a
    `sentinel`, which is never copied, and whose class a real default may have too."""
    if id(kind) in seen:
        return
    seen[id(kind)] = kind
    parts = [typing.get_origin(kind), *typing.get_args(kind)]
    if isinstance(kind, type):
        with contextlib.suppress(NameError, TypeError):  # Pydantic reports these
            parts += typing.get_type_hints(kind).values()
        for field in getattr(kind, "__dataclass_fields__", {}).values():
            parts.append(field.type)
            for name in ("default", "default_factory", "kw_only"):
                if type(getattr(field, name)).__name__ == "_MISSING_TYPE":
                    setattr(field, name, dataclasses.MISSING)
    for part in parts:
        _mend_dataclasses(part, seen)


def _fields(item: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(item):
        return {field.name: getattr(item, field.name) for field in dataclasses.fields(item)}
    return dict(item) | (item.__pydantic_private__ or {})
