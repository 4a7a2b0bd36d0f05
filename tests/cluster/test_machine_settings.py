"""Changing the settings of a cluster on machines loses neither other settings nor edits by hand."""

import re
import shutil
import warnings
from pathlib import Path

import pytest
import yaml
from machines import in_network
from processes import PATIENCE_S

import dkv
from dkv._cluster import edits

USERS = {name: {"password": "secret", "read": [""], "write": [""]} for name in ("guest", "web")}


def change(**settings):
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "the new .* will count")
        return dkv.Cluster(directory="prod", **settings)


def on_machine(network, name):
    (file,) = network.servers["db1"].home.rglob(f"n1/{name}")
    return file


def append(file, line):
    file.write_text(f"{file.read_text()}{line}\n")


@pytest.mark.long
@in_network(1)
def test_a_user_who_was_removed_by_hand_stays_removed(network):
    change(machines=["db1"], users=USERS).close()
    shutil.copytree("prod", "old")
    file, copy = on_machine(network, "dkv.yaml"), Path("prod/n1.yaml")
    file.write_text(re.sub(r'"guest": {.*?}, ', "", file.read_text()) + "# mine\n")
    with change(timing={"silence_ms": 3000}) as cluster:
        cluster.rolling_restart()
        assert "silence_ms" in file.read_text() and copy.stat().st_mode & 0o777 == 0o600
        with pytest.raises(dkv.UnauthenticatedError):
            cluster.client(user="guest", password="secret", timeout=PATIENCE_S).put("key", "")
        assert "guest" not in cluster.configuration(cluster.add()).read_text()
    with pytest.warns(RuntimeWarning, match="`users` was edited"):
        change(users=USERS).close()
    assert "guest" not in file.read_text()

    copy.write_text(copy.read_text().replace('"web":', '"mine": {}, "web":'))
    with change() as cluster:
        with pytest.raises(dkv.PreconditionError, match=r"n1 on db1 \(mine\), and a new node"):
            cluster.add()
        assert '"mine"' in file.read_text()
        cluster.remove_user("mine")
    as_json = file.read_text()
    assert '"mine"' not in as_json
    file.write_text(as_yaml := as_json.replace('"web"', "web"))
    with pytest.raises(dkv.PreconditionError, match=r"`users` was edited by hand in db1:.*n1"):
        change(users={"other": {"read": [""]}}, durability="memory")
    assert file.read_text() == as_yaml and "memory" not in Path("prod/cluster.json").read_text()

    file.write_text(as_json)  # as the error advises
    with change(users={"other": {"read": [""]}}) as cluster:
        cluster.rolling_restart()
        assert yaml.safe_load(file.read_text())["users"].keys() == {"client", "other"}
        assert "# mine" in file.read_text()
    with dkv.Cluster(directory="old") as cluster:
        cluster.rolling_restart()
        assert "guest" not in file.read_text()


@pytest.mark.release
@in_network(1)
def test_a_directory_that_lacks_a_file_brings_no_user_back(network):
    change(machines=["db1"], users=USERS).close()
    shutil.copytree("prod", "old")
    copy = Path("prod/n1.yaml")
    copy.write_text(re.sub(r'"guest": {.*?}, ', "", copy.read_text()))
    with change() as cluster:
        cluster.rolling_restart()
    copy.unlink()
    for directory in ("prod", "old"):
        with dkv.Cluster(directory=directory) as cluster:
            cluster.rolling_restart()
            assert list(cluster.users) == ["web"]
        assert "guest" not in on_machine(network, "dkv.yaml").read_text()


@pytest.mark.release
@in_network(1)
def test_a_file_that_has_changed_on_both_sides_stops_no_node(network):
    with change(machines=["db1"]) as cluster:
        for name, copy in (("dkv.yaml", "n1.yaml"), ("certs/authority.pem", "tls/authority.pem")):
            file, copy, pid = on_machine(network, name), Path("prod", copy), cluster.pid("n1")
            append(file, "# there")
            append(copy, "# here")
            for restart in (cluster.rolling_restart, lambda: cluster.restart("n1")):
                with pytest.raises(dkv.PreconditionError, match=f"db1:.*{name} was edited.*{copy}"):
                    restart()
            assert cluster.pid("n1") == pid
            cluster.stop("n1")
            with pytest.raises(dkv.PreconditionError, match="was edited"):
                cluster.start("n1")
            copy.write_text(file.read_text())
            cluster.start("n1")
            assert file.read_text().endswith("# there\n")


@pytest.mark.long
@in_network(1)
def test_a_change_keeps_what_it_does_not_name(network):
    def settings_after(**settings):
        change(**settings).close()
        content = yaml.safe_load(Path("prod/n1.yaml").read_text())
        return [content.get(key) for key in ("listen", "limits", "timing", "durability")]

    first = {"limits": {"requests": 99}, "timing": {"retry_ms": 200}, "durability": "interval"}
    change(machines=["db1"], port=9000, standalone=True, interval=0.5, **first).close()
    more = {"limits": {"scrub": 1 << 20}, "timing": {"silence_ms": 3000}, "durability": "interval"}
    assert settings_after(listen={"plain_read": "quorum"}, **more) == [
        {"plain_mode": "standalone", "plain_read": "quorum"},
        {"requests": 99, "scrub": 1 << 20},
        {"retry_ms": 200, "silence_ms": 3000},
        {"interval": 500},
    ]
    less = {"listen": {"plain_mode": None, "plain_read": None}, "limits": {"scrub": None}}
    left = [None, {"requests": 99}, {"silence_ms": 3000}, {"interval": 100}]
    assert settings_after(timing={"retry_ms": None}, interval=0.1, **less) == left

    append(Path("prod/n1.yaml"), "listen:\n  plain_multi: atomic")
    with change() as cluster:
        with pytest.warns(RuntimeWarning, match="does not get the edits of listen"):
            assert cluster.address(cluster.add()) == "10.0.0.1:9001"
        cluster.stop("n1")
        cluster.wipe("n1")
        cluster.start("n1")
        content = yaml.safe_load(on_machine(network, "dkv.yaml").read_text())
        assert "join" in content and content["listen"] == {"plain_multi": "atomic"}


def test_only_the_lines_of_one_key_change():
    text = "# a\nnodes:\n  n1: x\n# b\n\n  n2: y\n# c\n'timing': {\n}\nlimits:\n  timing: 1"
    changed = edits.with_changes(text, {"timing/a": 1}, {}, {}, "file")
    expected = '# a\njoin: z\n# c\ntiming: {"a": 1}\nlimits:\n  timing: 1'
    assert edits.with_cluster(changed, "join: z") == expected
