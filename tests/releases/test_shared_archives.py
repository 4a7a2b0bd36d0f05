"""This version and a release can take turns at one archive, as in an upgrade and its rollback."""

import subprocess
import sys
from datetime import timedelta

import pytest
from archives import chains, moments, save, step_files, strings
from processes import PATIENCE_S
from test_upgrade import since_0_5_0, tree_of

import dkv

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("upgrade")]

SAVE = """import sys, dkv
assert dkv.__version__ == sys.argv[3]
if dkv.__version__ != "0.5.0":  # which has no packs
    import dkv._backup.chains
    dkv._backup.chains.SPAN = 4
with dkv.connect(sys.argv[1], timeout=60) as client:
    client.increment("old")
    dkv.backup.run(client, sys.argv[2], once=True)
dkv.backup.verify(sys.argv[2])
"""


@since_0_5_0
def test_both_versions_read_and_continue_one_chain(version, tmp_path, monkeypatch):
    monkeypatch.setattr("dkv._backup.chains.SPAN", 4)
    tree, url = tree_of(version), tmp_path / "archive"
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        for _ in range(2):
            words = [sys.executable, "-c", SAVE, cluster.address("n1"), url, version]
            subprocess.run(words, cwd=tree, check=True)
            moments(client, url, 3)
        assert (chains(url), strings(url)) == ([1], {b"old": b"2", b"n": b"2"})
        keep = None if version == "0.5.0" else timedelta(days=7)  # 0.5.0 records none
        assert dkv.backup.status(url).keep == keep and len([*url.glob("*/pack-*")]) == 4
        step_files(url, 1)["data"].unlink()
        assert save(client, url) == dkv.backup.status(url).oldest
