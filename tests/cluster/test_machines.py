"""Clusters on several machines, with real sshd in namespaces. Most machines have only BusyBox."""

import os
import shutil
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from machines import USER, imitate_systemd, in_network
from manual import blocks
from processes import PATIENCE_S, run_python, wait_for_success, wait_until

import dkv
from dkv import node_program
from dkv._cluster import machine as _machine
from dkv._cluster import membership, remote, ssh

THREE = ["db1", "db2", "db3"]
VALUES = {f"key {i}": b"value" for i in range(50)}


def store(cluster):
    with cluster.client(timeout=PATIENCE_S) as client:
        wait_for_success(lambda: client.put_many(VALUES))


def check_values(cluster):
    with cluster.client(timeout=PATIENCE_S, read="quorum") as client:
        assert {key: client.get(key) for key in VALUES} == VALUES


def command(*words, status=0):
    done = subprocess.run([sys.executable, "-m", "dkv", *words], capture_output=True, text=True)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def program(network, name, script):
    """A stand-in for dkv-node."""
    file = network.directory / name
    file.write_text(f"#!/bin/sh\n{script}\n")
    file.chmod(0o755)
    return file


@pytest.mark.long
@in_network(4)
def test_an_experiment_has_the_methods_of_a_local_cluster_and_leaves_nothing(network):
    network.servers["db1"].use_shell("dash")
    network.servers["db2"].use_shell("bash")
    odd = "-a b'\"$(touch x);*"
    machines = ["db1", "db2", f"{USER}@db3"]
    with dkv.Cluster(machines=machines, faults=True, remote_directory=odd) as cluster:
        assert cluster.addresses == {f"n{i}": f"10.0.0.{i}:7001" for i in (1, 2, 3)}
        assert cluster.machine("n3") == f"{USER}@db3"
        (own,) = (network.servers["db2"].home / odd).glob("dkv-*/n2")
        modes = {file.name: file.stat().st_mode & 0o777 for file in (own / "certs").iterdir()}
        assert modes == dict.fromkeys(["authority.pem", "n2.pem", "n2.key"], 0o600)
        store(cluster)

        cluster.pause("n1")
        assert cluster.state("n1") == "paused"
        cluster.resume("n1")
        cluster.kill("n2")
        assert (cluster.alive("n2"), cluster.exit_status("n2")) == (False, None)
        assert not network.servers["db2"].ports()
        cluster.wipe("n2")
        assert not (own / "data").exists()
        cluster.start("n2")
        cluster.stop("n2")
        cluster.start("n2")
        assert cluster.logs("n2").count("listening on 10.0.0.2:7001") == 3

        cluster.partition({"n1"}, {"n2", "n3"})
        with cluster.client() as client, pytest.raises((dkv.UnavailableError, dkv.TimeoutError)):
            client.put("cut", b"")
        cluster.heal()
        cluster.wait_ready()
        cluster.fill_disk("n3")
        assert cluster.status()["n3"].full
        cluster.free_disk("n3")

        assert cluster.add(machine="db4") == "n4"
        with pytest.raises(dkv.PreconditionError, match="db4 already has the node n4"):
            cluster.add(machine="db4")
        assert cluster.add() == "n5"
        assert cluster.address("n5") == "10.0.0.1:7002"
        assert {one.host for one in cluster.ring.members if one.id in ("n1", "n5")} == {"10.0.0.1"}
        cluster.remove("n2")
        assert not network.servers["db2"].files()
        before = {node: cluster.pid(node) for node in cluster}
        cluster.rolling_restart()
        assert all(cluster.pid(node) not in (None, pid) for node, pid in before.items())
        check_values(cluster)
    assert network.is_clean()
    assert not cluster.directory.exists()


