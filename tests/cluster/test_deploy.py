"""`dkv deploy` and the commands for routine work, with real sshd and a stand-in for systemd.

tests/packaging/test_production.py has a real systemd, wheels and backups.
"""

import json
import re
import subprocess
import sys
import time
import zipfile
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from pathlib import Path
from unittest import mock

import archives
import pytest
import redis
from click.testing import CliRunner
from deployments import deploy, interrupted, login, run, wheel
from machines import imitate_systemd, in_network, run_in_network
from manual import blocks
from processes import wait_until

import dkv
from dkv import cli, node_program


def pids():
    with dkv.Cluster.attach("prod") as cluster:
        return [cluster.pid(node) for node in cluster]


@pytest.mark.long
@in_network(5)
def test_the_commands_of_the_guide(network):
    db2 = network.servers["db2"]
    for server in network.servers.values():
        imitate_systemd(server)
    for line in "".join(blocks("docs/deploy.md", "sh")).splitlines():
        if "--wheel" in line or "--backup" in line or line.startswith("pip "):
            continue  # test_production.py
        if "--zone" in line:
            continue  # the next test
        if "--nodes-per-machine" in line:
            continue  # test_nodes_per_machine.py
        if "replace db2" in line:
            db2.power_off()
        if "add db2" in line:
            db2.power_on()
        said = run(line.removeprefix("dkv ").partition(">")[0])
        assert "Regrouped" not in said  # it has had teams from the start
        if line.startswith(("dkv deploy", "dkv user add")):
            assert re.search(r"dkv://\S+:7001,\S+:7001\?write=quorum\n", said)
    assert sorted(re.findall(r"(db\d) .* running", run("machine list"))) == [
        f"db{i}" for i in (1, 2, 3, 4)
    ]
    assert list(db2.directory.glob("state/dkv/old-*/data/*"))
    assert [len(team) for team in json.loads(run("status --json"))["teams"]] == [3, 1]
    assert re.search("(?s)nothing to regroup.*changes nothing", run("plan regroup"))
    assert "dkv apply --directory /" in run("plan replication 2")


@pytest.mark.long
@in_network(6)
def test_the_guide_grows_a_cluster_with_zones_to_six_machines(network):
    (growth,) = (text for text in blocks("docs/deploy.md", "sh") if "--zone" in text)
    deploy(network, "db1 db2 db3 --zones a,b,c")
    for line in growth.splitlines():
        run(line.removeprefix("dkv "))
    with dkv.Cluster.attach("prod") as cluster:
        zones = {member.id: member.zone for member in cluster.ring.members}
        assert [sorted(map(zones.get, team)) for team in cluster.ring.teams] == [list("abc")] * 2


@pytest.mark.release
@in_network(5)
def test_a_forgotten_zone_is_noticed_and_corrected(network):
    deploy(network, "db1 db2 db3 --zones a,b,c")
    assert "dkv: Other nodes have zones, but not n4" in run("machine add db4")
    assert "dkv plan zone n4=a" in run("machine add db4 --zone a", 5)
    run("plan zone n4=a")
    run("apply")
    run("deploy prod db1 db2 db3 db4 --zones a,b,c,a")
    run("machine add db4 --zone a")
    with mock.patch("dkv.cli.zones._is_interactive", return_value=True):
        assert "Which zone is db5 in? [a]" in run("machine replace db4 db5", input="b\n")
    assert re.search(r"n5 +2 +b +db5", run("machine list"))


