"""With the text of `dkv files LIBRARY`, the real library outlasts the loss of its node.

The programs in applications/ keep sending jobs, each of which appends the time at which it was sent
to the file `turns`. `pytest -rP` shows how long they needed to go on.
"""

import contextlib
import itertools
import os
import re
import sys
import time
from pathlib import Path

import pytest
import real_haproxy
import redis
import small_disks
import task_queues
from click.testing import CliRunner
from failover import FAULTS, SENTINEL_FAULTS, cause, wait_for_agreement
from processes import PATIENCE_S, free_ports, wait_until

import dkv
import support
from dkv import cli
from dkv.cli import library_settings

PASSWORD = "sesame;b@c/d %41'\"#"
RIGHTS = {"read": [""], "write": [""], "databases": [2], "scripts": True}
USERS = {"shop": {"password": PASSWORD, **RIGHTS}}
SECURITY = {
    "open": {},
    "certificate": {"tls": True, "standalone": True},
    "password": {"tls": True, "standalone": True, "users": USERS},
}
APPLICATIONS = {
    "celery": ("celeryconfig.py", [sys.executable, "celery_app.py"]),
    "rq": ("rq_settings.py", [sys.executable, "rq_app.py"]),
    "django": ("settings.py", [sys.executable, "django_app.py"]),
    "sidekiq": ("initializer.rb", ["sidekiq", "-c", "1", "-r", "./sidekiq_app.rb"]),
    "bullmq": ("connection.cjs", ["node", "bullmq_app.js"]),
}
IN_CI = {("celery", "password", "pause"), *((one, "password", "kill") for one in APPLICATIONS)}
IN_CI |= {(one, "password", "cut") for one in ("celery", "django", "sidekiq", "bullmq")}


def files(cluster, *words):
    with cluster.client() as client:
        certs = client._files[2] and str(Path(client._files[2]).parent)
    words = ["files", *words, "--connect", cluster.address("n1"), f"--timeout={PATIENCE_S}"]
    return CliRunner().invoke(cli.main, words, env={"DKV_TLS": certs})


def with_results(text):
    return text.replace("# result_backend =", "result_backend =")


def running(command, directory):
    return task_queues.application(command, directory, DKV_PASSWORD=PASSWORD)


def fail_over(directory, n_nodes, library, security, fault, edit=str, watched="turns"):
    """Returns the application's log, and the address of the master that has failed."""
    assert task_queues.prepare({"sidekiq": "Sidekiq", "bullmq": "BullMQ"}.get(library))
    name, command = APPLICATIONS[library]
    log = directory / "log"

    def wait_for_new_jobs():
        began = time.time()

        def have_run():
            assert process.poll() is None, log.read_text()
            return (
                sum(float(sent) > began for sent in (directory / watched).read_text().split()) > 3
            )

        wait_until(have_run, log.read_text, 2 * PATIENCE_S)
        return time.time() - began

    odd_path = directory / "it's #{odd} é"
    with dkv.Cluster(n_nodes, directory=odd_path, **SECURITY[security]) as cluster:
        done = files(cluster, library, "--database=2", *["--user=shop"] * (security == "password"))
        assert done.exit_code == 0, done.output
        (directory / name).write_text(edit(done.stdout), encoding="utf-8")
        for file in ("turns", watched):
            (directory / file).touch()
        with running(command, directory) as process:
            wait_for_new_jobs()
            status = cluster.status()["n1"]
            assert status.databases == (2,) and status.redis_clients
            cause(cluster, fault, "n1")
            print(f"{library}, {security}, {fault}: goes on after {wait_for_new_jobs():.1f} s")
        assert "sesame" not in done.output + log.read_text()
        return log.read_text(), cluster.plain_address("n1")


@pytest.mark.parametrize(
    ("library", "security", "fault"),
    [
        pytest.param(*case, marks=pytest.mark.long if case in IN_CI else pytest.mark.release)
        for case in itertools.product(APPLICATIONS, SECURITY, SENTINEL_FAULTS)
    ],
)
def test_a_library_goes_on(tmp_path, n_nodes, library, security, fault):
    log, master = fail_over(tmp_path, n_nodes, library, security, fault)
    if library == "celery":  # each question to the lost master would cost a timeout
        asked = set(re.findall(r"asks (\S+) first", log))
        assert asked and master not in asked


