"""The Python client with three real nodes."""

import array
import gc
import socket
import threading
import time
from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction
from typing import Any

import pytest
from processes import killing_after_request, run_python, wait_for_unread, wait_until

import dkv
from dkv import errors

VALUE_MAX = 1_048_576


# ---- keys, values, results ----


@pytest.mark.parametrize("value", [b"", b"value", b"\0" * 65_537, bytes(range(256)) * 4096])
def test_a_value_comes_back_byte_for_byte(client3: dkv.Client, value: bytes) -> None:
    client3.put("bytes", value)
    assert client3.get("bytes") == value
    assert client3.get("bytes", read="all") == value


@pytest.mark.parametrize(
    "value", ["wörter", bytearray(b"abc"), memoryview(b"abcdef")[2:4], array.array("i", [1, 2])]
)
def test_a_value_may_be_text_or_any_contiguous_buffer(client3: dkv.Client, value: object) -> None:
    client3.put("buffer", value)  # type: ignore[arg-type]
    expected = value.encode() if isinstance(value, str) else bytes(value)
    assert client3.get("buffer") == expected


def test_a_key_may_be_text_or_bytes(client3: dkv.Client) -> None:
    client3.put("ключ", b"1")
    assert client3.get("ключ".encode()) == b"1"
    assert client3.get(bytearray("ключ".encode())) == b"1"
    client3.put("k" * 16384, b"2")
    assert client3.get("k" * 16384) == b"2"


def test_a_put_returns_version_and_replicas(client3: dkv.Client) -> None:
    first = client3.put("stored", b"1")
    second = client3.put("stored", b"2")
    assert set(second.replicas) == set(client3.ring.replicas("stored"))
    assert second.version > first.version
    assert abs(second.version.time.timestamp() - time.time()) < 60
    found = client3.get_versioned("stored", read="all")
    assert (found.value, found.version) == (b"2", second.version)
    assert len(found.replicas) == 3
    assert client3.last_seen >= second.version


def test_getting_an_absent_key_raises_key_error_or_returns_the_default(client3: dkv.Client) -> None:
    with pytest.raises(dkv.errors.NotFoundError) as caught:
        client3.get("absent")
    assert isinstance(caught.value, KeyError)
    assert str(caught.value) == "there is no key 'absent'"
    assert caught.value.outcome is None
    assert client3.get("absent", None) is None
    assert client3.get("absent", b"default") == b"default"
    assert "absent" not in client3


def test_a_deleted_key_is_absent_and_deleting_it_again_succeeds(client3: dkv.Client) -> None:
    client3.put("deleted", b"1")
    assert "deleted" in client3
    deleted = client3.delete("deleted")
    assert "deleted" not in client3
    assert client3.delete("deleted").version > deleted.version


def test_the_client_has_the_ring_of_its_cluster(cluster3: dkv.Cluster, client3: dkv.Client) -> None:
    assert client3.ring == cluster3.ring
    assert client3.nodes == ("n1", "n2", "n3")


def test_status_has_an_entry_for_every_node(cluster3: dkv.Cluster, client3: dkv.Client) -> None:
    client3.put("status", b"1")
    for id, status in client3.status().items():
        assert status is not None
        assert status.node_id == id
        assert status.records >= 1
        assert status.scrubbed_ms == 0
        assert {peer.id for peer in status.peers} | {id} == set(cluster3.nodes)


# ---- bad arguments ----


@pytest.mark.parametrize("key", ["", b"", "k" * 16385, "ü" * 8193, "\ud800"])
def test_a_bad_key_is_refused(client3: dkv.Client, key: str | bytes) -> None:
    for call in (client3.get, client3.delete, lambda key: client3.put(key, b"")):
        with pytest.raises(ValueError, match=r"key") as caught:
            call(key)
        assert isinstance(caught.value, errors.InvalidArgumentError)


def test_commands_treat_the_empty_key_as_absent(client3: dkv.Client) -> None:
    answers = {"GET": None, "DEL": 0, "EXISTS": 0, "TTL": -2, "LPOP": None, "MGET": [None]}
    assert {name: client3.command(name, "") for name in answers} == answers
    with pytest.raises(dkv.InvalidArgumentError, match="key"):
        client3.command("SET", "", "value")