@pytest.mark.release
@in_network(2)
def test_users_change_without_restarts_and_reach_a_machine_that_was_down(network):
    _, db2 = deploy(network, "db1 db2")
    interrupted("user add shop", dkv.Cluster, "_restart_each")
    run("deploy prod")
    before = pids()
    assert "--replace" in run("user add shop", 5)
    assert "1 to 64" in run(f"user add {'x' * 99}", 2)
    assert "cluster's own" in run("user add client", 2)
    assert "cluster's own" in run("user remove client", 2)
    assert "reserved" in run("user add n7", 2)
    odd = run("user add web --prefix app: --database 2 --password-stdin", input="p@ss/$(x) '%\n")
    with dkv.connect(re.search(r"dkv://\S+", odd)[0], tls="prod/tls/authority.pem") as own:
        assert own.database == 2 and own.put("app:0", "x", timeout=60)
    with login(odd, "10.0.0.2") as web:
        assert web.set("app:1", "x") and web.info()["redis_mode"] == "standalone"
        with pytest.raises(redis.exceptions.NoPermissionError):
            web.get("greeting")
        assert "scrypt" not in run("user list")
        assert "web: reads app:*; writes app:*; databases [2]; scripts" in run("user list")
        assert "no user 'typo'" in run("files celery --user typo", 2)
        assert "only the databases" in run("files celery --user web --database 0", 2)
        assert re.search('(?s)Set DKV_PASSWORD.*Copy the.*:8001/2"', run("files celery --user web"))
        assert "add --user" in run("files celery")
        run("user remove shop")
        run("user remove web")
        with pytest.raises(redis.exceptions.NoPermissionError):
            web.get("app:1")
    assert "no user 'web'" in run("user remove web", 2)
    assert (run("user list"), pids()) == ("", before)

    with dkv.Cluster.attach("prod") as cluster:
        cluster.pause("n2")
    assert "first run `dkv restart n2`" in run("restart db1", 3)
    said = run("user add patient")
    assert "n2 does not answer" in said
    with login(said, "10.0.0.2") as patient:
        assert patient.ping()

    db2.power_off()
    said = run("user add late --read-only", 4)
    assert "n2 on db2 did not answer" in said
    run("config set limits.requests=100", 3)
    db2.shell("rm run/pid")
    db2.power_on()
    run("deploy prod")
    assert "requests" not in run("config list")
    with login(said, "10.0.0.2") as late:
        assert late.get("greeting") == b"hello"
        with pytest.raises(redis.exceptions.NoPermissionError):
            late.set("greeting", "")


@pytest.mark.release
@in_network(2)
def test_deploying_again_changes_only_what_differs(network):
    db1, db2 = deploy(network, "db1 db2 --zones a,b")
    before = pids()
    assert "Upgraded" not in run("deploy prod db2 db1 --zones b,a")
    assert "runs on db1 db2" in run("deploy prod db1", 5)
    assert "other zones" in run("deploy prod db1 db2 --zones a,a", 5)
    assert re.search("belongs to another node.*\nThat is n1 of", run("deploy other db1", 5))
    assert "machine replace" in run("machine remove db1", 2)
    assert "nonsense" in run("config set timing.nonsense=1", 2)
    assert pids() == before and "nonsense" not in run("config list")

    run("config set listen.grpc=10.0.0.77", 3)  # valid, but the node cannot bind it
    run("config unset listen.grpc")
    run("config set durability.interval=50 limits.cache_memory=32MiB listen.plain_version=7.2")
    assert '{"cache_memory": 33554432}' in (db2.etc / "dkv/dkv.yaml").read_text()

    newer = node_program.path().read_bytes() + b"newer"
    broken = wheel("broken.whl", '#!/bin/sh\n[ "$1" = --version ] && echo dkv-node 9.0.0')
    assert "runs its former program" in run(f"deploy prod --wheel {broken}", 5)
    with dkv.Cluster.attach("prod") as cluster:
        cluster.pause("n2")
    assert "Upgraded n1, n2" in run(f"deploy prod --wheel {wheel('newer.whl', newer)}")
    Path("newer.whl").unlink()
    assert "Upgraded" not in run("deploy prod")
    assert (db1.directory / "programs/dkv-service").read_bytes() == newer

    run("down")
    assert pids() == [None, None]  # attaching starts nothing
    run("restart")
    assert run("get greeting").strip() == "hello"