@pytest.mark.release
@pytest.mark.parametrize("fault", FAULTS)
def test_celery_goes_on_with_results(tmp_path, n_nodes, fault):
    log, _ = fail_over(tmp_path, n_nodes, "celery", "password", fault, with_results, "results")
    lost = set(re.findall(r"job ([\d.]+) has not run", log))
    assert lost <= set((tmp_path / "turns").read_text().split())


@pytest.mark.slow
def test_celery_finds_a_result_that_is_stored_while_it_reconnects(tmp_path):
    with dkv.Cluster(1) as cluster:
        (tmp_path / "celeryconfig.py").write_text(with_results(files(cluster, "celery").stdout))
        with running([sys.executable, "celery_late_result.py"], tmp_path) as process:
            assert process.wait(PATIENCE_S) == 0, (tmp_path / "log").read_text()
    assert (tmp_path / "results").read_text() == "42\n"


@pytest.mark.release
@pytest.mark.parametrize("fault", FAULTS)
def test_celery_goes_on_with_the_master_first(tmp_path, n_nodes, fault):
    fail_over(
        tmp_path,
        n_nodes,
        "celery",
        "open",
        fault,
        lambda text: text.replace("_urls)", "_urls[::-1])"),
    )


@pytest.fixture(params=["latest", pytest.param("5.6", marks=pytest.mark.release)])
def celery_version(request, monkeypatch):
    if request.param != "latest":
        home = support.installed(
            f"celery-{request.param}",
            f"celery[redis]=={request.param}.*",
            f"kombu=={request.param}.*",
        )
        monkeypatch.setenv("PYTHONPATH", str(home), prepend=os.pathsep)


@pytest.mark.parametrize(
    ("size", "prefix"), [(1, ""), pytest.param(5, "shop:", marks=pytest.mark.slow)]
)
def test_celery_keeps_a_job_whichever_step_fails(tmp_path, celery_version, size, prefix):
    with dkv.Cluster(size) as cluster:
        (tmp_path / "celeryconfig.py").write_text(files(cluster, "celery").stdout)
        with running([sys.executable, "celery_transport.py", prefix], tmp_path) as process:
            assert process.wait(2 * PATIENCE_S) == 0, (tmp_path / "log").read_text()


@pytest.mark.long
@pytest.mark.parametrize("fault", SENTINEL_FAULTS)
def test_celery_runs_every_confirmed_job(tmp_path, celery_version, fault):
    def jobs(name):
        assert process.poll() is None, log()
        (tmp_path / name).touch()
        return set(map(float, (tmp_path / name).read_text().split()))

    def wait_for_new_jobs():
        began = time.time()
        wait_until(lambda: max(jobs("turns"), default=0) > began + 2, log, 2 * PATIENCE_S)
        wait_until(lambda: len(jobs("turns")) > 20, log)
        return time.time() - began

    log = (tmp_path / "log").read_text
    with dkv.Cluster(5) as cluster:
        (tmp_path / "celeryconfig.py").write_text(files(cluster, "celery").stdout)
        with running([sys.executable, "celery_routes.py"], tmp_path) as process:
            wait_for_new_jobs()
            cause(cluster, fault, wait_for_agreement(cluster))
            print(f"{fault}: goes on after {wait_for_new_jobs():.1f} s")
            (tmp_path / "stop").touch()
            wait_until((tmp_path / "stopped").exists, log)
            wait_until(lambda: jobs("confirmed") <= jobs("turns"), log, 2 * PATIENCE_S)
            assert not jobs("early")


@pytest.mark.long
@pytest.mark.parametrize("when", ["before", "during"], ids="fills {} a job".format)
def test_celery_records_jobs_and_results_on_a_full_disk(tmp_path, when):
    with (
        small_disks.mounted(tmp_path / "nodes/n1", 24),
        dkv.Cluster(1, directory=tmp_path / "nodes", limits={"segment": 4 << 20}) as cluster,
    ):
        (tmp_path / "celeryconfig.py").write_text(files(cluster, "celery").stdout)
        with running([sys.executable, "celery_full_disk.py", when], tmp_path) as process:
            assert process.wait(2 * PATIENCE_S) == 0, (tmp_path / "log").read_text()


