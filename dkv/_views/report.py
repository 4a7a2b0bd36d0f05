"""The base of results that consist of several tables, such as `Client.usage`.

A `Report` has attributes that are `Rows`. Both print as text, notebooks show them as HTML, and
`pandas.DataFrame` accepts them. Keys can have any bytes, so each column of keys uses `printable`.
"""

import importlib
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, fields, replace
from typing import TYPE_CHECKING, Any, TypeVar, overload

from dkv._views.display import ROWS_MAX, Column, Table, Tabular

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

    from dkv._views.svg import Picture

Item_co = TypeVar("Item_co", bound="DataclassInstance", covariant=True)

_ESCAPES = {"\n": r"\n", "\r": r"\r", "\t": r"\t", "\\": r"\\", "'": r"\'"}
_UNESCAPES = {escape.encode(): plain.encode() for plain, escape in _ESCAPES.items()}
_ESCAPE = re.compile(rb"\\x([0-9a-fA-F]{2})|\\.")


def _escaped(character: str) -> str:
    if character in _ESCAPES or character.isprintable():
        return _ESCAPES.get(character, character)
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))


def printable(key: bytes, width: int | None = None) -> str:
    r"""The key as it is, or quoted for the shell if a terminal would obey or hide a part of it.

    With `width`, a longer text loses its middle.

    >>> print(printable(b"user:1"), printable(b"two\nlines"), printable(b"abcdefghijk", 7))
    user:1 $'two\nlines' abc…ijk
    """
    text = key.decode(errors="surrogateescape")
    if not text.isprintable() or text != text.strip() or text.startswith("$'"):
        text = f"$'{''.join(map(_escaped, text))}'"
    if width is None or len(text) <= width:
        return text
    return f"{text[: width // 2]}…{text[len(text) - (width - 1) // 2 :]}"


def from_printable(text: str) -> bytes:
    r"""The key for a text of `printable`. Other texts and unknown escapes stand for themselves.

    >>> from_printable("user:1"), from_printable(r"$'two\nlines\xff'")
    (b'user:1', b'two\nlines\xff')
    """
    data = text.encode()
    if len(data) <= len("$''") or not data.startswith(b"$'") or not data.endswith(b"'"):
        return data
    return _ESCAPE.sub(
        lambda one: bytes([int(one[1], 16)]) if one[1] else _UNESCAPES.get(one[0], one[0]),
        data[2:-1],
    )


def text_fields(name: str, data: bytes) -> dict[str, str]:
    """The field of JSON for a key or a value."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": b64encode(data).decode()}


def json_fields(row: "DataclassInstance") -> dict[str, Any]:
    """The fields of a dataclass. Bytes that are not UTF-8 become base64."""
    found: dict[str, Any] = {}
    for name, value in asdict(row).items():
        found |= text_fields(name, value) if isinstance(value, bytes) else {name: value}
    return found


class Rows(Tabular, Sequence[Item_co]):
    """A table: a sequence of dataclasses, which `pandas.DataFrame` accepts."""

    __slots__ = ("_items", "_kind", "_layout")

    def __init__(
        self,
        title: str,
        items: Iterable[Item_co],
        columns: Iterable[Column],
        things: str = "rows",
        notes: Iterable[str] = (),
        *,
        rows_max: int = ROWS_MAX,
        kind: type[Item_co] | None = None,
    ) -> None:
        """`kind` gives an empty table its columns."""
        self._items = tuple(items)
        self._kind = type(self._items[0]) if self._items else kind
        self._layout = Table(
            title, (), tuple(columns), notes=tuple(notes), things=things, rows_max=rows_max
        )

    @overload
    def __getitem__(self, index: int) -> Item_co: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Item_co]: ...
    def __getitem__(self, index: int | slice) -> Item_co | Sequence[Item_co]:
        return self._items[index]

    def __len__(self) -> int:
        return len(self._items)

    def __repr__(self) -> str:
        return self._table().to_text()

    def to_pandas(self) -> Any:
        """The whole table as a `pandas.DataFrame`. Faster than passing it to pandas."""
        return importlib.import_module("pandas").DataFrame(self._columns())

    def _columns(self) -> dict[str, Any]:
        names = [one.name for one in fields(self._kind)] if self._kind else []
        return {name: [getattr(item, name) for item in self._items] for name in names}

    def _table(self) -> Table:
        rows = [{one.name: getattr(item, one.name) for one in fields(item)} for item in self._items]
        return replace(self._layout, rows=rows)


class Report(Tabular):
    """Several tables, and perhaps a picture. pandas and loops get the rows of the first table."""

    __slots__ = ()

    def to_pandas(self) -> Any:
        """The first table as a `pandas.DataFrame`."""
        return self._parts()[0].to_pandas()

    def _parts(self) -> Sequence[Rows[Any]]:
        raise NotImplementedError

    def _picture(self) -> "Picture | None":
        return None

    def _table(self) -> Table:
        return self._parts()[0]._table()

    def _text(self, rows_max: int | None = None) -> str:
        """All tables that have rows, for a terminal."""
        tables = self._tables()
        if rows_max is not None:
            tables = [replace(table, rows_max=rows_max) for table in tables]
        return "\n\n".join(table.to_text() for table in tables)

    def _tables(self) -> list[Table]:
        first, *others = self._parts()
        return [first._table(), *(part._table() for part in others if part)]

    def __iter__(self) -> Iterator[Any]:
        return iter(self._parts()[0])

    def __repr__(self) -> str:
        return self._text()

    def _repr_html_(self) -> str:
        picture = self._picture()
        tables = (table.to_html() for table in self._tables())
        return "\n".join([*([_image(picture)] if picture else []), *tables])


def _image(picture: "Picture") -> str:
    """PNG if matplotlib is installed, because notebooks that are not trusted hide SVG."""
    from dkv._views.png import to_png
    from dkv._views.svg import to_svg

    png = to_png(picture)
    kind, data = ("png", png[0]) if png else ("svg+xml", to_svg(picture).encode())
    source = f"data:image/{kind};base64,{b64encode(data).decode()}"
    return f'<img width="{picture.width}" alt="a picture of the tables below" src="{source}">'


def counted(n: int, one: str, many: str) -> str:
    """ "1 node", "2 nodes"."""
    return f"{n:,} {one if n == 1 else many}"
