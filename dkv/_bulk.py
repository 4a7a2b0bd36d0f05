"""Finds the nodes of many keys at once, as arrays of node indices."""

from collections.abc import Iterable

from dkv import _core
from dkv._sequences import refuse_table

try:
    import numpy as np
    import numpy.typing as npt
except ImportError as error:
    raise ImportError("finding the nodes of many keys needs NumPy: pip install numpy") from error


def locate(
    native: _core.Ring, keys: Iterable[str | bytes | bytearray | memoryview], count: int
) -> npt.NDArray[np.intp]:
    """Returns one row for each key: the indices of its first `count` nodes."""
    if isinstance(keys, str | bytes | bytearray | memoryview):
        raise TypeError("keys must be a sequence of keys, not a single key")
    refuse_table(keys, "keys")
    if isinstance(keys, np.ndarray) and keys.ndim != 1:
        raise ValueError(f"an array of keys must have one dimension, not {keys.ndim}")
    if isinstance(keys, np.ndarray) and keys.dtype.kind == "S" and keys.itemsize:
        out = np.empty((len(keys), count), np.intp)
        native.locate_fields(np.ascontiguousarray(keys).data, keys.itemsize, count, out.data)
        return out
    listed = keys.tolist() if isinstance(keys, np.ndarray) else list(keys)
    out = np.empty((len(listed), count), np.intp)
    native.locate(listed, count, out.data)
    return out
