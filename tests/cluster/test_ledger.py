"""The parts of a deployment's shared state that need no machines."""

import itertools
import json
import os

import pytest

import dkv
from dkv._cluster import authority, backup_service, edits, ledger, legacy, node_files
from dkv._cluster.copies import Copies
from dkv._cluster.ledger import Ledger
from dkv._cluster.machines import Machines, Wish
from dkv._cluster.setup import Setup
from dkv._cluster.sync import Sync


def test_copies_merge_to_the_same_state_in_any_order(monkeypatch):
    stale = Ledger({})
    stale.change({"users/old": {}, "limits/requests": 1})
    alice, bob, reader = (Ledger(stale.entries) for _ in range(3))
    alice.change({"users/old": None})
    reader.correct({"users/old": {"admin": True}})
    monkeypatch.setattr("time.time_ns", lambda: 0)  # Bob's clock is wrong
    bob.change({"users/new": {}, "limits/requests": 2})
    for copies in itertools.permutations([stale, alice, bob, reader]):
        merged = Ledger({})
        for one in copies:
            merged.merge(one)
        assert merged.values() == {"users/new": {}, "limits/requests": 2}


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"cluster_id": 1}', '{"cluster_id": [1]}'])
def test_a_damaged_ledger_counts_as_missing(text):
    assert ledger.parse(text) is None


def test_an_edit_is_told_from_a_stale_copy(tmp_path):
    copies = Copies(tmp_path, {})
    copies.store("file", "first\r\n")
    assert copies.compare("file", "second") == "cached"
    (tmp_path / "file").write_text("mine")
    verdicts = [copies.compare("file", one) for one in ("first\r\n", "second", "mine")]
    assert verdicts == ["edited", "conflict", "cached"]


def test_a_change_keeps_other_users_and_refuses_what_it_cannot_read():
    changes = {"users/a": None, "users/c": {}}
    changed = edits.with_changes('users: {"a": {}, "b": {}}\n', changes, {}, {}, "file")
    assert changed == 'users: {"b": {}, "c": {}}\n'
    with pytest.raises(dkv.PreconditionError, match="`users` was edited by hand in file"):
        edits.with_changes("users:\n  a: {}\n", changes, {}, {}, "file")


def test_each_directory_issues_with_its_own_authority(tmp_path):
    alice, bob = tmp_path / "alice", tmp_path / "bob"
    dkv.tls.issue(alice / "tls", {})
    (bob / "tls").mkdir(parents=True)
    (bob / authority.BUNDLE).write_text((alice / authority.BUNDLE).read_text())
    with pytest.raises(dkv.PreconditionError, match="dkv attach"):
        authority.issue_missing(bob, "n1", "db1")
    authority.introduce(bob)
    both = (bob / authority.BUNDLE).read_text()
    (alice / authority.BUNDLE).write_text(authority.own_first(alice, both))
    for directory in (alice, bob):
        authority.issue_missing(directory, "n1", "db1")
        assert not authority.issued_by_others(directory, ["n1"])
    (alice / "tls/n1.pem").replace(bob / "tls/n1.pem")
    assert authority.issued_by_others(bob, ["n1"]) == ["n1"]


def test_the_backup_takes_s3_settings_or_names_them(tmp_path, monkeypatch):
    dkv.tls.issue(tmp_path, {})
    bundle, certificate = tmp_path / "bundle", (tmp_path / "authority.pem").read_text()
    bundle.write_text(certificate + (tmp_path / "authority.key").read_text())
    given = {"AWS_CA_BUNDLE": str(bundle), "AWS_MAX_ATTEMPTS": "2", "AWS_PROFILE": "work"}
    monkeypatch.setattr(os, "environ", given)
    with pytest.warns(RuntimeWarning, match="does not get AWS_PROFILE$"):
        backup = backup_service.wanted("s3://bucket/prod", None, [])
    assert backup.variables == {"AWS_MAX_ATTEMPTS": "2"}
    assert backup.files == {"AWS_CA_BUNDLE": certificate}
    for name, text in (("authority.key", "no certificate"), ("missing", "No such file")):
        given["AWS_CA_BUNDLE"] = str(tmp_path / name)
        with pytest.raises(dkv.InvalidArgumentError, match=text):
            backup_service.wanted("s3://bucket/prod", None, [])


def test_the_backup_of_0_5_0_is_read_from_its_service():
    options = {"--keep": ["30d"], "--encrypt-to": ["age1a", "age1b"]}
    backup = backup_service.Backup('/mnt/a "b" $HOME %n', options, {"AWS_X": 'a"b'}, ["n2"])
    files = {
        node_files.BACKUP_UNIT: backup_service._unit(backup, "n2", "/venv", ""),
        node_files.BACKUP_VARIABLES: 'AWS_X="a\\"b"\nDKV_TLS=""\n',
    }
    machine, stale = node_files.Snapshot(files, "", True, True), {"url": "/old", "nodes": ["n2"]}
    assert backup_service.Backup(**legacy.backup_on({"n2": machine}, stale)) == backup
    assert legacy.backup_on({}, stale) == stale  # its machine is down
    files[node_files.BACKUP_UNIT] = "ExecStart=/bin/dkv backup run /by/hand --keep 7d\n"
    assert legacy.backup_on({"n2": machine}, None) is None
    files.clear()
    assert legacy.backup_on({"n2": machine}, stale) is None


def test_a_backup_without_a_service_is_set_aside_and_can_come_back(tmp_path):
    backup = {"url": "/archive", "options": {}, "variables": {}, "nodes": []}
    (file := tmp_path / "backup.json").write_text(json.dumps(backup))
    sync = Sync(tmp_path, {"ledger": {"backup": [0, backup]}})
    with pytest.warns(RuntimeWarning, match="backup.json.old"):
        sync.pull(list, locks=False)
    (tmp_path / "backup.json.old").rename(file)
    sync.pull(list, locks=True)
    assert sync.ledger.get("backup") == backup


@pytest.mark.parametrize("text", ["{", "[1]", '{"url": "/a", "option": {}, "variables": {}}'])
def test_a_mistake_in_the_backups_file_does_not_spread(tmp_path, text):
    sync = Sync(tmp_path, {})
    sync.pull(list, locks=True)
    (tmp_path / "backup.json").write_text(text)
    with pytest.raises(dkv.PreconditionError, match="is damaged"):
        sync.pull(list, locks=True)
    assert not sync.ledger.values()


def test_a_copy_keeps_unreadable_users_only_if_the_other_nodes_have_them():
    copy, current = "users:\n  web: {}\n  removed: {}\n", 'users: {"web": {}}\n'
    for other in (copy, current):
        assert edits.with_settings(copy, {"users": {"web": {}}}, [other]).startswith(other)


def test_a_grown_directory_without_an_epoch_rejects_the_first_ring():
    site = Machines(Setup(), Wish(None, 3, None, 0, None), "stay")
    site.was_changed, smaller = True, dkv.Ring(["n1", "n2"], 2)
    assert not site.learn(smaller, 1)
    assert site.learn(smaller, 2)
