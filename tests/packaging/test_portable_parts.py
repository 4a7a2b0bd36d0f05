"""The parts of dkv/_portable that need no cluster give the results of the C code."""

import math
import random
import socket
import time

import pytest
from processes import PATIENCE_S

from dkv import _core, _net, errors
from dkv._portable import core, net, proto, tables
from dkv._portable.exchange import WORK_S, Ask, Exchange, Job, Pool

SEEDS = [0, pytest.param(1, marks=pytest.mark.release), pytest.param(2, marks=pytest.mark.release)]


def member(id, host="", zone="", token_name="", weight=1, indices=None):
    return id, "", host, zone, token_name, weight, indices, ""


def random_cluster(draw):
    """Members share hosts, zones and even tokens."""
    members = [
        member(
            f"n{i}",
            draw.choice(["", "a", "b", "n1"]),
            draw.choice(["", "", "a", "y", "z"]),
            draw.choice(["", "", "", "shared"]),
            draw.randint(1, 2),
            None if draw.random() < 0.1 else sorted(draw.sample(range(30), draw.randint(1, 12))),
        )
        for i in draw.sample(range(14), draw.randint(1, 12))
    ]
    return draw.randint(1, min(5, len(members))), members


def test_the_tables_are_those_of_the_c_code():
    assert core.error_table() == _core.error_table()
    assert core.fault_names() == _core.fault_names()
    assert net.metrics() == _net.metrics()
    source = (tables._stored.parents[2] / "csrc/commands/value/table.c").read_text()
    assert len(tables.ALL["commands"]) == source.count(' X("')
    for name in (*tables.ALL["commands"], "none"):
        assert net.command_row(name.upper().encode()) == _net.command_row(name.encode()), name


def test_all_names_of_the_extension_modules_exist():
    for own, native in ((core, _core), (net, _net)):
        pairs = [(own, native)]
        pairs += [
            (getattr(own, n), getattr(native, n))
            for n in ("Client", "Turns", "Waits") * (own is net)
        ]
        for one, other in pairs:
            assert [n for n in dir(other) if n[0] != "_" and not hasattr(one, n)] == []
    assert set(dir(_core.Ring)) <= set(dir(core.Ring(1, [member("n1")])))


@pytest.mark.parametrize("seed", SEEDS)
def test_random_rings_are_the_same(seed):
    draw, former = random.Random(seed), None
    for _ in range(1000 if seed else 60):
        cluster = random_cluster(draw)
        own, native = core.Ring(*cluster), _core.Ring(*cluster)
        assert (own.nodes, own.intervals) == (native.nodes, native.intervals), cluster
        for node in own.nodes:
            assert own.tokens(node) == native.tokens(node)
            for at in (0, 2**64 - 1, *(t + i for t in own.tokens(node)[:12] for i in (0, 1))):
                assert own.list_at(at) == native.list_at(at), cluster
        for places in range(1, own.replication + 1):
            assert own.shares(places) == native.shares(places), cluster
        key, database = draw.randbytes(draw.randint(1, 80)), draw.randrange(17) % 16
        assert core.key_hash(key, database) == _core.key_hash(key, database)
        assert own.replicas(key) == native.replicas(key) and own.table() == native.table()
        assert core.hash_keys([key], b":", 1)[:16] == _core.hash_keys([key], b":", 1)[:16]
        if former:
            assert own.diff(former[0]) == native.diff(former[1]), cluster
        former = own, native


@pytest.mark.release
def test_fair_shares_are_the_same(monkeypatch):
    monkeypatch.setattr("dkv._portable.balance.STEPS", 0)
    draw = random.Random(0)
    for _ in range(10):
        replication, members = random_cluster(draw)
        members = sorted(member(*one[:1], *one[2:4], weight=one[5], indices=[1]) for one in members)
        arguments = replication, members, [0] * len(members)
        assert core.balance(*arguments)[1] == pytest.approx(_core.balance(*arguments)[1])


@pytest.mark.release
@pytest.mark.parametrize(("n", "zones"), [(5, 0), (12, 0), (8, 3), (30, 0)])
def test_a_join_leaves_no_node_with_more_than_its_share(n, zones):
    def zone(i):
        return f"z{i % zones}" if zones else ""

    members = [member(f"n{i:02}", zone=zone(i)) for i in range(n + 1)]
    indices, fair = core.balance(3, members, [0] * n + [64])
    after = _core.Ring(3, [(*m[:6], own, "") for m, own in zip(members, indices, strict=True)])
    assert max(held / goal for held, goal in zip(after.shares(3), fair, strict=True)) <= 1.05


