"""Which nodes the client in Python asks, and what it concludes. Nodes and clock are mocks."""

from types import SimpleNamespace

import pytest

from dkv import errors
from dkv._client import pace
from dkv._client.calls import read_level
from dkv._portable import pacing, proto, session, tables, tickets
from dkv._portable.client import _first_map
from dkv._portable.exchange import PING, Lost, Pool
from dkv._portable.operations import PUT, VALUE, Operations

CODES = {name: code for name, code, _ in tables.ALL["errors"]}
QUORUM, ALL = 2, 3
NOT_APPLIED = 2
FOUND = {"get": {"value": b"here", "version": {"hlc": 1}}}
SILENT = Lost(errors.TimeoutError("no answer in time"), True)


def error(name, **fields):
    return {"error": {"code": CODES[name], **fields}}


class Client:
    """`a`, `b` and `c` are the replicas of its key, in their order."""

    def __init__(self):
        self.now, self.asked = 1.0, []
        self.session = session.Session(Pool((None, None, None), b""))
        members = [{"id": id, "plain": f"{id}:1"} for id in ("n1", "n2", "n3")]
        self.session.use({"epoch": 1, "replication": 3, "members": members})
        self.a, self.b, self.c = self.session.view.ring.replicas("key")
        self.ops = Operations(self.session, 0)

    def run(self, flight, replies, seconds=0.0):
        """Nodes give their reply after `seconds`. Those without one hang."""
        self.asked, reply = [], None
        while True:
            try:
                ask = flight.send(reply)
            except StopIteration as end:
                return end.value
            self.asked.append(node := ask.address.removesuffix(":1"))
            waits = min(ask.deadline - self.now, ask.patience_s if ask.is_prompt else 1e9)
            if ask.vigil and node not in replies:
                waits = min(waits, ask.vigil.every_s + ask.vigil.within_s)
            answers = node in replies and seconds <= waits
            self.now += seconds if answers else waits
            reply = replies[node] if answers else SILENT

    def get(self, replies, seconds=0.0):
        return self.run(self.ops.get("key", 1, 5000, VALUE), replies, seconds)

    def put(self, replies, level=ALL):
        return self.run(self.ops.plain(PUT, "key", b"", level, 5000), replies)


@pytest.fixture
def client(monkeypatch):
    made = Client()
    for module in (session, pacing, pace):
        monkeypatch.setattr(
            module, "time", SimpleNamespace(monotonic=lambda: made.now, time=lambda: 2e9)
        )
    return made


def test_a_read_succeeds_although_it_is_slow_at_every_replica(client):
    assert client.get(dict.fromkeys(("n1", "n2", "n3"), FOUND), seconds=1.7) == b"here"


def test_a_miss_asks_a_replica_that_was_silent_earlier(client):
    client.get({client.b: FOUND})
    miss = error("NOT_FOUND", missing=[client.a])
    assert client.get({client.a: FOUND, client.b: miss}) == b"here"


def test_a_miss_asks_a_silent_replica_only_once(client):
    with pytest.raises(errors.NotFoundError) as caught:
        client.get({client.b: error("NOT_FOUND", missing=[client.a])})
    assert caught.value.nodes == (client.a,) and client.asked == [client.a, client.b]


def test_a_replica_that_lacks_a_write_stays_last_although_it_answers(client):
    written = {"command": {"missing": [client.a]}}
    client.run(client.ops.command("key", [[b"SADD", b"key", b"1"]], ALL, 5000), {client.a: written})
    client.get({client.a: FOUND, client.b: error("NOT_FOUND", missing=[client.a])})
    client.get({client.a: FOUND, client.b: FOUND})
    assert client.asked == [client.b]


def test_a_refused_write_does_not_go_to_the_replica_that_hangs(client):
    refusal = error("UNAVAILABLE", outcome=NOT_APPLIED, missing=[client.b])
    with pytest.raises(errors.UnavailableError) as caught:
        client.put({client.a: refusal, client.c: refusal})
    assert caught.value.outcome == "not applied" and client.asked == [client.a, client.c]


