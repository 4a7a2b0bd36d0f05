"""Checks that the installed dkv still has everything that programs used in released versions.

    python surface.py                  compares with every surface-*.json beside this script
    python surface.py FILE...          compares with these
    python surface.py --record FILE    writes the surface of the installed dkv

Additions are fine. Removals and changes fail, unless the file lists their name under "accepted",
with a reason. An accepted name that has not changed fails, too. Prints the number of breaks last.

A name must not depend on chance. So the nodes are in sync and have served the same requests before
they are asked, and what they have refused is left out.

dkv must be built in its source tree, as `make` does it, with the extra `dev`. To record an earlier
commit again, build it in another directory and put that on PYTHONPATH; "accepted" is kept.
"""

import argparse
import dataclasses
import importlib
import inspect
import json
import pkgutil
import re
import struct
import subprocess
import sys
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

import access
import isolation
import redis
from isolation import PATIENCE_S

import dkv
from dkv import node_program

Entries = Iterator[tuple[str, Any]]

MODULES = ["dkv", "dkv.aio", "dkv.bench", "dkv.errors", "dkv.sim", "dkv.viz"]
MODULES += ["dkv.backup", "dkv.caches", "dkv.events", "dkv.transactions", "dkv.upgrade"]
PROTOCOLS = ["aenter", "aiter", "await", "bool", "contains", "enter", "getitem", "iter", "len"]
REQUIRED = "(required)"
LISTEN_VALUES = {
    "plain_write": ("one", "quorum", "all", "set_all"),
    "plain_read": ("one", "quorum", "all"),
    "plain_query": ("one", "quorum"),
    "plain_multi": ("atomic", "batch"),
    "plain_mode": ("cluster", "standalone"),
    "plain_version": ("7.2", "7.2.4"),
}
EVENTS = re.compile(r'DKV_LOG_[A-Z]+\b[^;"=]*[,?]\s*"([a-z_]+)"(?:\s*:\s*"([a-z_]+)")?')

# ---- Python ----


def signature(function: Any) -> dict[str, Any]:
    """The parameters by position and by keyword, and their defaults."""
    found: dict[str, Any] = {"positions": [], "keywords": [], "defaults": {}}
    for one in inspect.signature(function).parameters.values():
        name = {one.VAR_POSITIONAL: "*", one.VAR_KEYWORD: "**"}.get(one.kind, one.name)
        if name in ("self", "cls"):
            continue
        if one.kind <= one.VAR_POSITIONAL:
            found["positions"].append(name)
        if one.kind not in (one.POSITIONAL_ONLY, one.VAR_POSITIONAL):
            found["keywords"].append(name)
        if not name.startswith("*"):
            found["defaults"][name] = REQUIRED if one.default is one.empty else plain(one.default)
    return found


def plain(default: Any) -> str:
    """A default as text. Markers for "not given" have no value that a program could rely on."""
    simple = (type(None), bool, int, float, str, bytes, tuple, frozenset)
    return repr(default) if type(default) in simple else "(some)"


def is_ours(thing: Any) -> bool:
    """Whether dkv defines it."""
    return str(getattr(thing, "__module__", "")).partition(".")[0] == "dkv"


def class_surface(name: str, cls: type, returned: list[str]) -> Entries:
    """The members of a class. Adds the annotations of their results to `returned`."""
    yield name, signature(cls) if inspect.isfunction(cls.__init__) else "class"
    if hasattr(cls, "_fields") and issubclass(cls, tuple):
        yield f"{name} unpacks to", list(cls._fields)
    for base in cls.__mro__[1:]:
        if base is not object and "._" not in f"{base.__module__}.{base.__name__}":
            yield f"{name} is a {base.__module__}.{base.__name__}", True
        if is_ours(base):
            returned += map(str, inspect.get_annotations(base).values())
    for member, annotation in inspect.get_annotations(cls).items():
        if not member.startswith("_"):
            returned.append(str(annotation))
            yield f"{name}.{member}", "attribute"
    for member in dir(cls):
        owner = next(base for base in cls.__mro__ if member in vars(base))
        if (member.startswith("_") and member.strip("_") not in PROTOCOLS) or not is_ours(owner):
            continue
        value = getattr(cls, member, None)
        function = getattr(value, "fget", None) or getattr(value, "func", value)
        returned.append(str(getattr(function, "__annotations__", {}).get("return")))
        if member.startswith("_"):
            yield f"{name}.{member}", "method"
        elif inspect.isfunction(value) or inspect.ismethod(value):
            yield f"{name}.{member}", signature(value)
        else:
            yield f"{name}.{member}", "attribute"
    if issubclass(cls, dkv.Error):
        codes = [getattr(cls, field, None) for field in ("code", "grpc_status")]
        yield f"{name} has the codes", codes


