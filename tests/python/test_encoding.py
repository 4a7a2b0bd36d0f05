"""Python writes and reads the bytes of collections as value/items.h describes them."""

import math
import struct

import pytest

import dkv
from dkv._client.encoding import VALUE_MAX, Type, decode, encode, is_valid, size


def numbers(*values):
    return struct.pack(f"<{len(values)}I", *values)


def scored(name, score):
    return name + struct.pack("<d", score)


EXAMPLES = [
    (Type.HASH, {b"b": b"", b"a": b"xy"}, numbers(2, 1, 3, 4, 4) + b"axyb"),
    (Type.SET, [b"", b"a", b"ab", b"\xff"], numbers(4, 0, 1, 3, 4) + b"aab\xff"),
    (Type.LIST, [b"b", b"", b"b"], numbers(3, 1, 1, 2) + b"bb"),
    (
        Type.ZSET,
        {b"c": -0.0, b"b": 0.0, b"d": -math.inf},
        numbers(3, 9, 18, 27) + scored(b"d", -math.inf) + scored(b"b", 0.0) + scored(b"c", -0.0),
    ),
]


@pytest.mark.parametrize(("kind", "content", "data"), EXAMPLES)
def test_each_type_has_its_bytes(kind, content, data):
    assert encode(kind, content) == data
    assert decode(kind, data) == content
    assert is_valid(kind, data)


def test_a_set_is_sorted_and_loses_repeated_members():
    assert decode(Type.SET, encode(Type.SET, [b"b", b"a", b"b", b"a"])) == [b"a", b"b"]


def test_a_part_that_is_too_large_has_a_size_but_is_valid_only_with_one_item():
    assert is_valid(Type.LIST, encode(Type.LIST, [bytes(VALUE_MAX - 12), b""]))
    assert not is_valid(Type.LIST, encode(Type.LIST, [bytes(VALUE_MAX - 11), b""]))
    assert is_valid(Type.LIST, encode(Type.LIST, [bytes(VALUE_MAX - 7)]))
    assert size([bytes(VALUE_MAX - 7)]) == VALUE_MAX + 1


def test_a_member_has_only_one_score():
    assert not is_valid(Type.ZSET, numbers(2, 9, 18) + scored(b"a", 1) + scored(b"a", 2))


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        *((kind, data[:-1]) for kind, _, data in EXAMPLES),
        (Type.LIST, b""),
        (Type.LIST, numbers(0)),
        (Type.LIST, numbers(2**32 - 1, 0)),
        (Type.SET, numbers(2, 1, 2) + b"ba"),
        (Type.ZSET, numbers(1, 9) + scored(b"a", math.nan)),
        (Type.STRING, numbers(1, 0)),
        (len(Type), numbers(1, 0)),
    ],
)
def test_other_bytes_are_refused(kind, data):
    assert not is_valid(kind, data)
    with pytest.raises(dkv.InvalidArgumentError):
        decode(kind, data)


@pytest.mark.parametrize(
    ("kind", "content"),
    [(Type.LIST, ["text"]), (Type.HASH, {b"a": 1}), (Type.ZSET, {b"a": b"1"}), (Type.HASH, [b"a"])],
)
def test_items_of_the_wrong_class_are_refused(kind, content):
    with pytest.raises(TypeError):
        encode(kind, content)
