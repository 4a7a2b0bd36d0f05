"""Several services on each machine, with real sshd and a stand-in for systemd.

The last test has a real systemd.
"""

import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import nspawn
import pytest
from deployments import deploy, interrupted, run, wheel
from machines import imitate_systemd, in_network, run_in_network
from manual import blocks
from processes import PATIENCE_S, wait_for_success

import dkv
import support
from dkv import node_program
from dkv._cluster import backup_service, colocation, membership, remote, service

MIB = 1 << 20
THREE = ["db1", "db2", "db3"]
VALUES = {f"key {i}": b"value" for i in range(100)}


def store():
    with dkv.Cluster.attach("prod") as cluster, cluster.client(timeout=PATIENCE_S) as client:
        wait_for_success(lambda: client.put_many(VALUES))


def layout():
    """The nodes of each machine. All must run, have the values, and keep the copies apart."""
    found = {}
    with dkv.Cluster.attach("prod") as cluster, cluster.client(timeout=PATIENCE_S) as client:
        assert not client.change() and not cluster._site.unfinished
        assert sorted(cluster.addresses) == sorted(client.ring.nodes)
        for node in cluster:
            assert cluster.state(node) == "running"
            found.setdefault(cluster.machine(node), []).append(node)
        for key, value in VALUES.items():
            assert client.get(key, read="quorum") == value
            assert len({*map(cluster.machine, client.ring.replicas(key))}) == 3
    return found


def pids():
    with dkv.Cluster.attach("prod") as cluster:
        return [cluster.pid(node) for node in cluster]


def restarts(server):
    """The units that have restarted together since the last call, one line for each time."""
    return server.shell("touch run/restarts; cat run/restarts; : >run/restarts").splitlines()


