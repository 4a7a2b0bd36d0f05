"""A client that slept through a scale-down finds its keys, although old addresses are silent."""

import contextlib
import socket

import portable_site
import pytest
from pods import programs

import dkv

KEYS = [f"key {i}" for i in range(20)]


@pytest.mark.slow
def test_both_clients_read_and_write_after_a_whole_team_has_vanished(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # or both programs would import the project's own dkv
    portable = portable_site.build(tmp_path, like_windows=True, runs_nodes=False)["PYTHONPATH"]
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(dkv.Cluster(6, teams=True))
        client, run = stack.enter_context(cluster.client()), stack.enter_context(programs(portable))
        client.put_many(dict.fromkeys(KEYS, b"old"))
        members = client.ring.members
        key = next(one for one in KEYS if "n4" in client.ring.replicas(one))
        run(f"reader, writer = (dkv.connect({members[0].address!r}) for _ in range(2))")
        for one in members[3:]:  # or another program could take their ports
            for reservation in cluster._processes[one.id]._reserved:
                stack.enter_context(reservation.dup())
        cluster.resize(3)
        for address in (address for one in members[3:] for address in (one.address, one.plain)):
            host, _, port = address.rpartition(":")
            stack.enter_context(socket.create_server((host, int(port))))  # and never accepts
        run(f"assert reader.get({key!r}) == b'old'")
        run(f"writer.put({key!r}, b'new')")
        assert client.get(key) == b"new"