@pytest.mark.release
@in_network(3)
def test_old_data_moves_only_on_request_and_changes_resume(network):
    _, db2, db3 = deploy(network, "db1 db2")
    run("deploy other db3")
    assert "belongs to another node" in run("machine add db3 --move-old-data", 5)
    assert "is running" in run("machine add db2 --move-old-data", 5)
    assert "still a member" in run("machine add tester@db2 --move-old-data", 5)
    assert "already in the cluster" in run("machine replace db1 db2", 2)
    assert db2.ports() == db3.ports() == {7001, 8001}
    run("down --delete --directory other")

    interrupted("machine add db3 --zone c", dkv.plan, "wait")
    run("machine add db3 --zone c --move-old-data")
    with dkv.Cluster.attach("prod") as cluster:
        assert [one.zone for one in cluster.ring.members] == ["", "", "c"]

    db2.power_off()  # a new system, next to the old disk for data
    db2.shell("rm -r run/pid etc/dkv etc/default/* etc/systemd/system/* programs/*")
    db2.power_on()
    files = db2.shell("cd state/dkv/data; find . -type f | sort | xargs cksum")
    for line in ("deploy prod", "machine add db2"):
        assert "--move-old-data" in run(line, 5)
    run("machine add db2 --move-old-data")
    run("verify --timeout 60")

    interrupted("machine remove db2", dkv.plan, "wait")
    run("machine remove db2")
    assert not (db2.etc / "dkv").exists()
    assert db2.shell("cd state/dkv/old-*/data; find . -type f | sort | xargs cksum") == files
    assert "runs on db1 db3" in run("deploy prod db1 db2", 5)
    assert run("get greeting").strip() == "hello"


def follow_the_doctor(check, text, **blanks):
    """Runs the commands in the first sentence of a finding's fix, which must cure it."""

    def found():
        done = CliRunner().invoke(cli.main, ["doctor", "--json", "--directory=prod"])
        findings = json.loads(done.stdout)["findings"]
        return [one for one in findings if one["check"] == check and text in one["message"]]

    fix = wait_until(found, f"the doctor says {text!r}")[0]["fix"]
    for command in re.findall("`dkv ([^`]+)`", fix.partition("`. ")[0] + "`"):
        run(re.sub(r"\b[A-Z]+\b", lambda word: blanks.get(word[0], word[0]), command))
    wait_until(lambda: not found(), f"this has helped: {fix}")


@pytest.mark.release
@in_network(3)
def test_the_fixes_of_the_doctor_work(network):
    _, db2, _ = deploy(network, "db1 db2 db3 --replication 2")
    follow_the_doctor("copies", "replication factor")
    follow_the_doctor("access", "no users", NAME="shop")
    for fault in (dkv.Cluster.kill, dkv.Cluster.pause):
        with dkv.Cluster.attach("prod") as cluster:
            fault(cluster, "n1")
        follow_the_doctor("nodes", "n1 is unavailable")
    run("renew --days 1")
    follow_the_doctor("certificates", "expires")

    interrupted("config set listen.plain_version=7.2", dkv.Cluster, "_restart_each")
    run("restart db3")
    follow_the_doctor("settings", "plain_version", VALUE="7.2")

    db2.power_off()
    run("user remove shop", 4)
    db2.power_on()
    subprocess.run(["ssh", "db2", "sudo -n systemctl start dkv-node"], check=True)
    follow_the_doctor("settings", "differ in users")
    assert "shop" not in (db2.etc / "dkv/dkv.yaml").read_text()