@pytest.mark.long
@in_network(3)
def test_an_experiment_ends_when_its_program_is_killed(network):
    network.servers["db1"].use_shell("dash")
    network.servers["db2"].use_shell("bash")
    code = """
        import dkv, os, time
        cluster = dkv.Cluster(machines=["db1", "db2", "db3"])
        cluster.pause("n2")
        if os.fork():  # the child outlives it, and must not keep the nodes alive
            print(flush=True)
        time.sleep(600)
    """
    python = [sys.executable, "-c", textwrap.dedent(code)]
    with subprocess.Popen(python, stdout=subprocess.PIPE) as home:
        assert home.stdout.readline()
        assert all(server.ports() == {7001, 8001} for server in network.servers.values())
        home.kill()
    wait_until(network.is_clean, "the nodes and their files are gone")


@pytest.mark.long
@in_network(4)
def test_a_later_program_attaches_and_replaces_a_dead_machine(network):
    users = {"web": {"password": "open sesame", "read": ["app:"], "write": ["app:"]}}
    with dkv.Cluster(machines=THREE, directory="prod", users=users) as cluster:
        store(cluster)
        pids = [cluster.pid(node) for node in cluster]
        with pytest.raises(dkv.PreconditionError, match="faults=True"):
            cluster.fill_disk("n1")
        with pytest.raises(dkv.LockedError, match="another program is attached"):
            dkv.Cluster(directory="prod")
    assert "sesame" not in Path("prod/cluster.json").read_text() + Path("prod/n1.yaml").read_text()
    with dkv.Cluster(machines=THREE, directory="prod", users=users) as cluster:
        assert [cluster.pid(node) for node in cluster] == pids
    for wrong in ({"machines": ["db1", "db4"]}, {"tls": False}, {"replication": 2}):
        with pytest.raises(dkv.PreconditionError, match=f"{next(iter(wrong))}="):
            dkv.Cluster(directory="prod", **wrong)
    with pytest.raises(dkv.InvalidArgumentError, match="nonsense"):
        dkv.Cluster(directory="prod", timing={"nonsense": 1})

    network.servers["db2"].power_off()
    with pytest.warns(RuntimeWarning, match="does not reach node n2 on db2") as heard:
        cluster = dkv.Cluster(directory="prod")
    assert heard[0].filename == __file__
    with cluster:
        assert cluster.state("n2") == "unreachable"
        with pytest.raises(dkv.UnavailableError, match=r"machine db2: .*refused"):
            cluster.kill("n2")
        with pytest.warns(RuntimeWarning, match="its files stay"):
            assert cluster.replace("n2", machine="db4") == "n4"
        check_values(cluster)

    network.servers["db1"].power_off()
    network.servers["db1"].power_on()
    users["web"]["read"] = [""]
    with dkv.Cluster(directory="prod") as cluster:
        assert cluster.state("n1") == "ended"  # attaching changes nothing
    assert "To start n1, repeat" in command("up", "--directory", "prod")
    with pytest.warns(RuntimeWarning, match="new users"):
        cluster = dkv.Cluster(machines=THREE, directory="prod", users=users)
    with cluster:
        assert cluster.nodes == ("n1", "n3", "n4")
        cluster.rolling_restart()
        with cluster.client(user="web", password="open sesame") as web:
            assert web.get("key 1") == b"value"
            with pytest.raises(dkv.Error, match="web"):
                web.put("key 1", b"")
        cluster.destroy()
    network.servers.pop("db2").close()
    assert network.is_clean()
    assert not list(Path("prod").glob("tls/*"))


