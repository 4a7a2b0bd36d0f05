r"""Reads what redis-cli prints: quoted keys, and the commands that MONITOR shows.

1) "user:1"                                           KEYS and SCAN, in a terminal
"user:1"                                              --scan, in a terminal
"user:1","two\nlines"                                 KEYS with --csv
1800000000.000001 [0 127.0.0.1:50000] "GET" "user:1"  MONITOR; --csv quotes the line again
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from dkv import _net
from dkv._analysis import stored
from dkv._analysis.columns import Wanted, constant, option
from dkv._analysis.keyset import REQUESTS, Batch
from dkv._client.addresses import DATABASES
from dkv._client.requests import row_of
from dkv._transfer._rows import shown
from dkv._views.display import listed
from dkv._views.report import counted, printable
from dkv.errors import InvalidArgumentError

_TEXT = r'[^"\\]*(?:\\(?:x[0-9a-fA-F]{2}|[\\"nrtab])[^"\\]*)*'
_QUOTED = re.compile(f'"({_TEXT})"')
_KEYS = re.compile(f'(?:[0-9]+[)~] +){{0,2}}"{_TEXT}"(?:,"{_TEXT}")*')
_SCAN_KEYS = re.compile(r'2\) +(1\) +"|\(empty)')
_START = r"\+?[0-9]+\.[0-9]+ \[([0-9]+) (.*?)\]"
_COMMAND_START = re.compile(f'\\s*"?{_START} \\\\?"')
_COMMAND = re.compile(f'{_START}((?: "{_TEXT}")+)')
_CHATTER = re.compile(
    r'\+?OK|"OK"|(2\) )?\(empty [a-z ]+\)|\([0-9.]+s\)|(Error|Warning): .*|Reading messages.*'
    r"|(redis ?\S*|\S+:[0-9]+(\[[0-9]+\])?)>( .*)?"
    r'|([^"]*[$#%>] )?(redis|valkey)-cli( .*)?|(\S+@.*)?\$|\^C.*|```\w*|# .*|'
)
"""Lines around the replies, such as prompts. It also matches an empty line."""

_CUT = re.compile(rb"\.\.\. \(([0-9]+) more bytes\)")
_REDACTED = [b"(redacted)"]
"""A dkv node ends a long command with the first, and hides arguments behind the second."""

_VALUES = {
    **dict.fromkeys((b"set", b"setnx", b"getset"), slice(2, 3)),
    **dict.fromkeys((b"setex", b"psetex"), slice(3, 4)),
    **dict.fromkeys((b"mset", b"msetnx"), slice(2, None, 2)),
}
"""Where the commands that replace whole strings have their values."""

_Key = tuple[int, bytes]


def replies(lines: Iterable[str]) -> list[str]:
    return [text for line in lines if not _CHATTER.fullmatch(text := line.strip())]


def is_command(line: str) -> bool:
    return bool(_COMMAND_START.match(line))


def are_keys(head: list[str]) -> bool:
    """Whether most lines have one quoted key, or the only line has many."""
    if not (lines := replies(head)):
        return any(line.startswith("(empty ") for line in head)
    if len(lines) == 1:  # it may be cut off
        return bool((found := _KEYS.match(lines[0])) and 2 * found.end() > len(lines[0]))
    single = [one for one in lines if _KEYS.fullmatch(one) and len(_QUOTED.findall(one)) == 1]
    return 2 * len(single) > len(lines)


def _unquoted(text: str) -> bytes:
    data = text.encode(errors="surrogateescape")
    return data.decode("unicode_escape").encode("latin-1") if "\\" in text else data


def _unquoted_text(text: str) -> str:
    """Bytes that are not UTF-8 become surrogates."""
    return _unquoted(text).decode(errors="surrogateescape")


def _unreadable(number: int, text: str, what: str) -> InvalidArgumentError:
    return InvalidArgumentError(
        f"line {number:,} is not {what}: {shown(text)}; remove it, or name another format, "
        f"such as {option('format', 'lines')}"
    )


# ---- KEYS and SCAN ----


def keys(lines: Iterable[str], notes: list[str]) -> Iterator[tuple[int, str]]:
    """Each key after the number of its line."""
    notes.append("The file was read as keys that redis-cli has quoted.")
    held: list[tuple[int, str]] = []  # the next line may reveal it as a cursor of SCAN
    for number, line in enumerate(lines, 1):
        text = line.strip()
        if not _SCAN_KEYS.match(text):
            yield from held
        held = []
        if _KEYS.fullmatch(text):
            found = _QUOTED.findall(text)
            held = [(number, _unquoted_text(one)) for one in found if one]
            if len(held) < len(found):
                notes.append("The empty key was left out, because dkv cannot store it.")
            if number == 1 and len(found) > 1 and found[0].isdigit():
                notes.append(f"{shown(found[0])} counts as a key. If it is a cursor, remove it.")
        elif not _CHATTER.fullmatch(text):
            raise _unreadable(number, text, "a key that redis-cli has quoted")
    yield from held


# ---- MONITOR ----


def _commands(lines: Iterable[str], notes: list[str]) -> Iterator[tuple[int, bool, list[bytes]]]:
    """The database of each command, whether a script has run it, and its words."""
    for number, line in enumerate(lines, 1):
        text = line.strip().removesuffix("^C")
        if whole := _QUOTED.fullmatch(text):
            text = _unquoted_text(whole[1])
        if found := _COMMAND.fullmatch(text):
            if (database := int(found[1])) >= DATABASES:
                raise InvalidArgumentError(
                    f"line {number:,} uses database {database}, but dkv has 0 to {DATABASES - 1}"
                )
            yield database, found[2] == "lua", list(map(_unquoted, _QUOTED.findall(found[3])))
        elif _CHATTER.fullmatch(text):
            continue
        elif number > 1 and not line.endswith(("\n", "\r")):
            notes.append(f"Line {number:,} is cut off, and was left out.")
        else:
            raise _unreadable(number, text, "a command as MONITOR shows it")


@dataclass
class _Tally:
    """What some commands have done with each key."""

    commands: int = 0
    shortened: int = 0
    reads: Counter[_Key] = field(default_factory=Counter)
    writes: Counter[_Key] = field(default_factory=Counter)
    sizes: dict[_Key, int] = field(default_factory=dict)

    def add(self, database: int, words: list[bytes]) -> bool:
        """False if the command has no keys that dkv knows of."""
        if words[1:] == _REDACTED:
            return False
        cut = _CUT.fullmatch(words[-1])
        named, writes = _net.command_keys([words[:-1] if cut else words], database)
        if cut and len(named) > 1:
            named.pop()  # it or its value may be incomplete
        counts = self.writes if writes else self.reads
        for key in named:
            counts[key] += 1
        if places := _VALUES.get(words[0].lower()):
            self.sizes.update(zip(named, map(len, words[places]), strict=False))
            if cut and len(named) == 1 and len(words[places]) == 1:
                self.sizes[named[0]] += int(cut[1])
        self.commands += bool(named)
        self.shortened += bool(named and cut)
        return bool(named)


def _tally(lines: Iterable[str], notes: list[str]) -> _Tally:
    tally, scripts, shows_scripts = _Tally(), _Tally(), False
    keyless: Counter[bytes] = Counter()
    for database, is_in_script, words in _commands(lines, notes):
        shows_scripts |= is_in_script
        if not (scripts if row_of(words).is_script else tally).add(database, words):
            keyless[words[0].upper()] += 1
    if scripts.commands and shows_scripts:
        notes.append("Scripts count by the commands that they ran.")
    elif scripts.commands:
        notes.append("Scripts count once for each key that they declare.")
        tally.commands += scripts.commands
        tally.reads += scripts.reads
        tally.writes += scripts.writes
    notes.append(
        f"The file was read as {counted(tally.commands, 'command', 'commands')} from MONITOR. "
        "Each counts as a read or a write of all its keys, even of missing ones."
    )
    if tally.shortened:
        count = counted(tally.shortened, "long command", "long commands")
        notes.append(f"MONITOR has shortened {count}, so keys may be missing, and sizes inexact.")
    if keyless:
        names = listed([printable(name, 30) for name, _ in keyless.most_common()])
        count = counted(keyless.total(), "command was", "commands were")
        notes.append(f"{count} left out, having no keys or being unknown to dkv: {names}.")
    return tally


def from_monitor(lines: Iterable[str], wanted: Wanted, notes: list[str]) -> Iterator[Batch]:
    """`reads` and `writes` say how much a command counts. `size` is for keys that were not set."""
    for role, given in wanted.items():
        if role in ("key", "value") or (isinstance(given, str) and not given[:1].isdigit()):
            raise InvalidArgumentError(
                f"{role} cannot be {given!r:.60}: the output of MONITOR has no columns"
            )
    numbers = {role: constant(role, one) for role, one in wanted.items()}
    tally = _tally(lines, notes)
    named = [
        key for key in {**tally.reads, **tally.writes} if numbers.get("database", key[0]) == key[0]
    ]
    unsized = sum(key not in tally.sizes for key in named)
    if unsized < len(named):
        notes.append("Sizes are those of the last value that SET or a similar command has sent.")
        if unsized and "size" not in numbers:
            notes.append(
                f"{counted(unsized, 'key has', 'keys have')} no such value. They count as empty, "
                f"unless you pass a size, such as {option('size', '1kB')}."
            )
    for some in stored.in_batches(named):
        columns: dict[str, Any] = {"database": [database for database, _ in some]}
        for role, counts in zip(REQUESTS, (tally.reads, tally.writes), strict=True):
            columns[role] = [counts[key] * numbers.get(role, 1) for key in some]
        if unsized < len(named) or "size" in numbers:
            columns["value_size"] = [tally.sizes.get(key, numbers.get("size", 0)) for key in some]
        yield Batch([key for _, key in some], columns)