def python_surface() -> Entries:
    """Everything that the public modules export, and the classes that their functions return."""
    classes: dict[str, list[type]] = {}
    for found in pkgutil.walk_packages(dkv.__path__, "dkv."):
        if "._" not in found.name:
            for name, cls in vars(importlib.import_module(found.name)).items():
                if inspect.isclass(cls) and cls.__module__ == found.name and name[0] != "_":
                    classes.setdefault(name, []).append(cls)
    seen, returned = set(), []
    for module in filter(None, map(sys.modules.get, MODULES)):
        own = [n for n, v in vars(module).items() if getattr(v, "__module__", 0) == module.__name__]
        for name in getattr(module, "__all__", [name for name in own if name[0] != "_"]):
            thing, path = getattr(module, name), f"{module.__name__}.{name}"
            if inspect.isclass(thing):
                seen.add(thing)
                yield from class_surface(path, thing, returned)
            elif inspect.isfunction(thing):
                returned.append(str(thing.__annotations__.get("return")))
                yield path, signature(thing)
            else:
                yield path, "attribute"
    while returned:
        for name in re.findall(r"\w+", returned.pop()):
            for cls in set(classes.get(name, ())) - seen:
                seen.add(cls)
                members = class_surface(f"{cls.__module__}.{name}", cls, returned)
                next(members)  # programs do not construct it
                yield from members


def objects_surface(cluster: dkv.Cluster) -> Entries:
    """The attributes that only objects have, and results that programs may have stored."""
    with cluster.client(timeout=PATIENCE_S) as client:
        status = client.status()["n1"]
        things = {"dkv.Cluster": cluster, "dkv.NodeStatus": status, "dkv.Client": client}
        things |= {"dkv.Ring": cluster.ring, "dkv.sim.World": dkv.sim.World(3, seed=1)}
        for name, thing in things.items():
            for member in dir(thing):
                if not member.startswith("_") and not callable(value := getattr(thing, member)):
                    yield f"{name}.{member}", "attribute"
                    if thing is status:
                        yield f"{name}.{member} has the type", type(value).__name__
        yield "dkv.Client.status returns a dict", isinstance(client.status(), dict)
        yield "dkv.NodeStatus is a dataclass", dataclasses.is_dataclass(status)
    world = dkv.sim.World(3, seed=1)
    (getattr(world, "kill", None) or world.crash)("n1")
    yield "dkv.sim.World.state of a killed node", world.state("n1")
    yield "dkv.sim.TraceEntry.kind of a kill", world.trace.filter(node="n1")[-1].kind
    members = [dkv.Member(f"n{i}", zone=f"z{i % 3}", weight=1 + i % 2) for i in range(7)]
    ring = dkv.Ring(members, replication=3)
    yield "dkv.Ring places keys on", [" ".join(ring.replicas(f"key {i}")) for i in range(20)]


# ---- commands ----


def command_surface(name: str, command: Any) -> Entries:
    """The arguments and options of a command and of its subcommands."""
    found: dict[str, Any] = {"positions": [], "keywords": [], "defaults": {}}
    for one in command.params:
        is_argument = one.param_type_name == "argument"
        spellings = [f"argument {len(found['positions']) + 1}"] if is_argument else one.opts
        for spelling in [*spellings, *one.secondary_opts]:
            found["positions" if is_argument else "keywords"].append(spelling)
            default = one.to_info_dict()["default"]
            found["defaults"][spelling] = REQUIRED if one.required else plain(default)
            takes = "flag" if getattr(one, "is_flag", False) else one.nargs
            yield f"{name} {spelling} takes", takes
            for choice in getattr(one.type, "choices", ()):
                yield f"{name} {spelling} {choice}", True
    yield name, found
    for word, subcommand in getattr(command, "commands", {}).items():
        yield from command_surface(f"{name} {word}", subcommand)


def json_surface(name: str, value: Any) -> Entries:
    """The paths in a JSON document, with their types."""
    if value is not None:
        yield name, type(value).__name__
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from json_surface(f"{name}.{key}", inner)
    elif isinstance(value, list):
        for inner in value:
            yield from json_surface(f"{name}[]", inner)


def output_surface(address: str) -> Entries:
    """What `dkv status --json` and `dkv verify --json` print."""
    for command in ("status", "verify"):
        words = [sys.executable, "-m", "dkv", command, "--json", "--connect", address]
        words += ["--timeout", str(PATIENCE_S)]
        done = subprocess.run(words, capture_output=True, text=True, cwd=Path.home())
        if done.stdout:
            printed = json.loads(done.stdout)
            for node in printed.get("nodes", {}).values():
                node.get("refusals", []).clear()  # access.py provokes one
            yield from json_surface(f"{command} --json", printed)


