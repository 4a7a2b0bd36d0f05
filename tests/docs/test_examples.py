"""The examples in README.md and docs/ work as printed."""

import doctest
import re
import shutil
import signal

import pytest
from click.testing import CliRunner
from manual import BLOCK, Shell, blocks, free_pair_of_ports
from processes import PATIENCE_S, Up, wait_for_success, wait_until

import dkv
import support
from dkv import cli, tls
from dkv._views.svg import to_svg
from dkv.cli.urls import application_url

# Each page with the languages of its examples. A test here runs all of them, unless a comment names
# another file. A console block shows output.
LANGUAGES = {
    "README.md": {"sh", "python"},
    "docs/analyze.md": {"pycon", "sh"},
    "docs/backups.md": {"sh", "python"},  # test_backups.py
    "docs/caches.md": {"python"},
    "docs/containers.md": {"sh"},  # tests/lab
    "docs/deploy.md": {"sh", "python"},  # tests/cluster/test_deploy.py and test_machines.py
    "docs/events.md": {"python", "text"},
    "docs/experiments.md": {"sh", "python", "text"},  # Python and text: test_experiments.py
    "docs/exports.md": {"sh"},
    "docs/failed-writes.md": {"python"},
    "docs/failures.md": {"python"},
    "docs/import.md": {"sh"},
    "docs/install.md": {"sh"},
    "docs/kubernetes.md": {"sh", "python", "yaml"},  # tests/lab
    "docs/locks.md": {"python"},
    "docs/manual-setup.md": {"sh", "yaml"},
    "docs/monitoring.md": {"sh", "yaml", "console", "text"},
    "docs/operations.md": {"sh"},
    "docs/python.md": {"sh", "python"},  # sh and the service: test_application.py
    "docs/queues.md": {"sh", "python"},  # sh: tests/redis/test_library_settings.py
    "docs/recovery.md": {"sh"},
    "docs/redis.md": {"sh", "python"},  # Python: tests/redis/test_redis.py
    "docs/replacing-redis.md": {"sh"},  # test_replacing_redis.py
    "docs/operators.md": {"sh"},  # tests/cluster/test_operators.py
    "docs/ring.md": {"pycon"},
    "docs/security.md": {"sh", "python", "yaml"},
    "docs/transactions.md": {"python"},
    "docs/tutorial.md": {"console"},  # test_tutorial.py
    "docs/upgrades.md": {"sh"},
    "docs/reference/configuration.md": {"yaml"},
    "docs/reference/faults.md": {"python"},
    "docs/reference/field-expiry.md": {"python"},
    "docs/reference/grpc.md": {"sh", "python"},  # tests/foreign/test_grpcio.py
    "docs/reference/addresses.md": {"text"},  # tests/cluster/test_addresses.py
    "docs/reference/notifications.md": {"text"},  # tests/redis/test_notifications.py
    "docs/reference/pytest.md": {"python"},
    "docs/reference/python.md": {"python"},
    "docs/reference/redis-queues.md": {"python"},  # tests/redis/test_redis.py
    "docs/reference/redis-transactions.md": {"python"},  # tests/redis/test_redis.py
    "docs/reference/scripts.md": {"python"},
    "docs/reference/versions.md": {"sh"},  # tests/lab
}


@pytest.fixture
def shell(tmp_path, monkeypatch):
    with free_pair_of_ports() as port:
        shell = Shell(tmp_path, port, monkeypatch)
        yield shell
        for node in shell.nodes.values():
            node.close()


def test_no_example_is_left_out():
    found = {}
    for path in support.project_files("README.md", "docs/*.md", ":!docs/internals"):
        page, text = str(path.relative_to(support.ROOT)), path.read_text()
        assert "\n\n    " not in BLOCK.sub("", text), f"{page}: an example needs a fence"
        if languages := {language for language, _ in BLOCK.findall(text)}:
            found[page] = languages
    assert found == LANGUAGES


# ---- Python ----


@pytest.mark.parametrize(
    "page",
    [
        "README.md",
        "docs/failed-writes.md",
        "docs/failures.md",
        "docs/reference/faults.md",
        "docs/reference/field-expiry.md",
        "docs/reference/scripts.md",
    ],
)
def test_examples_with_their_own_cluster(page):
    for example in blocks(page, "python"):
        exec(example, {})


def test_the_test_for_the_simulator_passes():
    names = {}
    exec(*blocks("docs/reference/pytest.md", "python"), names)
    assert dkv.sim.explore(names["test_an_order_is_charged_once"], 20) == []


