"""Commands: their keys (value/keyspace.c), and their bytes (model/commands.h)."""

import re
import struct
from collections.abc import Iterator, Sequence
from typing import Any

from dkv._portable.arguments import bytes_of
from dkv._portable.tables import ALL, C
from dkv.errors import InvalidArgumentError, WrongTypeError

Commands = Sequence[Sequence[Any]]

_ROWS: dict[bytes, Any] = {name.encode(): row for name, row in ALL["commands"].items()}
_NIL, _NIL_ARRAY, _INTEGER, _DOUBLE, _BYTES, _STATUS, _ERROR = range(7)
_SET, _MAP, _PAIRS, _BY_KEY = range(8, 12)


def _writes(row: Any) -> bool:
    return "W" in row["flags"] or "RW" in row["flags"]


def _words(command: Sequence[Any]) -> list[bytes]:
    return [bytes_of(word, "an argument") for word in command]


def _number(word: bytes, otherwise: int) -> int:
    return int(word) if re.fullmatch(rb"0|[1-9][0-9]{0,17}", word) else otherwise


def _database(word: bytes, otherwise: int) -> int:
    return number if 0 <= (number := _number(word, -1)) < C["DATABASES"] else otherwise


def command_row(name: bytes, /) -> tuple[int, bool, bool, int, bool, bool, bool, bool] | None:
    """See dkv._client.requests.Row."""
    if not (row := _ROWS.get(name.lower())):
        return None
    pops = "BLOCKS" in row["flags"] and row["type"] in ("LIST", "ZSET")
    timeout_at = 0 if not pops else 1 if row["keys"] == "COUNTED" else -1
    is_script, adds = "SCRIPT" in row["flags"], "ADDS" in row["flags"]
    fills = "FILLS" in row["flags"] or (_writes(row) and row["type"] in ("STRING", "HASH"))
    has_target, has_one_key = row["keys"] == "TWO", row["keys"] == "ONE"
    return row["key_at"], is_script, _writes(row), timeout_at, has_target, adds, fills, has_one_key


def _fits(row: Any, words: list[bytes]) -> bool:
    arity, n = row["arity"], len(words)
    if row["subcommands"]:
        name = b"".join(words[1:2]).lower().decode("latin-1")
        arity, runs = row["subcommands"].get(name, (0, False))
        if name == "help" or not (runs or n > 2):
            return False
    return bool(n >= -arity if arity < 0 else n == arity)


def _stream_options(words: list[bytes]) -> tuple[int, dict[bytes, bytes]]:
    """The place of the first key of a read of streams, or 0; and the options before it."""
    at, options = 1, {}
    while at + 1 < len(words) and (word := words[at].lower()) != b"streams":
        options[word] = words[at + 1]
        at += {b"noack": 1, b"group": 3}.get(word, 2)
    return at + 1 if at + 1 < len(words) and (len(words) - at) % 2 else 0, options


def _places(row: Any, words: list[bytes], database: int) -> Iterator[tuple[int, int]]:
    """The database and the place of each key."""
    first, n, kind = row["key_at"], len(words), row["keys"]

    def counted(start: int) -> range:
        count = _number(words[start - 1], 0)
        return range(start, start + count if count <= n - start else start)

    places: Sequence[int] = [first]
    if kind == "COUNTED":
        places = counted(first) or ([] if "SCRIPT" in row["flags"] else [first])
    elif kind == "STREAMS" and (at := _stream_options(words)[0]):
        places = range(at, (at + n) // 2)
    elif kind in ("TWO", "REST", "PAIRS", "BUT_LAST"):
        end = {"TWO": first + 2, "BUT_LAST": n - 1}.get(kind, n)
        places = range(first, end, 2 if kind == "PAIRS" else 1)
    elif kind == "TARGET":
        places = [first, *counted(first + 2)]
    elif kind == "SORT":
        options = iter(range(-row["arity"], n - 1))
        for at in options:
            if (word := words[at].lower()) in (b"store", b"storedist", b"by", b"get"):
                places = [first, at + 1] if word.startswith(b"store") else places
                next(options, None)
    yield from ((database, at) for at in places)
    if kind == "COPY":
        rest = iter(words[3:])
        for word in rest:
            database = _database(next(rest, b""), database) if word.lower() == b"db" else database
        yield database, 2
    elif kind == "MOVE" and (target := _database(words[2], -1)) >= 0:
        yield target, first


def command_keys(commands: Commands, database: int, /) -> tuple[list[tuple[int, bytes]], bool]:
    """The keys that the commands name, each after its database, and whether they may change."""
    keys, writes = [], False
    for words in map(_words, commands):
        if len(words) == 2 and words[0].lower() == b"select":
            database = _database(words[1], database)
        if words and (row := _ROWS.get(words[0].lower())) and _fits(row, words):
            for number, at in _places(row, words, database):
                if 1 <= len(words[at]) <= C["KEY_MAX"]:
                    keys.append((number, words[at]))
                    writes |= _writes(row)
    return keys, writes


def command_wanted(commands: Commands, /) -> tuple[int, int, int] | None:
    """For a read of streams that blocks: the place of its keys, their number, and its timeout."""
    words = _words(commands[0])
    if not (row := _ROWS.get(words[0].lower())) or row["keys"] != "STREAMS":
        return None
    at, options = _stream_options(words)
    n, timeout_ms = (len(words) - at) // 2, _number(options.get(b"block", b""), -1)
    reads_history = _writes(row) and set(words[at + n :]) != {b">"}
    return (at, n, timeout_ms) if at and timeout_ms >= 0 and not reads_history else None


def may_write(commands: Commands) -> bool:
    """Whether a request with these commands is a write."""
    rows = (_ROWS.get(name.lower()) for command in commands for name in _words(command[:1]))
    return any(row and _writes(row) for row in rows)


def packed(commands: Commands) -> bytes:
    """A list of commands."""
    parts = []
    for words in map(_words, commands):
        parts.append(struct.pack("<I", len(words)))
        parts += (part for word in words for part in (struct.pack("<I", len(word)), word))
    return b"".join(parts)


def _answer(data: bytes, at: int) -> tuple[Any, int]:
    kind = data[at]
    if kind in (_NIL, _NIL_ARRAY):
        return None, at + 1
    if kind in (_INTEGER, _DOUBLE):
        return struct.unpack_from("<q" if kind == _INTEGER else "<d", data, at + 1)[0], at + 9
    (n,), at = struct.unpack_from("<I", data, at + 1), at + 5
    if kind == _BYTES:
        return data[at : at + n], at + n
    if kind in (_STATUS, _ERROR):
        text = data[at : at + n].decode(errors="replace")
        error = WrongTypeError if text.startswith("WRONGTYPE") else InvalidArgumentError
        return text if kind == _STATUS else error(text), at + n
    items = []
    for _ in range(n):
        item, at = _answer(data, at)
        items.append(item)
    if kind in (_MAP, _PAIRS, _BY_KEY):
        items = list(zip(items[::2], items[1::2], strict=True))
    try:
        return set(items) if kind == _SET else dict(items) if kind in (_MAP, _BY_KEY) else items, at
    except TypeError:  # a script can return items that Python cannot hash
        return items, at


def answers(data: bytes, nil_array: object = None) -> list[Any]:
    """The items of a list of answers."""
    found, at = [], 0
    while at < len(data):
        is_nil_array = data[at] == _NIL_ARRAY
        item, at = _answer(data, at)
        found.append(nil_array if is_nil_array else item)
    return found
