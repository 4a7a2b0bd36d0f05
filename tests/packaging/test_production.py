"""From three machines to production with shell commands: a wheel, real sshd and real systemd.

DKV_TEST_WHEEL names a Linux wheel for this Python. Without it, `make wheel` builds one.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import nspawn
import portable_site
import pytest
import real_haproxy
import real_s3
from archives import new_key
from processes import PATIENCE_S, wait_until

import dkv
import support

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("wheel"), nspawn.needed]

PIP = [sys.executable, "-m", "pip", "--quiet"]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    if given := os.environ.get("DKV_TEST_WHEEL"):
        return Path(given).absolute()
    support.make_wheels(directory := tmp_path_factory.mktemp("wheel"))
    return max(directory.iterdir())


@pytest.fixture(params=["linux", "portable"])
def option(request, wheel, tmp_path):
    """Installs the operator's dkv in the folder "site". Returns what `dkv deploy` needs with it."""
    if request.param == "portable":
        portable_site.build(tmp_path, like_windows=False, runs_nodes=False)
        return f"--wheel {wheel}"
    subprocess.run([*PIP, "install", "--no-deps", "--target", tmp_path / "site", wheel], check=True)
    return ""


def sh(line, status=0):
    done = subprocess.run(["sh", "-ec", line], capture_output=True, text=True)
    print(f"$ {line}\n{done.stdout}{done.stderr}")
    assert done.returncode == status
    return done.stdout + done.stderr


def use_installation():
    os.environ.pop("DKV_NODE", None)
    os.environ["PYTHONPATH"] = str(Path("site").absolute())
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    assert sh("python -c 'import dkv; print(dkv.__file__)'").startswith(os.environ["PYTHONPATH"])


@contextlib.contextmanager
def in_background(line):
    with subprocess.Popen(["sh", "-c", f"exec {line}"]) as process:
        try:
            yield process
        finally:
            process.kill()


def jobs(name):
    Path(name).touch()
    return set(Path(name).read_text().split())


def await_more(name, count=10):
    wanted = len(jobs(name)) + count
    wait_until(lambda: len(jobs(name)) >= wanted, f"more jobs are {name}", 2 * PATIENCE_S)


def served_certificate(server):
    return sh(
        f"openssl s_client -connect {server.ip}:8001 </dev/null 2>&- | openssl x509 -noout -serial"
    )


def test_no_queued_job_is_lost(option, tmp_path):
    shutil.copy(Path(__file__).with_name("shop.py"), tmp_path)
    nspawn.run(run_a_shop, 4, tmp_path, option)


def run_a_shop(network, option):
    use_installation()
    sh(f"dkv deploy prod db1 db2 db3 {option}")
    url = sh("dkv user add shop --directory prod")
    os.environ["DKV_PASSWORD"] = re.match("rediss://shop:(.*)@", url)[1]
    sh("dkv files celery --user shop --directory prod > celeryconfig.py")
    worker = "celery -A shop worker --concurrency 1 >worker.log 2>&1"
    with in_background(worker), in_background("python shop.py") as producer:
        for step in (replace_the_master, bring_machines_back, renew):
            await_more("done")
            step(network.servers)
        await_more("done")
        Path("stop").touch()
        assert producer.wait(PATIENCE_S) == 0
        wait_until(lambda: jobs("queued") <= jobs("done"), "all jobs are done")
    print({name: len(jobs(name)) for name in ("queued", "done", "refused")})
    sh("dkv verify --timeout 60 --directory prod")
    sh("dkv doctor --directory prod --skip=disk")
    sh("dkv down --delete --directory prod")
    assert re.fullmatch(r"old-\w+\n", sh("ssh db1 sudo ls /var/lib/dkv"))


def replace_the_master(servers):
    """The worker is busy with a backlog."""
    Path("hold").touch()
    await_more("queued", 50)
    servers["db1"].power_off()
    Path("hold").unlink()
    sh("dkv machine replace db1 db4 --directory prod")


def bring_machines_back(servers):
    servers["db1"].power_on()
    assert "--move-old-data" in sh("dkv machine add db1 --directory prod", 5)
    said = sh("dkv machine add db1 --move-old-data --directory prod")
    assert sh(f"ssh db1 sudo ls {re.search('/var/lib/dkv/old-[^ ]*', said)[0]}/data")

    Path("hold").touch()
    await_more("queued", 20)
    servers["db3"].reinstall()
    Path("hold").unlink()
    assert sh("dkv machine add db3 --directory prod").count("running") == 4


def renew(servers):
    processes = "for m in db1 db2 db3 db4; do ssh $m sudo systemctl show -p MainPID dkv-node; done"
    before, old = sh(processes), set(map(served_certificate, servers.values()))
    sh("dkv renew --directory prod")
    wait_until(lambda: old.isdisjoint(map(served_certificate, servers.values())), "new ones")
    sh("dkv deploy prod")
    assert sh(processes) == before


# ---- the backup service ----

# Lets the containers reach the S3 server, which listens on loopback.
RELAY = """
listen s3
    bind :9000
    maxconn 100
    timeout connect 1m
    timeout client 1h
    timeout server 1h
    server s3 {}
"""


