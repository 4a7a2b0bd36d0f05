"""TLS between real processes: what works, and who is refused with which advice."""

import shutil
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import Up, run_dkv, wait_for_success, wait_until

import dkv
from dkv import errors, tls

HOST = "127.0.0.1"
MADE = ("n1", "n2", "client")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dkv.Cluster]:
    with dkv.Cluster(3, directory=tmp_path_factory.mktemp("tls"), tls=True) as cluster:
        yield cluster


def shown_certificate(address: str) -> str:
    """The certificate that the node with this address shows."""
    host, _, port = address.partition(":")
    return ssl.get_server_certificate((host, int(port)))


def await_certificate(address: str, file: Path) -> None:
    """Waits until the node with this address shows the certificate in the file."""
    expected = file.read_text()
    wait_until(lambda: shown_certificate(address) == expected, f"{address} shows {file}")


def works(cluster: dkv.Cluster) -> None:
    with cluster.client() as client:
        client.put("key", "value")
        assert client.get("key") == b"value"


def test_a_cluster_with_tls_survives_a_killed_node(cluster):
    with cluster.client() as client:
        client.put("large", b"x" * 1_000_000)
        cluster.kill("n2")
        assert client.get("large") == b"x" * 1_000_000
        client.put("small", b"1", write="quorum")
        cluster.start("n2")
        client.put("small", b"2")
        assert client.get("small", read="all") == b"2"


def test_a_node_joins_a_cluster_with_tls(tmp_path):
    with dkv.Cluster(1, directory=tmp_path, tls=True) as cluster:
        works(cluster)
        assert cluster.add() == "n2"
        works(cluster)
        cluster.kill("n1")
        cluster.start("n1")
        works(cluster)


def files_of(directory: Path, certificate: str = "client") -> dict[str, Path]:
    return {
        "certificate": directory / f"{certificate}.pem",
        "key": directory / f"{certificate}.key",
        "authority": directory / "authority.pem",
    }


def test_clients_without_a_valid_certificate_are_refused_with_advice(cluster, tmp_path):
    assert cluster.tls
    own = files_of(cluster.tls)
    other = tmp_path / "other"
    tls.issue(other, {})
    authority = {"authority": own["authority"]}
    refusals: list[tuple[tls.Tls | None, str]] = [
        (None, "only encrypted connections"),
        (authority, "only clients that show a certificate"),
        (other, "its certificate was issued by another authority"),
    ]
    for files, advice in refusals:
        with pytest.raises(errors.UnauthenticatedError, match=advice):
            dkv.connect(cluster.address("n1"), tls=files)
    wait_until(lambda: f"refused a client at {HOST}" in cluster.logs("n1"), "n1 logs the refusal")
    works(cluster)


def test_a_client_sees_that_its_own_certificate_cannot_be_used(cluster, tmp_path):
    assert cluster.tls
    shutil.copytree(cluster.tls, tmp_path / "expired")
    tls.issue(tmp_path / "expired", {}, ["client"], valid_days=0)
    with pytest.raises(errors.InvalidArgumentError, match=r"client.pem: this certificate expired"):
        dkv.connect(cluster.address("n1"), tls=tmp_path / "expired")
    mixed = files_of(cluster.tls) | {"key": cluster.tls / "n1.key"}
    with pytest.raises(errors.InvalidArgumentError, match=r"n1.key: is not the private key"):
        dkv.connect(cluster.address("n1"), tls=mixed)
    missing = files_of(cluster.tls, "nobody")
    with pytest.raises(errors.InvalidArgumentError, match=r"nobody.pem: No such file"):
        dkv.connect(cluster.address("n1"), tls=missing)
    with pytest.raises(errors.InvalidArgumentError, match="certificate and key"):
        dkv.connect(cluster.address("n1"), tls={"certificate": "a", "authority": "b"})
    with pytest.raises(errors.InvalidArgumentError, match="authority"):
        dkv.connect(cluster.address("n1"), tls={})


