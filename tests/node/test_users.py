"""Users of a cluster, their passwords and their rights."""

import dataclasses
import os
import subprocess
import sys
from pathlib import Path

import grpc
import pytest
from processes import PATIENCE_S, wait_for_success

import dkv
from dkv import errors, node_program, tls
from dkv._client.listing import START
from dkv._transfer import _storing
from dkv._transfer._exports import RECEIPTS, Record

NODES = ("n1", "n2", "n3")
REFUSED = "the name or the password is wrong"


@dataclasses.dataclass
class Secured:
    """A cluster with users."""

    address: str
    certificates: str
    authority: dict[str, str]
    log: object

    def connect(self, user=None, password=None):
        """A client without a certificate."""
        return dkv.connect(self.address, tls=self.authority, user=user, password=password)


@pytest.fixture
def secured(launch, ports, tmp_path):
    """alice has a password, reports a certificate; both may do different things."""
    certificates = tmp_path / "certs"
    tls.issue(certificates, {node: [] for node in NODES}, ["reports", "unknown"])
    config = tmp_path / "dkv.yaml"
    stored = tls.stored_password("open sesame")
    lines = ["cluster: demo", "cluster_id: 6f1c2e07d3b9a845", "replication: 3", "node: n1"]
    lines += ["data: data", "tls: certs", "users:"]
    rights = 'read: ["app:", "shared"], write: ["app:", "inbox:"]'
    lines += [f'  alice: {{password: "{stored}", {rights}}}']
    lines += ['  reports: {read: [""]}', "nodes:"]
    for id, port in zip(NODES, ports, strict=True):
        lines.append(f'  {id}: {{address: "127.0.0.1:{port}", host: m1}}')
    config.write_text("\n".join([*lines, ""]))
    running = launch("--config", config, "--members", "3")
    running.await_new_members(len(NODES))
    authority = {"authority": str(certificates / "authority.pem")}
    return Secured(f"127.0.0.1:{ports[0]}", str(certificates), authority, running)


def files_of(secured, name):
    return secured.authority | {
        "certificate": f"{secured.certificates}/{name}.pem",
        "key": f"{secured.certificates}/{name}.key",
    }


@pytest.mark.slow
def test_a_missing_right_shows_in_the_status_but_only_the_log_names_the_user(secured):
    with secured.connect("alice", "open sesame") as alice:
        wait_for_success(lambda: alice.put("app:1", "value"))
        before = sum(one.refused_permission for one in alice.status(timeout=PATIENCE_S).values())
        with pytest.raises(errors.PermissionDeniedError, match="alice may not write this key"):
            alice.put("salaries", "value")
        nodes = alice.status(timeout=PATIENCE_S).values()
    assert sum(one.refused_permission for one in nodes) == before + 1
    (text,) = {one.message for node in nodes for one in node.refusals if one.cause == "permission"}
    assert "the log of the node names it" in text and "alice" not in text
    secured.log.await_log("refused alice at 127.0.0.1")
    assert "salaries" not in secured.log.log


def test_users_may_do_only_what_their_rights_allow(secured):
    with secured.connect("alice", "open sesame") as alice:
        wait_for_success(lambda: alice.put("app:1", "value"))
        assert alice.get("app:1") == b"value"
        assert list(alice.keys("app:")) == [b"app:1"]
        assert alice.get("shared", None) is None
        assert [row.key for row in alice.usage("app:").largest] == [b"app:1"]
        activity = alice._activity("app:1", {"n1": 0}, 5)["n1"]
        assert activity and activity["notices"] == []  # only operators see the log
        alice.put("inbox:1", "value")
        refusals = [
            lambda: alice.put("shared", "value"),
            lambda: alice.delete("other"),
            lambda: alice.get("other"),
            lambda: alice.usage(),
            lambda: list(alice.sizes("inbox:")),
            lambda: alice.put("inbox:1", "value", if_absent=True),  # it would tell that it exists
            lambda: list(alice.keys()),
            lambda: alice._activity("other", {"n1": 0}, 5),
            alice.cancel_change,
            alice.compact,
        ]
        for refused in refusals:
            with pytest.raises(errors.PermissionDeniedError, match="alice"):
                refused()
        with pytest.raises(errors.PermissionDeniedError) as caught:
            alice.put("x" * 1000, b"large" * 100_000)
        assert caught.value.outcome == "not applied"
        assert alice.get("app:1") == b"value"
    with dkv.connect(secured.address, tls=files_of(secured, "reports")) as reports:
        assert reports.get("app:1") == b"value"
        with pytest.raises(errors.PermissionDeniedError, match="reports may not write"):
            reports.put("app:1", "other")
    with dkv.connect(secured.address, tls=files_of(secured, "n2")) as node:
        node.put("other", "nodes may do everything")


