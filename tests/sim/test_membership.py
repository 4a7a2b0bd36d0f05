"""What only a world does with its members, and the operations that `submit` takes."""

import pytest

import dkv
from dkv.sim import World, campaign, explore


def test_the_log_has_each_change_from_its_start_to_its_end():
    world = World(3)
    world.add()
    world.restart("n1")
    world.kill("n2")
    world.replace("n2", "new")
    world.fill_disk("n3")
    world.run(seconds=1)
    world.free_disk("n3")
    world.remove("n4")
    faults = list(world._log.faults)
    assert [(one.name, one.target) for one in faults] == [
        ("add", "n4"),
        ("restart", "n1"),
        ("kill", "n2"),
        ("replace", "n2, new"),
        ("fill_disk", "n3"),
        ("remove", "n4"),
    ]
    assert all(one.start < one.end for one in faults)


def test_a_world_shows_its_nodes_after_an_id_has_returned():
    world = World(4)
    world.put("key", "value", via="n1")
    world.remove("n1")
    assert world.add() == "n1"
    world.kill("n1")
    world.start("n1", wait=True)
    world.put("key", "again", via="n1")
    assert tuple(world.versions("key")) == world.nodes == ("n1", "n2", "n3", "n4")
    assert {node for node, one in world.versions("key").items() if one} == set(
        world.ring.replicas("key")
    )
    assert [one.via for one in world.history] == ["n1", "n1"] and world.converged()
    assert {entry.node for entry in world.trace} == {*world.nodes, None}
    assert "n4" in world._repr_svg_()


@pytest.mark.slow
def test_the_world_of_a_campaign_takes_a_node_back_that_has_left():
    worlds = (campaign(seed, faults=["change"]).world for seed in range(1, 50))
    world = next(one for one in worlds if "n1" not in one.ring.nodes)
    assert world.add("n1") == "n1" and world.nodes == world.ring.nodes
    assert world.put("key", "value", via="n1")


def test_a_change_is_refused_while_a_member_stays_down():
    world = World(3)
    world.pause("n3")
    with pytest.raises(dkv.UnavailableError, match="needs all nodes") as caught:
        world.add()
    assert caught.value.outcome == "not applied" and world.nodes == ("n1", "n2", "n3")


@pytest.mark.parametrize("pause", [0, 30])
def test_a_change_without_a_connected_majority_can_be_repeated(pause):
    world = World(3, trace=False)
    world.wait_ready()
    world.partition({"n1"}, {"n2"}, {"n3"})
    with pytest.raises(dkv.UnavailableError, match="no majority"):
        world.add()
    world.heal()
    world.run(pause)
    assert world.add() == "n4" and world.nodes == world.ring.nodes


def test_a_change_that_a_cut_holds_up_goes_on_after_it(monkeypatch):
    monkeypatch.setattr("dkv.sim._membership.CHANGE_S", 20)
    world = World(4, trace=False)
    world.put("key", "value")
    world.partition({"n1"}, {"n2", "n3", "n4"})
    with pytest.raises(dkv.TimeoutError, match="still waits"):
        world.remove("n4")
    world.heal()
    world.remove("n4")
    assert world.nodes == world.ring.nodes == ("n1", "n2", "n3")
    assert world.add() == "n4" and world.get("key", read="all") == b"value"


def test_only_one_change_runs_at_a_time():
    with World(3) as world:
        first = world.spawn(world.add)
        world.run(0.001)
        with pytest.raises(dkv.PreconditionError, match="another change"):
            world.add()
        assert first.result() == "n4"


def test_wait_ready_names_the_nodes_that_cannot_connect():
    with pytest.raises(dkv.TimeoutError, match=r"after 2 s, .* n1, n2, n3"):
        World(3, drop=1).wait_ready(2)


def changing_under_chaos(world):
    def count():
        for i in range(20):
            while True:
                try:
                    client.transaction(lambda tx: tx.put("n", int(tx.get("n", 0)) + 1), id=f"t{i}")
                    break
                except dkv.Error:
                    world.run(0.1)

    client = world.client()
    world.chaos()
    counter = world.spawn(count)
    world.add()
    world.remove("n1")
    world.replace("n2")
    counter.result()
    world.calm()
    assert client.get("n", read="all") == b"20" and world.nodes == ("n1", "n3", "n4")


@pytest.mark.parametrize("seeds", [5, pytest.param(300, marks=pytest.mark.release)])
def test_changes_finish_under_chaos(seeds):
    assert not explore(changing_under_chaos, seeds)


def test_submit_adds_the_amount_of_an_increment():
    world = World(3)
    for arguments, total in (((5,), 5), ((), 6), ((-8,), -2), ((0,), -2)):
        operation = world.wait(world.submit("increment", "visits", *arguments))
        assert (operation.outcome, operation.total) == ("applied", total)
    assert world.get("visits", read="quorum") == b"-2" and world.history[0].by == 5


def test_odd_arguments_that_worked_in_0_6_still_do():
    world = World(["a", "b", "c"])
    for kind, client in ("put", -1), ("get", 2**40), ("delete", 0):
        assert world.wait(world.submit(kind, "key", "value", client=client)).error is None
    totals = [world.wait(world.submit("increment", "n", by)).total for by in ("5", b"-2", "")]
    assert totals == [5, 3, 4]
    with pytest.warns(RuntimeWarning, match="an empty id"):
        assert world.transaction(("INCR", "n"), id="") == [5]
    world.partition("a", "bc")
    with pytest.raises(dkv.Error):
        world.put("key", "value")


def test_submit_refuses_what_it_cannot_do():
    world = World(3)
    for arguments, options, error, text in (
        (("increment", "key", "five"), {}, TypeError, "must be an integer"),
        (("increment", "key", 1.5), {}, TypeError, "must be an integer"),
        (("increment", "key", 2**63), {}, dkv.InvalidArgumentError, "64 bits"),
        (("append", "key", "x"), {}, dkv.InvalidArgumentError, "submit_transaction"),
        (("read", "key"), {}, dkv.InvalidArgumentError, "not 'read'"),
        (("put", "key", "x"), {"level": "most"}, dkv.InvalidArgumentError, "most"),
    ):
        with pytest.raises(error, match=text):
            world.submit(*arguments, **options)
    assert not world.history


def test_deletions_wait_for_a_node_that_was_left_behind_only_if_purging_stops():
    def awaited_after_deleting(key):
        world.delete(key, write="one", via="n2")
        awaited = set()
        for _ in range(600):
            world.run(seconds=1)
            awaited.add(world.status()["n2"].deletions_wait_for)
        return awaited - {""}

    world = World(3, in_sync=True, trace=False)
    for key in "abc":
        world.put(key, b"value")
    world.kill("n1")
    world.run(seconds=10)
    for node in "n2", "n3":
        world.declare_lost("n1", to=node)
    awaited_after_deleting("a")
    assert not awaited_after_deleting("b")
    assert world.status()["n2"].tombstones == 0
    world.kill("n3")
    assert awaited_after_deleting("c") == {"n1"}