@pytest.mark.parametrize(
    "page", ["docs/ring.md", pytest.param("docs/analyze.md", marks=pytest.mark.slow)]
)
def test_the_ring_gives_the_output_that_is_shown(page):
    examples = "\n".join(blocks(page, "pycon"))
    test = doctest.DocTestParser().get_doctest(examples, {"dkv": dkv}, page, None, 0)
    assert test.examples
    assert doctest.DocTestRunner().run(test).failed == 0


def test_the_readme_shows_the_picture_that_a_notebook_draws():
    ring = eval(blocks("README.md", "python")[1].splitlines()[-1])
    assert (support.ROOT / "docs/ring.svg").read_text() == ring._repr_svg_() + "\n"
    names = {}
    *setup, report = blocks("README.md", "python")[2].splitlines()
    exec("\n".join(setup), names)
    picture = to_svg(eval(report, names)._picture())
    assert (support.ROOT / "docs/analysis.svg").read_text() == picture + "\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    [
        "caches",
        "events",
        "locks",
        "python",
        "queues",
        "transactions",
        "reference/python",
    ],
)
@pytest.mark.parametrize(
    "seeds", [application_url, lambda cluster: cluster.address("n1")], ids=["URL", "address"]
)
def test_the_python_of_a_page(page, seeds, monkeypatch):
    """tests/redis also uses the settings for Celery and Django."""
    names = {}
    with dkv.Cluster(3) as cluster:
        monkeypatch.setenv("DKV_CONNECT", seeds(cluster))
        for example in blocks(f"docs/{page}.md", "python"):
            exec(example, names)
        names["client"].close()


# ---- the shell ----


@pytest.mark.slow
@pytest.mark.parametrize(
    "page", ["docs/analyze.md", "docs/install.md", "docs/experiments.md", "docs/monitoring.md"]
)
def test_commands_that_need_no_cluster(page, shell):
    for example in blocks(page, "sh"):
        shell.run(example)


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-tools")
def test_the_commands_of_the_readme(shell, tmp_path):
    """tests/cluster/test_deploy.py runs the commands that need ssh."""
    install, start, use, through_ssh = blocks("README.md", "sh")
    assert through_ssh == blocks("docs/deploy.md", "sh")[0]
    shell.run(install)
    with Up(tmp_path, *start.partition("#")[0].replace("7001", "0").split()[2:]) as up:
        port = re.search(r"redis-cli -p (\d+)", up.text)[1]
        assert shell.run(use.replace("8001", port)).split() == ["OK", "hello"]


def test_the_page_for_imports(shell, cluster3, client3):
    shell.run(f"export DKV_CONNECT={cluster3.address('n1')}")
    for example in blocks("docs/import.md", "sh"):
        shell.run(example)
    assert client3.get("user:1") == '{"name":"Zoë","admin":true}'.encode()
    assert client3.get("u1") == '{"id":"u1","name":"Zoë","age":"30"}'.encode()
    assert client3.get("Zoë") == b"30"
    client3.delete_many(client3.keys())


def test_verify_prints_what_is_shown(shell, cluster3, client3):
    (example,) = blocks("docs/monitoring.md", "console")
    command, _, shown = example.removeprefix("$ ").partition("\n")
    client3.put_many({"one": b"1", "two": b"2"})
    shell.run(f"export DKV_CONNECT={cluster3.address('n1')}")
    assert re.sub(r"\d[\d,]*", "0", shell.run(command)) == re.sub(r"\d[\d,]*", "0", shown)


def test_du_prints_what_is_shown():
    with dkv.Cluster(3, 2) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many({f"user:{i}": bytes(200) for i in range(1000)})
        client.put_many({f"photo:{i}": bytes(40_000 * i) for i in (1, 2)}, ttl=86_400)
        client.command("RPUSH", "queue:mail", *[bytes(500)] * 1000)
        done = CliRunner().invoke(cli.main, ["du", "--rows=3", "--connect", cluster.address("n1")])
    assert done.output == blocks("docs/monitoring.md", "text")[-1]


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-tools")
def test_the_commands_for_switching_from_redis(shell, cluster3, client3):
    plain = cluster3.plain_address("n1")
    shell.run(f"export DKV_CONNECT={cluster3.address('n1')}")
    for example in blocks("docs/redis.md", "sh"):
        shell.run(example.replace("8001", plain.rpartition(":")[2]))
    assert client3.get("greeting") == b"hello"


# ---- configuration files ----