def limits(server, directory):
    text = (server.etc / directory / "dkv.yaml").read_text()
    return {k: v // MIB for k, v in json.loads(re.search("(?m)^limits: (.*)", text)[1]).items()}


def leftovers(server):
    return server.shell("find /etc /var/lib /usr/local/lib /usr/local/bin -name '*dkv*'")


def test_the_limits_that_dkv_divides_start_from_the_documented_defaults():
    page = (support.ROOT / "docs/reference/configuration.md").read_text()
    rows = dict(re.findall(r"(?m)^\| `limits\.(\w+_memory)` \| (\d+) MiB \|", page))
    del rows["subscriber_memory"], rows["tracking_memory"]  # a node divides these itself
    assert {name: int(size) * MIB for name, size in rows.items()} == colocation.FIXED_DEFAULTS


@pytest.mark.parametrize("count", [2, 7, colocation.NODES_MAX])
def test_divided_limits_are_valid_and_only_concern_memory(count):
    given = {"index_memory": 6400 * MIB, "segment": 64 * MIB, "cache_memory": None}
    divided = dkv.settings.checked(colocation.divided_limits(given, 1, count))
    assert divided["index_memory"] == 6400 // count * MIB
    assert divided.keys() == {"index_memory", *colocation.FIXED_DEFAULTS} - {"client_memory"}
    assert colocation.divided_limits(given, count, count) == {}


def test_nodes_that_stand_in_for_each_other_never_restart_together():
    """Stand-ins are in different teams, but hold the same keys."""
    ring = dkv.Ring(4, teams=True)
    assert ring.teams == (("n1", "n2", "n3"), ("n4",))
    assert colocation.restarting_together(ring, ["n1", "n4"]) == ["n1"]


@pytest.mark.parametrize(
    ("arguments", "pattern"),
    [
        ({"nodes": 4, "replication": 3}, "3 copies need as many machines, but there are 2"),
        ({"nodes": 130}, "64 services at most"),
    ],
)
def test_wrong_numbers_are_refused_before_ssh_starts(arguments, pattern, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(dkv.InvalidArgumentError, match=pattern):
        dkv.Cluster(machines=THREE[:2], directory=tmp_path, systemd=True, **arguments)
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@in_network(3)
def test_a_cluster_gets_a_second_node_on_each_machine(network):
    db1, *_ = servers = deploy(network, "db1 db2 db3 --zones a,b,c")
    store()
    assert not re.search("slot|per_machine", Path("prod/cluster.json").read_text())
    assert limits(db1, "dkv") == {}
    with dkv.Cluster.attach("prod") as cluster:
        with pytest.raises(dkv.InvalidArgumentError, match="one node on each machine"):
            cluster.add(zone="a")
        with pytest.raises(dkv.InvalidArgumentError, match="the same machine as db1"):
            cluster.add(machine="10.0.0.1", zone="a")
        cluster.configure(limits={"index_memory": 100 * MIB})
    assert "db1 is already in the cluster" in run("machine add db1")

    (line,) = (text for text in blocks("docs/deploy.md", "sh") if "--nodes-per-machine" in text)
    run(line.removeprefix("dkv "))
    assert layout() == {"db1": ["n1", "n4"], "db2": ["n2", "n5"], "db3": ["n3", "n6"]}
    assert db1.ports() == {7001, 7002, 8001, 8002}
    assert [restarts(one) for one in servers] == [["dkv-node dkv-node-2"]] * 3
    assert limits(db1, "dkv") == limits(db1, "dkv-2")
    assert limits(db1, "dkv")["receive_memory"] == 256
    with dkv.Cluster.attach("prod") as cluster:
        assert {one.index_limit_bytes for one in cluster.status().values()} == {50 * MIB}
        assert [one.zone for one in cluster.ring.members] == list("abcabc")
        assert cluster.ring.teams == (("n1", "n2", "n3"), ("n4", "n5", "n6"))

    before = pids()
    run("deploy prod db1 db2 db3 --nodes-per-machine 2")
    assert "can only raise" in run("deploy prod --nodes-per-machine 1", 5)
    assert "needs 3 machines" in run("machine remove db1", 2)
    assert pids() == before
    run("down --delete")
    assert not any(leftovers(one) or one.ports() for one in servers)


@pytest.mark.long
@in_network(2)
def test_a_machine_never_restarts_while_it_has_two_members_of_a_team(network):
    db1, db2 = deploy(network, "db1 db2 --nodes-per-machine 2")
    assert "restarted n1, n3" in run("restart db1")
    assert (restarts(db1), restarts(db2)) == (["dkv-node dkv-node-2"], [])

    stop, neighbours = service.Service.send_end, []
    with dkv.Cluster.attach("prod") as cluster, pytest.MonkeyPatch.context() as patch:

        def send_end(process, number):
            neighbours.append([node for node in cluster if cluster.alive(node)])
            stop(process, number)

        patch.setattr(service.Service, "send_end", send_end)
        with cluster.client(timeout=PATIENCE_S) as client:  # the cluster's own ring is now stale
            client.plan(replication=4, regroup=True).apply(progress=False)
            assert client.ring.teams == (("n1", "n2", "n3", "n4"),)
        cluster.rolling_restart()
    assert neighbours == [["n1", "n2", "n3", "n4"]] * 4
    assert restarts(db1) == restarts(db2) == []


@pytest.mark.release
@in_network(5)
def test_machines_come_and_go_with_all_their_nodes_and_changes_resume(network):
    _, db2, db3, _, db5 = deploy(network, "db1 db2 db3 --nodes-per-machine 2")
    store()
    interrupted("machine add db4", dkv.plan, "wait")
    run("machine add db4")
    assert layout()["db4"] == ["n7", "n8"]

    db2.power_off()
    interrupted("machine replace db2 db5", dkv.plan, "wait")
    run("machine replace db2 db5")
    assert len(layout()["db5"]) == 2 and limits(db5, "dkv-2")["receive_memory"] == 256

    interrupted("machine remove db3", dkv.plan, "wait")
    run("machine remove db3")
    assert sorted(layout()) == ["db1", "db4", "db5"] and not leftovers(db3)

    db2.shell("rm run/pid*")
    db2.power_on()
    assert "--move-old-data" in run("machine add db2", 5)
    run("machine add db2 --move-old-data")
    (old,) = db2.directory.glob("state/dkv/old-*")
    assert {one.name for one in old.iterdir()} == {"data", "data-2", "dkv.yaml", "dkv-2.yaml"}
    assert (old / "data-2/meta").exists() and len(layout()["db2"]) == 2
    run("verify --timeout 60")


@pytest.mark.release
@in_network(3)
def test_raising_resumes_at_each_step_and_moves_only_old_data(network):
    db1, _, db3 = deploy(network, "db1 db2 db3")
    store()
    db3.shell("mkdir state/dkv/data-2; touch state/dkv/data-2/meta")
    assert "--move-old-data" in run("deploy prod --nodes-per-machine 2", 5)
    assert len(layout()) == len(pids()) == 3 and limits(db1, "dkv") == {}
    run("machine add db3 --move-old-data")
    assert [one.name for one in db3.directory.glob("state/dkv/old-*/*")] == ["data-2"]

    interrupted("deploy prod --nodes-per-machine 2", dkv.Cluster, "_start")
    interrupted("deploy prod --nodes-per-machine 2", dkv.plan, "wait")
    interrupted("deploy prod", dkv.Cluster, "_restart_each")
    run("deploy prod")
    assert layout()["db1"] == ["n1", "n4"] and restarts(db1) == ["dkv-node dkv-node-2"]
    assert limits(db1, "dkv")["receive_memory"] == 256

    with dkv.Cluster.attach("prod") as cluster:
        cluster.resize(9)
    assert layout()["db1"] == ["n1", "n4", "n7"] and limits(db1, "dkv-3")["receive_memory"] == 170


@pytest.mark.release
@in_network(3)
def test_upgrades_and_repairs_go_by_machine(network):
    db1, db2, _ = servers = deploy(network, "db1 db2 db3 --nodes-per-machine 2")
    store()
    broken = wheel("broken.whl", '#!/bin/sh\n[ "$1" = --version ] && echo dkv-node 9.0.0')
    said = run(f"deploy prod --wheel {broken}", 5)
    assert all(f"{node} on db1 runs its former program" in said for node in ("n1", "n4"))
    assert layout() and [len(restarts(one)) for one in servers] == [1, 0, 0]

    newer = node_program.path().read_bytes() + b"newer"
    assert "Upgraded n1, n2, n3, n4" in run(f"deploy prod --wheel {wheel('newer.whl', newer)}")
    assert [len(restarts(one)) for one in servers] == [1, 1, 1]
    assert [one.read_bytes() == newer for one in db1.directory.glob("programs/*")] == [True] * 2

    with dkv.Cluster.attach("prod") as cluster:
        cluster.pause("n2")
        cluster.pause("n5")
    assert "first run `dkv restart db2`" in run("restart db1", 3)
    run("restart db2")

    db2.power_off()  # a new system, and an empty disk
    db2.shell("rm -r run/pid* etc/dkv* etc/default/* etc/systemd/system/* programs/* state/*")
    db2.power_on()
    run("machine add db2")
    assert layout()["db2"] == ["n2", "n5"]
    run("verify --timeout 60")


@pytest.mark.long
@in_network(3)
def test_a_closed_port_is_reported_before_the_cluster_changes(network):
    _, db2, _ = deploy(network, "db1 db2 db3")
    remote.BLOCKED_S = 0.1
    db2.shell("ip rule add ipproto 6 sport 7002 blackhole")
    assert "cannot reach 10.0.0.2:7002: open the" in run("deploy prod --nodes-per-machine 2", 3)
    store()
    assert layout() == {"db1": ["n1"], "db2": ["n2"], "db3": ["n3"]}
    db2.shell("ip rule del ipproto 6 sport 7002 blackhole")
    run("deploy prod --nodes-per-machine 2")
    assert layout()["db2"] == ["n2", "n5"]


@pytest.mark.long
@in_network(4)
def test_a_change_says_which_machine_it_waits_for(network):
    def pause_first(*arguments):
        cluster.pause("n3")
        apply(*arguments)

    def resume(text):
        heard.append(text)
        cluster.resume("n3")

    deploy(network, "db1 db2 db3")
    heard, apply = [], membership.Membership._apply
    membership.Membership._apply, membership.warn, membership.SILENT_S = pause_first, resume, 0
    with dkv.Cluster.attach("prod") as cluster:
        cluster.add(machine="db4")
    assert "waits for an answer from node n3 on db3" in heard[0] and "dkv declare-lost" in heard[0]


@pytest.mark.release
@in_network(4)
def test_python_keeps_copies_apart_and_a_machine_needs_no_first_node(network):
    for server in network.servers.values():
        imitate_systemd(server)
    where = {"machines": THREE, "directory": "prod", "systemd": True, "teams": True}
    with pytest.raises(dkv.InvalidArgumentError, match="copies of the same keys on the machine"):
        dkv.Cluster([dkv.Member(f"n{i}", zone=zone) for i, zone in enumerate("abcbbb")], **where)
    assert not any(map(leftovers, network.servers.values()))

    with dkv.Cluster(6, limits={"write_memory": 64 * MIB}, **where) as cluster:
        cluster.remove("n1")
        with pytest.raises(dkv.InvalidArgumentError, match="copies of the same keys"):
            cluster.remove("db1")
        with pytest.raises(dkv.InvalidArgumentError, match="name a new machine"):
            cluster.replace("db2")
        with pytest.raises(dkv.InvalidArgumentError, match="2 nodes on each machine"):
            cluster.add("third", machine="db2")
    assert limits(network.servers["db1"], "dkv-2")["write_memory"] == 64
    assert "That is n4 of" in run("deploy other db1", 5)
    Path("prod/cluster.json").unlink()
    run("attach prod db1")
    store()
    with dkv.Cluster.attach("prod") as cluster:
        assert cluster.machine(cluster.replace("db2", machine="db4")) == "db4"
    assert {name: len(ids) for name, ids in layout().items()} == {"db1": 1, "db3": 2, "db4": 2}


@pytest.mark.release
@in_network(2)
def test_the_backup_service_belongs_to_one_node_of_its_machine(network):
    """Scripts stand in for Python and the service, so nothing connects to S3."""
    own = wheel("own.whl", node_program.path().read_bytes())
    servers = deploy(network, f"db1 db2 --replication 1 --nodes-per-machine 2 --wheel {own}")
    backup_service.BackupService._await_moment = lambda *_: None
    for server in servers:
        server.install("backup-service", "exit 0")
        server.install("install", 'mkdir -p "$4"')
        server.install("python3", '[ "$2" != venv ] || { mkdir bin; cp "$0" bin/python; }')
    assert "runs on db2 or db1" in run("deploy prod --backup s3://bucket/prod")
    units = [one.etc / "systemd/system/dkv-backup.service" for one in servers]
    run("machine remove n1")
    assert "WantedBy=dkv-node-2.service" in units[0].read_text()
    assert "=/etc/dkv-2/backup/environment" in units[0].read_text()
    run("machine remove n4")
    assert "WantedBy=dkv-node.service" in units[1].read_text()
    assert "--next-to=n2" in units[1].read_text()


@pytest.mark.release
def test_an_operator_with_0_6_0_changes_nothing(tmp_path):
    from test_upgrade import tree_of

    run_in_network(operate_with, 1, tmp_path, tree_of("0.6.0"))


def operate_with(network, tree):
    (db1,) = deploy(network, "db1 --nodes-per-machine 2")
    old = ["env", f"PYTHONPATH={tree}", sys.executable, "-m", "dkv"]
    before = pids(), leftovers(db1)
    for words in (["machine", "remove", "n2"], ["down", "--delete"]):
        done = subprocess.run([*old, *words, "--directory=prod"], capture_output=True, text=True)
        assert done.returncode and "'slot'" in done.stderr
    assert (pids(), leftovers(db1)) == before and run("get greeting").strip() == "hello"


@pytest.mark.release
@pytest.mark.alone
@nspawn.needed
def test_no_write_fails_while_systemd_restarts_whole_machines(tmp_path):
    nspawn.run(grow_and_restart_under_load, 3, tmp_path)


def grow_and_restart_under_load(network):
    run("deploy prod db1 db2 db3")
    store()
    with dkv.Cluster.attach("prod") as cluster, cluster.client(timeout=PATIENCE_S) as client:
        first = cluster.pid("n1")
        with ThreadPoolExecutor() as pool:
            growth = pool.submit(cluster.resize, 6)
            while not growth.done():
                for key in list(VALUES)[:10]:
                    client.put(key, VALUES[key], write="all")
            growth.result()
        assert cluster.pid("n1") != first
    network.servers["db1"].power_off()
    network.servers["db1"].power_on()
    wait_for_success(lambda: dkv.connect("10.0.0.1:7002", tls="prod/tls").close())
    wait_for_success(lambda: dkv.connect("10.0.0.1:7001", tls="prod/tls").close())
    assert layout()["db1"] == ["n1", "n4"]
