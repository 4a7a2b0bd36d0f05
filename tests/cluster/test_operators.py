"""The machines are the source of truth: several operators, lost directories and lost disks."""

import os
import pty
import re
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml
from deployments import deploy, interrupted, login, run, wheel
from machines import USER, imitate_systemd, in_network, run_in_network
from manual import blocks
from processes import PATIENCE_S, free_ports, wait_until

import dkv
from dkv import node_program
from dkv._cluster import backup_service, pem, sync

DKV = [sys.executable, "-m", "dkv"]
ATTACH, SWITCH, START_EMPTY = (
    [line.removeprefix("dkv ") for line in block.splitlines()]
    for block in blocks("docs/operators.md", "sh")
)


def bob(line, status=0):
    return run(f"{line} --directory bob", status)


def users_on(server):
    return yaml.safe_load((server.etc / "dkv/dkv.yaml").read_text())["users"].keys() - {"client"}


def boot(server):
    """Like systemd, this starts the node without an operator."""
    server.shell("rm -f run/pid")
    server.power_on()
    subprocess.run(["ssh", server.directory.name, "sudo -n systemctl start dkv-node"], check=True)


@pytest.fixture
def alice(tmp_path, monkeypatch):
    """The directory of one node with a user, behind a stand-in for ssh."""
    import stored_machines  # not on the path of the tests in a network

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("dkv.cli.deploy.interrupt_on_signals", lambda: None)
    with free_ports(2) as ports, stored_machines.machines_in(tmp_path) as directory:
        address, plain = (f"{stored_machines.HOST}:{port}" for port in ports)
        nodes, users = [dkv.Member("n1", address, plain=plain)], {"old": {"read": [""]}}
        dkv.Cluster(nodes, machines=["db1"], directory=directory, users=users).close()
        yield directory


def test_two_attached_programs_take_turns_and_keep_each_others_changes(alice, monkeypatch):
    monkeypatch.setattr(sync, "LOCK_S", 0)
    with dkv.Cluster.attach(alice) as first, dkv.Cluster.attach("bob", machines=["db1"]) as second:
        with first._site.changing():
            first.remove_user("old")
            with pytest.raises(dkv.LockedError, match=r"is changing this cluster.*\d on db1"):
                second.restart("n1")
        second.set_user("new", "secret")
        assert list(second.users) == ["new"]
        assert second.status()["n1"]
    assert re.fullmatch("new: .*\n", run(f"user list --directory {alice}"))


@pytest.mark.release
def test_a_bundle_without_the_nodes_authority_is_refused(alice):
    (certs,) = Path("db1").rglob("certs")
    before = {file: file.read_text() for file in certs.iterdir()}
    time.sleep(1)  # certificates count whole seconds
    dkv.tls.issue("bob/tls", {"n1": ["db1"]})
    shutil.copy("bob/tls/authority.pem", alice / "tls")
    for directory in (alice, Path("bob")):
        assert "lacks the CA" in run(f"attach {directory} db1", 5)
        (directory / "tls/authority.pem").unlink()
    assert "don't trust its CA" in run("attach bob db1", 5)
    assert before == {file: file.read_text() for file in certs.iterdir()}


@pytest.mark.release
def test_an_unreadable_file_reveals_no_other(alice):
    (file,) = Path("db1").rglob("dkv.yaml")
    (file.parent / "backup/environment/folder").mkdir(parents=True)
    said = run(f"restart --directory {alice}", 5)
    assert re.search("cannot read db1:.*/backup/environment", said) and "BEGIN" not in said


@pytest.mark.release
def test_data_that_was_moved_by_hand_is_not_lost(alice):
    run(f"put greeting hello --timeout 60 --directory {alice}")
    run(f"down --directory {alice}")
    (file,) = Path("db1").rglob("dkv.yaml")
    file.with_name("data").rename(file.with_name("moved"))
    file.write_text(re.sub("(?m)^data:.*", "data: moved", file.read_text()))
    run(f"deploy {alice}")
    assert run(f"get greeting --timeout 60 --directory {alice}").strip() == "hello"


