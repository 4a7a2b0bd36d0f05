"""The base class of objects that only work in the process that has made them."""

from typing import NoReturn


class Unpicklable:
    """Pickling it raises a `TypeError` that says what to do instead."""

    __slots__ = ()

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"cannot pickle dkv's {type(self).__name__}, which only works in this process: "
            "pass a client to the other process instead"
        )
