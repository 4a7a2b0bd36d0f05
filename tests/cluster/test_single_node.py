"""A cluster of one node gets more."""

import urllib.request

import pytest
import redis
from processes import PATIENCE_S, free_ports

import dkv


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
