"""Which calls share a memoized entry, also with programs that use 0.6.0."""

import collections
import dataclasses
import enum
import hashlib
import itertools
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import PurePosixPath
from uuid import UUID

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

pytestmark = pytest.mark.filterwarnings("ignore:memoize does not share:RuntimeWarning")

_numbers = itertools.count()


def fresh(*_):
    """Each computation has a result of its own."""
    return next(_numbers)


def groups(client, values):
    """For each value, the index of the first one whose result it gets."""
    function = client.memoize(name=f"groups{fresh()}")(fresh)
    results = [function(value) for value in values]
    return [results.index(result) for result in results]


@dataclasses.dataclass
class Parcel:
    content: object


@dataclasses.dataclass(eq=False)
class Ticket:
    content: object


class Shade(enum.Enum):
    DARK = 1


OtherParcel = dataclasses.make_dataclass("Parcel", ["weight"])
OtherShade = enum.Enum("Shade", ["LIGHT"])


class Opaque:
    def fresh(self, _):
        return fresh()


@dataclasses.dataclass
class Holder:
    content: object

    def fresh(self, _):
        return fresh()


# ---- the property ----

# Few atoms, so that the examples often look alike.
ATOMS = st.sampled_from(
    [
        *(None, 1, 1.0, True, "1", b"1", "31", "bytes", "😀", "\ud83d\ude00", Decimal(1)),
        *(date(2030, 1, 1), "2030-01-01", datetime(2030, 1, 1), Shade.DARK, OtherShade.LIGHT),
        *(np.int64(1), np.float32(0.1), 0.1, np.timedelta64(1, "ns"), np.timedelta64(1, "ps")),
    ]
)
WRAPPERS = [
    *(list, tuple, Parcel, OtherParcel, Ticket, lambda items: items[::-1]),
    lambda items: dict(enumerate(items)),
    lambda items: collections.OrderedDict(enumerate(items)),
    lambda items: collections.OrderedDict(reversed(list(enumerate(items)))),
]


@st.composite
def similar_values(draw):
    atoms = draw(st.lists(ATOMS, min_size=2, max_size=3))
    wrappers = draw(st.lists(st.sampled_from(WRAPPERS), max_size=4))
    return atoms + [wrapper(items) for wrapper in wrappers for items in (atoms[:2], atoms[-2:])]


def closure_over(value):
    def function(_):
        return fresh(value)

    return function


def typed_in(value):
    variables = {"__name__": "__main__", "fresh": fresh}
    exec(f"def function(_): return fresh({str(value)!a})", variables)
    return variables["function"]


# Each makes a function, and says what that is made of.
FUNCTIONS = [
    lambda value: (fresh, None),
    lambda value: (closure_over(value), [value]),
    lambda value: (closure_over(lambda: value), [value]),
    lambda value: (closure_over(opaque := Opaque()), opaque),
    lambda value: (Holder(value).fresh, [value]),
    lambda value: ((opaque := Opaque()).fresh, opaque),
    lambda value: (typed_in(value), str(value)),
]


def are_equal(one, other):
    """Like `==`, but 1, 1.0 and True differ, and NumPy's numbers count as Python's."""
    one, other = (x.item() if isinstance(x, np.int64 | np.float32) else x for x in (one, other))
    if type(one) is not type(other) or one != other:
        return False
    if isinstance(one, dict):
        return all(are_equal(one[key], other[key]) for key in one)
    if dataclasses.is_dataclass(one):
        return are_equal(vars(one), vars(other))
    return not isinstance(one, list | tuple) or all(map(are_equal, one, other))


@pytest.mark.parametrize("examples", [3, pytest.param(100, marks=pytest.mark.slow)])
def test_calls_share_an_entry_only_if_functions_and_arguments_are_equal(client3, examples):
    @settings(max_examples=examples)
    @given(similar_values(), st.lists(st.sampled_from(FUNCTIONS), min_size=1, max_size=2))
    def check(values, makers):
        run, calls = fresh(), {}
        for maker, value in itertools.product(makers, values):
            for carried, argument in ((value, values[0]), (values[0], value)):
                function, made_of = maker(carried)
                memoized = client3.memoize(ttl=60)(function)
                result, call = memoized([run, argument]), [maker, made_of, argument]
                assert are_equal(calls.setdefault(result, call), call)
                assert memoized([run, argument]) == result

    check()


# ---- arguments ----


def test_numpys_scalars_count_as_their_python_values(client3):
    values = [1, np.int64(1), np.uint8(1), 1.0, np.float32(1), True, np.True_, "a", np.str_("a")]
    assert groups(client3, values) == [0, 0, 0, 3, 3, 5, 5, 7, 7]
    values = [0.1, np.float64(0.1), np.float32(0.1), date(2030, 1, 1), np.datetime64("2030-01-01")]
    assert groups(client3, values) == [0, 0, 2, 3, 3]
    assert groups(client3, [1, *(np.timedelta64(1, unit) for unit in ("ns", "M"))]) == [0, 1, 2]