def test_a_write_for_a_quorum_leaves_a_node_that_is_cut_off(client):
    refusal = error("UNAVAILABLE", outcome=NOT_APPLIED, missing=[client.b, client.c])
    client.put({client.a: refusal, client.b: {"put": {}}}, QUORUM)
    assert client.asked == [client.a, client.b]


@pytest.mark.parametrize("reply", [SILENT, error("INTERNAL"), error("UNAVAILABLE", outcome=3)])
def test_a_write_without_a_refusal_is_unknown_and_is_not_repeated(client, reply):
    with pytest.raises(errors.Error) as caught:
        client.put({client.a: reply})
    assert caught.value.outcome == "unknown" and client.asked == [client.a]


@pytest.mark.parametrize(
    ("was_sent", "kind"), [(False, errors.UnavailableError), (True, errors.TimeoutError)]
)
def test_a_call_times_out_only_if_its_node_may_have_it(client, was_sent, kind):
    with pytest.raises(kind):
        client.run(client.session.update("n1", 5000), {"n1": SILENT._replace(was_sent=was_sent)})


def test_a_fresh_get_returns_to_a_node_that_is_cut_off_only_at_last(client):
    refusal = {client.a: error("UNAVAILABLE")}
    level = read_level(None, "quorum")
    assert client.run(client.ops.get("key", level, 5000, VALUE), refusal | {client.c: FOUND})
    assert client.asked == [client.a, client.b, client.c]
    flight, asked = client.ops.get("key", level, 5000, VALUE), []
    for reply in (None, refusal[client.a], SILENT, SILENT):
        ask = flight.send(reply)
        asked.append(bool(proto.decode("Request", ask.body)["get"].get("fresh")))
    assert asked == [True, True, True, False] and ask.address == f"{client.a}:1"


def busy(outcome=NOT_APPLIED):
    return error("BUSY", outcome=outcome)


def test_a_request_that_was_refused_as_busy_is_sent_again(client):
    flight = client.ops.plain(PUT, "key", b"", ALL, 5000)
    asks = [flight.send(reply) for reply in (None, busy(), SILENT)]
    assert [ask.address for ask in asks] == [f"{client.a}:1", "", f"{client.a}:1"]
    with pytest.raises(StopIteration):
        flight.send({"put": {}})


def test_a_node_that_stays_busy_is_asked_with_pauses_until_the_timeout(client):
    with pytest.raises(errors.BusyError) as caught:
        client.put({client.a: busy()})
    assert caught.value.outcome == "not applied" and 5.5 < client.now <= 6
    assert 20 < client.asked.count(client.a) < 50


def test_a_busy_write_with_an_unknown_outcome_is_not_sent_again(client):
    with pytest.raises(errors.BusyError):
        client.put({client.a: busy(outcome=3)})
    assert client.asked == [client.a]


def bulk_get(client, bulk):
    return Operations(client.session, 0, bulk).get("key", ALL, 5000, VALUE)


def time_out(client, flight):
    """Lets a flight that has been sent run out of time. Returns what it asks for next."""
    client.now += 5
    return flight.send(SILENT)


@pytest.mark.parametrize("others_complete", [False, True])
def test_a_late_read_is_sent_again_only_if_others_have_completed(client, others_complete):
    flight = bulk_get(client, bulk := pacing.Bulk())
    next(flight)
    if others_complete:
        bulk.completed = client.now + 0.1
        assert time_out(client, flight).address == ""  # it pauses
    else:
        with pytest.raises(errors.TimeoutError):
            time_out(client, flight)


def test_a_late_read_is_sent_again_if_others_have_completed_while_it_waited_for_its_turn(client):
    flight = bulk_get(client, bulk := pacing.Bulk())
    client.now = bulk.completed = client.now + 0.1
    client.now += 0.1
    next(flight)
    assert time_out(client, flight).makes_way


def test_a_read_that_stays_late_makes_way_for_other_keys_and_is_given_up(client):
    flight, pauses = bulk_get(client, bulk := pacing.Bulk()), []
    ask = next(flight)
    with pytest.raises(errors.TimeoutError):
        for _ in range(100):
            if ask.body == PING or not ask.address:
                pauses += [] if ask.address else [ask]
                ask = flight.send({})
            else:
                bulk.completed = client.now + 0.1
                ask = time_out(client, flight)
    assert [pause.makes_way for pause in pauses] == 6 * [True]


