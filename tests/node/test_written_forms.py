"""Configurations as people write them: each is read as it was meant, or the cause is named."""

import os
import signal
import subprocess

import pytest

import dkv
from dkv import node_program, tls

BASE = """\
cluster: demo
cluster_id: 6f1c2e07d3b9a845
replication: 1
node: n1
data: data
nodes:
  n1: {address: "127.0.0.1:7001"}
"""
USERS = BASE + "tls: certs\nusers:\n  web:\n"  # the next line is the eleventh


def with_data(path):
    return BASE.replace("data: data", f"data: {path}")


@pytest.fixture
def check(tmp_path):
    """Runs `dkv-node --check` on a text."""
    tls.issue(tmp_path / "certs", {"n1": []})
    (tmp_path / "home").mkdir()
    home = str(tmp_path / "home")

    def check(text):
        (tmp_path / "dkv.yaml").write_bytes(text if isinstance(text, bytes) else text.encode())
        return subprocess.run(
            [node_program.path(), "--config", "dkv.yaml", "--check"],
            cwd=tmp_path,
            env=os.environ | {"HOME": home, "DATA_DIR": home, "EMPTY": "", "CERTS": "certs"},
            capture_output=True,
            text=True,
            timeout=60,
        )

    return check


def understood(done):
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def assert_refused(done, line, words):
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (2, "", 1), done.stderr
    assert done.stderr.startswith(f"dkv-node: dkv.yaml:{line}: ") and words in done.stderr


def test_sizes(check):
    sizes = dict.fromkeys(("1GB", "1g", "1Gi", "1 gib", "1024M", "1_073_741_824"), "1 GiB")
    sizes |= {
        "1.5 GiB": "1536 MiB",
        "1\xa0TiB": "1 TiB",
        "1 TiB": "1 TiB",
        "2048kb": "2 MiB",
        "1048577 B": "1048577 B",
    }
    for written, meant in sizes.items():
        shown = understood(check(f"{BASE}limits: {{index_memory: {written}}}"))
        assert f"  limits.index_memory: {meant}\n" in shown
    for written in ("1,5 GiB", "1 Gbit", "-1g", "g", "1.g", "1.2.3g", "9" * 400):
        assert_refused(check(f"{BASE}limits:\n  index_memory: {written}"), 9, "is not a size")


def test_other_spellings_mean_the_same(check):
    clean = understood(check(BASE))
    for more in (
        "limits:\n#  requests: 100\ntiming: ~\nlisten: null\nregistry:",
        "limits: {requests: }",
        "tls: false",
        "tls: Off",
        "tls:",
        "durability: Always",
        "x-unused: {a: b}",
        "---\n",
    ):
        assert understood(check(BASE + more)) == clean, more
    for text in (
        BASE.replace('{address: "127.0.0.1:7001"}', "127.0.0.1:7001"),
        BASE.replace("}", ", zone: ~, plain: }"),
        BASE.replace("\n", "\r\n").encode("utf-8-sig"),
        BASE.encode("utf-16"),
    ):
        assert understood(check(text)) == clean, text


def test_none_turns_tls_off(check):
    assert understood(check(BASE + "tls: None")) == understood(check(BASE))


def test_check_prints_the_values(check):
    more = "durability: {interval: 50}\nlisten: {plain_write: QUORUM}\ntiming: {idle_ms: 9_000}"
    rights = '    read: ["", "a\\nb"]\n    admin: Yes\n  eve: {admin: OFF, databases: [15, 1]}\n'
    assert understood(check(USERS + rights + more)).splitlines()[1:] == [
        "  cluster_id: 6f1c2e07d3b9a845",
        "  nodes.n1: address 127.0.0.1:7001, host n1, weight 1",
        "  listen.plain_write: quorum",
        "  durability.interval: 50",
        "  tls: certs",
        '  users.web: read ["" (all keys), "a\\x0ab"], write [], databases [0], admin true, '
        "no password",
        "  users.eve: read [], write [], databases [1, 15], admin false, no password",
        "  timing.idle_ms: 9000",
    ]


