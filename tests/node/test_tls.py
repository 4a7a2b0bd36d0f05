"""dkv-node with `tls` in its configuration: its errors, and several nodes in one file."""

import shutil
import signal
import subprocess

import pytest
from certificates import sign
from processes import wait_for_success

import dkv
from dkv import node_program, tls

NODES = ("n1", "n2", "n3")


@pytest.fixture
def certificates(tmp_path):
    directory = tmp_path / "certificates"
    tls.issue(directory, {node: [] for node in NODES})
    return directory


@pytest.fixture
def config(tmp_path, ports, certificates):
    """Three nodes on this machine."""
    path = tmp_path / "dkv.yaml"
    lines = ["cluster: demo", "cluster_id: 6f1c2e07d3b9a845", "replication: 3", "node: n1"]
    lines += ["data: data", f"tls: {certificates.name}", "nodes:"]
    for id, port in zip(NODES, ports, strict=True):
        lines.append(f'  {id}: {{address: "127.0.0.1:{port}", host: m1}}')
    path.write_text("\n".join([*lines, ""]))
    return path


def check(config, *more):
    """Checks the configuration; returns the exit status and the errors."""
    done = subprocess.run(
        [node_program.path(), "--config", config, "--check", *more], capture_output=True, text=True
    )
    return done.returncode, done.stderr


def test_tls_makes_insecure_unnecessary(config):
    text = config.read_text().replace("127.0.0.1", "192.0.2.1")
    config.write_text(text)
    assert check(config) == (0, "")
    config.write_text(text.replace("tls:", "# tls:"))
    status, error = check(config)
    assert status == 2 and "`tls`" in error


def test_files_that_cannot_be_used_are_reported_before_the_start(config, certificates, tmp_path):
    shutil.copy(certificates / "n2.pem", certificates / "n1.pem")
    assert "n1.key: is not the private key" in check(config)[1]
    shutil.copy(certificates / "n2.key", certificates / "n1.key")
    status, error = check(config)
    assert status == 2 and "does not name the node n1" in error
    tls.issue(certificates, {"n1": []}, [], valid_days=0)
    assert "n1.pem: this certificate expired" in check(config)[1]
    tls.issue(certificates, {"n3": []}, ["n1"])
    assert "was not issued for nodes" in check(config)[1]
    tls.issue(tmp_path / "other", {"n1": []})
    files = {"certificate": "other/n1.pem", "key": "other/n1.key"}
    files["authority"] = "certificates/authority.pem"
    config.write_text(config.read_text().replace("tls: certificates", f"tls: {files}"))
    assert "was issued by another authority" in check(config)[1]
    config.write_text(config.read_text().replace("certificates/authority", "other/authority"))
    assert check(config) == (0, "")
    config.write_text(config.read_text().replace("'key'", "'keys'"))
    assert "unknown key keys" in check(config)[1]


def test_nodes_in_one_file_use_the_certificates_with_their_names(launch, config, certificates):
    running = launch("--config", config, "--members", "3")
    running.await_log(*(f"node {id} of cluster demo" for id in NODES))
    address = running.log.partition("listening on ")[2].partition(",")[0]
    with dkv.connect(address, tls=certificates) as client:
        wait_for_success(lambda: client.put("key", "value"))
        assert client.get("key", read="all") == b"value"
    assert running.stop(signal.SIGTERM) == 0


def test_a_node_joins_with_the_option_tls(launch, config, certificates, ports, tmp_path):
    """Without it, the node says what is missing."""
    first = launch("--config", config, "--members", "3")
    first.await_log(*(f"node {id} of cluster demo" for id in NODES))
    seed = f"127.0.0.1:{ports[0]}"
    options = ["--join", seed, "--node", "n4", "--data", tmp_path / "n4"]
    tls.issue(certificates, {"n4": []}, [])
    launch(*options).await_log("waits to join", "only encrypted connections")
    joining = launch(*options, "--tls", certificates)
    joining.await_log("n4 is not in the cluster map yet")


def test_nodes_with_and_without_tls_say_why_they_do_not_connect(launch, config, ports, tmp_path):
    plain = tmp_path / "plain.yaml"
    plain.write_text(config.read_text().replace("tls:", "# tls:").replace("data: data", "data: d2"))
    encrypted = launch("--config", config)
    other = launch("--config", plain, "--node", "n2")
    encrypted.await_log("no connection to node n2", "this server does not encrypt")
    other.await_log("no connection to node n1", "only encrypted connections")


@pytest.mark.slow
@pytest.mark.parametrize("key", ["ed25519", "ec -pkeyopt ec_paramgen_curve:P-521", "rsa:2048"])
def test_nodes_and_grpc_clients_may_have_other_kinds_of_keys(tmp_path, key):
    with dkv.Cluster(2, 2, directory=tmp_path / "cluster", tls=True, plain=False) as cluster:
        for name in ("n1", "n2", "client"):
            names = "DNS:client" if name == "client" else f"DNS:{name},IP:127.0.0.1"
            sign(cluster.tls, cluster.tls / name, name, names, key)
        for node in cluster.nodes:
            cluster.restart(node)
        with cluster.client() as client:
            client.put("key", b"value", write="all")
            assert client.get("key", read="all") == b"value"
