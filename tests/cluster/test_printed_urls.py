"""The dkv:// URL that commands print lets an application start and write while a node is down."""

import os
import re
import shutil
import signal
from types import SimpleNamespace

import pytest
from processes import PATIENCE_S, Up

import dkv
from dkv.cli.urls import application_url


def test_the_url_of_dkv_up_outlives_its_first_node(tmp_path):
    with Up(tmp_path) as up:
        url = re.search(r"dkv://\S+", up.text)[0]
        os.kill(up.pid("n1"), signal.SIGKILL)
        with dkv.connect(url, timeout=PATIENCE_S) as client:
            assert sorted(client.put("key", "value").replicas) == ["n2", "n3"]


def test_a_url_names_a_few_nodes_on_different_machines():
    nodes = [f"{machine}:{port}" for machine in "abc" for port in range(1, 9)]
    cluster = SimpleNamespace(nodes=nodes, machine=lambda node: node[0], address=str)
    assert application_url(cluster, "u:p", 2) == "dkv://u:p@a:1,b:1,c:1,a:2,b:2/2?write=quorum"


def test_a_user_needs_only_the_url_and_the_file_of_the_ca(tmp_path, monkeypatch):
    users = {"shop": {"password": "secret", "read": [""], "write": [""]}}
    with dkv.Cluster(1, tls=True, users=users) as cluster:
        url = application_url(cluster, "shop:secret")
        file = shutil.copy(cluster.tls / "authority.pem", tmp_path / "ca")
        with dkv.connect(url, tls=file, timeout=PATIENCE_S) as client:
            assert client.put("key", "value") and client.command("PING") == "PONG"
        with pytest.raises(dkv.InvalidArgumentError, match=r"(?i)tls"):
            dkv.connect(url)
        with pytest.raises(dkv.InvalidArgumentError, match=r"typo\.pem(?!/)"):
            dkv.connect(url, tls=tmp_path / "typo.pem")
        monkeypatch.setenv("DKV_TLS", str(file))
        with dkv.connect(url, timeout=PATIENCE_S) as client:
            assert client["key"] == b"value"