def files_surface() -> Entries:
    """The files that `dkv files` prints or installs."""
    words = [sys.executable, "-m", "dkv", "files"]
    done = subprocess.run(words, capture_output=True, text=True, cwd=Path.home())
    yield from ((name, True) for name in done.stdout.split())


def node_surface(cluster: dkv.Cluster) -> Entries:
    """The options and variables of dkv-node, and what it allows in a configuration."""

    def run(*words: Any) -> str:
        done = subprocess.run([node_program.path(), *words], capture_output=True, text=True)
        return done.stdout + done.stderr

    for option in set(re.findall(r"--[a-z][a-z-]+", run("--help"))):
        said = run(option)
        if "unrecognized option" not in said:
            yield f"option {option} takes", 1 if "requires an argument" in said else "flag"
    yield from ((f"variable {name}", True) for name in re.findall(r"DKV_\w+", run("--help")))
    file = Path.home() / "probe.yaml"
    parts = {name: f"{name}: {{PROBE: 1}}" for name in ("limits", "timing", "listen", "durability")}
    parts |= {name: f"{name}: {{any: {{PROBE: 1}}}}" for name in ("nodes", "users")}
    parts |= {"tls": "tls: {PROBE: 1}", "file": "PROBE: 1"}
    parts["file with join"] = f"join: {cluster.address('n1')}\nPROBE: 1"
    for part, text in parts.items():
        file.write_text(text)
        allowed = re.search(r"PROBE; allowed \S+ (.*)", run("--config", file, "--check"))
        keys = allowed[1].split(", ") if allowed else []
        if "join" in keys or "join" not in part:
            yield from ((f"key {key} in {part}", True) for key in keys)
    for key, values in LISTEN_VALUES.items():
        for value in values:
            text = cluster.configuration("n1").read_text()
            file.write_text(f"{text}listen: {{{key}: {value}}}\n")
            command = [node_program.path(), "--config", file, "--print-config"]
            if subprocess.run(command, capture_output=True).returncode == 0:
                yield f"listen.{key} takes {value}", True
    file.write_text("{}")
    said = run("--config", file, "--check")
    yield "required keys", {"at most": sorted(set(re.findall(r"key (\w+) is missing", said)))}


def log_surface(cluster: dkv.Cluster) -> Entries:
    """The names of all events, from the source, and the fields of the lines of a start."""
    top = Path(dkv.__file__).resolve().parent.parent
    for file in (*top.glob("csrc/**/*.c"), *top.glob("node/*.c")):
        for names in EVENTS.findall(file.read_text()):
            yield from ((f"event {name}", True) for name in names if name)
    cluster.stop("n3")
    command = [node_program.path(), "--config", cluster.configuration("n3"), "--log-format", "json"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as node:
        try:
            for line in map(json.loads, node.stderr or ()):
                if line["event"] == "listening":
                    yield from json_surface("listening", line)
                    break
        finally:
            node.kill()


# ---- gRPC: a node describes its services through reflection ----


def varint(data: bytes, at: int) -> tuple[int, int]:
    """The number at `at`, and where it ends."""
    number = shift = 0
    while True:
        number |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
        if data[at - 1] < 128:
            return number, at


def fields(data: bytes) -> dict[int, list[Any]]:
    """The numbers and byte strings in a protobuf message, by field number."""
    found: dict[int, list[Any]] = {}
    at = 0
    while at < len(data):
        key, at = varint(data, at)
        value: Any
        value, at = varint(data, at)
        if key & 7 == 2:
            value, at = data[at : at + value], at + value
        found.setdefault(key >> 3, []).append(value)
    return found


def reflect(address: str, field: int, text: bytes) -> dict[int, list[Any]]:
    """Sends one ServerReflectionRequest, with just enough HTTP/2 to do without grpcio."""

    def frame(kind: int, flags: int, stream: int, content: bytes) -> bytes:
        return len(content).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + content

    path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
    pairs = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", address)]
    pairs += [("content-type", "application/grpc"), ("te", "trailers")]
    headers = "".join(f"\0{chr(len(k))}{k}{chr(len(v))}{v}" for k, v in pairs).encode()
    request = bytes([field << 3 | 2, len(text)]) + text
    window = struct.pack(">I", 1 << 24)
    with isolation.connect(address) as link, link.makefile("rb") as answers:
        link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"\0\4" + window))
        link.sendall(frame(8, 0, 0, window) + frame(1, 4, 1, headers))
        link.sendall(frame(0, 0, 1, struct.pack(">BI", 0, len(request)) + request))
        data = b""
        while len(data) < 5 + int.from_bytes(data[1:5], "big"):
            head = answers.read(9)
            content = answers.read(int.from_bytes(head[:3], "big"))
            if head[3] == 0:
                data += content
            elif head[3:5] == b"\4\0":  # settings, to be acknowledged
                link.sendall(frame(4, 1, 0, b""))
    return fields(data[5:])


