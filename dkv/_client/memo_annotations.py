"""Reads annotations that may name what only type checkers import.

Since Python 3.14, annotations are evaluated when they are read, so they need no quotes for that.
"""

import inspect
import sys
from collections.abc import Callable, Iterable
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """An undefined name in an annotation becomes a forward reference."""
    if sys.version_info >= (3, 14):
        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)


def annotated_names(kind: type) -> Iterable[str]:
    """Those in the body of the class itself."""
    if sys.version_info >= (3, 14):
        return get_annotations(kind, format=Format.FORWARDREF)
    return getattr(kind, "__annotations__", ())