def test_own_keys_count_before_merged_ones_and_earlier_before_later(check):
    shared = "x-a: &a {zone: a, weight: 2}\nx-b: &b {<<: *a, zone: b, host: h}\n"
    shown = understood(check(shared + BASE.replace("{", "{<<: [*b, *a], weight: 3, ")))
    assert "address 127.0.0.1:7001, host h, zone b, weight 3\n" in shown


def test_a_user_can_have_all_databases(check):
    shown = understood(check(f"{USERS}    databases: all\n"))
    assert f"databases {list(range(16))}, " in shown


@pytest.mark.parametrize("value", ["[]", "1", "[16]", "[-1]", "[one]", "[[1]]", "{1: a}", "none"])
def test_other_values_name_no_databases(check, value):
    assert_refused(check(f"{USERS}    databases: {value}\n"), 11, "databases: ")


@pytest.mark.parametrize("item", ['# "shared:"', "", "~", "null", "|"])
def test_an_empty_item_grants_nothing(check, item):
    done = check(f'{USERS}    read:\n      - "app:"\n      - {item}\n')
    assert_refused(done, 13, "read: an item of the list is empty")


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        (USERS + '    read: ["app:*"]', 11, "prefixes need no *"),
        (USERS + '    read: ["${APP}:"]', 11, "only paths expand variables"),
        (USERS + "    read: [“app”]", 11, "typographic quotes"),
        (BASE + "  n2: 0.0.0.0:7002", 8, "other machines cannot reach"),
        (BASE.replace("}", ", zone: null}"), 7, "null counts as a name"),
    ],
    ids=["star", "variable", "quotes", "any address", "null"],
)
def test_doubtful_values_cause_a_warning(check, text, line, words):
    done = check(text)
    assert done.returncode == 0 and words in done.stderr
    assert done.stderr.startswith(f"dkv-node: warning: dkv.yaml:{line}: ")


def test_paths_are_expanded(check, tmp_path):
    paths = dict.fromkeys(("~/x", "${DATA_DIR}/x", '"$DATA_DIR/x"'), tmp_path / "home/x")
    paths |= {"${EMPTY:-x}": "x", "a$$b~$": "a$b~$", '"null"': "null"}
    for written, meant in paths.items():
        assert f"data in {meant} (" in understood(check(with_data(written)))
    assert "  tls: certs\n" in understood(check(BASE + "tls: ${CERTS}"))
    for written in ("${NOT_SET}", "$EMPTY/x", "${DATA_DIR", "${DATA_DIR:?}"):
        assert_refused(check(with_data(written)), 5, "is not a variable that is set")
    for written in ("null", "~", "", "${EMPTY:-}"):
        assert_refused(check(with_data(written)), 5, "the value is missing")


@pytest.mark.parametrize("name", ["${DATA_DIR}", "~/x", "null"])
def test_a_literal_directory_with_a_store_stays_in_use(check, launch, ports, tmp_path, name):
    def text(path):
        return with_data(path).replace("7001", str(ports[0]))

    def start(path):
        (tmp_path / "dkv.yaml").write_text(text(path))
        node = launch("--config", tmp_path / "dkv.yaml")
        node.await_log("listening")
        return node

    node = start("data")
    with dkv.connect(f"127.0.0.1:{ports[0]}") as client:
        client.put("key", "value")
    assert node.stop(signal.SIGTERM) == 0
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / "data").rename(tmp_path / name)
    done = check(text(name))
    assert f"data in {name}\n" in done.stdout and "is taken literally" in done.stderr
    start(name).await_log("is taken literally")
    with dkv.connect(f"127.0.0.1:{ports[0]}") as client:
        assert client.get("key") == b"value"


def test_certificates_in_a_directory_named_false_stay_in_use(check, tmp_path):
    (tmp_path / "certs").rename(tmp_path / "off")
    assert "  tls: off\n" in understood(check(BASE + "tls: off"))


