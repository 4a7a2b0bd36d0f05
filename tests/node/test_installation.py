"""The other files of an installation: manual page, example, systemd unit, Containerfile."""

import itertools
import platform
import re
import shutil
import subprocess

import pytest

import support
from dkv import node_program, tls

NODE = support.ROOT / "node"
MANUAL = NODE / "dkv-node.8"


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=60, **options)


def needs(program):
    return pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed")


def manual_text():
    done = run("groff", "-mandoc", "-Tascii", "-P-cbou", MANUAL)
    assert done.returncode == 0
    return done.stdout


# ---- the manual page ----


@needs("groff")
def test_the_manual_is_formatted_without_warnings():
    done = run("groff", "-mandoc", "-Tutf8", "-ww", "-z", MANUAL)
    assert (done.returncode, done.stderr) == (0, "")


@needs("man")
def test_man_shows_the_manual_without_warnings():
    done = run("man", "--warnings=w", "-l", MANUAL)
    assert (done.returncode, done.stderr) == (0, "")
    assert "dkv-node" in done.stdout


@needs("groff")
def test_manual_and_help_describe_the_same_options_keys_and_statuses():
    shown, written = run(node_program.path(), "--help").stdout, manual_text()
    options = set(re.findall(r"--[a-z-]+", shown))
    assert options == set(re.findall(r"--[a-z-]+", written))
    keys = set()
    for name in ("config.c", "listen.c"):
        tables = re.findall(r"_fields\[\] = \{\n(.*?)\n\};", (NODE / name).read_text(), re.DOTALL)
        keys |= {key for table in tables for key in re.findall(r'\{"([a-z_]+)"', table)}
    assert {"cluster", "durability", "write_memory", "idle_ms", "zone"} <= keys
    for key in keys:
        assert re.search(rf"\b{key}\b", written), f"the manual does not explain {key}"
        assert re.search(rf"\b{key}\b", shown), f"--help does not show {key}"
    for status in range(6):
        assert re.search(rf"^ +{status}  ", shown, re.MULTILINE) or f"{status}  " in shown
        assert re.search(rf"^ +{status} +[A-Z]", written, re.MULTILINE)


def test_lines_of_help_fit_a_terminal():
    assert max(map(len, run(node_program.path(), "--help").stdout.splitlines())) <= 100


# ---- the example ----


def check_with_data_in(text, directory):
    """Checks the configuration with a cluster id, and an existing data directory."""
    config = directory / "dkv.yaml"
    text = text.replace("X" * 16, "6f1c2e07d3b9a845")
    tls.issue(directory / "certs", {"n1": []})
    config.write_text(re.sub("^data: [^ #\n]*", f"data: {directory}/n1", text, flags=re.MULTILINE))
    return run(node_program.path(), "--config", config, "--insecure", "--check")


def test_the_example_configuration_is_valid(tmp_path):
    done = check_with_data_in((NODE / "dkv.yaml").read_text(), tmp_path)
    assert done.returncode == 0, done.stderr
    assert "node n1 of cluster example, N = 3, 3 nodes" in done.stdout


def test_the_example_must_get_a_cluster_id_of_its_own(tmp_path):
    done = run(node_program.path(), "--config", NODE / "dkv.yaml", "--insecure", "--check")
    assert done.returncode == 2 and "cluster_id" in done.stderr


def test_the_configuration_in_help_is_valid(tmp_path):
    shown = run(node_program.path(), "--help").stdout
    examples = re.findall(r"(?:^  .*\n)+", shown.partition("The configuration")[2], re.MULTILINE)
    text = "".join(line[2:] + "\n" for e in examples[:2] for line in e.splitlines())
    done = check_with_data_in(text, tmp_path)
    assert done.returncode == 0, done.stderr + text


# ---- systemd ----


@needs("systemd-analyze")
def test_systemd_accepts_the_unit(tmp_path):
    unit = (NODE / "dkv-node.service").read_text()
    assert "/usr/local/bin/dkv-node" in unit
    copy = tmp_path / "dkv-node.service"
    copy.write_text(unit.replace("/usr/local/bin/dkv-node", str(node_program.path())))
    done = run("systemd-analyze", "verify", "--man=no", copy)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


# ---- containers ----


def container_steps():
    text = re.sub(r"^#.*\n", "", (NODE / "Containerfile").read_text(), flags=re.MULTILINE)
    lines = text.replace("\\\n", " ").splitlines()
    return [tuple(line.split(maxsplit=1)) for line in lines if line.strip()]


def test_the_containerfile_has_known_steps_and_drops_root():
    steps = container_steps()
    known = {"FROM", "WORKDIR", "COPY", "RUN", "USER", "VOLUME", "EXPOSE", "STOPSIGNAL"}
    assert {word for word, _ in steps} <= known | {"ENV", "ENTRYPOINT"}
    words = [word for word, _ in steps]
    assert words.index("USER") < words.index("ENTRYPOINT")
    assert [rest for word, rest in steps if word == "USER"] == ["7001"]
    assert any("useradd --uid 7001" in rest for _, rest in steps)


def test_the_image_installs_the_wheel_of_its_processor_and_no_grpc(tmp_path):
    steps = container_steps()
    (copy,) = (rest for word, rest in steps if word == "COPY" and not rest.startswith("--from"))
    source, target = copy.split()
    commands = " ".join(rest for word, rest in steps if word == "RUN")
    install = r'pip install --no-cache-dir "\$\(ls (.*?\.whl)\)\[backup,redis]"'
    (installed,) = re.findall(install, commands)
    (tmp_path / "dist").mkdir()
    for tags, processor in itertools.product(("cp310-cp310", "cp311-abi3"), ("x86_64", "aarch64")):
        (tmp_path / f"dist/dkv-1.0-{tags}-manylinux_2_28_{processor}.whl").touch()
    script = f"mkdir .{target}; cp {source} .{target}; ls .{installed}"
    expected = f".{target}dkv-1.0-cp311-abi3-manylinux_2_28_{platform.machine()}.whl\n"
    assert run("sh", "-ec", script, cwd=tmp_path).stdout == expected
    assert "grpc" not in commands
