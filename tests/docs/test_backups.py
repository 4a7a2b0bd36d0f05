"""The examples of docs/backups.md work. tests/backup/test_s3.py runs those for S3."""

import pytest
from archives import guide
from manual import Shell, blocks

import dkv


@pytest.mark.slow
def test_the_guide_to_backups(cluster3, client3, tmp_path, monkeypatch):
    shell = Shell(tmp_path, 0, monkeypatch)
    monkeypatch.setenv("DKV_CONNECT", cluster3.address("n1"))
    run, check, rewind, some, after_loss, _ = guide()
    client3.put_many(saved := {b"user:1": b"Ada", b"jobs": b"7"})
    shell.run(run + check)
    client3.put_many({"user:1": "wrong", "user:2": "wrong"})
    shell.run(rewind)
    assert dict(client3.scan()) == saved
    client3.delete("user:1")
    shell.run(some)
    assert dict(client3.scan()) == saved | {b"old:jobs": b"7"}
    with dkv.Cluster(1) as new, new.client() as client:
        monkeypatch.setenv("DKV_CONNECT", new.address("n1"))
        shell.run(after_loss)
        assert dict(client.scan()) == saved
        for example in blocks("docs/backups.md", "python"):
            exec(example, {})
