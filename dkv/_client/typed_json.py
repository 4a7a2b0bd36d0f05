"""The codec for a type: JSON, which Pydantic writes and validates.

The bytes name no class, so a reader gets the type that it has asked for, or an error. Pydantic
drops what the type does not cover, such as the fields of a subclass. So each value is read back
before it is stored.
"""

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
        except ValueError as error:
            raise TypeError(f"{problem}: {error}") from error
        if not self._is_same(item, read):
            raise TypeError(
                f'{problem}, because it would come back changed: correct the type, or try "pickle"'
            )
        return stored

    def loads(self, stored: bytes, /) -> Any:
        """Raises `ValueError` if the bytes do not fit the type."""
        return self._adapter.validate_json(stored, by_alias=False, by_name=True)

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


def _fields(item: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(item):
        return {field.name: getattr(item, field.name) for field in dataclasses.fields(item)}
    return dict(item) | (item.__pydantic_private__ or {})