@pytest.mark.release
@in_network(3)
def test_a_call_that_fails_halfway_names_the_machine_and_goes_on(network):
    db2, db3 = network.servers["db2"], network.servers["db3"]

    def up():
        return dkv.Cluster(machines=THREE, directory="prod")

    db3.power_off()
    with pytest.raises(dkv.UnavailableError, match=r"^machine db3: .*refused"):
        up()
    assert network.is_clean() and not list(Path("prod").iterdir())
    db3.power_on()

    db2.install("head", "busybox head -c 1000; echo 'No space left on device' >&2; exit 1")
    with pytest.raises(dkv.InputOutputError, match=r"^machine db2: No space left on device\n"):
        up()
    db2.install("head", 'exec busybox head "$@"')
    assert not any(server.ports() for server in network.servers.values())

    db3.install("setsid", "echo 'out of memory'; exit 1")
    with pytest.raises(dkv.UnavailableError, match=r"(?s)n3 on db3 did not start.*out of memory"):
        up()
    (db3.bin / "setsid").unlink()
    with up() as cluster:
        store(cluster)
        assert cluster.logs("n1").count("listening on 10.0.0.1:7001") == 1
        cluster.destroy()
    assert network.is_clean()


@pytest.mark.release
@in_network(3)
def test_a_call_that_is_interrupted_at_any_step_goes_on(network):
    code = """
        import dkv, itertools, os, sys
        from dkv._cluster.ssh import Shell

        def run(*arguments, steps=itertools.count(1), real=Shell.run):
            if next(steps) == int(sys.argv[1]):
                os.kill(os.getpid(), int(sys.argv[2]))
            return real(*arguments)

        Shell.run = run
        dkv.Cluster(machines=["db1", "db2", "db3"], directory=sys.argv[3] or None)
    """

    def interrupt(step, number, directory):
        done = run_python(textwrap.dedent(code), str(step), str(number.value), directory)
        assert done.returncode == -number, done.stderr

    for step, number in ((5, signal.SIGINT), (12, signal.SIGKILL), (23, signal.SIGTERM)):
        interrupt(step, number, "")
        wait_until(network.is_clean, "the experiment is gone")
    for step, number in ((8, signal.SIGINT), (14, signal.SIGKILL), (32, signal.SIGKILL)):
        interrupt(step, number, "prod")
    with dkv.Cluster(machines=THREE, directory="prod") as cluster:
        store(cluster)
        assert all(server.ports() == {7001, 8001} for server in network.servers.values())
        cluster.destroy()
    assert network.is_clean()


@pytest.mark.release
@in_network(4)
def test_a_machine_that_falls_silent_is_replaced(network):
    ssh.OPTIONS = ("ServerAliveInterval=1", "ConnectTimeout=5", *ssh.OPTIONS)
    with dkv.Cluster(machines=THREE) as cluster:
        store(cluster)
        network.servers["db2"].shell("ip link set eth0 down")
        with pytest.warns(RuntimeWarning, match="n2 on db2 may still be running"):
            cluster.replace("n2", machine="db4")
        assert cluster.add() == "n5"  # n2 may come back
        check_values(cluster)


@pytest.mark.release
@in_network(3)
def test_an_interrupted_addition_goes_on(network):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    with dkv.Cluster(machines=["db1", "db2"], directory="prod") as cluster:
        store(cluster)
        for name in ("change", "_watcher"):  # before the change, and when it has begun
            with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
                if name == "change":
                    patch.setattr(cluster._membership, "change", interrupt)
                else:
                    patch.setattr(dkv.plan, "wait", interrupt)
                cluster.add(machine="db3")
        cluster.kill("n3")
        assert cluster.add(machine="db3") == "n3"
        assert cluster.nodes == ("n1", "n2", "n3")
        check_values(cluster)


@pytest.mark.release
@in_network(2)
def test_the_first_machine_is_told_to_join_when_it_gets_a_second(network):
    """Otherwise it would found another cluster if it restarted by itself with an empty disk."""
    with dkv.Cluster(machines=["db1"], remote_directory="~") as cluster:
        store(cluster)
        cluster.add(machine="db2")
        (file,) = network.servers["db1"].home.glob("dkv-*/n1/dkv.yaml")
        assert "nodes:" not in file.read_text() and cluster.address("n2") in file.read_text()
        cluster.restart("n1")
        check_values(cluster)