def test_addresses(check):
    for good in ("db_1.example.org.:1", "[::1]:1", "[fe80::1%eth0]:1", "127.1:1", "10.0.0.001:1"):
        assert f"address {good}," in understood(check(f'{BASE}  n2: "{good}"'))
    for bad, words in {
        "http://db:7001": "without a scheme",
        "10.0.0.256:7001": "four numbers",
        "10.0.1:7001": "four numbers",
        "10.0.0.010:7001": "leading zeros",
        "[::g]:7001": "not an IPv6 address",
        "db:7001:7001": "not an IPv6 address",
        "me@db:7001": "neither a name",
        "${HOST}:7001": "only in paths",
    }.items():
        assert_refused(check(f'{BASE}  n2: {{address: "{bad}"}}'), 8, words)
    for line in ("listen: 127.0.0.256:1", "registry: etcd://a:1,10.0.0.256:1"):
        assert_refused(check(BASE + line), 8, "is not allowed")
    assert_refused(check("node: a\ndata: d\njoin: db:1,http://db:2"), 3, "without a scheme")


ALIASES = "".join(f"x-{i + 1}: &a{i + 1} [{f'*a{i},' * 9}]\n" for i in range(12))
WRONG = {
    "tab": (BASE.replace("  n1", "\tn1"), 7, "not with a tab"),
    "encoding": ((BASE + "# Größe\n").encode("latin-1"), 8, "save the file as UTF-8"),
    "no-break space": (BASE.replace(" demo", "\xa0demo"), 1, "no-break space"),
    "no-break indentation": (BASE + "limits:\n\xa0\xa0requests: 99", 9, "no-break spaces"),
    "IPv6": (BASE + "  n2: [::1]:7002", 8, "in quotes"),
    "nested default": (with_data("${NOPE:-${HOME}}/d"), 5, "cannot contain a variable"),
    "one port": (BASE.replace("}", ', plain: "127.0.0.1:7001"}'), 7, "another port"),
    "markdown": (f"```yaml\n{BASE}```", 1, "Markdown"),
    "colon": (BASE.replace("node: n1", "node n1"), 4, "expected ':'"),
    "quote": (with_data('"data').replace('"127.0.0.1:7001"', "x"), 5, "quoted scalar"),
    "documents": (BASE + "---\ntls: certs", 9, "a second YAML document"),
    "tls": (BASE + "tls: true", 8, "name the directory"),
    "no users": (BASE + "tls: certs\nusers:\n#  web: {}", 9, "names no user"),
    "bare prefix": (USERS + "    read:\n      - app:", 12, "needs quotes"),
    "thousand": (BASE + "limits: {requests: 16.000}", 8, "not a whole number"),
    "merge": (BASE + "limits: {<<: 5}", 8, "<<: expected"),
    "brackets": (BASE + "x-a: " + "[" * 200_000, 8, "more than 32 lists"),
    "dashes": (BASE + "x-a:\n" + "- " * 200_000, 9, "more than 32 lists"),
    "cycle": (BASE + "limits: &a {<<: *a}", 8, "more than 32 lists"),
    "aliases": (BASE + "x-0: &a0 text\n" + ALIASES, 8, "larger than 16 MiB"),
    "anchors": (BASE + f"x-a: [{''.join(f'&{i} a,' for i in range(10_001))}]", 8, "10000 anchors"),
    "keys": (BASE + f"x-a: {{{'a,' * 2049}}}", 8, "more than 2048 keys"),
}


@pytest.mark.parametrize("case", WRONG)
def test_an_error_names_the_real_line_and_cause(check, case):
    text, line, words = WRONG[case]
    assert_refused(check(text), line, words)


def test_a_file_has_at_most_a_mebibyte(check):
    understood(check(BASE.ljust(1 << 20, "#")))
    assert "larger than 1048576 bytes" in check(BASE.ljust((1 << 20) + 1, "#")).stderr