def with_password(text):
    return text.replace("scrypt:...", tls.stored_password("secret"))


def sections(text):
    """Maps each key at the top of a YAML file to its lines."""
    found = re.findall(r"^(([\w-]+):.*\n(?: .*\n)*)", text, re.MULTILINE)
    return {key: lines for lines, key in found}


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    ["docs/reference/configuration.md", "docs/manual-setup.md", "docs/security.md"],
)
def test_the_node_accepts_the_configurations(page, shell, tmp_path):
    """A part of a configuration replaces the same keys in the complete example."""
    tls.issue(tmp_path / "certs", {"n1": [], "a1": []})
    for name, own in (("n1.pem", "n1.pem"), ("n1.key", "n1.key"), ("authority.pem", "ca.pem")):
        shutil.copy(tmp_path / "certs" / name, tmp_path / own)
    (tmp_path / "var").mkdir()
    complete = sections(blocks("docs/reference/configuration.md", "yaml")[0])
    for example in blocks(page, "yaml"):
        part = sections(example)  # comes first, because an anchor must precede its use
        file = "".join((part | complete | part).values())
        (tmp_path / "dkv.yaml").write_text(with_password(shell.here(file)))
        first = re.search(r"^nodes:\n +(\w+)", file, re.MULTILINE)[1]
        shell.run(f"dkv-node --config dkv.yaml --node {first} --check")


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("promtool"), reason="needs Prometheus")
def test_prometheus_accepts_its_configuration(shell, tmp_path):
    for example in blocks("docs/monitoring.md", "yaml"):
        (tmp_path / "prometheus.yml").write_text(example)
        shell.run("promtool check config prometheus.yml")


# ---- a cluster on several machines ----


def deploy(shell, more=""):
    """Starts three nodes as docs/manual-setup.md says; returns the examples that follow."""
    prepare, start, *rest = blocks("docs/manual-setup.md", "sh")
    shell.run(prepare)
    with (shell.directory / "dkv.yaml").open("a") as file:
        file.write(more)
    for node in ("n1", "n2", "n3"):
        shell.run(start.replace("n2", node), on=node)
    for running in shell.nodes.values():
        running.await_log("it is in sync")
    return rest


@pytest.mark.slow
def test_the_page_for_security(shell):
    (users,) = (text for text in blocks("docs/security.md", "yaml") if text.startswith("users"))
    deploy(shell, with_password(users))
    for example in blocks("docs/security.md", "sh"):
        shell.run(example)
    for example in blocks("docs/security.md", "python"):
        exec(shell.here(example), {})


def test_the_page_for_upgrades(shell):
    """tests/releases shows the same with the former release."""
    for example in deploy(shell):
        shell.run(example)
    for example in blocks("docs/upgrades.md", "sh")[1:]:  # the first needs ssh
        shell.run(example.replace("sudo systemctl restart dkv-node\n", ""))


@pytest.mark.slow
def test_a_cluster_goes_through_all_operations(shell):
    def kill(node):
        shell.nodes[node].close()

    def move_n3():
        assert shell.nodes["n3"].stop(signal.SIGTERM) == 0
        shell.start("dkv-node --config dkv.yaml --node n3")
        assert shell.here("listening on 10.0.0.9:7001") in shell.nodes["n3"].log
        with shell.connect() as client:
            wait_for_success(lambda: client.put_many({f"key {i}": b"value" for i in range(100)}))
            wait_until(lambda: client.verify().converged, "n3 is back")

    # The sections in the order of this story, each with what has happened before its examples.
    story = {
        "Replacing a dead node": lambda: kill("n2"),
        "Growing and shrinking": None,
        "Changing an address": None,
        "Restarting": move_n3,
        "Exports": None,
        "Restoring": None,
        "Declaring a node lost": lambda: kill("n3"),
        "Recovering a cluster": lambda: kill("n4"),
    }
    examples = {}
    pages = [support.ROOT / f"docs/{name}.md" for name in ("operations", "recovery", "exports")]
    for section in re.split("^#+ ", "".join(page.read_text() for page in pages), flags=re.M):
        for language, example in BLOCK.findall(section):
            if language == "sh":
                examples.setdefault(section.partition("\n")[0], []).append(example)
    assert examples.keys() == story.keys()
    for example in deploy(shell):
        shell.run(example)
    for title, before in story.items():
        if before:
            before()
        for example in examples[title]:
            shell.run(example)
    with shell.connect() as client:
        assert set(client.nodes) == {"n1", "n7"}
        assert client.get("greeting") == b"hello"