def declarations(prefix: str, messages: list[bytes], enums: list[bytes]) -> Entries:
    """Messages and enumerations. The numbers are those of google/protobuf/descriptor.proto."""
    for message in map(fields, messages):
        name = f"{prefix}.{message[1][0].decode()}"
        for field in map(fields, message.get(2, ())):
            kind = field[6][0].decode() if 6 in field else f"type {field[5][0]}"
            repeated = "repeated " if field[4] == [3] else ""
            yield f"{name}.{field[1][0].decode()}", f"{repeated}{kind} = {field[3][0]}"
        yield from declarations(name, message.get(3, []), message.get(4, []))
    for enum in map(fields, enums):
        for value in map(fields, enum[2]):
            yield f"{prefix}.{enum[1][0].decode()}.{value[1][0].decode()}", value.get(2, [0])[0]


def grpc_surface(address: str) -> Entries:
    """Routes, fields and numbers. Those between nodes too: a rolling upgrade needs them."""
    services = [fields(one)[1][0] for one in fields(reflect(address, 7, b"")[6][0])[1]]
    for service in services:
        yield f"service {service.decode()}", True
    for service in {b"dkv.v1.Peer", *(one for one in services if one.startswith(b"dkv."))}:
        answer = reflect(address, 4, service)
        for file in map(fields, fields(answer[4][0])[1] if 4 in answer else ()):
            package = file[2][0].decode()
            yield from declarations(package, file.get(4, []), file.get(5, []))
            for declared in map(fields, file.get(6, ())):
                for method in map(fields, declared[2]):
                    sides = [
                        ("stream " if method.get(streams) == [1] else "") + method[kind][0].decode()
                        for kind, streams in ((2, 5), (3, 6))
                    ]
                    route = f"/{package}.{declared[1][0].decode()}/{method[1][0].decode()}"
                    yield route, " -> ".join(sides)


# ---- the plain address ----


def redis_reply(answers: BinaryIO) -> Any:
    """Reads one reply of the Redis protocol."""
    line = answers.readline().rstrip()
    if line[:1] == b"*":
        return [redis_reply(answers) for _ in range(int(line[1:]))]
    return (answers.readline().rstrip() if line[:1] == b"$" else line[1:]).decode()