@pytest.mark.release
@in_network(1)
def test_a_new_node_gets_no_name_that_would_cost_other_files(network):
    with dkv.Cluster(machines=["db1"], remote_directory="~") as cluster:
        dkv.tls.issue(cluster.tls, {}, ["web"])
        before = {file: file.read_bytes() for file in cluster.tls.iterdir()}
        for id in ("authority", "client", "web", ".", ".."):
            with pytest.raises(dkv.InvalidArgumentError, match="choose another id"):
                cluster.add(id)
        assert {file: file.read_bytes() for file in cluster.tls.iterdir()} == before
        assert list(cluster.addresses) == ["n1"]
        assert list(network.servers["db1"].home.glob("dkv-*/n1/data"))


@pytest.mark.release
@in_network(3)
def test_what_interrupted_changes_leave_is_not_mistaken(network):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    Path("prod/tls").mkdir(parents=True)  # not the cluster's
    with dkv.Cluster(machines=["db1"], directory="prod", tls=False) as cluster:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(dkv.plan, "wait", interrupt)
            cluster.add(machine="db2")
        with pytest.raises(dkv.PreconditionError, match="n2 has joined, but has not replaced n1"):
            cluster.replace("n1", machine="db2")
        with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(cluster._membership, "change", interrupt)
            cluster.add(machine="db3")
    network.servers["db3"].power_off()
    said = command("down", "--directory", "prod", "--delete")
    assert "dkv: node n3 on db3 is no member" in said and said.count("is removed") == 2
    network.servers.pop("db3").close()
    assert network.is_clean()
    assert [file.name for file in Path("prod").iterdir()] == ["tls"]


@pytest.mark.release
@in_network(1)
def test_clusters_on_the_same_machine_keep_apart(network):
    with dkv.Cluster(machines=["db1"], directory="first") as first:
        store(first)
        first.kill("n1")
        with pytest.raises(dkv.UnavailableError, match="db1: port 7001 is in use"):
            dkv.Cluster(machines=["db1"], port=7001)
        with pytest.raises(dkv.UnavailableError, match="db1: port 2222 is in use"):
            dkv.Cluster(machines=["db1"], port=2222)
        with dkv.Cluster(2, machines=["db1"], tls=False, keep=True) as second:
            assert list(second.addresses.values()) == ["10.0.0.1:7002", "10.0.0.1:7003"]
            with dkv.connect(second.address("n1")) as client:
                assert not client.exists("key 1")
        assert not network.servers["db1"].ports()
        assert len(list(network.servers["db1"].home.rglob("data"))) == 3
        first.start("n1")
        check_values(first)


@pytest.mark.release
@in_network(1)
def test_errors_say_why_a_machine_cannot_run_a_node(network):
    db1 = network.servers["db1"]

    def refused(kind, pattern, machine="db1"):
        with pytest.raises(kind, match=pattern):
            dkv.Cluster(machines=[machine])
        assert network.is_clean()

    refused(dkv.UnavailableError, "machine -oProxyCommand", "-oProxyCommand")
    refused(dkv.UnavailableError, "Permission denied.*without a question", "stranger@db1")
    for system, processor, pattern in (
        ("Darwin", "arm64", "needs Linux"),
        ("Linux", "mips", "mips"),
    ):
        db1.install("uname", f'[ "$1" = -s ] && echo {system} || echo {processor}')
        refused(dkv.PreconditionError, f"machine db1 .*{pattern}")
    db1.install("uname", 'exec busybox uname "$@"')

    old = program(network, "old", "echo \"libc.so.6: version 'GLIBC_2.28' not found\"; exit 1")
    musl = network.directory / "musl"  # its loader is missing
    musl.write_bytes(Path("/bin/true").read_bytes().replace(b"/ld-linux", b"/ld-linuz"))
    musl.chmod(0o755)
    of_pip = program(network, "of_pip", "")
    of_pip.write_text("#!/no/such/python\n")
    for file, pattern in ((old, "library is too old"), (musl, "lacks glibc"), (of_pip, "a script")):
        os.environ["DKV_NODE"] = str(file)
        refused(dkv.PreconditionError, f"cannot run on machine db1: .*{pattern}")
    os.environ["DKV_NODE"] = "/bin/true"
    refused(dkv.PreconditionError, "true is no dkv-node")

    (network.directory / "known_hosts").write_text("")
    refused(dkv.UnavailableError, "machine db1: .*Host key verification failed")