@pytest.mark.parametrize("silent_s", [1, 6])
def test_a_node_that_answers_other_requests_does_not_hang(client, silent_s):
    """The question for a sign of life can wait behind these requests."""
    flight = bulk_get(client, bulk := pacing.Bulk())
    next(flight)
    with pytest.raises(errors.TimeoutError):
        time_out(client, flight)
    client.session.pool.heard[f"{client.a}:1"] = client.now - silent_s
    flight = bulk_get(client, bulk)
    assert next(flight).body == PING
    if silent_s < 5:
        assert flight.send(SILENT).address == f"{client.b}:1"
    else:
        with pytest.raises(errors.BusyError):
            flight.send(SILENT)


def test_a_read_waits_in_line_while_the_reads_of_other_owners_complete(client):
    bulk, in_flight = pacing.Bulk(), []
    while (ask := next(flight := bulk_get(client, bulk))).address:
        in_flight.append(flight)
    bulk.completed, client.now = client.now + 4, ask.deadline
    assert flight.send(SILENT).pace is ask.pace


@pytest.mark.parametrize(("sent", "is_stuck"), [(3, False), (6, True)])
def test_a_late_part_of_the_first_round_is_not_a_second_round(sent, is_stuck):
    progress = pacing.Progress()
    progress.note_miss(0, 5)
    progress.note_miss(sent, sent + 5)
    assert progress.is_stuck(0, 5) == is_stuck


def value(hlc, *missing):
    return {"get": {"value": b"%d" % hlc, "version": {"hlc": hlc}, "missing": missing}}


def test_a_partial_answer_is_compared_with_those_of_the_replicas_that_it_names(client):
    a, b, c = client.a, client.b, client.c
    assert client.get({a: value(1, b, c), b: value(2)}) == b"2" and client.asked == [a, b]
    assert client.get({a: value(3, b, c), b: value(2, a, c), c: value(1)}) == b"3"
    assert client.get({a: value(1, b, c), b: error("BUSY"), c: value(2)}) == b"2"
    assert client.get({a: value(2, b, c), b: error("NOT_FOUND", absent_since={"hlc": 1})}) == b"2"
    with pytest.raises(errors.NotFoundError):
        client.get({a: value(2, b, c), b: error("NOT_FOUND", absent_since={"hlc": 2})})


def test_a_partial_answer_is_returned_if_the_others_are_silent(client):
    replies = {client.a: value(1, client.b, client.c)}
    assert client.get(replies) == b"1" and len(client.asked) == 3
    assert client.get(replies) == b"1" and client.asked == [client.a]


def test_a_new_client_takes_the_map_that_has_more_members():
    def call_at(seed, *_):
        return maps[seed]
        yield

    maps = {
        "n1:1": {"epoch": 1, "members": [{"address": "n1:1"}]},
        "n2:1": {"epoch": 5, "members": [{"address": "n1:1"}, {"address": "n2:1"}]},
    }
    mock = SimpleNamespace(pool=Pool((None, None, None), b""), call_at=call_at)
    assert _first_map(mock, [*maps], 5000) == ("n2:1", maps["n2:1"])


def test_a_put_with_a_late_loan_keeps_its_end_in_all_tries(client, monkeypatch):
    monkeypatch.setattr(tickets, "time", session.time)
    writer = tickets.Writer(0)
    for lent_ms in (50_000, 51_000):  # the second put begins in the pause of requests for loans
        tries, lent = tickets.Tries(True, True), {"hlc": lent_ms << 16, "origin": 8}
        tries.prepare(writer, 0, 1000)
        assert tries.only_borrows
        client.now += 0.5
        writer.take_loan(lent, client.now - 0.5)
        tries.take_loan(lent)
        for _ in range(2):
            tries.prepare(writer, 0, 1000)
            assert tries.ticket and not tries.version and tries.expires_ms == lent_ms + 1000
            client.now += 0.25
            assert tries.repeats("UNAVAILABLE", is_refused=False)