def serve_requests(cluster: dkv.Cluster) -> None:
    """Lets each node store a key and answer a get. Its status lists only what it has done.

    The node to which dkv's client writes depends on the machine, so the gets use the Redis port.
    """
    with cluster.client(timeout=PATIENCE_S) as client:
        isolation.wait_until_met(client)
        client.put("key", b"value")
        if hasattr(client, "set_cache"):
            client.set_cache(1, "1MiB")
            isolation.wait_for_nodes(client, lambda status: status.caches, "know of the cache")
    for node in cluster.nodes if hasattr(cluster, "plain_address") else ():
        with isolation.connect(cluster.plain_address(node)) as link, link.makefile("rb") as answers:
            link.sendall(b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n")
            if (reply := redis_reply(answers)) != "value":
                raise isolation.BrokenError(f"{node} answers a GET with {reply}")


def http_get(address: str, path: str, host: str) -> str:
    """The whole response."""
    with isolation.connect(address) as link, link.makefile("rb") as answers:
        link.sendall(f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
        return answers.read().decode()


def plain_surface(address: str) -> Entries:
    """The Redis commands, fields and settings, and the metrics for Prometheus with their labels."""
    with isolation.connect(address) as link, link.makefile("rb") as answers:
        link.sendall(b"*1\r\n$7\r\nCOMMAND\r\n")
        for command in redis_reply(answers):
            subcommands = command[9] if len(command) > 9 else []
            for name, *_ in (command, *subcommands):
                yield f"redis {name.upper()}", True
    with redis.Redis.from_url(f"redis://{address}", protocol=2, socket_timeout=PATIENCE_S) as port:
        yield from ((f"redis INFO has {name}", True) for name in port.info() if name != "db0")
        yield from ((f"redis CONFIG GET has {name}", True) for name in port.config_get())
    for path in ("/health", "/metrics"):  # a web page could use a name, so it gets no metrics
        yield f"GET {path}", http_get(address, path, "n1").split()[1]
    text = http_get(address, "/metrics", address)
    yield "GET /metrics by address", text.split()[1]
    for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE):
        yield f"metric {name}", kind
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        for label in re.findall(r'(\w+)="', labels):
            yield f"metric {name} has the label {label}", True


# ---- recording and comparing ----


def surface() -> dict[str, Any]:
    """The surface of the installed dkv."""
    with isolation.scratch() as home, dkv.Cluster(3, directory=home / "cluster") as cluster:
        serve_requests(cluster)
        address = cluster.address("n1")
        parts = {
            "python": [*python_surface(), *objects_surface(cluster)],
            "cli": command_surface("dkv", importlib.import_module("dkv.cli").main),
            "sim": command_surface("dkv.sim", importlib.import_module("dkv.sim.__main__").main),
            "output": output_surface(address),
            "files": files_surface(),
            "dkv-node": node_surface(cluster),
            "grpc": grpc_surface(address),
        }
        if hasattr(cluster, "plain_address"):
            parts["plain"] = plain_surface(cluster.plain_address("n1"))
        if "tls" in inspect.signature(dkv.Cluster).parameters:
            parts["access"] = access.surface(home)
        parts["log"] = log_surface(cluster)  # last, because it stops a node
        return {f"{part}: {name}": value for part in parts for name, value in parts[part]}


def has_grown(name: str, before: str, default: str) -> bool:
    """Whether a default that means "all kinds of faults" has only got more kinds."""
    return name == "faults" and default.startswith(before.removesuffix(")") + ", ")


def differences(old: Any, new: Any) -> Iterator[str]:
    """What a program that relies on `old` would miss in `new`."""
    if new is None:
        yield "is gone"
    elif not (isinstance(old, dict) and isinstance(new, dict)):
        if old != new:
            yield f"was {old}, is {new}"
    elif "at most" in old:
        yield from (f"now include {one}" for one in new["at most"] if one not in old["at most"])
    else:
        if new["positions"][: len(old["positions"])] != old["positions"]:
            yield f"positions were {old['positions']}, are {new['positions']}"
        yield from (f"{one} is gone" for one in old["keywords"] if one not in new["keywords"])
        for name, default in new["defaults"].items():
            before = old["defaults"].get(name)
            if default == REQUIRED and before != REQUIRED:
                yield f"{name} is required now"
            elif before not in (None, REQUIRED, default) and not has_grown(name, before, default):
                yield f"the default of {name} was {before}, is {default}"


def breaks_of(recorded: dict[str, Any], now: dict[str, Any]) -> Iterator[str]:
    """A line for each name of a recording that has changed, or is accepted without need.

    A whole line can be accepted instead of its name. Then other changes of that name still count.
    """
    changed = {
        name: found
        for name, old in recorded["surface"].items()
        if (found := "; ".join(differences(old, now.get(name))))
    }
    for name, found in changed.items():
        if not recorded["accepted"].get(name) and not recorded["accepted"].get(f"{name}: {found}"):
            yield f"{name}: {found}"
    lines = {f"{name}: {found}" for name, found in changed.items()}
    for name in sorted(recorded["accepted"].keys() - changed.keys() - lines):
        yield f"{name}: is accepted, but has not changed"


def record(file: Path, now: dict[str, Any]) -> None:
    """Writes a recording, with one line for each name."""
    accepted = json.loads(file.read_text())["accepted"] if file.exists() else {}
    lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(now[name])}" for name in sorted(now))
    head = f'"version": "{dkv.__version__}",\n"accepted": {json.dumps(accepted, indent=0)}'
    file.write_text(f'{{{head},\n"surface": {{\n{lines}\n}}}}\n')


def main() -> int:
    """Records or compares."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("files", nargs="*", type=Path)
    parser.add_argument("--record", type=Path, metavar="FILE")
    arguments = parser.parse_args()
    files = arguments.files or sorted(Path(__file__).parent.glob("surface-*.json"))
    if not files and not arguments.record:
        parser.error("there is no recorded surface")
    warnings.simplefilter("ignore", DeprecationWarning)  # former names belong to the surface
    now = surface()
    if arguments.record:
        record(arguments.record, now)
        print(f"names recorded: {len(now)}")
        return 0
    breaks = 0
    for file in files:
        recorded = json.loads(file.read_text())
        for line in breaks_of(recorded, now):
            breaks += 1
            print(line)
        print(f"{file.name}: {len(recorded['surface']):,} names compared")
    print(f"breaks: {breaks}")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