@pytest.mark.release
@in_network(1)
def test_a_program_that_does_not_fit_gives_the_space_back(network):
    db1 = network.servers["db1"]
    give_disk(db1, "256k")
    with pytest.raises(dkv.InputOutputError, match=r"(?s)machine db1: .*is the disk full"):
        dkv.Cluster(machines=["db1"], directory="prod")
    assert not db1.shell("find home -name 'dkv-node*'")


def give_disk(server, size):
    server.power_off()
    server.shell(f"mount --no-mtab -t tmpfs -o size={size} small home")
    server.power_on()


@pytest.mark.release
@in_network(1)
def test_a_disk_that_is_too_small_is_named(network):
    db1 = network.servers["db1"]
    give_disk(db1, "200m")
    db1.install("setsid", 'cat /dev/zero >"$HOME/filler" 2>/dev/null; exec "$@"')
    with pytest.raises(dkv.UnavailableError, match=r"(?s)db1 did not start.*disk is full: 0 KiB"):
        dkv.Cluster(machines=["db1"], directory="prod")
    db1.shell("rm home/filler bin/setsid")
    said = command("up", "--machines", "db1", "--directory", "prod")
    assert "the disk of node n1 on db1 is too full to store values" in said


@pytest.mark.release
@in_network(3)
def test_a_replacement_names_a_full_disk_and_a_later_program_finishes_it(network):
    membership.FULL_S = 0.5
    give_disk(network.servers["db3"], "200m")
    with dkv.Cluster(machines=["db1", "db2"], directory="prod") as cluster:
        store(cluster)
        with pytest.raises(dkv.NoSpaceError, match="do not fit into the disk of n3"):
            cluster.replace("n2", machine="db3")
        assert list(cluster.addresses) == ["n1", "n2"]
        membership.room.check = lambda uses: None  # as if the disk filled up after the check
        for _ in range(2):
            with pytest.raises(dkv.NoSpaceError, match="disk of node n3 on db3 is full"):
                cluster.replace("n2", machine="db3")
        network.servers["db3"].shell(
            "mount --no-mtab --options-mode ignore -o remount,size=1g home"
        )
        with cluster.client() as client:
            wait_until(lambda: client.change() is None, "the change is over")
    assert "10.0.0.2" not in command("up", "--directory", "prod")
    with dkv.Cluster(directory="prod") as cluster:
        assert cluster.replace("n2", machine="db3") == "n3"
        assert list(cluster.addresses) == ["n1", "n3"] and not network.servers["db2"].files()
        check_values(cluster)


@pytest.mark.release
@in_network(1)
def test_a_node_that_cannot_start_after_an_upgrade_gets_its_program_back(network):
    db1 = network.servers["db1"]
    imitate_systemd(db1)
    broken = program(network, "broken", '[ "$1" = --version ] && echo dkv-node 0.4.0')
    for systemd in (False, True):
        with dkv.Cluster(machines=["db1"], directory="prod", systemd=systemd) as cluster:
            store(cluster)
            with pytest.raises(dkv.Error, match="n1 on db1 runs its former program"):
                cluster.upgrade(broken)
            check_values(cluster)
            cluster.upgrade()
            assert not db1.shell("find home lib -name 'dkv-node.*'")
            cluster.destroy()


