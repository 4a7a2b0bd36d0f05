"""Codecs turn objects into values and back, for `Client.mapping` and `Client.memoize`.

- "bytes": takes what `put` takes, and returns bytes.
- "str": text, as UTF-8.
- "json": what JSON can hold. Tuples come back as lists, and the keys of dicts as text.
- "pickle": almost any object. **Reading a value can run any code**, so everybody who may write the
  keys can take over the programs that read them. That is why it is never a default.

A type is a codec, too: a dataclass, a Pydantic model, `date`, `Decimal`, or something like
`list[User]`. Its values are stored as JSON, and validated against that type when they are read, so
the stored bytes never choose a class. A value that would come back changed, such as an instance of
a subclass, raises `TypeError`. A time zone comes back as its offset. Types need `dkv[types]`.

So is any object with `dumps` and `loads`; see `Codec`.
"""

import functools
import json
from collections.abc import Callable
from types import ModuleType, UnionType
from typing import Any, Literal, NamedTuple, Protocol, TypeVar

from dkv._client.calls import key_text
from dkv._client.typed_json import TypedJson, is_type
from dkv._client.values import Bytes, storable
from dkv.errors import InvalidArgumentError
from dkv.ring import Key

Item = TypeVar("Item")


class Codec(Protocol[Item]):
    """Your own codec. Modules such as `msgpack` and `orjson` are codecs as they are.

    >>> class Words:
    ...     def dumps(self, words: list[str]) -> str:
    ...         return " ".join(words)
    ...     def loads(self, stored: bytes) -> list[str]:
    ...         return stored.decode().split()
    >>> tags = client.mapping("tags:", codec=Words())
    >>> tags["dkv"] = ["small", "fast"]
    >>> client.get("tags:dkv"), tags["dkv"]
    (b'small fast', ['small', 'fast'])
    """

    def dumps(self, item: Item, /) -> Bytes:
        """The value to store."""

    def loads(self, stored: bytes, /) -> Item:
        """The object for a stored value."""


AnyCodec = Literal["bytes", "str", "json", "pickle"] | Codec[Any] | type[Any] | UnionType

# Their items may have any type. Pyright would take a module for the type of the items.
_Untyped = Literal["json", "pickle"] | ModuleType


class _Functions(NamedTuple):
    dumps: Callable[[Any], Bytes]
    loads: Callable[[bytes], Any]


def _text(item: object) -> str:
    if not isinstance(item, str):
        raise TypeError(f'the codec "str" takes only text, not {type(item)!r}')
    return item


def _from_numpy(item: Any) -> Any:
    if type(item).__module__ == "numpy" and item.dtype.kind in "biufU":
        return (item.astype(float) if item.dtype.kind == "f" else item).tolist()
    raise TypeError(f'the codec "json" cannot store {type(item)!r}; try a type, or codec="pickle"')


def _json(item: object) -> str:
    return json.dumps(
        item, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_from_numpy
    )


_NAMED = {
    "bytes": _Functions(storable, bytes),
    "str": _Functions(_text, bytes.decode),
    "json": _Functions(_json, json.loads),
}


def codec_of(codec: AnyCodec) -> Codec[Any]:
    """The codec for an argument `codec`."""
    if codec is str or codec is bytes:
        return _NAMED[codec.__name__]
    found: Any = _NAMED.get(codec) if isinstance(codec, str) else codec
    if codec == "pickle":
        import pickle

        # All versions of Python that dkv supports can read this protocol.
        found = _Functions(functools.partial(pickle.dumps, protocol=5), pickle.loads)
    if not (hasattr(found, "dumps") and hasattr(found, "loads")):
        if is_type(found):
            return TypedJson(found)
        raise InvalidArgumentError(
            'a codec must be "bytes", "str", "json", "pickle", a type, or an object with dumps and '
            f"loads, not {codec!r}"
        )
    if isinstance(found, ModuleType):  # which could not be pickled
        return _Functions(found.dumps, found.loads)
    checked: Codec[Any] = found
    return checked


def decoded(codec: Codec[Item], key: Key, stored: bytes) -> Item:
    """The object for the value of `key`. An error names the key, and never looks like a miss."""
    try:
        return codec.loads(stored)
    except Exception as error:
        raise InvalidArgumentError(
            f"the codec cannot read the value of {key_text(key)}: {error!r}"
        ) from error
