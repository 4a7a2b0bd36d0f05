"""`dkv.connect` sets defaults for all calls of a client, and finds a cluster without an address."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from processes import Recorder, wait_for_success

import dkv

WRITES: dict[str, Callable[..., object]] = {
    "put": lambda client, **options: client.put("key", b"value", **options),
    "delete": lambda client, **options: client.delete("other", **options),
    "put_many": lambda client, **options: client.put_many({"key": b"value"}, **options),
    "delete_many": lambda client, **options: client.delete_many(["other"], **options),
}
READS: dict[str, Callable[..., object]] = {
    "get": lambda client, **options: client.get("key", **options),
    "get_versioned": lambda client, **options: client.get_versioned("key", **options),
    "get_many": lambda client, **options: client.get_many(["key"], **options),
}
OTHERS: dict[str, Callable[..., object]] = {
    "status": lambda client, **options: client.status(**options),
    "verify": lambda client, **options: client.verify(**options),
}


@pytest.fixture(scope="module")
def two_of_three() -> Iterator[dkv.Cluster]:
    """A cluster with one dead node, so that calls at level "all" fail."""
    with dkv.Cluster(3) as cluster:
        with cluster.client() as client:
            client.put("key", b"value")
        cluster.kill("n3")
        yield cluster


@pytest.mark.parametrize("call", WRITES.values(), ids=WRITES)
def test_writes_use_the_default_level_of_the_client(
    two_of_three: dkv.Cluster, call: Callable[..., object]
) -> None:
    with two_of_three.client(write="quorum") as client:
        wait_for_success(lambda: call(client))
        with pytest.raises(dkv.UnavailableError):
            call(client, write="all")
    with dkv.connect(two_of_three.address("n1")) as client:
        with pytest.raises(dkv.UnavailableError):
            call(client)
        wait_for_success(lambda: call(client, write="quorum"))


@pytest.mark.parametrize("call", READS.values(), ids=READS)
def test_reads_use_the_default_level_of_the_client(
    two_of_three: dkv.Cluster, call: Callable[..., object]
) -> None:
    with dkv.connect(two_of_three.address("n1"), read="all") as client:
        with pytest.raises(dkv.UnavailableError):
            call(client)
        call(client, read="one")


def test_in_uses_the_default_level_of_the_client(two_of_three: dkv.Cluster) -> None:
    with two_of_three.client(read="all") as client, pytest.raises(dkv.UnavailableError):
        print("key" in client)


@pytest.mark.slow
@pytest.mark.parametrize("call", (WRITES | READS | OTHERS).values(), ids=WRITES | READS | OTHERS)
def test_every_call_uses_the_default_timeout_of_the_client(
    cluster3: dkv.Cluster, call: Callable[..., object]
) -> None:
    """The nodes do not answer. No request may wait for the usual timeout of 5 s."""
    with cluster3.client(timeout=17) as client:
        assert client._timeout == 17
        client._timeout = 0.3  # too short to connect on a busy machine
        native = client._native = Recorder(client._native)
        try:
            for node in cluster3.nodes:
                cluster3.pause(node)
            with contextlib.suppress(dkv.TimeoutError, dkv.UnavailableError):
                call(client)
            numbers = [one for _, all in native.calls for one in all if isinstance(one, int)]
            assert max(numbers) == 300, native.calls
        finally:
            for node in cluster3.nodes:
                cluster3.resume(node)
            cluster3.wait_ready()


@pytest.mark.parametrize("option", [{"write": "most"}, {"read": "some"}, {"timeout": 0}])
def test_invalid_defaults_are_refused_when_connecting(option: dict[str, str]) -> None:
    with pytest.raises(dkv.InvalidArgumentError, match=r"level|timeout"):
        dkv.connect("127.0.0.1:1", **option)  # type: ignore[arg-type]


# ---- finding the cluster ----


def test_without_an_address_the_client_uses_dkv_connect(
    cluster3: dkv.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DKV_CONNECT", cluster3.address("n2"))
    with dkv.connect(write="quorum") as client:
        client.put("key", b"value")


def test_without_an_address_the_client_finds_the_cluster_of_dkv_up(tmp_path: Path) -> None:
    env = os.environ | {"XDG_STATE_HOME": str(tmp_path), "TMPDIR": str(tmp_path), "DKV_CONNECT": ""}
    code = "import dkv\nwith dkv.connect() as client: print(client.put('key', b'value').replicas)"

    def connect() -> subprocess.CompletedProcess[str]:
        return subprocess.run([sys.executable, "-c", code], env=env, capture_output=True, text=True)

    up = subprocess.Popen(
        [sys.executable, "-m", "dkv", "up", "--nodes", "1"],
        env=env | {"PYTHONUNBUFFERED": "1"},
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert up.stdout
        while "Ctrl-C" not in up.stdout.readline():
            assert up.poll() is None
        assert connect().stdout == "('n1',)\n"
    finally:
        up.terminate()
        up.communicate(timeout=30)
    assert "no cluster is running; start one with `dkv up`, or choose one with dkv.connect(" in (
        connect().stderr
    )
