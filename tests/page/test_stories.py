"""Each chapter of the guided stories says what is true when it ends."""

import json
from collections.abc import Callable

import pytest
from page_facts import Facts

from dkv.sim import World, replay

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("page")]


def holders(world: World, key: str, value: bytes) -> set[str]:
    """The nodes that have the version of the last put of `value`."""
    version = next(
        operation.version
        for operation in reversed(world.history)
        if operation.kind == "put" and operation.value == value and operation.version
    )
    return {node for node, held in world.versions(key).items() if held == version}


def last(world: World) -> tuple[str, str | None, str | None, bytes, tuple[str, ...]]:
    """The last operation of the visitor: kind, error, outcome, value read, confirming nodes."""
    one = [operation for operation in world.history if operation.client == 0][-1]
    return one.kind, one.error, one.outcome, one.result, tuple(sorted(one.holding))


def stamp(world: World, value: bytes) -> float:
    """How many seconds the time stamp of a put is ahead of the time when it was sent."""
    put = next(one for one in world.history if one.value == value)
    assert put.version
    return put.version.time.timestamp() - 1_700_000_000 - put.invoked


def replicas(world: World, *keys: str) -> set[str]:
    return {node for key in keys for node in world.ring.replicas(key)}


def balances(world: World) -> list[bytes | None]:
    """Time passes."""
    return [world.get(key) for key in ("savings", "wallet")]


def locks(world: World) -> set[bool]:
    """Whether the copies of savings and wallet in the stores of running nodes are locked."""
    return {
        copy["locked"]
        for key in ("savings", "wallet")
        for copy in json.loads(world._native.scene(key)[1])["key"]["replicas"]
        if world.state(world.nodes[copy["node"]]) == "running"
    }


def is_interrupted(world: World) -> bool:
    """Whether the coordinator of a transfer is dead, and has left both keys locked."""
    kind, _, outcome, *_ = last(world)
    are_locked = locks(world) == {True}
    return (kind, outcome, world.state("n5")) == ("transaction", "unknown", "ended") and are_locked


CHECKS: dict[str, list[Callable[[World], bool]]] = {
    "One copy is enough": [
        lambda w: last(w) == ("put", None, "applied", b"", ("n1", "n3", "n4")),
        lambda w: Facts(w).nodes("ended") == {"n1", "n4"} and "n3" in w.ring.replicas("greeting"),
        lambda w: last(w) == ("get", None, None, b"hello", ("n3",)),
        lambda w: last(w)[:3] == ("put", "UNAVAILABLE", "not applied"),
        lambda w: last(w)[1] is None and holders(w, "greeting", b"bye") == {"n3"},
        lambda w: holders(w, "greeting", b"bye") == {"n1", "n3", "n4"} and w.converged(),
    ],
    "Why quorums": [
        lambda w: holders(w, "price", b"10") == {"n1", "n2", "n3"},
        lambda w: Facts(w).unreachable("n1") == {"n2", "n3", "n4", "n5"},
        lambda w: last(w)[4] == ("n2", "n3") and holders(w, "price", b"10") == {"n1"},
        lambda w: last(w) == ("get", None, None, b"10", ("n1",)),
        lambda w: last(w)[:2] == ("get", "UNAVAILABLE"),
        lambda w: last(w)[:4] == ("get", None, None, b"12") and w.converged(),
    ],
    "Losing a disk": [
        lambda w: 60 < sum("n1" in w.ring.replicas(key) for key in Facts(w).written_keys()) < 120,
        lambda w: w.versions("visits")["n1"] is None and len(Facts(w).waiting()) > 60,
        lambda w: last(w)[:4] == ("get", None, None, b"0") and "n1" not in last(w)[4],
        lambda w: w.converged() and bool(w.trace.filter("log", node="n1", text="it is in sync")),
    ],
    "Clocks lie": [
        lambda w: w.get("price") == b"10",
        lambda w: Facts(w).clocks == {"n3": 3_600_000} and len(Facts(w).unreachable("n3")) == 4,
        lambda w: last(w)[1] is None and abs(stamp(w, b"alone")) < 5,
        lambda w: last(w)[1] is None and abs(stamp(w, b"early") - 3600) < 5,
        lambda w: last(w)[1] is None and not Facts(w).clocks and bool(holders(w, "price", b"late")),
        lambda w: last(w)[3] == b"late" and stamp(w, b"late") > 3590,
    ],
    "All or nothing": [
        lambda w: balances(w) == [b"100", b"0"] and len(replicas(w, "savings", "wallet")) > 3,
        lambda w: is_interrupted(w) and balances(w) == [b"100", b"0"],
        lambda w: last(w)[:4] == ("get", None, None, b"100") and locks(w) == {False},
        lambda w: is_interrupted(w) and balances(w) == [b"90", b"10"],
        lambda w: last(w)[:4] == ("get", None, None, b"90") and locks(w) == {False},
        lambda w: last(w)[:4] == ("get", None, None, b"10"),
    ],
}


def test_each_chapter_is_true(open_page) -> None:
    stories = open_page().evaluate("dkv.STORIES")
    assert [story["title"] for story in stories] == list(CHECKS)
    for story in stories:
        checks = CHECKS[story["title"]]
        assert len(checks) == len(story["chapters"])
        for chapter, check in zip(story["chapters"], checks, strict=True):
            world = replay(f"{story['link']}&at={round(chapter['until'] * 1e6)}")
            assert check(world), chapter["text"]


def test_a_story_stops_after_each_chapter_and_goes_on(open_page) -> None:
    page = open_page()
    page.get_by_role("button", name="One copy is enough").click()
    until = [chapter["until"] for chapter in page.evaluate("dkv.STORIES[0].chapters")]
    for number, seconds in enumerate(until, 1):
        assert f"{number} of {len(until)}" in page.inner_text("#story")
        page.evaluate("us => dkv.cluster.run(us - 1000)", seconds * 1e6)
        page.get_by_role("button", name="Play", exact=True).wait_for()
        assert page.evaluate("dkv.cluster.now") == seconds * 1e6
        page.locator("#story button.main").click()
    page.get_by_role("button", name="Why quorums").wait_for()
