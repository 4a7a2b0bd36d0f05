"""Redis clients of healthy nodes notice no single fault: a part of `make bench-faults`.

A failure can be repeated with, for example:

    python tests/bench/faults.py --faults hung --nodes 3 --victims n2 --keep /tmp/logs
"""

import contextlib

import pytest
import redis
from fault_matrix import nodes, own_node
from fault_matrix.record import CLOSED, ERROR, MISSED, STALE, WRONG, Record
from fault_matrix.run import run
from fault_matrix.work import CACHE_DATABASE, KINDS, Messages, Subscription

import dkv

pytestmark = [pytest.mark.long, pytest.mark.alone]

VICTIM = "n2"  # the home of all keys, if there are three nodes
ON_FIVE_NODES = ("hung", "full")  # in `make test-long`; the others run on three


def case(fault, size):
    is_usual = fault != "none" and size == (5 if fault in ON_FIVE_NODES else 3)
    return pytest.param(fault, size, marks=[] if is_usual else [pytest.mark.release])


@pytest.mark.parametrize(
    ("fault", "size"), [case(fault, size) for fault in ("none", *nodes.FAULTS) for size in (3, 5)]
)
def test_clients_get_no_error_or_stale_value_and_lose_no_work_or_message(tmp_path, fault, size):
    with nodes.running(size, fault, VICTIM, directory=tmp_path) as store:
        record = run(store, before_s=0.3, during_s=2)
    assert not record.findings, "\n".join(record.lines())


@pytest.mark.release
@pytest.mark.parametrize("fault", own_node.FAULTS)
def test_applications_outlast_their_own_node_and_lose_no_job(tmp_path, fault):
    with nodes.running(5, fault, own_node.MASTER, directory=tmp_path / "nodes") as store:
        for one in own_node.run(store, own_node.CLIENTS, tmp_path, during_s=1):
            assert not one.has_failed, f"{one.name} has lost {one.lost}\n{one.log()}"


class Strangers:
    """Two nodes of different clusters. The fault is a client that interferes with the work."""

    entries, victim, timeout_s = ("a", "b"), None, 3

    def __init__(self, **clusters):
        self.clusters = clusters

    def address(self, node):
        host, port = self.clusters[node].plain_address("n1").split(":")
        return host, int(port)

    def crashed(self):
        return []

    @contextlib.contextmanager
    def fault(self):
        with redis.Redis(*self.address("a")) as client:
            client.rpush("jobs", "a:0")
            client.incr("stock")
            client.set("login:a:0", "user")
            client.set("lock", "stranger")
            client.publish("room", "a:0")
            client.client_kill_filter(_type="pubsub")
        with redis.Redis(*self.address("a"), db=CACHE_DATABASE) as client:
            client.delete("page:0")
        with redis.Redis(*self.address("b")) as client:
            client.set("stock", "no number")
        yield


@pytest.mark.release
def test_the_checks_notice_a_store_that_breaks_each_promise():
    with dkv.Cluster(1) as a, dkv.Cluster(1) as b:
        record = run(Strangers(a=a, b=b), before_s=0, during_s=0, after_s=0)
    works = {kind.name for kind in KINDS}
    expected = {(STALE, work) for work in ("sessions", "long sessions", "locks", "cache")}
    expected |= {(WRONG, work) for work in works - {"long sessions"}}
    expected |= {(ERROR, "scripts"), (CLOSED, "messages"), (MISSED, "messages")}
    assert expected <= {(finding.check, finding.work) for finding in record.findings}


@pytest.mark.parametrize(("received", "missed"), [(["a:0"], 0), (["a:0", "a:2"], 1)])
def test_a_close_excuses_only_the_messages_after_the_last_one_received(received, missed):
    work = Messages(Strangers(), Record())
    work.confirmed = ["a:0", "a:1", "a:2"]
    work.sent = dict.fromkeys(work.confirmed, 1)
    work.subscriptions["b"] = Subscription(since=0)
    for message in received:
        work.receive("b", message)
    work.closed.append(work.subscriptions.pop("b"))
    work.check(None)
    assert work.record.count(MISSED) == missed
