"""The nodes and `dkv status` notice a backup that no longer reports."""

import re
import subprocess
import sys
import time

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv
from dkv import cli
from dkv._admin import backup_watch
from dkv._admin.cluster_keys import change_settings, read_settings

URL = "s3://bucket/prod"


def ago_ms(seconds):
    return int((time.time() - seconds) * 1000)


def status(cluster):
    words = ["status", "--connect", cluster.address("n1"), f"--timeout={PATIENCE_S}"]
    return " ".join(CliRunner().invoke(cli.main, words).output.split())


def wait_for_all(cluster, condition):
    wait_until(lambda: all(one and condition(one) for one in cluster.status().values()), "metrics")


def test_reports_are_neither_keys_nor_settings_and_stay_out_of_the_log():
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        backup_watch.begin(client, URL, 3600)
        wait_for_all(cluster, lambda one: one.backup_age_ms and not one.backup_late)
        assert "can restore nothing yet" in status(cluster)
        backup_watch.record(client, URL, ago_ms(7200), 3600)
        assert re.search(rf"n1 good 0 .* {URL} can restore the data of 12\d min", status(cluster))
        assert not list(client.keys()) and not read_settings(client)
        assert "asks this node" not in cluster.logs("n1")
        for wrong in ("", "5", "5 6", "0 6 moment", "5 x moment"):
            with pytest.raises(dkv.InvalidArgumentError, match="two times"):
                change_settings(client, {"backup:x": wrong})
        with pytest.raises(dkv.InvalidArgumentError):
            client._native.cluster_command("settings", [["HDEL", "settings", "cache-1"]], 0, 5000)


@pytest.mark.slow
def test_a_dead_backup_is_late_until_it_is_ended():
    with dkv.Cluster(3) as cluster:
        with cluster.client(timeout=PATIENCE_S) as client, connect(cluster) as other:
            backup_watch.record(client, URL, ago_ms(600), 10)
            backup_watch.record(client, "/healthy", ago_ms(0), 3600)
            backup_watch.begin(client, URL, 10)
            assert other.dbsize() == 0 and other.flushall()
        for node in cluster.nodes:
            cluster.kill(node)
        for node in cluster.nodes:
            cluster.start(node, wait=False)
        cluster.wait_ready()
        wait_for_all(cluster, lambda one: one.backup_late and one.backup_age_ms >= 600_000)
        assert f"warning: the backup to {URL} lags or has died" in status(cluster)

        cluster.kill("n2")
        cluster.kill("n3")
        assert "warning: a backup lags or has died" in status(cluster)
        cluster.start("n2")
        cluster.start("n3")
        with cluster.client(timeout=PATIENCE_S) as client:
            dkv.backup.end(client, f"{URL}/")
            wait_for_all(cluster, lambda one: one.backup_age_ms and not one.backup_late)
            with pytest.raises(dkv.NotFoundError, match="only '/healthy'"):
                backup_watch.end(client, URL)
            backup_watch.end(client, "/healthy")
        wait_for_all(cluster, lambda one: not one.backup_age_ms)
        assert "backup" not in status(cluster)


@pytest.mark.slow
def test_a_real_backup_is_missed_when_it_is_killed(tmp_path):
    impatient = "import dkv.cli, dkv._admin.backup_watch as w; w.LATE_S = 1; dkv.cli.main()"
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        words = [str(tmp_path / "archive"), "--connect", cluster.address("n1")]
        command = [sys.executable, "-c", impatient, "backup", "run", "--every=1s", *words]
        with subprocess.Popen(command) as process:
            try:
                wait_until(lambda: "can restore the data" in status(cluster), "the first moment")
            finally:
                process.kill()
        wait_for_all(cluster, lambda one: one.backup_late)
        assert f"`dkv backup end {words[0]}`" in repr(client.doctor())
        assert CliRunner().invoke(cli.main, ["backup", "end", *words]).exit_code == 0
        assert "advice (backups)" in repr(client.doctor())


@pytest.mark.slow
def test_only_an_admin_reports_or_ends_a_backup():
    users = {"web": {"password": "secret", "read": [""], "write": [""]}}
    with (
        dkv.Cluster(1, tls=True, users=users) as cluster,
        cluster.client(user="web", password="secret", timeout=PATIENCE_S) as client,
    ):
        with pytest.raises(dkv.PermissionDeniedError):
            backup_watch.record(client, URL, ago_ms(0), 10)
        with pytest.raises(dkv.PermissionDeniedError):
            backup_watch.end(client, URL)
