"""Repeated calls leak no memory, files or threads."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import dkv

# DKV_LEAK_CALLS=1000000 is a longer run of a few minutes.
CALLS = int(os.environ.get("DKV_LEAK_CALLS", "60000"))
PROGRAM = Path(__file__).with_name("calls_without_end.py")


@pytest.mark.long
def test_calls_that_succeed_and_fail_leave_nothing_behind(cluster3: dkv.Cluster) -> None:
    """One node is dead, so that some writes fail. The first two of six rounds are the warm-up.

    The limit for Python objects is strict; that for malloc allows gRPC's own tables to grow.
    """
    seeds = [cluster3.address("n1"), cluster3.address("n2")]
    cluster3.kill("n3")
    done = subprocess.run(
        [sys.executable, PROGRAM, str(CALLS), *seeds], stdout=subprocess.PIPE, text=True, check=True
    )
    cluster3.start("n3")
    _, warm, *_, last = (json.loads(line) for line in done.stdout.splitlines())
    assert last["objects"] - warm["objects"] < 50
    assert last["malloc"] - warm["malloc"] < 300_000
    assert last["files"] - warm["files"] <= 3
    assert last["threads"] - warm["threads"] <= 3