@pytest.mark.release
@in_network(2)
def test_a_machine_that_was_down_during_heal_comes_back_healed(network):
    with dkv.Cluster(machines=["db1", "db2"], directory="lab", faults=True) as cluster:
        cluster.partition({"n1"}, {"n2"})
        network.servers["db2"].power_off()
        with pytest.warns(RuntimeWarning, match="n2 will be healed when it starts"):
            cluster.heal()
        assert all(mark.end for mark in cluster._all_marks())
    network.servers["db2"].power_on()
    with dkv.Cluster(directory="lab") as cluster:
        cluster.start("n2")
        store(cluster)
        cluster.partition({"n2"}, {"n1"}, one_way=True)
        cluster.restart("n2")
        assert cluster._disturbed()  # a later fault stays


@pytest.mark.release
@in_network(2)
def test_printing_and_clients_do_not_wait_for_a_machine_that_hangs(network):
    db2 = network.servers["db2"]
    db2.use_shell("dash")
    db2.install("cat", 'while [ -e "$HOME/hangs" ]; do sleep 0.2; done; exec /bin/cat "$@"')
    with dkv.Cluster(machines=["db1", "db2"]) as cluster:
        (db2.home / "hangs").touch()
        wait_until(lambda: "n1 running, n2 unknown" in repr(cluster), "only n1 answers")
        assert "unknown" in cluster._repr_html_()
        store(cluster)
        (db2.home / "hangs").unlink()
        wait_until(lambda: "n2 running" in repr(cluster), "n2 answers")


@pytest.mark.release
@in_network(1)
def test_an_old_copy_of_the_directory_manages_the_nodes_that_it_lacked(network):
    with dkv.Cluster(machines=["db1"], directory="prod") as cluster:
        shutil.copytree("prod", "copy")
        cluster.add()
    assert "node n2 on db1 is stopped" in command("down", "--directory", "copy")
    assert not network.servers["db1"].ports()
    command("up", "--directory", "copy")
    assert network.servers["db1"].ports() == {7001, 7002, 8001, 8002}


@pytest.mark.release
@in_network(1)
def test_another_address_than_that_of_ssh(network):
    remote.BLOCKED_S = 0.1
    network.servers["db1"].shell("ip addr add 10.0.1.1/24 dev eth0")
    with pytest.raises(dkv.UnavailableError, match=r"cannot reach 10\.0\.1\.1:7001: open the"):
        dkv.Cluster(machines=["db1=10.0.1.1"])
    network.shell("ip addr add 10.0.1.100/24 dev hub; echo 10.0.1.1 inner >> /etc/hosts")
    (network.servers["db1"].etc / "hosts").write_text("127.0.1.1 inner\n")  # as on Debian
    with dkv.Cluster(machines=["db1=inner"]) as cluster:
        assert cluster.addresses == {"n1": "inner:7001"}
        store(cluster)
    with dkv.Cluster([dkv.Member("a", "10.0.1.1:9000")], machines=["db1"]) as cluster:
        assert cluster.plain_address("a") == "10.0.1.1:10000"
        store(cluster)


@pytest.mark.parametrize(
    ("name", "reached", "chosen"),
    [
        ("10.0.0.1", "10.0.0.1", "10.0.0.1"),
        ("192.0.2.1", "10.0.0.1", "192.0.2.1"),  # NAT
        ("127.0.0.1", "10.0.0.1", "10.0.0.1"),  # a tunnel
        ("x" * 70, "10.0.0.1", "10.0.0.1"),  # a name that does not resolve here
    ],
)
def test_the_address_of_a_machine(name, reached, chosen):
    assert _machine._address(name, reached) == chosen


