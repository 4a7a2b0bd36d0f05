"""Reads JSON Lines as a table. A nested field is a column such as "request.path"."""

import itertools
import json
from collections.abc import Iterable, Iterator
from typing import Any

from dkv._analysis.columns import Choice, Wanted, is_name
from dkv._analysis.keyset import Batch
from dkv._transfer import _json_lines
from dkv._transfer._rows import LineError
from dkv.errors import InvalidArgumentError

_VALUES = {"value", "value_base64", "items", "items_base64"}
_BATCH_CHARACTERS = 1 << 16
_Path = tuple[str, ...]
_Object = tuple[int, int, dict[str, Any]]
"""The number of its line, the length of that line, and its fields."""


def is_for_import(head: list[str], wanted: Wanted) -> bool:
    """Whether it is an export, or has keys and values and nothing else that is wanted."""
    _, _, fields = next(_objects(head), (0, 0, {}))
    names = set(map(str.lower, fields))
    if names <= {"format", "records", "crc32", "extent"} or _json_lines._is_version(
        fields.get("version")
    ):
        return True
    has_columns = names & {"reads", "writes"} or any(
        role == "size" or (given != role and is_name(given)) for role, given in wanted.items()
    )
    return bool(names & {"key", "key_base64"} and names & _VALUES) and not has_columns


def read(head: list[str], rest: Iterable[str], wanted: Wanted, notes: list[str]) -> Iterator[Batch]:
    paths = {".".join(path): path for _, _, fields in _objects(head) for path in _paths(fields)}
    names = list(paths)
    choice = Choice(names, wanted, notes)

    def batch(rows: list[_Object]) -> Batch:
        def cells(at: int) -> list[Any]:
            found = [_field(fields, paths[names[at]]) for _, _, fields in rows]
            return list(map(_text, found)) if at == choice.places.get("value") else found

        return choice.batch(cells, lambda at: f"line {rows[at][0]:,}")

    return map(batch, _in_batches(_objects(itertools.chain(head, rest))))


def _in_batches(objects: Iterable[_Object]) -> Iterator[list[_Object]]:
    """By length, because lines can be long."""
    rows, characters = [], 0
    for one in objects:
        rows.append(one)
        if (characters := characters + one[1]) > _BATCH_CHARACTERS:
            yield rows
            rows, characters = [], 0
    if rows:
        yield rows


def _objects(lines: Iterable[str]) -> Iterator[_Object]:
    for number, line in enumerate(lines, 1):
        try:
            fields = json.loads(line)
        except (ValueError, RecursionError):
            fields = None
        if isinstance(fields, dict):
            yield number, len(line), fields
        elif line.lstrip().startswith("["):
            raise InvalidArgumentError(
                f"line {number:,} begins a JSON array, but each line must be one object; "
                "`jq -c '.[]'` converts it"
            )
        elif not _json_lines.NO_DATA.match(line):
            try:  # slower, but it explains what is wrong
                yield number, len(line), _json_lines._fields_of(line)
            except LineError as error:
                raise InvalidArgumentError(f"line {number:,} {error}") from None


def _paths(fields: dict[str, Any], above: _Path = ()) -> Iterator[_Path]:
    for name, field in fields.items():
        yield (*above, name)
        if isinstance(field, dict) and len(above) < _json_lines.DEPTH_MAX:
            yield from _paths(field, (*above, name))


def _field(fields: Any, path: _Path) -> Any:
    for name in path:
        fields = fields.get(name) if isinstance(fields, dict) else None
    return fields


def _text(value: Any) -> Any:
    """As in an import, a value that is no string stands for its JSON."""
    if value is None or isinstance(value, str):
        return value
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
