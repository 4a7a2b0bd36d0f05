"""The wheel of `make wheel` works in a fresh environment on a machine with nothing but Python.

A directory stands for this machine: a process gets it as its root directory. It contains Python
with its standard library, the C library and the fresh environment. `make test-wheels` runs the
wheels on other systems.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from collections.abc import Iterable
from importlib.metadata import distribution
from pathlib import Path

import grpc
import http2
import machines
import pytest
from packaging.requirements import Requirement
from processes import peak_mib
from test_upgrade import tree_of

import dkv
import support

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("wheel")]

UNSHARE = ["unshare", "--user", "--map-root-user", "--mount"]
# Everything that the wheel takes from the system: parts of the C library.
GLIBC_2 = 28  # the minor version that its name promises
# An alarm: raise it if a feature needs more. Three files of the wheel contain OpenSSL.
WHEEL_BYTES_MAX = 14_000_000
SYSTEM = re.compile(r"(ld-linux-[\w-]+|lib(c|m|dl|rt|pthread|resolv))\.so\.\d+")

# Prints whether OpenSSL has found the instructions for SHA-256.
SHOW_SHA = """
#include <stdio.h>
#include <openssl/sha.h>

extern unsigned OPENSSL_ia32cap_P[4];

int main(void) {
    SHA256_CTX context;
    SHA256_Init(&context);
    SHA256_Update(&context, "key", 3);
    printf("%u\\n", OPENSSL_ia32cap_P[2] >> 29 & 1);
}
"""

# Counts the places in a string of 200 bytes at which different bytes give a table the same order.
COUNT_UNHASHED_BYTES = """
local function order(at, first)
    local numbers, found = {}, {}
    for i = 1, 26 do
        numbers[('z'):rep(at - 1) .. string.char(first + 3 * i) .. ('z'):rep(200 - at)] = i
    end
    for _, i in pairs(numbers) do found[#found + 1] = i end
    return table.concat(found, ' ')
end
local count = 0
for at = 1, 200 do
    if order(at, 0) == order(at, 101) then count = count + 1 end
end
return count
"""

USE_ALL_PARTS = """
import os, pathlib, subprocess, sys
import dkv

mapped = set()

def note_libraries(pid):
    lines = pathlib.Path(f"/proc/{pid}/maps").read_text().splitlines()
    mapped.update(path for line in lines if ".so" in (path := line[73:]))

def command(*words):
    done = subprocess.run([f"{sys.prefix}/bin/dkv", *words], stdout=subprocess.PIPE, check=True)
    return done.stdout

with dkv.Cluster(nodes=3) as cluster, cluster.client() as client:
    client.put("key", b"value")
    print(client.get("key"))
    client.put_many({f"{i}": b"many" for i in range(1000)})
    script = "return cjson.encode{redis.call('incrby', KEYS[1], ARGV[1])}"
    print(client.command("EVAL", script, 1, "counter", 7))
    seeds = ",".join(cluster.addresses.values())
    print(command("get", "key", "--connect", seeds))
    cluster.kill(cluster.ring.owner("key"))
    print(client.get("key"))
    for pid in [os.getpid(), *filter(None, map(cluster.pid, cluster.nodes))]:
        note_libraries(pid)
print(sorted(dkv.sim.World(3, seed=1).put("key", b"value").replicas))
print(subprocess.run([f"{sys.prefix}/bin/dkv-node", "--version"], stdout=subprocess.PIPE).stdout)
print(*sorted(mapped), sep="\\n", file=sys.stderr)
"""

# Finds a blind retry, and tries its cure. Neither may need redis-py.
EXPLORE = """
import contextlib, importlib.util
import dkv

def shop(world, charge):
    db, paid = world.client(write="quorum"), 0
    world.chaos()
    while paid < 10:
        with contextlib.suppress(dkv.Error):
            charge(db, f"order-{paid}")
            paid += 1
    world.calm()
    assert dkv.connect().get("charges", read="quorum") == b"10", "charged twice"

def blindly(db, order):
    db.increment("charges")

def once(db, order):
    db.transaction(lambda tx: tx.put("charges", int(tx.get("charges", 0)) + 1), id=order)

print(importlib.util.find_spec("redis"))
(run,) = dkv.sim.explore(lambda world: shop(world, blindly), 1000, stop=True)
print(repr(run.error), run.repeats, "whose outcome is unknown" in str(run))
print(dkv.sim.explore(lambda world: shop(world, once), [run.seed, *range(50)]))
"""


def run(*command: str | Path) -> str:
    return subprocess.run(
        command, cwd=support.ROOT, check=True, stdout=subprocess.PIPE, text=True
    ).stdout


# ---- the wheel and its environment ----


@pytest.fixture(scope="module")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    """That for Python 3.10, and that for all later ones."""
    directory = tmp_path_factory.mktemp("wheel")
    support.make_wheels(directory)
    return sorted(directory.iterdir())


@pytest.fixture(scope="module")
def wheel(wheels: list[Path]) -> Path:
    return wheels[-1]


def requirements_of(name: str) -> set[str]:
    """The distributions that `name` needs at run time, without `name` itself."""
    found: set[str] = set()
    for text in distribution(name).requires or []:
        requirement = Requirement(text)
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            found |= {requirement.name} | requirements_of(requirement.name)
    return found


@pytest.fixture(scope="module")
def environment(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A new environment with the wheel. Its requirements are copied, as there may be no network."""
    directory = tmp_path_factory.mktemp("environment")
    run(Path(sys.executable).resolve(), "-m", "venv", "--without-pip", directory)  # see `machine`
    site = next(directory.glob("lib/python*/site-packages"))
    for name in requirements_of("dkv"):
        for file in distribution(name).files or []:
            if ".." not in file.parts:
                (site / file).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(Path(str(file.locate())), site / file)
    pip = [sys.executable, "-m", "pip", "--python", directory / "bin/python"]
    run(*pip, "--quiet", "install", "--no-index", wheel)
    return directory


# ---- the machine ----


def libraries_of(files: Iterable[Path]) -> dict[str, Path]:
    """The names and paths of the shared libraries that ELF files need, directly or indirectly."""
    lines = run("ldd", *files).splitlines()
    found: dict[str, Path] = {}
    for line in lines:
        words = re.search(r"^\s+(?:(\S+) => )?(/\S+) \(0x", line)
        if words:
            path = Path(words[2])
            found[words[1] or path.name] = path
    return found


def elf_files(environment: Path) -> list[Path]:
    (site,) = environment.glob("lib/python*/site-packages")
    return [*site.glob("dkv/*.so"), site / "dkv/bin/dkv-node"]


def libraries_of_python() -> dict[str, Path]:
    modules = Path(sysconfig.get_path("stdlib")).resolve().glob("lib-dynload/*.so")
    return libraries_of([Path(sys.executable).resolve(), *modules])


@pytest.fixture
def machine(environment: Path, tmp_path: Path) -> Path:
    """A root directory with Python and the C library, but no link that leads to them."""
    root = tmp_path / "root"
    libraries = libraries_of_python() | libraries_of(elf_files(environment))
    for path in [*libraries.values(), Path(sys.executable).resolve()]:
        copy = root / path.relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    for directory in ("tmp", "dev", "proc"):
        (root / directory).mkdir()
    return root


def run_on(machine: Path, environment: Path, script: str) -> subprocess.CompletedProcess[str]:
    """Runs a Python script in `environment`, with `machine` as the root directory."""
    stdlib = Path(sysconfig.get_path("stdlib")).resolve()
    places = ["/dev", "/proc", stdlib, str(environment)]
    mounts = [f'mkdir -p "{machine}{place}"' for place in places]
    mounts += [f'mount --rbind "{place}" "{machine}{place}"' for place in places]
    enter = f'exec unshare --root="{machine}" --wd=/ "{environment}/bin/python" -c "$1"'
    return subprocess.run(
        [*UNSHARE, "sh", "-ec", "\n".join([*mounts, enter]), "sh", script],
        env={"PATH": os.environ["PATH"]},
        text=True,
        capture_output=True,
    )


def needs_namespaces() -> None:
    try:
        done = subprocess.run([*UNSHARE, "true"], stderr=subprocess.PIPE, text=True)
    except FileNotFoundError:
        pytest.skip("there is no unshare here")
    if done.returncode != 0:
        pytest.skip(f"user namespaces are forbidden here: {done.stderr.strip()}")


# ---- tests ----


def test_one_wheel_is_for_python_3_10_and_one_for_all_later(wheels: list[Path]) -> None:
    platform = f"manylinux_2_28_{os.uname().machine}"
    assert [wheel.name for wheel in wheels] == [
        f"dkv-{dkv.__version__}-cp310-cp310-{platform}.whl",
        f"dkv-{dkv.__version__}-cp311-abi3-{platform}.whl",
    ]


def test_the_wheel_contains_the_right_files(wheel: Path) -> None:
    """Extensions, types, the executable and the licences of linked libraries; no debug symbols."""
    with zipfile.ZipFile(wheel) as files:
        names = set(files.namelist())
        assert files.getinfo("dkv/bin/dkv-node").external_attr >> 16 & 0o111
        assert b".debug_info" not in files.read("dkv/bin/dkv-node")
        licences = "abseil grpc libc++ libyaml lua5.1 openssl protobuf-c wasi-libc zlib"
        for name in licences.split():
            assert b"opyright" in files.read(f"dkv/licenses/{name}")
    assert {"dkv/_core.abi3.so", "dkv/_net.abi3.so", "dkv/_grpc.so"} <= names
    assert {"dkv/_core.pyi", "dkv/py.typed"} <= names
    assert {"dkv/page.html", "dkv/widget/picture.js", "dkv/grafana.json"} <= names
    assert "dkv/alerts.yml" in names
    assert {"dkv/files/dkv-node.service", "dkv/files/dkv-node.8", "dkv/files/dkv.proto"} <= names
    assert not [name for name in names if name.startswith(("tests", "csrc", "node"))]
    assert wheel.stat().st_size < WHEEL_BYTES_MAX


def test_the_wheel_takes_only_the_c_library_from_the_system(environment: Path) -> None:
    libraries = libraries_of(elf_files(environment))
    assert "libc.so.6" in libraries
    assert not {name for name in libraries if not SYSTEM.fullmatch(name)}
    versions = [
        re.findall(rb"GLIBC_2\.(\d+)", file.read_bytes()) for file in elf_files(environment)
    ]
    assert max(int(minor) for found in versions for minor in found) <= GLIBC_2


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="its assembler code is for x86-64")
def test_openssl_in_the_wheel_knows_the_instructions_of_the_processor(
    wheel: Path, tmp_path: Path
) -> None:
    """Otherwise it would not use the instructions for SHA-256."""
    source = tmp_path / "processor.c"
    source.write_text(SHOW_SHA)
    top = support.ROOT / "build/wheels"
    built = top / f"x86_64-linux-gnu.2.{GLIBC_2}"
    cache = [f"ZIG_{name}_CACHE_DIR={top}/zig-cache" for name in ("GLOBAL", "LOCAL")]
    zig = ["env", *cache, top / "sources/ziglang/ziglang/zig", "cc", "-target", built.name]
    headers = [f"-I{built}/openssl/include", f"-I{top}/sources/openssl/include"]
    libraries = [built / "processor.o", built / "openssl/libcrypto.a"]
    output = tmp_path / "processor"
    run(*zig, "-O2", "-w", *headers, "-o", output, source, *libraries)
    flags = re.search("^flags.*", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    assert flags
    assert run(output) == f"{int('sha_ni' in flags[0].split())}\n"


def test_the_extensions_show_no_symbol_but_their_start(environment: Path) -> None:
    """So the OpenSSL and the gRPC in them meet no others in the process."""
    for file in elf_files(environment)[:-1]:
        lines = run("nm", "--dynamic", "--defined-only", file).splitlines()
        name = file.name.partition(".")[0]
        start = "dkv_grpc_functions" if name == "_grpc" else f"PyInit_{name}"
        assert [line.split()[-1] for line in lines] == [start]


def test_the_lua_of_the_wheel_hashes_whole_strings(
    environment: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The order of `pairs` shows the hashes. With Debian's Lua, most bytes do not change it."""
    monkeypatch.setenv("DKV_NODE", str(elf_files(environment)[-1]))
    with dkv.Cluster(1) as cluster, cluster.client() as client:
        assert client.command("EVAL", COUNT_UNHASHED_BYTES, 1, "key") == 0


@pytest.mark.parametrize("confirm", [True, False])
@pytest.mark.parametrize("fields", [1, 50_000])
def test_a_node_does_not_keep_an_endless_header(
    environment: Path, monkeypatch: pytest.MonkeyPatch, fields: int, confirm: bool
) -> None:
    """Debian's gRPC would."""
    monkeypatch.setenv("DKV_NODE", str(elf_files(environment)[-1]))
    header = http2.field(b"name", bytes(50_000_000 // fields)) * fields
    with dkv.Cluster(1) as cluster, cluster.client() as client:
        with contextlib.closing(http2.Connection(cluster.address("n1"))) as connection:
            if confirm:
                connection.confirm_settings()
            assert not connection.send_without_end(header)
        client.put("key", b"value")


@pytest.mark.parametrize("confirm", [True, False])
@pytest.mark.parametrize("cancel", [True, False])
def test_a_node_does_not_keep_a_flood_of_calls(
    environment: Path, monkeypatch: pytest.MonkeyPatch, cancel: bool, confirm: bool
) -> None:
    """Debian's gRPC would keep them all. They are more bytes than the kernel buffers."""
    monkeypatch.setenv("DKV_NODE", str(elf_files(environment)[-1]))
    with dkv.Cluster(1) as cluster, cluster.client() as client:
        with contextlib.closing(http2.Connection(cluster.address("n1"))) as connection:
            if confirm:
                connection.confirm_settings()
            is_open = connection.flood("/dkv.v1.KV/Get", 200_000, cancel=cancel)
            if is_open and not cancel:
                connection.await_reset()  # the calls beyond the limit are refused
            client.put("key", b"value")
        assert peak_mib(cluster.pid("n1")) < 150


def test_a_message_above_the_memory_limit_locks_nobody_out(
    environment: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without memory_quota.patch, gRPC refuses all calls for some seconds afterwards."""
    monkeypatch.setenv("DKV_NODE", str(elf_files(environment)[-1]))
    with dkv.Cluster(1) as cluster, grpc.insecure_channel(cluster.address("n1")) as channel:
        check = channel.unary_unary("/grpc.health.v1.Health/Check")
        with pytest.raises(grpc.RpcError) as caught:
            check(bytes(640_000_000))
        assert caught.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        assert check(b"") == b"\x08\x01"  # SERVING


def test_the_wheel_runs_on_a_machine_with_nothing_but_python(
    machine: Path, environment: Path
) -> None:
    """Uses a cluster, the simulator and both commands, and checks the loaded libraries."""
    needs_namespaces()
    done = run_on(machine, environment, USE_ALL_PARTS)
    assert done.stdout.splitlines() == [
        "b'value'",
        "b'[7]'",
        "b'value'",
        "b'value'",
        "['n1', 'n2', 'n3']",
        f"b'dkv-node {dkv.__version__}\\n'",
    ], done.stderr
    mapped = {Path(line) for line in done.stderr.splitlines()}
    own = {path.name for path in mapped if environment in path.parents}
    assert own >= {"_core.abi3.so", "_net.abi3.so"}


def test_the_wheel_passes_lengths_as_python_3_10_needs_them(environment: Path) -> None:
    (file,) = environment.glob("lib/python*/site-packages/dkv/_net.abi3.so")
    assert "_PyArg_ParseTuple_SizeT" in run("nm", "--dynamic", "--undefined-only", file)


def test_the_wheel_runs_a_program_in_the_simulator(environment: Path) -> None:
    assert run(environment / "bin/python", "-I", "-c", EXPLORE).splitlines() == [
        "None",
        "AssertionError('charged twice') True True",
        "[]",
    ]


def test_a_user_replaces_and_upgrades_machines_with_the_wheel_alone(
    environment: Path, tmp_path: Path
) -> None:
    former = tree_of("0.3.0") / "dkv/bin/dkv-node"
    program = [environment / "bin/python", "-I", Path(__file__).with_name("machines_user.py")]
    machines.run_in_network(machines.run_as_user, 4, tmp_path, *program, former)