def test_a_value_above_the_limit_is_refused_and_changes_nothing(client3: dkv.Client) -> None:
    client3.put("limit", b"old")
    with pytest.raises(errors.InvalidArgumentError, match="1,048,577") as caught:
        client3.put("limit", bytes(VALUE_MAX + 1))
    assert caught.value.outcome == "not applied"
    assert client3.get("limit") == b"old"


@pytest.mark.parametrize("wrong", [None, True, 1.5j, ["a"]])
def test_a_key_or_value_that_is_neither_text_nor_bytes_is_a_type_error(
    client3: dkv.Client, wrong: object
) -> None:
    with pytest.raises(TypeError, match="must be str or bytes-like"):
        client3.get(wrong)  # type: ignore[call-overload]
    with pytest.raises(TypeError, match="must be str or bytes-like"):
        client3.put("key", wrong)  # type: ignore[arg-type]


def test_a_key_with_gaps_is_refused(client3: dkv.Client) -> None:
    with pytest.raises(BufferError):
        client3.put(memoryview(b"abcdef")[::2], "gaps")


@pytest.mark.parametrize(
    "timeout",
    [
        *(0, -1, 60.1, float("nan"), float("inf"), 2**64),
        *(pytest.param(10**5000, id="huge"), pytest.param(-(10**5000), id="minus huge")),
    ],
)
def test_a_timeout_outside_its_limits_is_refused(client3: dkv.Client, timeout: float) -> None:
    with pytest.raises(errors.InvalidArgumentError, match="timeout"):
        client3.get("key", timeout=timeout)
    with pytest.raises(errors.InvalidArgumentError, match="timeout"):
        client3.put_many({"key": b""}, timeout=timeout)
    with pytest.raises(errors.InvalidArgumentError, match="timeout"):
        dkv.connect("127.0.0.1:1", timeout=timeout)
    with pytest.raises(errors.InvalidArgumentError, match="timeout"):
        dkv.sim.World(1, 1).get("key", timeout=timeout)


@pytest.mark.parametrize("timeout", ["1", b"1", [1], {}, object()])
def test_a_timeout_that_is_not_a_number_is_a_type_error(
    client3: dkv.Client, timeout: object
) -> None:
    with pytest.raises(TypeError, match="a number of seconds"):
        client3.get("key", timeout=timeout)  # type: ignore[call-overload]


def test_a_timeout_may_be_any_kind_of_number(client3: dkv.Client) -> None:
    client3.put("timeout", b"", timeout=Fraction(5, 2))  # type: ignore[arg-type]
    client3.put("timeout", b"", timeout=Decimal("2.5"))  # type: ignore[arg-type]
    client3.put("timeout", b"", timeout=True)


def test_an_unknown_level_is_refused(client3: dkv.Client) -> None:
    with pytest.raises(errors.InvalidArgumentError, match="level"):
        client3.get("key", read="most")  # type: ignore[call-overload]
    with pytest.raises(errors.InvalidArgumentError, match="errors"):
        client3.get_many([], errors="ignore")  # type: ignore[call-overload]


# ---- many keys ----


def test_many_values_come_back_in_order(client3: dkv.Client) -> None:
    items = {f"many {i}": b"%d" % i for i in range(5000)}
    results = client3.put_many(items)
    assert len(results) == 5000
    assert all(len(result.replicas) == 3 for result in results)
    keys = [*reversed(items), "absent"]
    assert client3.get_many(keys) == [items.get(key) for key in keys]
    client3.delete_many(list(items)[:100])
    assert client3.get_many(list(items)[:101]) == [None] * 100 + [b"100"]


def test_put_many_takes_pairs_of_any_kind(client3: dkv.Client) -> None:
    client3.put_many((bytes([97 + i]), f"{i}") for i in range(3))
    client3.put_many([("d", bytearray(b"3")), (bytearray(b"e"), memoryview(b"4"))])
    assert client3.get_many(["a", "b", "c", "d", "e"]) == [b"0", b"1", b"2", b"3", b"4"]
    assert client3.put_many({}) == []
    assert client3.get_many(iter([])) == []


def test_one_call_can_store_many_large_values(client3: dkv.Client) -> None:
    items = {f"large {i}": bytes([i]) * VALUE_MAX for i in range(12)}
    client3.put_many(items, timeout=60)
    assert client3.get_many(items, timeout=60) == list(items.values())


