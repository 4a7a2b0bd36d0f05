"""Protobuf for the messages of proto/dkv.proto and proto/admin.proto. A message is a dict."""

import struct
from typing import Any

from dkv._portable.tables import ALL

Message = dict[str, Any]

_FIELDS: dict[str, dict[str, tuple[int, str, bool]]] = ALL["messages"]
_BY_NUMBER = {
    message: {number: (name, kind, repeated) for name, (number, kind, repeated) in fields.items()}
    for message, fields in _FIELDS.items()
}
_FIXED = {"fixed64": "<Q", "sfixed64": "<q", "double": "<d"}
_EMPTY = {"bytes": b"", "string": "", "bool": False}


def _varint(number: int) -> bytearray:
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)
    return out


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    number = shift = 0
    while data[at] > 127:
        number |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
    return number | data[at] << shift, at + 1


def encode(message: str, fields: Message) -> bytes:
    """Leaves out fields that are 0, None or empty. An inner message may be encoded already."""
    parts: list[bytes | bytearray] = []
    for name, values in fields.items():
        number, kind, repeated = _FIELDS[message][name]
        for value in (values or ()) if repeated else (values,) if values else ():
            if kind in _FIXED:
                parts += _varint(number << 3 | 1), struct.pack(_FIXED[kind], value)
            elif isinstance(value, int):
                plain = value << 1 ^ value >> 63 if kind.startswith("sint") else value
                parts += _varint(number << 3), _varint(plain)
            else:
                data = value.encode() if isinstance(value, str) else value
                data = encode(kind, data) if isinstance(data, dict) else data
                parts += _varint(number << 3 | 2), _varint(len(data)), data
    return b"".join(parts)


def _values(kind: str, raw: Any) -> list[Any]:
    if kind in _FIELDS:
        return [decode(kind, raw)]
    if kind in _FIXED:
        return [value for (value,) in struct.iter_unpack(_FIXED[kind], raw)]
    if kind in ("bytes", "string"):
        return [raw if kind == "bytes" else raw.decode(errors="replace")]
    if isinstance(raw, int):
        return [raw >> 1 ^ -(raw & 1) if kind.startswith("sint") else raw]
    numbers, at = [], 0
    while at < len(raw):
        number, at = _read_varint(raw, at)
        numbers.append(number)
    return numbers


def decode(message: str, data: bytes) -> Message:
    """Only the fields that are present. Raises `ValueError` for malformed bytes."""
    fields, at = _BY_NUMBER[message], 0
    out: Message = {}
    raw: int | bytes
    try:
        while at < len(data):
            key, at = _read_varint(data, at)
            if key & 7 == 0:
                raw, at = _read_varint(data, at)
            else:
                size, at = _read_varint(data, at) if key & 7 == 2 else ({1: 8, 5: 4}[key & 7], at)
                raw, at = data[at : at + size], at + size
            if key >> 3 in fields:
                name, kind, repeated = fields[key >> 3]
                if repeated:
                    out.setdefault(name, []).extend(_values(kind, raw))
                else:
                    out[name] = _values(kind, raw)[0]
    except (LookupError, TypeError, AttributeError, struct.error):
        at = -1
    if at != len(data):
        raise ValueError("the node sent a malformed reply")
    return out


def completed(message: str, fields: Message) -> Message:
    """With all fields, and with names for the values of enumerations; see py/net_message.c."""
    out: Message = {}
    for name, (_, kind, repeated) in _FIELDS[message].items():
        value = fields.get(name, _EMPTY.get(kind, 0))
        if repeated:
            value = [completed(kind, one) for one in value or ()]
        elif names := ALL["enums"].get(message + kind) or ALL["enums"].get(kind):
            value = names.get(str(value), "unknown")
        out[name] = bool(value) if kind == "bool" else value
    return out
