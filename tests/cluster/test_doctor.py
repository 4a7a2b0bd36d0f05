"""Each check of `dkv doctor` fires on real nodes.

test_trouble.py does this for indexes and hung disks, and tests/releases for versions.
"""

import asyncio
import contextlib
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S, free_ports, wait_until
from redis_clients import connect

import dkv
import support
from dkv import cli
from dkv._admin import backup_watch, checks, examination


@contextlib.contextmanager
def started(*arguments, **options):
    with (
        dkv.Cluster(*arguments, **options) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        yield cluster, client


def of(client, check, **options):
    return [one for one in client.doctor(**options) if one.check == check]


def fires(client, check, text, **options):
    def found():
        return next((one for one in of(client, check, **options) if text in one.message), None)

    return wait_until(found, lambda: repr(client.doctor(**options)))


def doctor(cluster, *words):
    """The disk of the machine that runs the tests may really be nearly full."""
    words = ["doctor", "--skip=disk", f"--timeout={PATIENCE_S}", *words]
    return CliRunner().invoke(cli.main, [*words, "--directory", str(cluster.directory)])


def edit(cluster, node, key, value):
    file = cluster.configuration(node)
    file.write_text(re.sub(rf"(?m)^{key}: .*\n", "", file.read_text()) + f"{key}: {value}\n")


def test_problems_fail_and_advice_does_not(tmp_path):
    with started(3, directory=tmp_path / "my cluster") as (cluster, client):
        wait_until(lambda: doctor(cluster, "--skip=copies").exit_code == 0, "only advice is left")
        assert f"URL --directory '{tmp_path}/my cluster'`" in doctor(cluster).output
        done = doctor(cluster, "--json")
        report = json.loads(done.stdout)
        assert (done.exit_code, report["ok"]) == (1, False)
        found = [(one["severity"], one["check"], one["nodes"]) for one in report["findings"]]
        assert found == [("problem", "copies", ["n1", "n2", "n3"]), ("advice", "backups", [])]
        assert not any(one.records or one.refusals for one in client.status().values())
        assert "there is no check 'clock'" in doctor(cluster, "--skip=clock").output
        for node in cluster.nodes:
            cluster.kill(node)
        done = doctor(cluster, "--json", "--timeout=0.1")
        assert done.exit_code == 3 and not json.loads(done.stdout)["ok"]
        assert len(of(client, "nodes", timeout=0.1)) == 3


@pytest.mark.slow
def test_the_fixes_for_deployed_machines_are_commands():
    with started(3, tls=True) as (cluster, client):
        dkv.tls.issue(Path(client._files[2]).parent, {}, valid_days=1)
        edit(cluster, "n2", "listen", "{plain_mode: standalone}")
        cluster.restart("n2")
        cluster.kill("n3")
        fixes = checks.Fixes("prod", {"n3": "db3"})
        text = repr(checks.diagnose(client, 60_000, (), fixes))
    commands = re.findall(r"`dkv ([^`]+ --directory prod)`", text)
    assert {one.split()[0] for one in commands} >= {"restart", "renew", "config", "user"}
    assert "machine replace db3 NEW --directory prod" in commands
    for command in commands:
        assert CliRunner().invoke(cli.main, [*command.split(), "--help"]).exit_code == 0, command


def test_a_saturated_node_gets_the_advice_to_run_more_nodes(cluster3, monkeypatch):
    """A real load would get too little of a busy machine, so the CPU times are made up."""
    real = examination._above

    def with_load(least, before, after):
        def loaded(answers):
            share = {"n1": 0.6, "n2": 0.9, "n3": 0}
            times = {node: one.uptime_ms for node, one in answers.items()}
            return {n: {"uptime_ms": ms, "cpu_ms": ms * share[n]} for n, ms in times.items()}

        assert all(one.cpu_ms for one in after.values())
        return real(least, loaded(before), loaded(after))

    monkeypatch.setattr(examination, "_above", with_load)
    monkeypatch.setattr(examination, "LOAD_S", 0.01)
    fixes = checks.Fixes("prod", {"n1": "db1", "n2": "db2", "n3": "db2"})
    with cluster3.client(timeout=PATIENCE_S) as client:
        (found,) = (one for one in checks.diagnose(client, 60_000, (), fixes) if one.check == "cpu")
        assert "same `host`" in fires(client, "cpu", "n2 (90 %)").fix
    assert (found.nodes, found.severity) == (["n2"], "advice")
    assert "`dkv deploy prod --nodes-per-machine 4`" in found.fix


def test_the_async_client_has_it_and_notebooks_show_it(cluster3):
    async def examine():
        async with await dkv.aio.connect(cluster3.address("n1"), timeout=PATIENCE_S) as client:
            return await client.doctor(skip="backups")

    html = asyncio.run(examine())._repr_html_()
    assert "share the host 127.0.0.1" in html and "backup" not in html


def test_the_manual_and_the_help_name_every_check():
    page = (support.ROOT / "docs/reference/doctor.md").read_text()
    assert re.findall(r"(?m)^\| `(\w+)` \|", page) == list(checks.CHECKS)
    assert all(name in cli.doctor.doctor_command.help for name in checks.CHECKS)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_the_other_checks_go_on_without_a_node(fault):
    with started(3, tls=True) as (cluster, client):
        backup_watch.record(client, "/my archive", int(time.time() - 600) * 1000, 10)
        getattr(cluster, fault)("n1")
        wanted = ["n1 is unavailable", "backup end '/my archive'", "there are no users"]

        def printed():
            return doctor(cluster, "--timeout=2").output

        wait_until(lambda: all(map(printed().__contains__, wanted)), printed)


@pytest.mark.slow
def test_a_full_disk_a_broken_link_and_an_empty_store():
    with started(3, faults=True) as (cluster, client):
        client.put("key", "value")
        cluster.fill_disk("n2")
        assert fires(client, "disk", "is full").nodes[0] == "n2"
        cluster.partition(["n1"], ["n3"])
        fires(client, "nodes", "n1 cannot reach n3")
        cluster.kill("n3")
        cluster.wipe("n3")
        cluster.start("n3", wait=False)
        fires(client, "nodes", "n3 may lack")


@pytest.mark.slow
def test_an_unfinished_change():
    with started(1) as (_, client), free_ports(1) as (port,):
        with pytest.raises(dkv.TimeoutError):
            client.plan(add=dkv.Member("n2", address=f"127.0.0.1:{port}")).apply(timeout=0.2)
        assert "dkv cancel" in fires(client, "membership", "not finished").fix


@pytest.mark.long
@pytest.mark.parametrize("n", [1, 2, 3])
def test_a_wrong_clock(n, tmp_path, monkeypatch):
    library, source = tmp_path / "clock.so", Path(__file__).with_name("wrong_clock.c")
    subprocess.run(["cc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library, source], check=True)
    with started(n) as (cluster, client):
        wait_until(lambda: not of(client, "clocks"), "the clocks agree")
        monkeypatch.setenv("LD_PRELOAD", f"{os.environ.get('LD_PRELOAD', '')} {library}")
        cluster.kill("n1")
        cluster.start("n1")
        text = {1: "this computer and n1 differ by 10 min", 2: "n1", 3: "wrong at n1."}[n]
        assert "NTP" in fires(client, "clocks", text).fix


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [{}, {"plain": False}, {"listen": {"plain_tls": False}, "users": {"web": {"read": [""]}}}],
    ids=["usual", "no client port", "client port without TLS"],
)
def test_certificates_that_expire_soon(options):
    with started(2, tls=True, **options) as (_, client):
        certs = Path(client._files[2]).parent
        assert not of(client, "certificates")
        assert bool(of(client, "access")) == ("users" not in options)
        dkv.tls.issue(certs, {"n2": []}, valid_days=29)
        assert "DIR n2`" in fires(client, "certificates", "of n2 expires").fix
        fires(client, "certificates", "client.pem expires")
        dkv.tls.issue(certs, {"n2": []})
        wait_until(lambda: not of(client, "certificates"), "they are renewed")
        assert not any(one.refusals for one in client.status().values())


def test_an_authority_that_expires_soon(monkeypatch):
    monkeypatch.setattr(checks, "CERTIFICATE_DAYS", 3700)
    with started(1, tls=True) as (_, client):
        assert "new directory" in fires(client, "certificates", "the CA in").fix
        fires(client, "copies", "replication factor is 1")


@pytest.mark.parametrize(
    ("hosts", "zones", "expected"),
    [
        ("aabc", "xxyz", []),
        ("aab", "   ", [("problem", "n0 n1 share the host a")]),
        ("abc", "xyy", [("problem", "n1 n2 share the zone y")]),
        ("abc", "xxx", [("advice", "n0 n1 n2 share the zone x")]),
    ],
)
def test_copies_that_share_a_host_or_zone(hosts, zones, expected):
    members = [dkv.Member(f"n{i}", host=one, zone=zones[i].strip()) for i, one in enumerate(hosts)]
    with started(members) as (_, client):
        found = of(client, "copies")
    assert [(one.severity, one.message.partition(".")[0]) for one in found] == expected


@pytest.mark.slow
def test_settings_that_differ():
    with started(3, tls=True, users={"web": {"password": "secret"}}) as (cluster, client):
        assert not of(client, "settings")
        edit(cluster, "n2", "listen", "{plain_mode: standalone}")
        edit(cluster, "n2", "durability", "{interval: 50}")
        edit(cluster, "n2", "users", '{client: {read: [""]}}')
        cluster.restart("n2")
        for text in ("standalone at n2", "always at n1 n3; an interval of 50 ms", "in users"):
            assert fires(client, "settings", text).nodes == ["n2"]
        with cluster.client(user="web", password="secret", timeout=PATIENCE_S) as web:
            assert "its users" in fires(web, "nodes", "n2 is unavailable").fix


OPEN_PORT = """
import os, subprocess, sys
import dkv
from processes import wait_for_success

subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
command = [dkv.node_program.path(), "--data", sys.argv[1], "--insecure"]
with subprocess.Popen(command, env=os.environ | {"DKV_NODE_LISTEN": "0.0.0.0"}) as node:
    try:
        wait_for_success(lambda: print(dkv.connect("127.0.0.1:7001", timeout=60).doctor()))
    finally:
        node.kill()
"""


@pytest.mark.long
def test_a_port_that_is_open_without_users(tmp_path):
    """The node has its own network namespace, so nobody else can reach that port."""
    unshare = ["unshare", "--map-root-user", "--net"]
    if subprocess.run([*unshare, "true"]).returncode:
        pytest.skip("needs network namespaces")
    command = [*unshare, sys.executable, "-c", OPEN_PORT, tmp_path / "data"]
    printed = subprocess.check_output(command, cwd=support.ROOT / "tests", text=True)
    assert "problem (access): the ports of n1 are open without TLS or users" in printed


def test_an_unfinished_restore_is_a_problem():
    with started(1, 1) as (_, client):
        assert not any("restore" in one.message for one in of(client, "backups"))
        client.put(backup_watch.MARKER, b"")
        assert "dkv restore" in fires(client, "backups", "restore has not finished").fix


def test_a_multi_that_ran_as_a_batch_is_reported():
    with started(1) as (cluster, client), connect(cluster) as redis:
        redis.pipeline().incr("a").incr("b").execute()
        assert not of(client, "transactions")
        redis.pipeline().incr("a").dbsize().execute()
        assert fires(client, "transactions", "1 MULTI at n1").nodes == ["n1"]