@pytest.mark.parametrize(
    ("arguments", "pattern"),
    [
        ({"machines": "db1"}, "must be a list"),
        ({"machines": []}, "must be a list"),
        ({"machines": ["db1 db2"]}, "is no machine"),
        ({"machines": ["db1=10.0.0.1:7001"]}, "without a port"),
        ({"machines": THREE, "nodes": 2}, "at least 3 nodes"),
        ({"machines": THREE, "systemd": True}, "needs a directory"),
        ({"machines": THREE, "name": "../x"}, "cluster name"),
        ({"machines": THREE, "port": 70000}, "port"),
        ({"systemd": True}, "need machines"),
        ({"users": {"web": {}}, "tls": False}, "users need TLS"),
        ({"users": {"client": {}}}, "the cluster's own"),
        ({"users": {}}, "at least one name"),
    ],
)
def test_wrong_arguments_are_refused_before_ssh_starts(arguments, pattern, monkeypatch):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(dkv.InvalidArgumentError, match=pattern):
        dkv.Cluster(**arguments)


# ---- on this machine ----


def test_a_local_cluster_takes_users(tmp_path):
    users = {"web": {"password": "open sesame", "read": ["app:"], "write": ("app:",)}}
    for _ in range(2):
        with dkv.Cluster(1, users=users, directory=tmp_path) as cluster:
            store(cluster)
            with cluster.client(user="web", password="open sesame") as web:
                web.put("app:1", b"")
                with pytest.raises(dkv.Error, match="web"):
                    web.get("key 1")
            assert "sesame" not in cluster.configuration("n1").read_text()


def test_a_local_cluster_warns_of_addresses_that_it_ignores():
    with pytest.warns(RuntimeWarning, match="ignores the addresses of a:") as heard:
        cluster = dkv.Cluster([dkv.Member("a", "127.0.77.1:27101")])
    with cluster:
        assert heard[0].filename == __file__
        assert cluster.address("a").startswith("127.0.0.1:")
        with pytest.warns(RuntimeWarning, match="ignores the addresses of b:") as heard:
            cluster.add(dkv.Member("b", "127.0.77.2:27101"))
        assert heard[0].filename == __file__
        with pytest.raises(dkv.InvalidArgumentError, match="machines="):
            cluster.add(machine="db1")


def test_a_node_that_has_joined_keeps_its_data_after_a_late_error(monkeypatch):
    def fail(*_, **__):
        raise dkv.InputOutputError("no space")

    with dkv.Cluster(1) as cluster:
        store(cluster)
        monkeypatch.setattr(cluster._processes["n1"], "discard", fail)
        stopped = cluster._processes["n1"]
        try:
            with pytest.raises(dkv.InputOutputError):
                cluster.replace("n1")
        finally:
            stopped.end_now()
            stopped.release_ports()
        check_values(cluster)


def test_an_upgrade_that_has_failed_can_be_undone(tmp_path):
    broken = tmp_path / "broken"
    broken.write_text('#!/bin/sh\n[ "$1" = --version ] && echo dkv-node 0.4.0\n')
    with dkv.Cluster(2) as cluster:
        store(cluster)
        pids = [cluster.pid(node) for node in cluster]
        with pytest.raises(dkv.PreconditionError, match="cannot run"):
            cluster.upgrade(broken)
        with pytest.raises(dkv.PreconditionError, match="true is no dkv-node"):
            cluster.upgrade("/bin/true")
        assert [cluster.pid(node) for node in cluster] == pids
        broken.chmod(0o755)
        with pytest.raises(dkv.UnavailableError, match=r"(?s)n1 did not start.*runs its former"):
            cluster.upgrade(broken)
        check_values(cluster)
        cluster.restart("n1")
        assert cluster.pid("n2") == pids[1]
        cluster.upgrade(node_program.path())
        check_values(cluster)


# ---- systemd and the shell ----