@pytest.mark.slow
def test_a_snapshot_gives_no_further_rights(secured):
    with secured.connect("alice", "open sesame") as alice:
        wait_for_success(lambda: alice.snapshot().close())  # a new cluster has yet to reach level 3
        with alice.snapshot(timeout=PATIENCE_S) as moment:
            refusals = [
                lambda: moment.get("other"),
                lambda: list(moment.keys()),
                lambda: next(moment._pages(1, b"app:").pages(START)),
                lambda: next(moment._pages(RECEIPTS, b"app:").pages(START)),
            ]
            for refused in refusals:
                with pytest.raises(errors.PermissionDeniedError, match="alice"):
                    refused()
        receipt = Record(b"r", b"", dkv.Version(1 << 20, 1), 1 << 47, 0, RECEIPTS)
        (result,) = _storing.store(alice, [receipt], "all", as_new=False)
        assert isinstance(result, errors.PermissionDeniedError) and "receipts" in str(result)


@pytest.mark.slow
def test_backups_and_restores_keep_to_the_rights_of_their_user(secured, tmp_path):
    url = tmp_path / "archive"
    with dkv.connect(secured.address, tls=files_of(secured, "n2"), database=3) as admin:
        wait_for_success(lambda: admin.put("app:1", "value"))
        wait_for_success(lambda: dkv.backup.run(admin, url, once=True))
    with secured.connect("alice", "open sesame") as alice:
        with pytest.raises(errors.PermissionDeniedError, match="alice"):
            dkv.backup.run(alice, tmp_path / "refused")
        with pytest.raises(errors.PermissionDeniedError, match="alice may not use database 3"):
            dkv.backup.restore(alice, url, database=3, rewind=True, confirm=True)
    assert not (tmp_path / "refused").exists()


@pytest.mark.slow
def test_an_export_names_the_databases_that_its_user_may_not_read(secured, tmp_path):
    def export(*options):
        command = [sys.executable, "-m", "dkv", "export", tmp_path / "backup", "--prefix", "app:"]
        login = {"DKV_USER": "alice", "DKV_PASSWORD": "open sesame"}
        environment = os.environ | login | {"DKV_TLS": secured.certificates}
        command += ["--connect", secured.address, *options]
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        return done.returncode, done.stderr

    def put(database):
        with dkv.connect(secured.address, tls=files_of(secured, "n2"), database=database) as node:
            wait_for_success(lambda: node.put("app:1", "value"))

    put(0)
    assert export() == (0, "1 key exported\n")
    put(3)
    status, said = export()
    assert status == 5 and said.startswith("1 key exported\n") and "may not read: 3;" in said
    with dkv.connect(secured.address, tls=files_of(secured, "n2")) as node:
        node.put("app:2", "later")
        done = dkv.backup.import_file(node, tmp_path / "backup", restore=True, delete=True)
        assert done.deleted == 1 and "app:2" not in node and done.notes[0].endswith("left out: 3")
    status, said = export("--database", "3")
    assert status == 5 and "alice" in said and "exported" not in said
    status, said = export("--prefix", "")
    assert status == 5 and "alice may not list" in said and "with --prefix" in said
    assert "have keys: 0, 3; choose one with --database" in said


def test_a_node_reads_the_new_map_of_a_change_only_for_operators(secured):
    authority = Path(secured.authority["authority"]).read_bytes()
    options = [("grpc.ssl_target_name_override", "dkv-node")]
    metadata = [("dkv-user", "alice"), ("dkv-password", "open sesame")]
    credentials = grpc.ssl_channel_credentials(authority)
    with (
        grpc.secure_channel(secured.address, credentials, options) as channel,
        pytest.raises(grpc.RpcError, match="alice may not change the cluster"),
    ):
        channel.unary_unary("/dkv.v1.Admin/Change")(b"no map", metadata=metadata)


@pytest.mark.slow
def test_strangers_learn_nothing(secured):
    """A wrong password and an unknown name get the same answer."""
    for user, password in (("alice", "wrong"), ("bob", "open sesame"), ("reports", "")):
        with pytest.raises(errors.UnauthenticatedError, match=REFUSED):
            secured.connect(user, password)
    with pytest.raises(errors.UnauthenticatedError, match="show a certificate"):
        secured.connect()
    with pytest.raises(errors.UnauthenticatedError, match="does not name a user"):
        dkv.connect(secured.address, tls=files_of(secured, "unknown"))
    with pytest.raises(errors.InvalidArgumentError, match="only sent over encrypted"):
        dkv.connect(secured.address, user="alice", password="open sesame")
    metadata = [("dkv-user", "alice"), ("dkv-password", "open sesame")]
    with grpc.insecure_channel(secured.address) as channel, pytest.raises(grpc.RpcError) as caught:
        channel.unary_unary("/dkv.v1.KV/Map")(b"", metadata=metadata)
    assert caught.value.code() == grpc.StatusCode.UNAUTHENTICATED
    secured.log.await_log("refused a client at 127.0.0.1")