def test_a_single_text_is_not_accepted_as_a_list_of_keys(client3: dkv.Client) -> None:
    with pytest.raises(TypeError, match="keys must be a sequence, not a single str"):
        client3.get_many("abc")
    with pytest.raises(TypeError, match="keys must be a sequence, not a single bytes"):
        client3.delete_many(b"abc")


@pytest.mark.parametrize(
    ("wrong", "error"),
    [
        (True, TypeError),
        (None, TypeError),
        ("\ud800", errors.InvalidArgumentError),
        (memoryview(b"abcdef")[::2], BufferError),
        (memoryview(bytearray(b"ab")), ValueError),
    ],
)
def test_a_batch_with_an_unusable_key_or_value_sends_nothing(
    client3: dkv.Client, wrong: Any, error: type[Exception]
) -> None:
    if isinstance(wrong, memoryview) and wrong.contiguous:
        wrong.release()
    items = [(f"typed {i}", b"") for i in range(3000)]
    # Only keys must be contiguous.
    for item in [(wrong, b"")] if error is BufferError else [("typed", wrong), (wrong, b"")]:
        with pytest.raises(error):
            client3.put_many([*items, item])
    with pytest.raises(error):
        client3.get_many([*(key for key, _ in items), wrong])
    assert "typed 0" not in client3


def test_a_batch_reports_failures_by_key_and_does_the_rest(client3: dkv.Client) -> None:
    items = [("good", b"1"), ("k" * 16385, b"2"), (bytearray(20000), b"3")]
    named = r"2 of 3 puts failed; key 'k{59}…: the key has 16,385 bytes; at most 16,384"
    with pytest.raises(errors.InvalidArgumentError, match=named) as caught:
        client3.put_many(items)
    assert set(caught.value.failures) == {"k" * 16385, bytes(20000)}
    assert client3.get("good") == b"1"
    returned = client3.put_many(items, errors="return")
    assert isinstance(returned[0], dkv.PutResult)
    assert [type(item) for item in returned[1:]] == [errors.InvalidArgumentError] * 2


# ---- threads ----


