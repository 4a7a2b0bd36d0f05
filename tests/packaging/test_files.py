"""`dkv files` prints and installs the files for systemd, man, HAProxy, Helm and protoc."""

import io
import re
import shutil
import subprocess
import tarfile

from click.testing import CliRunner

import dkv
import support
from dkv import cli, node_program

PLACES = {
    "node/dkv-node.8": "share/man/man8",
    "node/dkv-node.service": "lib/systemd/system",
    "node/haproxy.cfg": "share/dkv",
    **{f"proto/{path.name}": "share/dkv/proto" for path in support.ROOT.glob("proto/*.proto")},
}


def files(*words):
    return CliRunner().invoke(cli.main, ["files", *map(str, words)])


def expected(source):
    text = (support.ROOT / source).read_text()
    return text.replace("=/usr/local/bin/dkv-node", f"={node_program.path()}")


def test_all_files_are_listed_and_printed():
    copied = (source.partition("/")[2] for source in PLACES)
    assert files().stdout.split() == sorted([*copied, "chart.tgz"])
    for source in PLACES:
        assert files(source.partition("/")[2]).stdout == expected(source)


def test_the_chart_has_its_templates_the_alerts_and_the_version(tmp_path):
    packed = files("chart.tgz").stdout_bytes
    with tarfile.open(fileobj=io.BytesIO(packed), mode="r:gz") as archive:
        found = {one.name: archive.extractfile(one).read() for one in archive}
    assert f"\nversion: {dkv.__version__}\n" in found.pop("dkv/Chart.yaml").decode()
    assert found.pop("dkv/alerts.yml") == (support.ROOT / "dkv/alerts.yml").read_bytes()
    source = support.ROOT / "dkv/_kubernetes/chart"
    assert found == {
        f"dkv/{path.relative_to(source)}": path.read_bytes()
        for path in support.project_files("dkv/_kubernetes/chart")
    }
    files("--install", tmp_path, "chart.tgz")
    assert (tmp_path / "share/dkv/chart.tgz").read_bytes() == packed


def test_all_files_are_installed_for_everybody_and_replace_earlier_ones(tmp_path):
    manual = tmp_path / "share/man/man8/dkv-node.8"
    assert files("--install", tmp_path, "dkv-node.8").stdout == f"{manual}\n"
    manual.write_text("earlier")
    manual.chmod(0o600)
    printed = files("--install", tmp_path).stdout.splitlines()
    assert sorted(printed) == sorted(str(path) for path in tmp_path.rglob("*") if path.is_file())
    for source, place in PLACES.items():
        installed = tmp_path / place / source.partition("/")[2]
        assert installed.read_text() == expected(source)
        assert installed.stat().st_mode & 0o777 == 0o644


def test_wrong_arguments_install_nothing(tmp_path):
    done = files("--install", tmp_path, "dkv.proto", "../cli.py")
    assert done.exit_code == 2 and "there is no file '../cli.py', only admin.proto" in done.output
    assert files("dkv.proto", "admin.proto").exit_code == 2
    assert not list(tmp_path.iterdir())
    (tmp_path / "share").touch()
    done = files("--install", tmp_path, "dkv.proto")
    assert done.exit_code == 5 and "Not a directory" in done.output


def test_there_is_a_warning_if_the_unit_hides_its_program(monkeypatch, tmp_path):
    monkeypatch.setattr("dkv.cli.files.HIDDEN", (str(tmp_path),))
    assert "hides" not in files("dkv-node.service").output
    monkeypatch.setenv("DKV_NODE", shutil.copy("/bin/true", tmp_path / "dkv-node").as_posix())
    assert f"the unit hides {tmp_path}/dkv-node" in files("dkv-node.service").output


def test_the_unit_quotes_an_unusual_path(monkeypatch, tmp_path):
    program = tmp_path / "100% dkv-node"
    program.symlink_to(node_program.path())
    monkeypatch.setenv("DKV_NODE", str(program))
    unit = files("--install", tmp_path, "dkv-node.service").stdout.strip()
    started = re.findall(r"^ExecStart\w*=(.*) --config", (tmp_path / unit).read_text(), re.M)
    assert set(started) == {f'"{tmp_path}/100%% dkv-node"'}
    if shutil.which("systemd-analyze"):
        done = subprocess.run(["systemd-analyze", "verify", "--man=no", unit], capture_output=True)
        assert (done.returncode, done.stdout + done.stderr) == (0, b"")