@pytest.mark.release
@in_network(4)
def test_dkv_up_deploys_with_systemd(network):
    db1 = network.servers["db1"]
    for server in network.servers.values():
        imitate_systemd(server)
    up = "up", "--machines", "db1,db2,db3", "--directory", "prod", "--name", "prod", "--systemd"

    sudo = (db1.bin / "sudo").read_text()
    db1.install("sudo", "echo 'sudo: a password is required' >&2; exit 1")
    assert "machine db1: sudo: a password is required (systemd=True needs" in command(*up, status=3)
    (db1.bin / "sudo").write_text(sudo)

    db1.shell("mkdir -p /var/lib/dkv/lost+found")  # a disk of its own
    db1.shell("touch /usr/local/bin/dkv-service")
    assert "/usr/local/bin/dkv-service belongs to another node" in command(*up, status=5)
    db1.shell("rm /usr/local/bin/dkv-service")

    (export,) = (line for line in command(*up).splitlines() if "export" in line)
    assert "/usr/local/bin/dkv-service --config" in db1.shell("cat /etc/enabled")
    assert (db1.etc / "dkv/certs/n1.key").stat().st_mode & 0o777 == 0o600
    assert (db1.directory / "state/dkv/data").is_dir()
    os.environ.update(word.split("=") for word in export.split()[-2:])
    command("put", "greeting", "hello")

    with pytest.raises(dkv.PreconditionError, match=r"machine db1: /etc/dkv/.* another node"):
        dkv.Cluster(machines=["db4", "db1"], directory="other", systemd=True)
    assert not (network.servers["db4"].etc / "dkv").exists()

    exec(blocks("docs/deploy.md", "python")[0], {})
    assert not (network.servers["db2"].etc / "dkv").exists()
    upgrade = blocks("docs/upgrades.md", "sh")[0].splitlines()[-1]
    assert command(*upgrade.split()[1:]).count("running") == 3
    assert "upgrade finish" in command("up", "--directory", "prod", "--upgrade")
    command("down", "--directory", "prod")
    assert not any(server.ports() for server in network.servers.values())
    command("up", "--directory", "prod")
    assert command("get", "greeting").strip() == "hello"
    db1.shell("rmdir /var/lib/dkv/lost+found")
    command("down", "--directory", "prod", "--delete")
    for server in network.servers.values():
        left = server.shell("find /etc /var/lib /usr/local/lib /usr/local/bin -name '*dkv*'")
        assert (left, server.ports()) == ("", set())


@pytest.mark.release
@in_network(1)
def test_a_service_of_0_4_0_keeps_its_path_and_loses_its_start_limit(network):
    imitate_systemd(db1 := network.servers["db1"])
    unit = db1.etc / "systemd/system/dkv-node.service"
    old, new = "/usr/local/lib/dkv/dkv-node", "/usr/local/bin/dkv-service"
    with dkv.Cluster(machines=["db1"], directory="prod", systemd=True) as cluster:
        store(cluster)
        assert "\nStartLimitIntervalSec=0\n" in unit.read_text().partition("[Service]")[0]
        unit.write_text(unit.read_text().replace(new, old).replace("StartLimitIntervalSec=0", ""))
        before = db1.shell(f"mkdir /usr/local/lib/dkv; mv {new} {old}; stat -c %i {old}")
        cluster.upgrade()
        check_values(cluster)
        assert db1.shell(f"test ! -e {new}; stat -c %i {old}") != before
        assert unit.read_text().startswith("[Unit]\nStartLimitIntervalSec=0\n")
        cluster.destroy()
    assert not db1.shell("find /usr/local/lib /usr/local/bin -mindepth 1")


@pytest.mark.release
@in_network(4)
def test_the_experiments_of_the_manual_and_of_the_shell(network):
    example = blocks("docs/deploy.md", "python")[1]
    exec(example.replace("admin@", f"{USER}@"), {"dkv": dkv})
    assert network.is_clean()
    up = [sys.executable, "-m", "dkv", "up", "--machines", "db1,db2"]
    with subprocess.Popen(up, stdout=subprocess.PIPE, text=True) as process:
        assert any("Ctrl-C" in line for line in process.stdout)
        assert network.servers["db2"].ports() == {7001, 8001}
        process.send_signal(signal.SIGTERM)
    assert process.returncode == 0 and network.is_clean()