@pytest.mark.release
def test_an_unknown_member_is_reported_after_the_work(alice, monkeypatch):
    updates = []
    monkeypatch.setattr("dkv._cluster.machines.Machines.others", lambda _: ["n9"])
    monkeypatch.setattr(backup_service.BackupService, "update", lambda *_, **__: updates.append(1))
    for line in ("deploy", "up --upgrade --directory"):
        assert "also has n9" in run(f"{line} {alice}", 4)
    assert len(updates) == 2


@pytest.mark.slow
def test_a_terminal_is_asked_before_the_cluster_is_destroyed(alice):
    keyboard, terminal = pty.openpty()
    command = [*DKV, "down", "--delete", "--directory", alice]
    with os.fdopen(keyboard, "r+b", 0) as person, os.fdopen(terminal) as screen:
        for answer, status in ((b"\n", 1), (b"y\n", 0)):
            person.write(answer)
            done = subprocess.run(command, stdin=screen, stderr=screen, timeout=PATIENCE_S)
            assert b"all data of node n1 on db1" in person.read(4096)
            assert done.returncode == status == len(list(Path("db1").rglob("meta")))


@pytest.mark.long
@in_network(2)
def test_changes_that_reached_different_machines_all_survive(network):
    db1, db2 = deploy(network, "db1 db2")
    run("user add contractor")
    shutil.copytree("prod", "bob")
    shutil.copytree("prod", "carol")
    db2.power_off()
    assert "n2 on db2" in run("user remove contractor", 4)
    assert "n2 on db2 is unreachable" in run("up", 3)
    db1.power_off()
    assert "rediss" not in run("user add nowhere", 3)
    boot(db2)
    url = bob("user add billing", 4)
    boot(db1)
    said = run("user list --directory carol")
    assert "n2 on db2 (contractor)" in said and "contractor:" not in said
    run("deploy carol")
    assert users_on(db1) == users_on(db2) == {"billing"}
    with login(url.replace("10.0.0.2", "10.0.0.1")) as billing:
        assert billing.ping()
    run("files celery --user billing")


@pytest.mark.release
@in_network(2)
def test_operators_at_the_same_moment_and_one_that_is_killed(network):
    servers = deploy(network, "db1 db2")
    run("user add first")
    code = "import dkv, os\nwith dkv.Cluster.attach('prod')._site.changing(): os._exit(0)"
    subprocess.run([sys.executable, "-c", code], check=True)

    sync.LOCK_S = 3 * PATIENCE_S

    def add(name):
        shutil.copytree("prod", name)
        with dkv.Cluster.attach(name) as cluster:
            cluster.set_user(name, "secret")

    with ThreadPoolExecutor() as pool:
        list(pool.map(add, "abc"))
    assert all(users_on(server) == {"first", *"abc"} for server in servers)


@pytest.mark.release
@in_network(3)
def test_a_stale_copy_keeps_members_settings_certificates_and_versions(network):
    _, db2, db3 = deploy(network, "db1")
    shutil.copytree("prod", "bob")
    shutil.copytree("prod", "ancient")
    own, later = node_program.path().read_bytes(), f"9{dkv.__version__[1:]}"
    newer = own.replace(dkv.__version__.encode(), later.encode())
    run("machine add db2")
    run("config set limits.requests=99")
    run("renew")
    run(f"deploy prod --wheel {wheel('newer.whl', newer)}")
    renewed = Path("prod/tls/n1.pem").read_text()

    assert "graded" not in run("deploy bob db1 db2")
    assert Path("bob/tls/n1.pem").read_text() == renewed
    assert "limits.requests=99" in bob("config set limits.scrub=1MiB")
    bob("machine replace db1 db3")
    assert (db3.directory / "programs/dkv-service").read_bytes() == newer
    assert f"n2 on db2 has {later}" in bob("up --upgrade", 5)
    assert "--downgrade" in run(f"deploy bob --wheel {wheel('own.whl', own)}", 5)
    assert [file.read_bytes() for file in db2.directory.glob("programs/*")] == [newer]
    said = run("deploy prod --wheel own.whl --downgrade")
    assert "Downgraded n2, n3" in said and "Upgraded" not in said

    assert "dkv attach" in run("deploy ancient", 5)
    for line in ("down", "down --delete"):
        assert "dkv attach" in run(f"{line} --directory ancient", 5)
    assert "--switch-ca" not in run("attach ancient db3")
    assert run("get greeting --directory ancient").strip() == "hello"
    assert not (network.servers["db1"].etc / "dkv").exists()


