"""Clusters at feature level 3, where all requests have fixed limits, and the Java clients."""

import shutil
import subprocess
from pathlib import Path

import pytest
from test_stored import edit_meta

import dkv

LEVEL_3 = {8: 5, 224: 2, 225: 2, 226: 0}  # bytes of META, see csrc/core/store/meta.h


@pytest.fixture(scope="session")
def lower_to_level_3():
    """A function that gives a new cluster the state of one whose upgrade is not finished."""

    def lower(cluster):
        for node in cluster.nodes:
            cluster.stop(node)
        for node in cluster.nodes:
            for at, value in LEVEL_3.items():
                edit_meta(cluster.directory / node, at, value)
            cluster.start(node, wait=False)
        cluster.wait_ready()
        assert {status.feature_level for status in cluster.status().values()} == {3}

    return lower


@pytest.fixture(scope="module")
def level_3(tmp_path_factory, n_nodes, lower_to_level_3):
    """Like `cluster3`, at feature level 3."""
    with dkv.Cluster(n_nodes, 3, directory=tmp_path_factory.mktemp("level_3")) as cluster:
        lower_to_level_3(cluster)
        yield cluster


@pytest.fixture(scope="session")
def java(tmp_path_factory):
    """A directory with the Java programs, and their libraries in `lib`."""
    directory = tmp_path_factory.mktemp("java")
    shutil.copytree(Path(__file__).parent / "java", directory, dirs_exist_ok=True)
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
    subprocess.run(["mvn", "-q", "-B", goal, "-DoutputDirectory=lib"], cwd=directory, check=True)
    return directory