@pytest.mark.long
def test_sidekiq_keeps_a_job_whose_reply_is_lost(tmp_path, n_nodes):
    with dkv.Cluster(n_nodes) as cluster:
        (tmp_path / "initializer.rb").write_text(files(cluster, "sidekiq").stdout)
        with running(["ruby", "sidekiq_fetch.rb"], tmp_path) as process:
            assert process.wait(PATIENCE_S) == 0, (tmp_path / "log").read_text()


@pytest.mark.long
def test_sidekiq_wakes_idle_threads_and_keeps_the_wrappers_of_gems(tmp_path, cluster3):
    (tmp_path / "initializer.rb").write_text(files(cluster3, "sidekiq").stdout)
    with running(["ruby", "sidekiq_idle.rb"], tmp_path) as process:
        assert process.wait(PATIENCE_S) == 0, (tmp_path / "log").read_text()


def test_the_settings_name_all_nodes_with_the_master_last(cluster3, monkeypatch):
    monkeypatch.setattr("kombu.transport.redis.SentinelTransport.Channel", None)  # restores it
    settings = {}
    exec(files(cluster3, "celery").stdout, settings)
    urls = [f"sentinel://{cluster3.plain_address(node)}/0" for node in reversed(cluster3.nodes)]
    assert settings["broker_url"] == ";".join(urls)


def test_a_large_cluster_gives_a_few_addresses_on_different_hosts():
    members = [dkv.Member(f"n{i}", host=f"h{i // 6}", plain=f"[::1]:{8000 + i}") for i in range(8)]
    chosen = library_settings.sentinels(dkv.Ring(members))
    assert len(chosen) == 5 and chosen[-2:] == ["[::1]:8006", "[::1]:8000"]
    with pytest.raises(dkv.PreconditionError, match="client port"):
        library_settings.sentinels(dkv.Ring(3))


def test_certificates_can_be_elsewhere_and_a_user_needs_only_the_authority():
    with dkv.Cluster(1, tls=True) as cluster:
        for library in APPLICATIONS:
            assert '"/etc/shop/client.key"' in files(cluster, library, "--certs=/etc/shop").stdout
            text = files(cluster, library, "--certs=/etc/shop", "--user=shop").stdout
            assert '"/etc/shop/authority.pem"' in text and "client.key" not in text


@pytest.mark.slow
def test_a_client_port_without_tls_needs_a_user(monkeypatch):
    with dkv.Cluster(1, tls=True, users=USERS, listen={"plain_tls": False}) as cluster:
        assert "add --user NAME" in files(cluster, "rq").output
        text, settings = files(cluster, "rq", "--user=shop", "--database=2").stdout, {}
        monkeypatch.setenv("DKV_PASSWORD", PASSWORD)
        exec(text.replace("0.5", str(PATIENCE_S)), settings)
        with settings["connection"] as client:
            assert client.set("key", "value")


@pytest.mark.long
@real_haproxy.needed
def test_haproxy_gets_the_nodes_and_passes_logins_on(tmp_path):
    def writes():
        login = {"username": "shop", "password": PASSWORD, "db": 2}
        with contextlib.suppress(redis.RedisError), redis.Redis("127.0.0.1", port, **login) as one:
            return one.set("key", "value")

    options = {"directory": tmp_path / "it's #1", **SECURITY["password"]}
    with dkv.Cluster(3, **options) as cluster, free_ports(1) as (port,):
        text = files(cluster, "haproxy.cfg").stdout
        (tmp_path / "haproxy.cfg").write_text(text.replace(":6380\n", f":{port}\n"))
        with real_haproxy.running(tmp_path, port, "-f", "haproxy.cfg"):
            wait_until(writes, "a node answers")
            cluster.kill("n1")
            wait_until(writes, "another node answers")


@pytest.mark.parametrize("words", ["celery rq", "celery --install=x", "haproxy.cfg --user=shop"])
def test_options_that_do_not_fit_are_refused(words):
    assert CliRunner().invoke(cli.main, ["files", *words.split()]).exit_code == 2
