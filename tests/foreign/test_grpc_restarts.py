"""A node keeps a unary call while a replica restarts, as long as its client waits."""

import os
import signal

import grpc
import pytest
from processes import wait_for_status, wait_until

import dkv


def test_a_put_waits_for_a_restart_unless_it_is_cancelled(stubs):
    def put(key):
        return stubs.dkv.PutRequest(key=key, value=b"value")

    with (
        dkv.Cluster(3) as cluster,
        cluster.client() as client,
        grpc.insecure_channel(cluster.address("n1")) as channel,
    ):
        kv = stubs.dkv_grpc.KVStub(channel)
        os.kill(cluster.pid("n3"), signal.SIGTERM)
        wait_until(lambda: not cluster.alive("n3"), "n3 has ended")
        with pytest.raises(grpc.RpcError) as caught:
            kv.Put(stubs.dkv.PutRequest(key=b"short", timeout_ms=300))
        error = stubs.dkv.Error.FromString(dict(caught.value.trailing_metadata())["dkv-error-bin"])
        assert error.restarting and error.missing == ["n3"]
        assert error.outcome == stubs.dkv.OUTCOME_NOT_APPLIED
        kept, cancelled = (kv.Put.future(put(key), timeout=60) for key in (b"kept", b"cancelled"))
        wait_for_status(client, "n1", lambda status: status.requests == 2)
        cancelled.cancel()
        wait_for_status(client, "n1", lambda status: status.requests == 1)
        cluster.start("n3")
        assert len(kept.result().replicas) == 3
        assert client.get_many(["kept", "cancelled", "short"], read="all") == [b"value", None, None]
