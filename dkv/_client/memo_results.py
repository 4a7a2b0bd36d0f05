"""Turns the results of a memoized function into bytes, and back.

A result is *plain* if the codec has written it, and *typed* if a type has guided it. The return
annotation guides only results that JSON refuses, so annotating a function changes nothing that
worked without.
"""

import inspect
import typing
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NamedTuple

from dkv._client.memo_annotations import signature_of
from dkv._client.memo_functions import variables_of
from dkv._client.typed_json import TypedJson
from dkv.codecs import AnyCodec, codec_of, decoded


class Encoded(NamedTuple):
    """The bytes of a result."""

    value: bytes
    is_typed: bool


class ResultCodec:
    """The codec of one function."""

    def __init__(self, function: Callable[..., Any], codec: AnyCodec) -> None:
        self._function, self._codec = function, codec_of(codec)
        self._typed = self._codec if isinstance(self._codec, TypedJson) else None
        is_annotated = signature_of(function).return_annotation is not inspect.Signature.empty
        self.may_be_plain = self._typed is None
        self.may_be_typed = self._typed is not None or (codec == "json" and is_annotated)

    def encoded(self, result: Any) -> Encoded:
        """Raises `TypeError` for a result that cannot be stored."""
        if self.may_be_plain:
            try:
                value = self._codec.dumps(result)
                return Encoded(value.encode() if isinstance(value, str) else bytes(value), False)
            except TypeError:
                if not self.may_be_typed:
                    raise
        return Encoded(self._typed_codec().dumps(result), True)

    def decoded(self, key: str, encoded: Encoded) -> Any:
        """The result. An error names the key."""
        return decoded(self._typed_codec() if encoded.is_typed else self._codec, key, encoded.value)

    def _typed_codec(self) -> TypedJson:
        if self._typed is None:
            try:
                self._typed = TypedJson(_return_type(self._function))
            except (ImportError, NameError) as error:
                raise TypeError(
                    f"memoize cannot use the return annotation to store this result: {error}"
                ) from error
        return self._typed


def _return_type(function: Callable[..., Any]) -> Any:
    """Evaluates no other annotation: those may name what only type checkers import."""
    annotation = signature_of(function).return_annotation
    inner = inspect.unwrap(getattr(function, "func", function))  # of a partial
    inner = inner if inspect.isroutine(inner) else type(inner).__call__
    scopes = (inner.__globals__, variables_of(inner)) if hasattr(inner, "__code__") else ({}, {})
    holder = SimpleNamespace(__annotations__={"return": annotation})
    return typing.get_type_hints(holder, *scopes, include_extras=True)["return"]