def test_a_user_cannot_act_as_a_node(secured, tmp_path):
    """Not even with a certificate for n2, if another authority has issued it."""
    tls.issue(tmp_path / "other", {"n2": []})
    credentials = grpc.ssl_channel_credentials(
        Path(secured.authority["authority"]).read_bytes(),
        (tmp_path / "other/n2.key").read_bytes(),
        (tmp_path / "other/n2.pem").read_bytes(),
    )
    options = [("grpc.ssl_target_name_override", "dkv-node")]
    metadata = [("dkv-user", "alice"), ("dkv-password", "open sesame")]
    with (
        grpc.secure_channel(secured.address, credentials, options) as channel,
        pytest.raises(grpc.RpcError) as caught,
    ):
        exchange = channel.stream_stream("/dkv.v1.Peer/Exchange")
        next(exchange(iter([b""]), metadata=metadata, timeout=10))
    assert caught.value.code() == grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.slow
def test_the_command_line_takes_name_and_password_from_the_environment(secured):
    environment = {"DKV_CONNECT": secured.address, "DKV_TLS": secured.certificates}
    environment |= {"DKV_USER": "alice", "DKV_PASSWORD": "open sesame"}

    def run(*arguments):
        return subprocess.run(
            [sys.executable, "-m", "dkv", *arguments],
            env=os.environ | environment,
            capture_output=True,
            text=True,
        )

    wait_for_success(lambda: secured.connect("alice", "open sesame").put("app:2", "value"))
    assert run("get", "app:2").stdout == "value"
    denied = run("get", "other")
    assert denied.returncode == 5 and "alice may not read this key" in denied.stderr
    stored = run("password", "--password", "open sesame").stdout
    assert stored.startswith("scrypt:") and "sesame" not in stored


def test_administrative_calls_are_logged_with_the_name_of_the_caller(secured):
    with (
        dkv.connect(secured.address, tls=files_of(secured, "n1")) as node,
        pytest.raises(errors.PreconditionError),
    ):
        node.cancel_change()
    secured.log.await_log("n1 at 127.0.0.1", "asks this node to cancel a change")


def test_a_node_joins_only_with_the_users_of_the_cluster(secured, launch, tmp_path):
    tls.issue(secured.certificates, {"n4": []}, [])
    options = {"join": secured.address, "node": "n4", "data": str(tmp_path / "n4")}
    options |= {"tls": secured.certificates}
    wait_for_success(lambda: secured.connect("alice", "open sesame").put("app:1", "value"))
    with (  # it is no member yet
        dkv.connect(secured.address, tls=files_of(secured, "n4")) as stranger,
        pytest.raises(errors.PermissionDeniedError, match="n4 names no user and no member"),
    ):
        stranger.get("app:1")
    arguments = [f"--{name}={value}" for name, value in options.items()]
    refused = subprocess.run(
        [node_program.path(), *arguments], capture_output=True, text=True, timeout=60
    )
    assert refused.returncode != 0 and "other `users`" in refused.stderr
    config = (tmp_path / "dkv.yaml").read_text()
    users = config[config.index("users:") : config.index("nodes:")]
    lines = [f'{name}: "{value}"' for name, value in options.items()]
    (tmp_path / "n4.yaml").write_text("\n".join([*lines, users]))
    launch("--config", tmp_path / "n4.yaml").await_log("n4 is not in the cluster map yet")


def test_a_pod_joins_while_a_change_of_the_users_spreads(secured, launch, tmp_path, monkeypatch):
    tls.issue(secured.certificates, {"n4": []}, [])
    wait_for_success(lambda: secured.connect("alice", "open sesame").put("app:1", "value"))
    start = f"join: {secured.address}\nnode: n4\ndata: {tmp_path}/n4\ntls: {secured.certificates}\n"
    users = (tmp_path / "dkv.yaml").read_text().partition("users:")[2].partition("nodes:")[0]
    (tmp_path / "newer.yaml").write_text(f"{start}users:{users.replace('alice', 'alina')}")
    (tmp_path / "none.yaml").write_text(start)
    launch("--config", tmp_path / "newer.yaml").await_log("other `users`")
    monkeypatch.setenv("DKV_POD_ADDRESS", "db-{number}.db:7001")
    launch("--config", tmp_path / "none.yaml").await_log("other `users`")
    launch("--config", tmp_path / "newer.yaml").await_log("its pod adds it automatically")
