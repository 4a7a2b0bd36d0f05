"""A cluster of one node gets more."""

import urllib.request

import pytest
import redis
from archives import command
from processes import PATIENCE_S, free_ports, wait_until

import dkv
import dkv.backup


def test_a_single_node_serves_as_before_while_it_waits_for_new_ones():
    with dkv.Cluster(1) as cluster, cluster.client() as client, free_ports(2) as ports:
        address = cluster.plain_address("n1")
        new = [dkv.Member(f"n{port}", address=f"127.0.0.1:{port}") for port in ports]
        with pytest.raises(dkv.Error, match="goes on"):
            client.plan(add=new).apply(timeout=0.5)
        with redis.Redis.from_url(f"redis://{address}", socket_timeout=PATIENCE_S) as r:
            assert r.set("session", "ada", ex=3600) and r.get("session") == b"ada"
            assert r.execute_command("SENTINEL", "get-master-addr-by-name", "dkv")
            assert r.publish("news", "hello") == 0
        with urllib.request.urlopen(f"http://{address}/ready", timeout=PATIENCE_S) as answer:
            assert answer.status == 200
        cluster.kill("n1")  # as when a tunnel breaks, which must not lead to `dkv recover`
        (advice,) = client.change().advice
        assert advice.startswith("No node answers") and "recover" not in advice


@pytest.mark.slow
def test_a_client_still_opens_other_databases_after_its_first_node_has_left(tmp_path):
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put("key", b"value")
        file = str(tmp_path / "export.dkv")
        assert command(cluster, "export", file)[0] == 0
        cluster.add()
        client.plan(remove="n1").apply()
        wait_until(lambda: not cluster.alive("n1"), "n1 has stopped")
        dkv.backup.import_file(client, file, database=1)
        with dkv.connect(cluster.address("n2"), timeout=PATIENCE_S, database=1) as other:
            assert other.get("key") == b"value"
