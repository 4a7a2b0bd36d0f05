"""--directory and `Cluster.attach` find the cluster of a directory, and never another one."""

import os

import pytest
from click.testing import CliRunner

import dkv
from dkv import cli


def run(*words, status=0):
    done = CliRunner().invoke(cli.main, list(map(str, words)), catch_exceptions=False)
    assert done.exit_code == status, done.output
    return done.output


@pytest.mark.parametrize("tls", [False, True])
def test_the_directory_overrides_the_environment(tls, tmp_path, monkeypatch):
    for name in ("DKV_TLS", "DKV_USER", "DKV_PASSWORD_FILE"):
        monkeypatch.setenv(name, "other")
    monkeypatch.setenv("DKV_CONNECT", "not an address")
    before = dict(os.environ)
    with dkv.Cluster(1, directory=tmp_path, tls=tls) as cluster:
        run("put", "key", "value", "--directory", tmp_path)
        assert run("--directory", tmp_path, "get", "key").strip() == "value"
        both = "--connect", cluster.address("n1"), "status", "--directory", tmp_path
        assert "only one" in run(*both, status=2)
    assert os.environ == before


def test_another_cluster_at_the_same_address_is_refused(tmp_path):
    with dkv.Cluster(1, directory=tmp_path) as cluster:
        file = tmp_path / "cluster.json"
        file.write_text(file.read_text().replace(cluster._site.cluster_id, "1" * 16))
        assert "another one answers" in run("del", "key", "--directory", tmp_path, status=5)
        with pytest.raises(dkv.PreconditionError, match="on this machine"):
            dkv.Cluster.attach(tmp_path)


def test_a_wrong_directory_is_an_error_and_stays_untouched(tmp_path):
    for directory in (tmp_path, tmp_path / "prod"):
        with pytest.raises(dkv.PreconditionError, match=f"no cluster in {directory}"):
            dkv.Cluster.attach(directory)
        assert "no cluster in" in run("--directory", directory, "status", status=5)
    assert not list(tmp_path.iterdir())
    (tmp_path / "cluster.json").write_text("{")
    assert "damaged" in run("status", "--directory", tmp_path, status=5)
