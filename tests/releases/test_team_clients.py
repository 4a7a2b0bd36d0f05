"""The clients of earlier releases work with a cluster in teams, and their plans cannot break it."""

import json
import os
import shutil
import subprocess
import sys

import isolation
import pytest
from test_upgrade import RELEASES, as_parameters, since_0_6_0, tree_of

import dkv
import support

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("upgrade")]

KEYS = [f"key{i}" for i in range(300)]
CONNECT = f"""
import json, sys, dkv
client, keys = dkv.connect(sys.argv[1], timeout=60), {KEYS}
"""
WRITE = """
client.put_many({key: key for key in keys})
print(json.dumps([sorted(client.ring.replicas(key)) for key in keys]))
"""
READ = """
assert client.get_many(keys) == [key.encode() for key in keys]
assert sorted(client.keys()) == sorted(key.encode() for key in keys)
"""
PLAN = """
for edit in {"add": dkv.Member("new", address=sys.argv[2])}, {"remove": "n1"}, {"replication": 2}:
    try:
        client.plan(**edit).apply(timeout=1)
    except dkv.InvalidArgumentError as error:
        print(error)
"""
PORTABLE = [
    pytest.param("0.4.0 portable", marks=pytest.mark.release),
    pytest.param("0.5.0 portable", marks=pytest.mark.release),
    "0.6.0 portable",
]


def without_extensions(tree, copy):
    """What setup.py puts into the portable wheel."""
    shutil.copytree(tree / "dkv", copy / "dkv", ignore=shutil.ignore_patterns("*.so", "bin"))
    for folder in "csrc", "proto":
        (copy / folder).symlink_to(tree / folder)
    for name in "core", "net":
        (copy / f"dkv/_{name}.py").write_text(f"from dkv._portable.{name} import *\n")
    return copy


def python(tree, *arguments):
    environment = os.environ | {"PYTHONPATH": str(tree)}
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize("release", [*as_parameters(RELEASES), *PORTABLE])
def test_a_released_client_works_with_incomplete_teams(release, tmp_path):
    version, *is_portable = release.split()
    tree = without_extensions(tree_of(version), tmp_path) if is_portable else tree_of(version)
    assert python(tree, "-c", "import dkv; print(dkv.__version__)") == f"{version}\n"
    with dkv.Cluster(7, teams=True) as cluster, cluster.client() as client:
        ring, address = cluster.ring, cluster.ring.members[1].address
        if is_portable:
            address = ring.members[1].plain
        isolation.wait_until_met(client)
        replicas = json.loads(python(tree, "-c", CONNECT + WRITE, address))
        assert replicas == [sorted(ring.replicas(key)) for key in KEYS]

        if RELEASES[version][1] < 6:  # it knows no teams
            with isolation.reserve() as held:
                said = python(tree, "-c", CONNECT + PLAN, address, isolation.address_of(held))
            assert said.count("would break the cluster's teams") == 3
            assert client.change() is None and client.ring == ring

        cluster.kill("n7")  # only stand-ins have its keys now
        python(tree, "-c", CONNECT + READ, address)
        files, connect = [tmp_path / "export"], ("--connect", address)
        python(tree, "-m", "dkv", "export", files[0], *connect)
        if RELEASES[version][1] >= 5 and not is_portable:
            files.append(tmp_path / "restored")
            python(tree, "-m", "dkv", "backup", "run", tmp_path / "archive", "--once", *connect)
            python(tree, "-m", "dkv", "restore", tmp_path / "archive", "--to", files[1])
    for file in files:
        with dkv.Cluster(1) as empty, empty.client() as client:
            python(
                support.ROOT,
                "-m",
                "dkv",
                "import",
                file,
                "--connect",
                empty.ring.members[0].address,
            )
            assert client.get_many(KEYS) == [key.encode() for key in KEYS]


@since_0_6_0
def test_the_plan_of_a_released_client_that_knows_teams_keeps_them(version):
    tree, remove = tree_of(version), "client.plan(remove='n2').apply(timeout=60)"
    with dkv.Cluster(7, teams=True) as cluster, cluster.client(timeout=60) as client:
        isolation.wait_until_met(client)
        client.put_many({key: key for key in KEYS})
        python(tree, "-c", CONNECT + remove + READ, cluster.address("n1"))
        with dkv.connect(cluster.address("n1"), timeout=60) as later:
            assert later.ring.teams == (("n1", "n3"), ("n4", "n5", "n6"), ("n7",))
            assert later.get_many(KEYS, read="all") == [key.encode() for key in KEYS]