def test_a_client_with_tls_is_told_that_a_cluster_has_none(cluster3, cluster):
    with pytest.raises(errors.UnauthenticatedError, match="does not encrypt: connect without"):
        dkv.connect(cluster3.address("n1"), tls=cluster.tls)
    with cluster3.client() as client:
        client.put("key", "value")


def test_changed_certificates_are_used_without_a_restart(cluster):
    assert cluster.tls
    with cluster.client() as client:
        client.put("key", "before")
        tls.issue(cluster.tls, {"n1": [HOST], "n2": [HOST], "n3": [HOST]}, ["client"])
        await_certificate(cluster.address("n1"), cluster.tls / "n1.pem")
        assert "the TLS files have changed" in cluster.logs("n1")
        client.put("key", "after")
    works(cluster)


@pytest.mark.slow
def test_a_new_authority_replaces_the_old_one_while_the_cluster_works(tmp_path):
    """First everybody trusts both, then gets a certificate of the new one."""
    with dkv.Cluster(3, directory=tmp_path / "cluster", tls=True) as cluster:
        assert cluster.tls
        client = cluster.client()
        client.put("key", "value")
        tls.issue(tmp_path / "new", {node: [HOST] for node in cluster.nodes})
        with (cluster.tls / "authority.pem").open("a") as both:
            both.write((tmp_path / "new" / "authority.pem").read_text())
        for node in cluster.nodes:
            for end in ("key", "pem"):
                shutil.copy(tmp_path / "new" / f"{node}.{end}", cluster.tls / f"{node}.{end}")
            await_certificate(cluster.address(node), cluster.tls / f"{node}.pem")
        for node in cluster.nodes:
            cluster.kill(node)
            cluster.start(node)
        wait_for_success(lambda: client.get("key"))
        with dkv.connect(cluster.address("n1"), tls=tmp_path / "new") as other:
            other.put("key", "from a client of the new authority")
        client.close()


def test_a_node_continues_with_its_former_certificate_if_the_new_one_is_wrong(cluster):
    assert cluster.tls
    file, address = cluster.tls / "n3.pem", cluster.address("n3")
    await_certificate(address, file)
    valid = file.read_text()
    file.write_text((cluster.tls / "n1.pem").read_text())

    def is_logged() -> bool:
        return shown_certificate(address) == valid and "n3.key: is not" in cluster.logs("n3")

    wait_until(is_logged, "n3 reports the wrong file")
    assert "new connections use the former TLS files" in cluster.logs("n3")
    works(cluster)
    file.write_text(valid)


@pytest.mark.slow
def test_commands_find_the_certificates_of_dkv_up(tmp_path):
    with Up(tmp_path, "--nodes", "1", "--tls") as up:
        assert "Connections are encrypted" in up.text
        assert up.run("put", "greeting", "hello").returncode == 0
        assert up.run("get", "greeting").stdout == b"hello"
        with pytest.raises(errors.UnauthenticatedError):
            dkv.connect(up.address("n1"))


def test_dkv_certificates_makes_files_for_nodes_and_clients(cluster, tmp_path):
    directory = tmp_path / ("long-" * 20) / "certs"  # a message names the end of such a path
    directory.parent.mkdir()
    status, output = run_dkv(cluster, "certificates", str(directory), "n1=a", "n2=10.0.0.2,db2")
    assert (status, output.split()) == (0, [f"{directory}/{name}.pem" for name in MADE])
    assert {file.stem for file in directory.iterdir()} == {*MADE, "authority"}
    assert {file.stat().st_mode & 0o77 for file in directory.glob("*.key")} == {0}
    status, output = run_dkv(cluster, "certificates", str(directory), "n3=db3")
    assert (status, output) == (0, f"{directory}/n3.pem\n")
    (directory / "authority.key").unlink()
    status, output = run_dkv(cluster, "certificates", str(directory), "n4")
    assert status == 2 and "authority.key: is missing" in output
    status, output = run_dkv(cluster, "certificates", str(directory), "authority")
    assert status == 2 and "cannot have the name" in output