def shorten(file, end):
    """Signs a certificate again, so that it expires at `end`."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    key = serialization.load_pem_private_key(file.with_name("authority.key").read_bytes(), None)
    old = x509.load_pem_x509_certificate(file.read_bytes())
    new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), old.serial_number)
    new = new.not_valid_before(old.not_valid_before_utc)
    new = new.not_valid_after(datetime.fromtimestamp(end, timezone.utc))
    for one in old.extensions:
        new = new.add_extension(one.value, one.critical)
    file.write_bytes(new.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


@pytest.mark.release
@in_network(2)
def test_certificates_can_be_renewed_after_they_have_expired(network):
    deploy(network, "db1 db2")
    run("user add shop")
    with dkv.Cluster.attach("prod") as cluster:
        end = time.time() + 5
        for name in ("n1", "n2", "client"):
            shorten(cluster.tls / f"{name}.pem", end)
        cluster._send_files()
    time.sleep(max(0, end + 1 - time.time()))
    assert "dkv renew --directory" in run("doctor", 2)
    run("renew")
    assert run("get greeting --timeout 60").strip() == "hello"


@pytest.mark.release
def test_an_upgrade_from_0_4_0_is_not_finished_unasked(tmp_path):
    from test_upgrade import tree_of

    run_in_network(upgrade_from, 2, tmp_path, tree_of("0.4.0"))


def upgrade_from(network, tree):
    for server in network.servers.values():
        imitate_systemd(server)
    old = ["env", "-u", "DKV_NODE", f"PYTHONPATH={tree}", sys.executable, "-m", "dkv"]
    subprocess.run([*old, "up", "--machines=db1,db2", "--directory=prod", "--systemd"], check=True)
    assert "version 0.4.0" in run("status")
    url = run("user add shop")
    assert "Upgraded n1, n2" in run("deploy prod db1 db2")
    assert "upgrade finish` first" in run("deploy prod --backup /mnt/archive", 5)
    assert f"version {dkv.__version__}, feature level 4" in run("status")
    with login(url) as shop:
        assert shop.info()["redis_mode"] == "cluster"  # its settings have stayed
    run("upgrade finish")


@pytest.mark.parametrize(
    ("line", "status", "text"),
    [
        ("deploy prod", 5, "no cluster in"),
        ("deploy prod db1 db2 --zones a", 2, "one zone for each"),
        ("deploy prod db1 db2 --zones a, --wheel empty.whl", 2, "zones, but not n2"),
        ("deploy prod db1 db1", 2, "named twice"),
        ("deploy db1 db2 db3", 2, "looks like a machine"),
        ("deploy prod db1 --wheel empty.whl", 2, "contains no dkv-node"),
        ("deploy prod db1 --backup relative", 2, "absolute path"),
        ("deploy prod db1 --backup /var/lib/dkv/data", 2, "outside of"),
        ("deploy prod db1 --backup s3://key:secret@bucket", 2, "AWS_ACCESS_KEY_ID"),
        ("deploy prod db1 --backup /mnt/b --backup-keep 30", 2, "needs a unit"),
        ("deploy prod db1 --backup /mnt/b --backup-encrypt-to AGE-SECRET-KEY-1", 2, "public"),
        ("deploy prod db1 --backup-keep 30d", 2, "need --backup"),
        ("deploy prod --start-empty --backup /mnt/b", 2, "Restore the data"),
        ("attach prod", 5, "does not describe"),
        ("attach prod db1=10.0.0.1:7001", 2, "is no machine"),
        ("restart", 5, "no cluster in"),
        ("renew", 5, "no cluster in"),
        ("user add shop", 5, "no cluster in"),
        ("machine add db1", 5, "no cluster in"),
        ("config set data=/x", 2, "cannot change 'data'"),
        ("config set limits.segment", 2, "KEY=VALUE"),
        ("config set limits.segment=big", 2, "no size"),
    ],
)
def test_mistakes_are_refused_before_ssh_starts(line, status, text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", "")
    monkeypatch.setattr("dkv.cli.deploy.interrupt_on_signals", lambda: None)
    zipfile.ZipFile("empty.whl", "w").close()
    assert text in run(line, status)
    assert not list(tmp_path.glob("prod/*"))


@pytest.mark.long
@in_network(2)
def test_down_keeps_all_nodes_running_until_the_backup_has_saved_a_last_moment(network):
    _, db2 = deploy(network, "db1 db2")
    url, asked = Path("archive").absolute(), db2.directory / "run/stopping"
    (db2.etc / "systemd/system/dkv-backup.service").touch()
    wait = "while [ -e /run/stopping ]; do sleep 1; done"
    db2.install("backup-service", f'[ "$1" = stop ] || exit 0; echo >/run/stopping; {wait}')
    record = {"url": str(url), "options": {}, "variables": {}, "nodes": ["n2"]}
    with dkv.Cluster.attach("prod") as cluster:
        addresses = [*cluster.addresses.values()]
    Path("prod/backup.json").write_text(json.dumps(record))

    def serve(client):
        try:
            with archives.running(client, url, every=3600):
                wait_until(asked.exists, "systemctl stop")
                client.put("last", "saved")
        finally:
            asked.unlink()

    with dkv.connect(addresses, tls="prod/tls", timeout=60) as client, ThreadPoolExecutor() as pool:
        service = pool.submit(serve, client)
        assert "no last moment" not in run("down")
        service.result()
    assert archives.strings(url)[b"last"] == b"saved"
    db2.install("backup-service", "exit 0")
    assert "saved no last moment" in run("down --delete")