@real_haproxy.needed
@pytest.mark.skipif(not real_s3.IS_AVAILABLE, reason="needs SeaweedFS or micromamba")
@pytest.mark.parametrize("option", ["linux"], indirect=True)
def test_the_backup_survives_routine_work(option, wheel, tmp_path):
    real_s3.program()
    packages = tmp_path / "shared/packages"
    pip = [*PIP, "--python", "/usr/bin/python3"]  # that of the machines
    subprocess.run([*pip, "download", "--dest", packages, f"{wheel}[backup]"], check=True)
    with zipfile.ZipFile(shutil.copy(wheel, tmp_path), "w") as new, zipfile.ZipFile(wheel) as old:
        for entry in old.infolist():  # stands for the next version
            new.writestr(entry, old.read(entry) + b"\n" * entry.filename.endswith("/dkv-node"))
    nspawn.run(run_with_s3, 4, tmp_path)


def run_with_s3(network):
    use_installation()
    (folder := network.directory / "s3").mkdir()
    with pytest.MonkeyPatch.context() as patch, real_s3.server(folder, patch):
        Path("relay").write_text(RELAY.format(os.environ["AWS_ENDPOINT_URL"].split("/")[-1]))
        patch.setenv("AWS_ENDPOINT_URL", "http://10.0.0.100:9000")
        patch.setenv("no_proxy", "10.0.0.100")
        with real_haproxy.running(network.directory, 9000, "-f", "relay"):
            keep_a_backup(network.servers)


def await_saved(key, url="s3://bucket/prod"):
    """Writes a key, and waits until the archive has it."""

    def is_saved():
        time.sleep(1)
        with dkv.backup.open(url, identity="age.key") as moment:
            return moment.get(key, default=None) == b"saved"

    began = time.monotonic()
    sh(f"dkv put {key} saved --write quorum --timeout 60 --directory prod")
    wait_until(is_saved, f"the archive has {key}", 2 * PATIENCE_S)
    print(f"{key}: in the archive after {time.monotonic() - began:.0f} s")


def writer_among(*machines):
    """Waits until all other machines stand by."""

    def writers():
        time.sleep(1)
        log = "sudo journalctl --quiet --lines 1 --identifier dkv-backup"
        found = [one for one in machines if "stands by" not in sh(f"ssh {one} {log}")]
        return len(found) == 1 and found

    return wait_until(writers, "one service is writing")[0]


def keep_a_backup(servers):
    without_keys = "env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY"
    options = f"--backup-keep 30d --backup-encrypt-to {new_key(Path('age.key'))}"
    said = sh(f"dkv deploy prod db1 db2 db3 --backup s3://bucket/prod {options}")
    assert "runs on db3 or db2" in said and "no new moment" not in said
    said += sh("AWS_SECRET_ACCESS_KEY=wrong dkv deploy prod --backup s3://bucket/prod", 5)
    assert "previous backup is running again" in said
    sh("dkv user add shop --directory prod; dkv renew --directory prod")
    writer = writer_among("db2", "db3")
    for fault in ("stop", "kill --signal STOP"):
        sh(f"ssh {writer} sudo systemctl {fault} dkv-node")
        await_saved(fault.split()[-1])
        sh(f"ssh {writer} sudo systemctl is-active dkv-backup")
        sh(f"dkv restart {writer} --directory prod")
    with pytest.raises(dkv.Error, match="encrypted"):
        dkv.backup.open("s3://bucket/prod")

    before = sh("ssh db3 ls /usr/local/lib/dkv-backup")
    assert "Upgraded n1, n2, n3" in sh(f"{without_keys} dkv deploy prod --wheel dkv-*.whl")
    assert before not in sh("ssh db3 ls /usr/local/lib/dkv-backup")
    await_saved("upgraded")

    writer = writer_among("db2", "db3")
    servers[writer].power_off()
    await_saved("powerless")
    said += sh(f"{without_keys} dkv machine replace {writer} db4 --directory prod")
    servers[writer].power_on()
    await_saved("replaced")
    state = f"ssh {writer} sudo systemctl show -p ActiveState dkv-backup"
    wait_until(lambda: "failed" in sh(state), "the old service has ended")
    for machine in ("db2", "db3", "db4"):
        said += subprocess.check_output(
            ["ssh", machine, "sudo journalctl; sudo systemctl show dkv-backup; ps axww"], text=True
        )
    assert "--keep=30d" in said and real_s3.SECRET_KEY not in said
    modes = sh("stat -c %a prod/backup.json; ssh db4 stat -c %a /etc/dkv/backup/environment")
    assert modes.split() == ["600", "600"]

    sh("""dkv deploy prod --backup '/mnt/a "b" $HOME %n'""")
    await_saved("moved", 'shared/a "b" $HOME %n')
    assert "s3://" not in sh("dkv status --directory prod")
    (other,) = {"db2", "db3"} - {writer}
    sh("dkv put last saved --directory prod; dkv down --directory prod")
    with dkv.backup.open('shared/a "b" $HOME %n', identity="age.key") as moment:
        assert moment.get("last") == b"saved"
    sh(f"ssh {other} sudo systemctl is-active dkv-backup", 3)
    sh(f"dkv up --directory prod; ssh {other} sudo systemctl is-active dkv-backup")
    sh("dkv deploy prod --no-backup")
    for machine in (other, "db4"):
        assert not sh(f"ssh {machine} sudo find /etc/dkv /etc/systemd /usr/local -name '*backup*'")
