"""The tables of the manual have a row for everything that the product has, and for nothing else."""

import pkgutil
import re
import subprocess
import sys
import urllib.request

import redis

import dkv
import support
from dkv import new_config, node_program
from dkv.cli import common

# The tables of keys in node/config.c and listen.c, and where their keys are in the file.
PLACES = {
    "file_fields": "",
    "join_fields": "",
    "member_fields": "nodes.ID.",
    "user_fields": "users.NAME.",
    "tls_fields": "tls.",
    "listen_fields": "listen.",
    "limit_fields": "limits.",
    "timing_fields": "timing.",
    "fields": "durability.",
}


def rows(page, column):
    """The cells of all rows in the tables of a page whose first column has this title."""
    text = (support.ROOT / "docs" / page).read_text()
    tables = re.findall(rf"^\| {column} \|.*\n.*\n((?:\|.*\n)+)", text, re.MULTILINE)
    assert tables
    lines = "".join(tables).splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]


def names(cell):
    return re.findall(r"`([^`]+)`", cell)


def by_name(page, column):
    """Maps each name in the first column to the other cells of its row."""
    return {name: cells for first, *cells in rows(page, column) for name in names(first)}


def run_node(*arguments):
    return subprocess.run([node_program.path(), *arguments], capture_output=True, text=True)


def test_regenerating_the_man_page_and_the_tables_changes_nothing():
    subprocess.run([sys.executable, support.ROOT / "docs/site/generate.py", "--check"], check=True)


# ---- dkv-node ----


def test_options_of_the_node():
    source = (support.ROOT / "node/options.c").read_text()
    options = {f"--{name}" for name in re.findall(r'\{"([a-z-]+)", \w+_argument', source)}
    assert {name.split()[0] for name in by_name("reference/configuration.md", "Option")} == options


def test_variables_of_the_node():
    read = set(re.findall(r'"(DKV_NODE_\w+)"', (support.ROOT / "node/environment.c").read_text()))
    assert set(by_name("reference/configuration.md", "Variable")) == read
    assert set(re.findall(r"DKV_NODE_\w+", run_node("--help").stdout)) == read


def test_keys_of_the_configuration():
    source = "".join((support.ROOT / "node" / c).read_text() for c in ("config.c", "listen.c"))
    tables = re.findall(r"dkv_field (\w+)\[\] = \{\n(.*?)\n *\};", source, re.DOTALL)
    keys = {PLACES[name] + key for name, table in tables for key in re.findall(r'\{"(\w+)"', table)}
    assert {*by_name("reference/configuration.md", "Key"), "limits", "timing"} == keys


def test_defaults_are_those_of_the_help():
    shown = run_node("--help").stdout
    for key, (default, *_) in by_name("reference/configuration.md", "Key").items():
        group, _, name = key.partition(".")
        adapts = name in ("index_memory", "repair", "io_threads")
        if group in ("limits", "timing") and not adapts:
            assert re.search(rf"\b{name}: {default}\b", shown), key
        if name.startswith("plain_"):
            assert set(re.findall(rf"#.* {name}: ([\w.]+)", shown)) <= {default.strip("`")}, key


def test_ranges_of_limits_are_those_that_the_node_accepts(tmp_path):
    def number(text):
        digits, _, unit = text.partition(" ")
        return int(digits) << {"": 0, "MiB": 20, "GiB": 30}[unit]

    def refused(values):
        limits = "".join(f"  {name}: {value}\n" for name, value in values.items())
        file = new_config.text("test", {"n1": "127.0.0.1:7001"}, None, str(tmp_path / "data"))
        (tmp_path / "dkv.yaml").write_text(f"{file}limits:\n{limits}")
        errors = run_node("--config", tmp_path / "dkv.yaml", "--node", "n1", "--check").stderr
        return {name for name in values if f" {name}: " in errors}

    ranges = {
        key.removeprefix("limits."): cells[1].split(" to ")
        for key, cells in by_name("reference/configuration.md", "Key").items()
        if key.startswith("limits.")
    }
    for end, step in ((0, -1), (1, 1)):
        assert refused({name: both[end] for name, both in ranges.items()}) == set()
        beyond = {
            name: f"{number(both[end]) + step}{' B' if ' ' in both[end] else ''}"
            for name, both in ranges.items()
        }
        assert refused(beyond) == set(ranges)


def test_events_of_the_log_and_their_levels():
    files = support.project_files("csrc/*.c", "node/*.c")
    source = "\n".join(path.read_text() for path in files)
    calls = r'DKV_LOG_([A-Z]+)\b[^;"=]*[,?]\s*"([a-z_]+)"(?:\s*:\s*"([a-z_]+)")?'
    logged = {
        (name, level.lower())
        for level, *events in re.findall(calls, source)
        for name in events
        if name
    }
    listed = by_name("reference/metrics.md", "Event")
    assert {(name, cells[0]) for name, cells in listed.items()} == logged


def test_the_generator_names_metrics_as_a_node_does(cluster3):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{cluster3.plain_address('n1')}/metrics") as answer:
        served = dict(re.findall(r"^# TYPE (\w+) (\w+)$", answer.read().decode(), re.MULTILINE))
    assert {
        name: cells[0] for name, cells in by_name("reference/metrics.md", "Metric").items()
    } == served


# ---- clients ----


def test_commands_of_redis(cluster3):
    with redis.from_url(f"redis://{cluster3.plain_address('n1')}", protocol=2) as client:
        client.set_response_callback("COMMAND", lambda answer, **_: answer)
        served = [command[0].decode().upper() for command in client.execute_command("COMMAND")]
    listed = [name for cells in rows("reference/redis.md", "Group") for name in names(cells[1])]
    assert sorted(listed) == sorted(served)


def test_exit_statuses_of_the_shell():
    statuses = {value for name, value in vars(common).items() if name.startswith("EXIT_")}
    listed = {
        int(status)
        for cells in rows("reference/cli.md", "Status")
        for status in cells[0].split(",")
    }
    assert listed == {0, *statuses}


def test_the_named_classes_and_methods_exist():
    for page in support.project_files("docs/reference/python*.md"):
        for name in re.findall(r"`(dkv\.[\w.]+)`", page.read_text()):
            assert pkgutil.resolve_name(name).__doc__, name
    for name in by_name("failures.md", "Method"):
        assert hasattr(dkv.Cluster, name), name
    for name in (name for cells in rows("experiments.md", "Part") for name in names(cells[1])):
        assert hasattr(dkv.sim.World, name), name