@pytest.mark.release
@in_network(3)
def test_a_lost_directory_is_rebuilt_with_a_new_authority(network):
    def application(trusted):
        with dkv.connect("10.0.0.2:7001", tls=trusted, user="shop", password="secret") as client:
            return client.get("greeting")

    def is_refused(trusted):
        try:
            return not application(trusted)
        except dkv.UnauthenticatedError:
            return True

    _, db2, _ = deploy(network, "db1 db2")
    run("user add shop --password-stdin", input="secret")
    Path("prod").rename("bob")
    old = {"authority": shutil.copy("bob/tls/authority.pem", "old.pem")}
    assert "dkv attach" in run("deploy prod db1 db2", 5)
    assert "db3 has no node" in run("attach prod db3", 5)
    Path("kept/tls").mkdir(parents=True)
    shutil.copy("bob/tls/authority.key", "kept/tls")
    assert f"{USER}@db2" in run(f"attach kept {USER}@db2")
    assert Path("kept/tls/authority.pem").read_text() == Path("old.pem").read_text()

    db2.power_off()
    assert "n2 on db2 did not get its new CA" in run(*ATTACH, 4)
    run(*SWITCH, 4)
    boot(db2)
    bob("renew")  # with the old CA, and without dropping the new one
    assert SWITCH[0] in run(*ATTACH)
    assert "--switch-ca" in run("renew", 5)
    assert application(old) == b"hello"
    run(*SWITCH)
    wait_until(lambda: is_refused(old), "the node has its new certificate")
    assert application("prod/tls") == b"hello"
    assert run("get greeting --directory kept --timeout 60").strip() == "hello"

    assert "copy their tls/authority.key" in run("renew --directory kept", 5)
    shutil.copy("prod/tls/authority.key", "kept/tls")
    run("attach kept")
    run("renew --directory kept")
    assert application("prod/tls") == b"hello" and is_refused(old)

    bundle = Path("prod/tls/authority.pem")
    bundle.write_text(pem.certificates(bundle.read_text())[0].text)
    run("deploy prod")
    run("restart")
    assert (db2.etc / "dkv/certs/authority.pem").read_text() == bundle.read_text()
    assert "don't trust its CA" in bob("renew", 5)
    assert run("get greeting --directory kept --timeout 60").strip() == "hello"
    run("machine add db3")


@pytest.mark.release
@in_network(3)
def test_an_empty_cluster_starts_after_the_loss_of_every_disk(network):
    servers = deploy(network, "db1 db2")
    url = run("user add shop")
    run("machine add db3")
    run("backup run archive --once")
    assert "there is still data on" in run(START_EMPTY[0], 5)
    for is_reinstalled in (False, True):
        for server in servers:
            server.power_off()
            server.shell("rm -r run/pid state/dkv")
        for server in servers:
            if is_reinstalled:
                server.shell("rm -r etc/dkv etc/default/* etc/systemd/system/* programs/*")
                server.power_on()
            else:
                boot(server)
        if not is_reinstalled:  # the first two have founded a cluster without the third
            run("put stray value --timeout 60")
        assert "--start-empty" in run("deploy prod", 5)
        if is_reinstalled:
            interrupted(START_EMPTY[0], dkv.Cluster, "wait_ready")
        for line in START_EMPTY:
            run(line.replace("s3://bucket/prod", "archive --timeout 60"))
        with login(url, "10.0.0.3") as shop:
            assert shop.mget("greeting", "stray") == [b"hello", None]
        assert len(list(Path().glob("db?/state/dkv/old-*/data/meta"))) == 2 * (not is_reinstalled)
    run("backup run archive --once")


