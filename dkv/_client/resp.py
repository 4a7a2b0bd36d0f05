"""The protocol of Redis. Replies become the same objects as in csrc/py/net_commands.c."""

import contextlib
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from dkv.errors import Error

_BYTES, _VERBATIM, _INTEGER, _DOUBLE, _STATUS, _ERROR, _NULL = b"$=:,+-_"
_ARRAY, _SET, _MAP = b"*~%"
_PAIRS = ord("|")  # an empty attribute, see csrc/commands/redis/commands/own_client.c


def encoded(command: Sequence[bytes]) -> bytes:
    """The bytes of a command."""
    words = [b"$%d\r\n%b\r\n" % (len(word), word) for word in command]
    return b"*%d\r\n%b" % (len(command), b"".join(words))


def _collected(kind: int, items: list[Any]) -> Any:
    if kind == _ARRAY:
        return items
    if kind == _PAIRS:
        return list(map(tuple, items[0]))
    if kind == _MAP:
        items = list(zip(items[::2], items[1::2], strict=True))
    with contextlib.suppress(TypeError):  # a script can return items that Python cannot hash
        return dict(items) if kind == _MAP else set(items)
    return items


class Reader:
    """Parses replies as their bytes arrive, without starting a long one over."""

    def __init__(self, error_of: Callable[[str], Error]) -> None:
        self.error_of = error_of
        self.replies: deque[Any] = deque()
        """The complete ones. The caller removes them."""

        self._pieces: list[bytes] = []
        self._missing = 0  # bytes of the string with which these begin
        self._open: list[tuple[int, int, list[Any]]] = []  # kind, length, and the items so far

    @property
    def is_empty(self) -> bool:
        """Whether it holds no reply, nor a part of one."""
        return not (self.replies or self._pieces or self._open)

    def feed(self, more: bytes) -> None:
        """Raises `ConnectionError` if the bytes are not RESP."""
        self._pieces.append(more)
        self._missing -= len(more)
        if self._missing > 0:
            return
        data = b"".join(self._pieces)
        try:
            rest = data[self._parse(data) :]
        except ValueError:
            raise ConnectionError("it does not speak the protocol of Redis") from None
        self._pieces = [rest] if rest else []

    def _parse(self, data: bytes) -> int:
        """Returns how many bytes it has used."""
        at = 0
        while (end := data.find(b"\r\n", at)) >= 0:
            kind, line, start, at = data[at], data[at + 1 : end], at, end + 2
            if kind in (_BYTES, _VERBATIM) and (n := int(line)) >= 0:
                if at + n + 2 > len(data):
                    self._missing = at + n + 2 - len(data)
                    return start
                self._add(data[at if kind == _BYTES else at + len("txt:") : at + n])
                at += n + 2
            elif kind == _INTEGER:
                self._add(int(line))
            else:
                self._parse_line(kind, line)
        return at

    def _parse_line(self, kind: int, line: bytes) -> None:
        if kind in (_STATUS, _ERROR):
            text = line.decode(errors="replace")
            self._add(text if kind == _STATUS else self.error_of(text))
        elif kind == _DOUBLE:
            self._add(float(line))
        elif kind == _NULL or int(line) < 0:
            self._add(None)
        elif kind not in (_ARRAY, _SET, _MAP, _PAIRS):
            raise ValueError(kind)
        elif n := 1 if kind == _PAIRS else int(line) * (2 if kind == _MAP else 1):
            self._open.append((kind, n, []))
        else:
            self._add(_collected(kind, []))

    def _add(self, item: Any) -> None:
        while self._open:
            kind, n, items = self._open[-1]
            items.append(item)
            if len(items) < n:
                return
            self._open.pop()
            item = _collected(kind, items)
        self.replies.append(item)
