"""A gRPC client that knows only proto/dkv.proto watches keys."""

import queue

import grpc
import pytest
from processes import wait_until


@pytest.fixture
def d(stubs):
    return stubs.dkv


def waits(client):
    return client.status()["n1"]["waits"]


def test_a_wait_returns_each_new_state(kv, d, client3):
    first = kv.Wait(d.WaitRequest(key=b"key"))
    assert (first.changed, first.present) == (True, False)
    call = kv.Wait.future(d.WaitRequest(key=b"key", known=first.state, timeout_ms=60000))
    client3.put("key", "value", ttl=1000)
    second = call.result()
    assert (second.changed, second.present, second.value) == (True, True, b"value")
    assert 0 < second.ttl_ms <= 1000_000
    short = kv.Wait(d.WaitRequest(key=b"key", known=d.KeyState(), omits_value=True))
    assert (short.present, short.value, short.state) == (True, b"", second.state)
    other = kv.InDatabase(d.DatabaseRequest(database=2, wait=d.WaitRequest(key=b"key"))).wait
    assert (other.changed, other.present) == (True, False)


@pytest.mark.slow
def test_no_change_is_no_error_even_if_the_deadline_comes_first(kv, d):
    known = kv.Wait(d.WaitRequest(key=b"quiet")).state
    reply = kv.Wait(d.WaitRequest(key=b"quiet", known=known, timeout_ms=60000), timeout=2)
    assert (reply.changed, reply.state) == (False, known)


def test_the_edges_of_the_timeout(kv, d):
    def wait(timeout_ms, deadline_s=60):
        request = d.WaitRequest(key=b"quiet", known=known, timeout_ms=timeout_ms)
        try:
            return kv.Wait(request, timeout=deadline_s).changed
        except grpc.RpcError as error:
            return error.code().name

    known = kv.Wait(d.WaitRequest(key=b"quiet")).state
    assert [wait(1), wait(2), wait(1, None), wait(1, 5e6), wait(1, 1e9)] == [False] * 5
    for timeout_ms in (60_001, 2**31 - 1, 2**31, 2**32 - 1):
        assert wait(timeout_ms) == "INVALID_ARGUMENT"
    for deadline_s in (-1, 1e-9, 0.001, 0.004):
        assert wait(0, deadline_s) in (False, "DEADLINE_EXCEEDED")


def test_a_cancelled_call_leaves_the_node(kv, d, client3):
    call = kv.Wait.future(d.WaitRequest(key=b"never", known=d.KeyState(), timeout_ms=60000))
    wait_until(lambda: waits(client3) == 1, "it waits")
    call.cancel()
    wait_until(lambda: waits(client3) == 0, "it has gone", 30)


def test_a_session_cancels_a_wait_and_is_refused_beyond_the_limit(kv, d, client3):
    most = 32768
    wait = d.WaitRequest(key=b"never", known=d.KeyState(), timeout_ms=60000)
    batches = queue.SimpleQueue()
    session = kv.Session(iter(batches.get, None))
    for first in range(0, most, 4096):
        requests = [d.Request(id=i, wait=wait) for i in range(first, first + 4096)]
        batches.put(d.RequestBatch(requests=requests))
    batches.put(d.RequestBatch(requests=[d.Request(id=most, wait=wait)]))
    [refused] = next(session).replies
    assert refused.id == most and "too many watches" in refused.error.message
    with pytest.raises(grpc.RpcError) as caught:
        kv.Wait(wait)
    assert caught.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    batches.put(d.RequestBatch(requests=[d.Request(id=7, cancel=d.CancelRequest())]))
    assert [reply.id for reply in next(session).replies] == [7]
    session.cancel()
    batches.put(None)
    wait_until(lambda: waits(client3) == 0, "all have gone", 30)