@pytest.mark.release
def test_stale_and_lost_directories_of_0_5_0(tmp_path):
    from test_upgrade import tree_of

    run_in_network(take_over_from, 3, tmp_path, tree_of("0.5.0"))


def take_over_from(network, tree):
    def old(line):
        command = ["env", "-u", "DKV_NODE", f"PYTHONPATH={tree}", *DKV, "--directory=prod"]
        subprocess.run([*command, *line.split()], check=True)

    db1, db2, db3 = network.servers.values()
    for server in (db1, db2, db3):
        imitate_systemd(server)
    old("deploy prod db1 db2 --replication 1")
    old("user add contractor")
    shutil.copytree("prod", "bob")
    for line in ("user remove contractor", "user add billing", "renew", "machine remove db2"):
        old(line)
    old("machine add db3")  # another n2
    renewed = (db1.etc / "dkv/certs/n1.pem").read_text()

    assert "also has n2" in bob("user add reports", 4)
    assert users_on(db1) == {"billing", "reports"} and not (db2.etc / "dkv").exists()
    assert (db1.etc / "dkv/certs/n1.pem").read_text() == renewed
    run("restart")
    assert users_on(db3) == {"billing", "reports"} and "db3" in bob("machine list")
    old("restart")

    for server in (db1, db3):
        (server.etc / "dkv/sent/deployment.json").unlink()
    shutil.rmtree("prod")
    assert "also has n2" in run("attach prod db1", 4)
    run("attach prod db3")
    assert "Upgraded n1, n2" in run("deploy prod")
    assert "another CA" in run("machine add db2")
    assert users_on(db2) == {"billing", "reports"}
    assert "plain_mode=standalone" in run("config list")


PYTHON = """
    case $* in
    "-m venv .") mkdir bin lib; cp "$0" bin/python ;;
    "-m dkv"*) [ -d "${0%/*}/../lib" ] ;;
    esac
"""


@pytest.mark.release
@in_network(1)
def test_the_backup_service_gets_a_python_and_its_settings_from_any_operator(network):
    """Scripts stand in for Python and the service, so nothing connects to S3."""
    (db1,) = deploy(network, f"db1 --wheel {wheel('own.whl', node_program.path().read_bytes())}")
    shutil.copytree("prod", "bob")
    backup_service.BackupService._await_moment = lambda *_: None
    db1.install("backup-service", 'echo "$1" >>/run/calls')
    db1.install("install", 'mkdir -p "$4"')
    db1.install("python3", "exit 1")
    os.environ["AWS_CA_BUNDLE"] = "prod/tls/authority.pem"
    assert "needs Python 3.10" in run("deploy prod --backup s3://bucket/prod", 5)
    db1.install("python3.11", PYTHON)
    run("deploy prod --backup s3://bucket/prod")
    del os.environ["AWS_CA_BUNDLE"]

    db1.shell("rm -r lib/dkv-backup/*/lib run/calls")  # a system upgrade
    assert "s3://bucket/prod runs on db1" in run("deploy bob")
    assert db1.shell("test -d lib/dkv-backup/*/lib; tail -n 2 run/calls") == "stop\nstart\n"
    assert 'AWS_CA_BUNDLE="/etc/dkv/backup/s3.pem"' in db1.shell("cat etc/dkv/backup/environment")
    assert db1.shell("cat etc/dkv/backup/s3.pem") == Path("prod/tls/authority.pem").read_text()

    run("down")
    db1.shell("rm -r state/dkv/data")
    assert "dkv restore s3://bucket/prod" in run(START_EMPTY[0])
    assert not (db1.etc / "systemd/system/dkv-backup.service").exists()
    assert "runs on db1" in run("deploy prod")
    run("deploy bob --no-backup")
    assert "runs on" not in run("deploy prod") and not Path("prod/backup.json").exists()