def test_values_that_only_look_alike(client3):
    ordered = [collections.OrderedDict.fromkeys(keys) for keys in ("ab", "ba")]
    values = [Parcel(1), OtherParcel(1), Shade.DARK, OtherShade.LIGHT, Ticket(1), Ticket(1)]
    values += [*ordered, "😀", "\ud83d\ude00"]
    assert groups(client3, values) == list(range(len(values)))


@pytest.mark.slow
def test_query_parameters_keep_their_repeated_values(client3):
    from urllib.parse import parse_qs, parse_qsl

    import httpx
    import multidict
    from django.utils.datastructures import MultiValueDict
    from starlette.datastructures import Headers, QueryParams
    from werkzeug.datastructures import ImmutableMultiDict

    queries = ["a=1", "a=2", "a=1&a=2", "a=2&a=1", "a=1&a=1", "a=1&b=2", "a=1&a=2", "b=2&a=1"]
    for parse in (
        QueryParams,
        httpx.QueryParams,
        lambda query: MultiValueDict(parse_qs(query)),  # the base of Django's QueryDict
        lambda query: ImmutableMultiDict(parse_qsl(query)),
        lambda query: Headers(raw=parse_qsl(query.encode())),
    ):
        assert groups(client3, map(parse, queries)) == [0, 1, 2, 3, 4, 5, 2, 5]
    ordered = [multidict.MultiDict(parse_qsl(query)) for query in queries]
    assert groups(client3, ordered) == [0, 1, 2, 3, 4, 5, 2, 7]


# ---- release 0.6.0 ----


def released_key(name, text):
    """0.6.0 has hashed these texts for these calls."""
    return f"memoize:{__name__}.{name}:{hashlib.sha256(text.encode()).hexdigest()}"


@dataclasses.dataclass
class Crate:
    size: int


class Fruit(enum.Enum):
    PEAR = "p"


def echo(value, extra=None) -> list[date]:
    return ["ë", 1]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ([1, 1.0, True, None, "ë"], '["list", 1, 1.0, true, null, "\\u00eb"]'),
        ({"b": {2, 10}, "a": b"\0"}, '["dict", ["tuple", "a", ["bytes", "00"]], '
         '["tuple", "b", ["set", 10, 2]]]'),
        ((Crate(1), Fruit.PEAR), '["tuple", ["Crate", 1], ["Fruit", "p"]]'),
        ([date(2030, 1, 31), timedelta(1)], '["list", ["date", "2030-01-31"], '
         '["timedelta", "1 day, 0:00:00"]]'),
        ([Decimal("1.50"), PurePosixPath("/a")], '["list", ["Decimal", "1.50"], '
         '["PurePosixPath", "/a"]]'),
        (UUID(int=1), '["UUID", "00000000-0000-0000-0000-000000000001"]'),
        (np.float64(0.5), "0.5"),
    ],
)  # fmt: skip
def test_safe_entries_keep_their_keys_and_bytes(client3, value, text):
    key = released_key("echo", f'[["dict", ["tuple", "extra", null], ["tuple", "value", {text}]]]')
    function = client3.memoize()(echo)
    assert function(value) == ["ë", 1] and client3[key] == '["ë",1]'.encode()
    client3[key] = '"from 0.6.0"'
    assert function(value) == "from 0.6.0"
    function.forget(value)
    assert key not in client3


def test_safe_closures_and_decorated_functions_keep_their_keys(client3, tmp_path):
    def make(factor):
        @client3.memoize()
        def power(times):
            return factor * power(times - 1) if times and client3 is not None else 1

        return power

    power = make(3)
    key = released_key(power.__qualname__, '[["dict", ["tuple", "times", 1]], 3]')
    assert power(1) == 3 and client3[key] == b"3"
    variables = {"__name__": __name__, "client": client3}
    exec(compile(DECORATED, tmp_path / "decorated.py", "exec"), variables)
    assert variables["answer"]() == 42
    assert client3[released_key("answer", '[["dict"], 5]')] == b"42"


DECORATED = """
import functools, logging

def retry(function, attempts=5, log=logging.getLogger()):
    @functools.wraps(function)
    def wrapper():
        return function() if attempts else log
    return wrapper

@client.memoize()
@retry
def answer():
    return 42
"""


def ignore(_):
    return 0


class Query(dict):
    def getlist(self, key):
        return [self[key]]


@pytest.mark.parametrize(
    ("function", "value", "text"),
    [
        (closure_over(Opaque()), 1, "1"),
        (closure_over(abs), 1, "1"),
        (Opaque().fresh, 1, "1"),
        (Holder(1).fresh, 1, "1"),
        (ignore, Query(a=1), '["Query", ["tuple", "a", 1]]'),
    ],
)
def test_what_was_stored_under_a_wrongly_shared_key_is_never_returned(
    client3, function, value, text
):
    key = released_key(function.__qualname__, f'[["dict", ["tuple", "_", {text}]]]')
    client3[key] = '"for somebody else"'
    assert isinstance(client3.memoize()(function)(value), int)
    assert client3[key] == b'"for somebody else"'  # 0.6.0 can still read it
