"""Which objects can be values and keys, and the bytes that stand for them."""

import numbers
import re
from decimal import Decimal
from typing import Any, Protocol, cast

from dkv._warn import warn
from dkv.errors import InvalidArgumentError

Bytes = str | bytes | bytearray | memoryview
"""What the extension modules take."""


class Array(Protocol):
    """Such as an `array.array`, or an array or a number of NumPy."""

    def tobytes(self) -> bytes:
        """Its raw bytes."""


Value = Bytes | Array | int | float | Decimal
"""A value: a str stands for its UTF-8, a number for its decimal text."""

_READY = (str, bytes, bytearray)
_ADVICE = 'client.mapping(codec="json") stores other objects'


def storable(value: Value) -> Bytes:
    """`value` as the extension modules take it. Refuses objects whose bytes would mean nothing."""
    if isinstance(value, _READY):
        return value
    if type(value) is int:
        return str(value)
    dtype = getattr(value, "dtype", None)
    kind = getattr(dtype, "kind", "")  # NumPy's "m" is a time span, which counts as a number
    if isinstance(value, bool) or (kind == "b" and not hasattr(value, "__len__")):
        raise _wrong_type(value)
    if isinstance(value, numbers.Number) and kind != "m":
        return _decimal(value)
    if getattr(dtype, "hasobject", False) or (not kind and _holds_objects(value)):
        raise TypeError(f"an array of objects holds only their memory addresses: {_ADVICE}")
    if not getattr(getattr(value, "flags", value), "c_contiguous", True):
        return cast(Array, value).tobytes()  # row by row
    return cast(Bytes, value)


def warn_if_number(key: object) -> None:
    """Warns of a key that is a NumPy number. The extension modules call this, too."""
    kind = getattr(getattr(key, "dtype", None), "kind", "")
    if kind not in ("i", "u", "f", "b") or getattr(key, "ndim", None) != 0:
        return
    warn(  # without the number, so that a loop gives one warning
        f"a key of the type numpy.{type(key).__name__} stands for its raw bytes, not for its "
        "digits: use str(key), or key.tobytes() if you mean the bytes",
        UserWarning,
    )


def _wrong_type(value: object) -> TypeError:
    return TypeError(
        f"a value must be str or bytes-like, or a number, not {type(value)!r}: {_ADVICE}"
    )


def _decimal(number: Any) -> str:
    if isinstance(number, numbers.Integral):
        return str(int(number))
    if not isinstance(number, numbers.Real | Decimal) or isinstance(number, numbers.Rational):
        raise _wrong_type(number)
    if number.is_nan() if isinstance(number, Decimal) else number != number:
        raise InvalidArgumentError("a value cannot be NaN, which often stands for a missing one")
    return repr(float(number)) if isinstance(number, float) else str(number)


def _holds_objects(value: Any) -> bool:
    try:
        view = memoryview(value)
    except TypeError:
        raise _wrong_type(value) from None
    with view:
        return "O" in re.sub(":[^:]*:", "", view.format)  # without the names of fields
