"""Streams from Python: entries, following, and consumer groups, blocking and with asyncio."""

import asyncio
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import dkv
from dkv.errors import InvalidArgumentError, WrongTypeError
from dkv.streams import Entry

PATIENCE_S = 60


@pytest.fixture
def events(client3):
    client3.delete("events")
    return client3.stream("events", codec="json")


def numbers(entries):
    return [entry.fields["n"] for entry in entries]


def fill(stream, count):
    return stream.extend({"n": n} for n in range(count))


def test_entries_are_read_by_their_ids(events):
    assert (len(events), list(events), events.range(), events.last_id()) == (0, [], [], "0-0")
    assert events.append({"n": -1, "ë": [None]}, id="5-1") == "5-1"
    ids = fill(events, 5)
    assert events.range(last="5") == [Entry("5-1", {"n": -1, "ë": [None]})]
    assert numbers(events.range(ids[1], f"({ids[4]}")) == [1, 2, 3]
    assert numbers(events.range(last=ids[3], reverse=True, count=2)) == [3, 2]
    assert numbers(events.read(ids[2])) == [3, 4] and events.read() == []
    assert events.delete(ids[4], events.range()[0], "9") == 2 and events.last_id() == ids[4]
    assert events.trim(before=ids[1]) == 1 and events.trim(2) == 1
    events.append({"n": 5}, max_length=2)
    assert numbers(events) == [3, 5]
    assert events.extend([]) == [] and events.delete() == 0


def test_an_iteration_reads_more_than_one_answer_holds(events):
    for n in range(4):
        events.append({"n": n, "padding": "x" * 700_000})
    assert numbers(events.range()) == [*range(4)]
    fill(events, 1500)
    assert numbers(events) == [*range(4), *range(1500)]


def test_wrong_calls_change_nothing(events, client3):
    events.append({"n": 0}, id="7")
    with pytest.raises(InvalidArgumentError, match="equal or smaller"):
        events.append({"n": 1}, id="7")
    with pytest.raises(InvalidArgumentError, match="at least one field"):
        events.extend([{"n": 1}, {}])
    with pytest.raises(InvalidArgumentError, match="Invalid stream ID"):
        events.group("new", after="x")
    with pytest.raises(InvalidArgumentError, match="count must be"):
        events.read("0", count=0)
    for wrong in events.trim, lambda: events.append({1: 1}), lambda: events.append("n"):
        with pytest.raises(TypeError):
            wrong()
    assert numbers(events) == [0]
    client3.put("events", "text")
    for call in events.clear, events.last_id, events.read, lambda: events.group("new"):
        with pytest.raises(WrongTypeError):
            call()
    assert client3.get("events") == b"text"


def test_a_follower_gets_each_entry_once(events):
    following = events.follow(events.append({"n": -1}), timeout=PATIENCE_S)
    with ThreadPoolExecutor(1) as pool:
        got = pool.submit(lambda: [next(following) for _ in range(30)])
        for n in range(30):
            events.append({"n": n})
        assert numbers(got.result()) == list(range(30))
    assert list(events.follow(timeout=0.01)) == []


def test_consumers_share_the_entries(events):
    group = events.group("all")

    def work(name):
        done = []
        for entry in group.consume(name, timeout=PATIENCE_S):
            assert group.ack(entry) == 1
            if entry.fields["n"] is None:
                return done
            done.append(entry)
        raise AssertionError("no entry has come")

    with ThreadPoolExecutor(3) as pool:
        parts = pool.map(work, "abc")
        for n in [*range(30), None, None, None]:
            events.append({"n": n})
        assert sorted(n for part in parts for n in numbers(part)) == list(range(30))
    assert group.pending() == [] and group.unread() == 0 and len(events) == 33


def test_pending_entries_come_again(events):
    ids = fill(events, 4)
    group = events.group("all")
    assert numbers(group.read("ada", count=3)) == [0, 1, 2] and events.group("all").unread() == 1
    assert events.group("late", after=None).read("bo", timeout=0.01) == []
    assert group.claim("bo", 3600) == [] and numbers(group.claim("bo", 0, count=1)) == [0]
    events.delete(ids[1])
    again = list(group.consume("ada", timeout=0))
    assert again == [Entry(ids[1], {}), Entry(ids[2], {"n": 2}), Entry(ids[3], {"n": 3})]
    owners = [(one.consumer, one.deliveries) for one in group.pending()]
    assert owners == [("bo", 2), ("ada", 1), ("ada", 2), ("ada", 1)]
    assert [one.id for one in group.pending("ada", after=ids[1], count=1)] == [ids[2]]
    assert group.ack(*group.pending()) == 4 and group.ack() == 0
    group.destroy()
    for call in group.unread, lambda: group.read("ada", timeout=None):
        with pytest.raises(InvalidArgumentError, match="NOGROUP"):
            call()


def test_an_entry_that_the_codec_cannot_read_is_named(events, client3):
    client3.stream("events").append({"n": b"{"}, id="3")
    with pytest.raises(dkv.errors.Error, match="entry 3-0, which is pending") as caught:
        events.group("all").read("ada")
    assert caught.value.outcome == "applied" and events.group("all").ack("3-0") == 1


def test_an_empty_stream_exists_until_it_is_cleared(events, client3):
    events.group("all")
    assert "events" in client3 and len(events) == 0
    events.clear()
    assert "events" not in client3


def test_commands_find_the_keys_of_a_read(events, client3):
    events.append({"n": 1}, id="1")
    found = {b"events": [[b"1-0", [b"n", b"1"]]]}
    assert client3.command("XREAD", "COUNT", 1, "STREAMS", "events", 0) == found
    assert client3.command("XREAD", "STREAMS", "absent", "events", 0, 0) == found
    assert client3.command("XREAD", "BLOCK", 10, "STREAMS", "events", "$") is None
    with ThreadPoolExecutor(1) as pool:
        got = pool.submit(
            client3.command, "XREAD", "BLOCK", 0, "STREAMS", "absent", "events", "$", 1
        )
        assert not wait([got], 0.1).done
        events.append({"n": 2}, id="2")
        assert got.result(PATIENCE_S) == {b"events": [[b"2-0", [b"n", b"2"]]]}


def test_asyncio(events, cluster3):
    async def first(entries):
        return await anext(entries)

    async def main():
        async with await dkv.aio.connect(list(cluster3.addresses.values())) as client:
            stream = client.stream("events", codec="json")
            group = await stream.group("all")
            waiting = asyncio.gather(first(stream.follow("0")), first(group.consume("ada")))
            await asyncio.sleep(0.05)
            id = await stream.append({"n": 1})
            assert await waiting == [Entry(id, {"n": 1})] * 2
            assert await group.ack(id) == 1 and numbers([entry async for entry in stream]) == [1]
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(group.read("ada", timeout=None), 0.05)

    asyncio.run(main())
