"""dkv.certificate, with the answers of invented nodes."""

import itertools
from datetime import datetime, timezone

import pytest
from click.testing import CliRunner

from dkv import cli
from dkv._admin.spans import Span
from dkv.certificate import Certificate, Difference, Held, Holding, certify
from dkv.errors import PreconditionError

LOW, HIGH = (0, 99), (100, 2**64 - 1)


def holding(*held: tuple[int, int], **changes: int) -> Holding:
    """A node's answer: (number of records, digest) of the range LOW, then of HIGH."""
    ranges = {
        one: Held(records, (digest, 0), True)
        for one, (records, digest) in zip((LOW, HIGH), held, strict=True)
    }
    facts = {"epoch": 4, "map_digest": 7, "tombstones": 1, "scrubbed_ms": 5000} | changes
    return Holding(**facts, ranges=ranges)


def certificate_of(**answers: Holding | list[Holding | None] | None) -> Certificate:
    """Certifies nodes that give these answers. Of a list, the last answer is repeated for ever."""
    left = {
        node: itertools.chain(answer, itertools.repeat(answer[-1]))
        if isinstance(answer, list)
        else itertools.repeat(answer)
        for node, answer in answers.items()
    }
    return certify(
        lambda nodes, timeout, differ: {node: next(left[node]) for node in nodes},
        left,
        len(left),
        0.1,
    )


def test_equal_replicas_are_converged():
    same = holding((3, 1), (5, 2))
    certificate = certificate_of(n1=same, n2=same)
    assert certificate.converged
    assert (certificate.epoch, certificate.intervals) == (4, 2)
    assert (certificate.records, certificate.tombstones, certificate.keys) == (8, 1, 7)


def test_different_digests_are_a_difference_even_if_the_counts_are_equal():
    certificate = certificate_of(n1=holding((3, 1), (5, 2)), n2=holding((3, 1), (5, 9)))
    assert not certificate.converged and certificate.keys is None
    assert certificate.differences == (Difference(*HIGH, {"n1": 5, "n2": 5}),)


def test_a_range_that_was_equal_once_is_not_compared_again():
    old, both = holding((3, 1), (5, 2)), holding((4, 8), (6, 9))
    half = holding((4, 8), (5, 2))
    certificate = certificate_of(n1=[old, half, both], n2=[both, both, holding((7, 7), (6, 9))])
    assert certificate.converged and certificate.records == 10


def test_without_the_answer_of_every_node_the_cluster_is_not_converged():
    certificate = certificate_of(n1=holding((3, 1), (5, 2)), n2=None)
    assert not certificate.converged and certificate.differences == ()
    assert certificate.unreachable == ("n2",) and certificate.tombstones is None
    silent = certificate_of(n1=None, n2=None)
    assert not silent.converged and silent.intervals == 0


def test_a_range_that_a_node_did_not_report_is_a_difference():
    incomplete = Holding(
        epoch=4,
        map_digest=7,
        tombstones=0,
        scrubbed_ms=0,
        ranges={LOW: Held(3, (1, 0), True)},
    )
    assert certificate_of(n1=holding((3, 1), (5, 2)), n2=incomplete).differences == (
        Difference(*HIGH, {"n1": 5}),
    )


@pytest.mark.parametrize("change", [{"epoch": 5}, {"map_digest": 8}])
def test_nodes_with_different_maps_are_an_error_that_names_them(change):
    with pytest.raises(PreconditionError, match=r"n1: epoch 4, .*; n2: epoch"):
        certificate_of(n1=holding((3, 1), (5, 2)), n2=holding((3, 1), (5, 2), **change))


def test_scrubbed_is_the_oldest_scrub_or_none_if_a_node_was_never_scrubbed():
    first, second = (holding((3, 1), (5, 2), scrubbed_ms=ms) for ms in (9000, 5000))
    oldest = datetime.fromtimestamp(5, timezone.utc)
    assert certificate_of(n1=first, n2=second).scrubbed == oldest
    assert certificate_of(n1=first, n2=holding((3, 1), (5, 2), scrubbed_ms=0)).scrubbed is None


def test_a_node_that_is_not_in_sync_is_named():
    same = holding((3, 1), (5, 2))
    unsure = holding((3, 1), (5, 2))
    unsure.ranges[HIGH] = unsure.ranges[HIGH]._replace(in_sync=False)
    certificate = certificate_of(n1=same, n2=unsure)
    assert certificate.converged and certificate.not_in_sync == {"n2": 1}


def certificate_with_hot_key(changes, *, tells=True) -> Certificate:
    """Both nodes have 1,000 keys, and n2 is always one write behind at the token 500. `changes`
    gives other versions at n2, by token; None: it lacks the key."""
    clock = itertools.count(10)

    def span(node, first, last, now):
        times = dict.fromkeys(range(100, 1100), 5) | {500: now - (node == "n2")}
        times |= changes if node == "n2" else {}
        held = {(t, 0): (at, 1, False) for t, at in times.items() if at and first <= t <= last}
        return Span((hash(tuple(held.items())), 0), held if len(held) <= 16 else None)

    def look(nodes, spans, timeout):
        now = next(clock)
        return [[span(node, *one, now) for one in spans if tells] for node in nodes]

    def ask(nodes, timeout, differ):
        ranges = {node: {(100, 1099): Held(1000, (hash(node), 0), True)} for node in nodes}
        facts = {"epoch": 4, "map_digest": 7, "tombstones": 0, "scrubbed_ms": 0}
        return {node: Holding(**facts, ranges=ranges[node]) for node in nodes}

    return certify(ask, ["n1", "n2"], 2, 1.5 if changes or not tells else 60, look)


def test_writes_in_flight_are_no_difference():
    assert certificate_with_hot_key({}).converged


@pytest.mark.slow
@pytest.mark.parametrize("changes", [{500: 9}, {501: 4}, {501: None}, {1099: 6}])
def test_a_hot_key_hides_no_difference(changes):
    assert certificate_with_hot_key(changes).differences


@pytest.mark.slow
def test_a_range_stays_different_if_the_nodes_tell_no_spans():
    assert certificate_with_hot_key({}, tells=False).differences


class FakeClient:
    """A client whose `verify` returns a given certificate."""

    def __init__(self, certificate):
        self.certificate = certificate

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def verify(self, timeout):
        return self.certificate


def test_dkv_verify_shows_differences_and_exits_with_1(monkeypatch):
    found = certificate_of(n1=holding((3, 1), (5, 2)), n2=holding((3, 1), (1234, 9)))
    monkeypatch.setattr(cli.status, "connected", lambda *_: FakeClient(found))
    done = CliRunner().invoke(cli.main, ["verify"])
    assert done.exit_code == 1
    assert "not converged: replicas differ in 1 of 2 token ranges" in done.output
    assert "0000000000000064 to ffffffffffffffff, records: n1 5, n2 1,234" in done.output
    assert "since Thu Jan  1 00:00:05 1970 UTC" in done.output
