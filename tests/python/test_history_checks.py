"""The checks of a history, on made-up steps."""

import itertools
import math
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dkv._history import linear
from dkv._history.steps import Step, Vague
from dkv._views.calls import Call

KINDS = ["get", "get", "get", "put", "put", "add", "add", "exists", "create", "del"]
VALUES = [None, b"0", b"1", b"2", b"a"]
FIRST_VALUES = [None, b"a", b"other", *(b"%d" % number for number in range(-8, 4))]


def step(kind, value, began, ended):
    fields = {
        "get": {"found": value},
        "exists": {"found": value and Vague.SOME},
        "put": {"writes": True, "written": value},
        "create": {"writes": True, "written": value, "found": None},
        "del": {"writes": True, "written": None, "found": Vague.SOME},
        "add": {"writes": True, "by": 1, "written": Vague.ANY if ended == math.inf else value},
    }
    return Step(Call(1, kind, "x", "", began), began=began, ended=ended, **fields[kind])


def fits(order, held):
    """Runs the calls one after the other. It shares no code with the checker."""
    for kind, value, _, ended in order:
        if kind == "add":
            if held is not None and held.isalpha():
                return False
            held = b"%d" % (int(held or 0) + 1)
        allowed = {
            "get": held == value,
            "exists": (held is None) == (value is None),
            "create": held is None,
            "del": held is not None,
            "add": ended == math.inf or held == value,
        }
        if not allowed.get(kind, True):
            return False
        held = {"put": value, "create": value, "del": None}.get(kind, held)
    return True


def by_brute_force(calls):
    return any(
        all(a[2] < b[3] for a, b in itertools.combinations(order, 2))
        and any(fits(order, first) for first in FIRST_VALUES)
        for size in range(len(calls) + 1)
        for some in itertools.combinations(calls, size)
        if all(call in some for call in calls if call[3] < math.inf)
        for order in itertools.permutations(some)
    )


@st.composite
def histories(draw):
    n = draw(st.integers(1, 6))
    times, calls = draw(st.permutations(range(2 * n))), []
    for i in range(n):
        kind = draw(st.sampled_from(KINDS))
        value = draw(st.sampled_from(VALUES[1:4] if kind == "add" else VALUES))
        began, ended = sorted(times[2 * i : 2 * i + 2])
        is_unknown = kind not in ("get", "exists") and draw(st.integers(0, 2)) == 2
        calls.append((kind, value, began, math.inf if is_unknown else ended))
    return calls


@pytest.mark.parametrize("examples", [150, pytest.param(20_000, marks=pytest.mark.release)])
def test_the_checker_agrees_with_brute_force(examples):
    @settings(max_examples=examples, deadline=None)
    @given(histories())
    def check(calls):
        assert (not linear.conflict([step(*call) for call in calls])) == by_brute_force(calls)

    check()


def long_history(n, clients):
    """Each call takes effect at a random moment. One write in a hundred has an unknown outcome."""
    draw, held, running, calls = random.Random(1), None, {}, []
    for time in itertools.count():
        if not (call := running.get(client := draw.randrange(clients))):
            running[client] = [draw.choice(["get", "put"]), ..., time]
        elif call[1] is ...:
            call[1] = held = b"v%d" % time if call[0] == "put" else held
        else:
            is_unknown = call[0] == "put" and draw.random() < 0.01
            calls.append(step(*running.pop(client), math.inf if is_unknown else time))
        if len(calls) == n:
            break
    return calls + [step(*c, math.inf) for c in running.values() if c[0] == "put"]


def test_a_long_history_is_decided_both_ways():
    steps = long_history(3000, 5)
    assert not linear.conflict(steps)
    late = next(one for one in steps[2900:] if not one.writes)
    late.found = next(one.written for one in steps[:2950:-1] if one.writes)  # from the future
    assert linear.conflict(steps)[-1] is late


def test_a_read_that_goes_back_names_the_earlier_read_and_both_writes():
    calls = [("put", b"1", 0, 1), ("put", b"2", 2, math.inf), ("get", b"2", 3, 4)]
    steps = [step(*call) for call in [*calls, ("get", b"1", 5, 6), ("get", b"2", 7, 8)]]
    assert linear.conflict(steps) == steps[:4]