@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands_have_the_same_keys(seed):
    draw = random.Random(seed)
    words = b"a b c 0 1 2 3 -1 01 store by get db streams block group noack count > $ help".split()
    words += [b"", b"usage", b"CREATE", b"stream"]
    for name in tables.ALL["commands"]:
        for _ in range(2000 if seed else 40):
            commands = [[name.encode(), *draw.choices(words, k=draw.randrange(9))]]
            own, native = net.command_keys(commands, 3), _net.command_keys(commands, 3)
            assert own[0] == native[0], commands
            assert own[1] == native[1] or b"" in commands[0], commands  # an empty target fails
    for text in (
        "xread count 1 BLOCK 20 streams a b $ 0",
        "xread streams block 0",
        "xread block -1 streams a $",
        "xreadgroup group block streams noack block 0 streams a >",
        "xreadgroup group g c block 5 streams a b > 0",
        "blpop a 0",
    ):
        assert net.command_wanted([text.split()]) == _net.command_wanted([text.split()]), text


@pytest.mark.parametrize("kind", [1, 2, 3, 4])
def test_collections_have_the_same_bytes(kind):
    draw = random.Random(kind)
    for _ in range(300):
        names = [
            bytes(draw.choices(b"ab\xff", k=draw.randrange(3))) for _ in range(draw.randrange(6))
        ]
        rests = {1: [b"", b"value"], 3: [-1.5, 0.0, 2, math.inf]}.get(kind)
        items = tuple({name: draw.choice(rests) for name in names}.items() if rests else names)
        data = core.encode_items(kind, items)
        assert data == _core.encode_items(kind, items)
        at = draw.randrange(len(data))
        for one in (data, data[:at], data[:at] + draw.randbytes(1) + data[at + 1 :]):
            assert core.items_are_valid(kind, one) == _core.items_are_valid(kind, one), one
            if core.items_are_valid(kind, one):
                assert core.decode_items(kind, one) == _core.decode_items(kind, one)
    with pytest.raises(errors.InvalidArgumentError, match="not a collection"):
        core.decode_items(kind, b"\1")


def test_damaged_messages_give_one_kind_of_error():
    reply = {"id": 7, "error": {"code": -3, "message": "ü", "missing": ["n1"], "stale": True}}
    data = proto.encode("ReplyBatch", {"replies": [reply]})
    assert proto.decode("ReplyBatch", data) == {"replies": [reply]}
    for end in range(1, len(data)):
        with pytest.raises(ValueError, match="malformed"):
            proto.decode("ReplyBatch", data[:end])


LAST_FRAMES = {
    "dies": b"",
    "stops": b"\4\0\0\1\0\0\0\0",
    "fails": b"\4\0\0\1\xff\xff\xff\xff",
    "no code": b"\0\0\0\1",
    "unknown kind": b"\4\0\0\7\0\0\0\0",
}


@pytest.mark.parametrize("end", LAST_FRAMES)
@pytest.mark.parametrize("more", [0, 1])
def test_requests_count_as_unsent_only_after_the_orderly_end_of_their_session(end, more):
    """With `more`, the client writes into the closed connection before it reads the end."""

    def start():
        def flight():
            return (yield ask)

        ask, job = Ask(time.monotonic() + PATIENCE_S, address), Job([flight()], 1, 1)
        exchange.start(job)
        exchange.turn(0)
        return ask, job

    exchange = Exchange(Pool((None, None, None), b""))
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        ask, job = start()
        with server.accept()[0] as node:
            node.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            node.sendall(b"\xd4dkv\1\0\0\0")
            while job.left and not ask.was_sent:
                exchange.turn(1)
            assert ask.was_sent
            node.sendall(LAST_FRAMES[end])
        jobs = [job, *(start()[1] for _ in range(more))]
        while not exchange.is_idle:
            exchange.turn(1)
    assert {job.results[0].was_sent for job in jobs} == {end != "stops"}


def test_flights_that_end_without_io_leave_time_for_the_connections():
    def flight():
        time.sleep(WORK_S)
        return (yield from ())

    exchange, job = Exchange(Pool((None, None, None), b"")), Job((flight() for _ in range(5)), 5)
    exchange.start(job)
    exchange.turn(0)
    assert job.left
    while not exchange.is_idle:
        exchange.turn(0)
    assert not job.left


@pytest.mark.parametrize(
    ("making_way", "window", "order"),
    [("", 1, "aAbBcC"), ("a", 1, "abBcCA"), ("a", 3, "abcBCA"), ("abc", 2, "abcABC")],
)
def test_a_flight_that_makes_way_goes_on_after_the_others(making_way, window, order):
    def flight(name):
        steps.append(name)
        yield Ask(0, makes_way=name in making_way)
        steps.append(name.upper())

    steps, exchange = [], Exchange(Pool((None, None, None), b""))
    exchange.start(Job(map(flight, "abc"), 3, window))
    while not exchange.is_idle:
        exchange.turn(0)
    assert "".join(steps) == order