def test_threads_share_a_client(client3: dkv.Client) -> None:
    wrong: list[object] = []

    def work(number: int) -> None:
        for i in range(100):
            key, value = f"thread {number} {i % 7}", b"%d %d" % (number, i)
            client3.put(key, value)
            if client3.get(key) != value:
                wrong.append(key)
        keys = [f"batch {number} {i}" for i in range(300)]
        client3.put_many(dict.fromkeys(keys, b"x"))
        if client3.get_many(keys) != [b"x"] * 300:
            wrong.append("batch")

    threads = [threading.Thread(target=work, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not wrong


# ---- failures ----


@pytest.fixture
def paused(cluster3: dkv.Cluster) -> Iterator[dkv.Client]:
    """A connected client of a cluster whose nodes are all paused."""
    with cluster3.client() as client:
        client.put("paused", b"before")
        for node in cluster3.nodes:
            cluster3.pause(node)
        try:
            yield client
        finally:
            for node in cluster3.nodes:
                cluster3.resume(node)
            cluster3.wait_ready()


def test_reads_succeed_while_the_owner_is_paused(
    cluster3: dkv.Cluster, client3: dkv.Client
) -> None:
    client3.put("hedged", b"value")
    owner = client3.ring.owner("hedged")
    cluster3.pause(owner)
    try:
        found = client3.get_versioned("hedged")
    finally:
        cluster3.resume(owner)
        cluster3.wait_ready()
    assert found.value == b"value"
    assert owner not in found.replicas


def test_a_timeout_error_has_the_outcome_of_the_write(paused: dkv.Client) -> None:
    with pytest.raises(errors.TimeoutError) as caught:
        paused.get("paused", timeout=0.2)
    assert isinstance(caught.value, TimeoutError)
    assert caught.value.outcome is None
    with pytest.raises(errors.TimeoutError) as caught:
        paused.put("paused", b"after", timeout=0.2)
    assert caught.value.outcome == "unknown"
    assert len(caught.value.nodes) == 1


def test_if_the_coordinator_dies_the_write_is_unknown_and_the_error_gives_advice() -> None:
    with dkv.Cluster(3, 3) as cluster, cluster.client(write="quorum") as client:
        client.put("key", b"before", write="all")  # which borrows no versions
        owner = cluster.ring.owner("key")  # coordinates writes at level one
        # The machine's boot id chose the first put's coordinator. Without a connection to the
        # owner, the client would not send the next put to that paused node, but to another one.
        wait_until(lambda: client.get_versioned("key").replicas == (owner,), "the owner answers")
        with (
            killing_after_request(cluster, owner) as value,
            pytest.raises(errors.UnavailableError) as caught,
        ):
            client.put("key", value, write="one")  # at quorum, another node would take over
        assert caught.value.outcome == "unknown"
        text = str(caught.value)
        assert text.startswith(f"the outcome of the put is unknown: {owner}: it was sent")
        assert text.endswith(
            "read the key before you repeat it; dkv does not retry it automatically"
        )
        for node in set(cluster.nodes) - {owner}:
            cluster.kill(node)
        with pytest.raises(errors.UnavailableError, match=r"^the get failed: ") as caught:
            client.get("key")
        assert all(f"{node}: " in str(caught.value) for node in cluster.nodes)


def test_a_buffer_cannot_be_resized_during_a_put(paused: dkv.Client) -> None:
    """After the put it can be resized again."""
    value = bytearray(b"value")

    def work() -> None:
        with pytest.raises(errors.TimeoutError):
            paused.put("paused", value, timeout=1)

    thread = threading.Thread(target=work)
    thread.start()
    refused = False
    while thread.is_alive() and not refused:
        try:
            value.append(1)
            value.pop()
        except BufferError:
            refused = True
    thread.join()
    assert refused
    value.clear()


def test_a_batch_prefers_to_raise_the_error_with_an_unknown_outcome(paused: dkv.Client) -> None:
    with pytest.raises(errors.TimeoutError) as caught:
        paused.put_many([("k" * 16385, b""), ("paused", b"after")], timeout=0.2)
    assert caught.value.outcome == "unknown"
    outcomes = {key: error.outcome for key, error in caught.value.failures.items()}
    assert outcomes == {"k" * 16385: "not applied", "paused": "unknown"}


def test_close_ends_calls_in_other_threads(cluster3: dkv.Cluster, paused: dkv.Client) -> None:
    ended: list[BaseException] = []
    value = bytes(20_000)

    def wait(call: str) -> None:
        try:
            if call == "put":
                paused.put("paused", value, timeout=60)
            else:
                paused.get_many([f"{i}" for i in range(3000)], timeout=60)
        except errors.Error as error:
            ended.append(error)

    threads = [threading.Thread(target=wait, args=(call,)) for call in ("put", "put", "many")]
    for count, thread in enumerate(threads[:2], 1):
        thread.start()
        wait_for_unread(cluster3, count * len(value))
    reads = paused.stats().reads
    threads[2].start()
    wait_until(lambda: paused.stats().reads > reads, "the reads begin")
    paused.close()
    for thread in threads:
        thread.join(30)
    assert [type(error) for error in ended] == [errors.CancelledError] * 3


def test_a_client_can_be_dropped_without_close(cluster3: dkv.Cluster) -> None:
    for _ in range(3):
        client = cluster3.client()
        client.put("dropped", b"1")
        del client
        gc.collect()


def test_a_failed_connection_names_the_address() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{unused.getsockname()[1]}"
        with pytest.raises(errors.UnavailableError, match=address):
            dkv.connect(address)


@pytest.mark.parametrize("seeds", ["", "localhost", "localhost:", "a:1,", ["a:1", "b"]])
def test_a_bad_address_is_refused(seeds: str | list[str]) -> None:
    with pytest.raises(errors.InvalidArgumentError, match="host:port"):
        dkv.connect(seeds)


@pytest.mark.parametrize("seeds", [7001, b"localhost:7001", [None], [b"localhost:7001"]])
def test_an_address_that_is_not_text_is_a_type_error(seeds: object) -> None:
    with pytest.raises(TypeError, match=r'"host:port'):
        dkv.connect(seeds)  # type: ignore[arg-type]


def test_repr_describes_the_client(cluster3: dkv.Cluster) -> None:
    with cluster3.client() as client:
        assert repr(client) == "<dkv.Client of cluster 'local': 3 nodes, N = 3>"
    assert repr(client) == "<dkv.Client: this client is closed>"


def test_importing_dkv_does_not_load_grpc() -> None:
    code = "import dkv, sys; dkv.Ring(['a'], 1); print([m for m in sys.modules if '_net' in m])"
    assert run_python(code).stdout == "[]\n"
