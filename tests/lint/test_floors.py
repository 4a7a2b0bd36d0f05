"""The layers of the C code: which folders a file may include, which files may call each other, and
what the core must not use."""

import graphlib
import re
import subprocess
from pathlib import PurePosixPath

import pytest

import support

FLOORS = {
    "csrc/common/base": 0,
    "csrc/release": 0,
    "csrc/common/ring": 1,
    "csrc/common/model": 1,
    "csrc/core/member": 2,
    "csrc/common/wire": 2,
    "csrc/core/store": 2,
    "csrc/commands/value": 2,
    "csrc/commands/script": 3,
    "csrc/commands/stats": 3,
    "csrc/core/backup": 3,
    "csrc/core/replica": 4,
    "csrc/core/pubsub": 5,
    "csrc/core/heal": 5,
    "csrc/core/coordinator": 6,
    "csrc/core/transaction": 7,
    "csrc/core/watch": 7,
    "csrc/core/snapshot": 7,
    "csrc/core/node": 8,
    "csrc/commands/redis": 8,
    "csrc/simulator/sim": 9,
    "csrc/net/rpc": 9,
    "csrc/shell/host": 10,
    "csrc/net/client": 10,
    "csrc/simulator/campaign": 10,
    "csrc/simulator/page": 11,
    "csrc/shell/plain": 11,
    "csrc/shell/server": 12,
    "csrc/py": 13,
    "node": 13,
}
# The subfolders of a layer, lowest first. "." stands for the files of the layer's own folder.
SUBFOLDERS = {
    "csrc/core/coordinator": "request lease edit outcome round write read . cleanup",
    "csrc/commands/redis": "answers requests blocking commands exec .",
    "csrc/simulator/campaign": "checks faults workloads drills .",
}
# Exceptions: (file, header) and the reason.
EXCEPTIONS = {
    (
        "csrc/common/model/request.h",
        "ring/cluster_map.h",
    ): "DKV_REPLICATION_MAX, the size of a set of replicas",
    ("csrc/common/ring/map_change.c", "model/features.h"): "the name of a feature",
    ("csrc/common/base/fiber.c", "sys/mman.h"): "reserves stacks",
    ("csrc/commands/script/machine.c", "sys/mman.h"): "reserves memory, and returns it",
}
# Real circles: (file, the file that it calls) and the reason.
CIRCLES = {
    (
        "csrc/core/coordinator/read/read_steps.c",
        "csrc/core/coordinator/begin.c",
    ): "a read can become an update",
}
CLIENTS = {"csrc/net/client", "csrc/py"}
# These folders do no I/O of their own: callers pass in time, randomness, messages and disk results.
NO_IO = [folder for folder, floor in FLOORS.items() if floor <= FLOORS["csrc/core/node"]]
NO_IO += ["csrc/simulator/sim", "csrc/simulator/campaign", "csrc/simulator/page"]
IO_HEADER = re.compile(
    r"(time|pthread|threads|signal|fcntl|unistd|poll|netdb|semaphore|aio)\.h$"
    r"|sys/(?!types\.h)|netinet/|arpa/|linux/|grpc"
)
IO_CALL = re.compile(
    r"\b(clock_gettime|gettimeofday|time|nanosleep|usleep|fopen|getrandom|rand|random)\s*\(",
)
# A function or constant that other files can use.
DEFINED = re.compile(
    r"^(?!static|typedef|extern|struct)[A-Za-z][\w ]*?[ *](dkv_\w+)(?=\(| = )", re.MULTILINE
)
INCLUDE = re.compile(r'^\s*#\s*include\s*([<"])([^>"]+)[>"]', re.MULTILINE)


def folder_of(name):
    """The entry of FLOORS that contains this file."""
    found = [str(parent) for parent in PurePosixPath(name).parents if str(parent) in FLOORS]
    assert found, f"{name}: FLOORS has no entry for its folder"
    return found[0]


def path_of(header):
    """The file that an include line names."""
    top, _, rest = header.partition("/")
    return f"csrc/{header}" if top == "py" else f"{support.c_folder(top)}/{rest}"


def as_included(name):
    return "/".join(PurePosixPath(name).parts[2:])


def c_files():
    for path in support.project_files("csrc/*.c", "csrc/*.h", "node/*.c", "node/*.h"):
        name = str(path.relative_to(support.ROOT))
        yield name, folder_of(name), path.read_text()


def without_comments(text):
    return re.sub(r'/\*.*?\*/|//[^\n]*|"(\\.|[^"\\\n])*"', " ", text, flags=re.DOTALL)


@pytest.mark.parametrize(
    ("layer", "sees"),
    [
        ("common", ""),
        ("commands", "common"),
        ("core", "common commands"),
        ("net", "common commands"),
        ("shell", "common commands core net"),
        ("simulator", "common commands core"),
    ],
)
def test_the_compiler_finds_only_the_headers_that_a_layer_may_include(layer, sees, tmp_path):
    source = support.project_files(f"csrc/{layer}/*.c")[0].relative_to(support.ROOT)
    target = tmp_path / "obj" / source.with_suffix(".o")
    make = ["make", "--dry-run", "-f", "csrc/build.mk", f"OUT={tmp_path}", target]
    commands = subprocess.check_output(make, cwd=support.ROOT, text=True)
    roots = set(re.findall(r" -I ?(\S+)", commands)) - {f"{tmp_path}/gen"}
    assert roots == {f"csrc/{one}" for one in (layer, *sees.split())}


def test_files_include_only_headers_of_lower_floors_and_their_own_folder():
    wrong = []
    for name, folder, text in c_files():
        for quote, header in INCLUDE.findall(text):
            generated = "/" not in header or header.endswith(".pb-c.h")
            if quote == "<" or generated or (name, header) in EXCEPTIONS:
                continue
            other = folder_of(path_of(header))
            if other != folder and FLOORS[other] >= FLOORS[folder]:
                wrong.append(f"{name} (floor {FLOORS[folder]}) includes {header}")
    assert not wrong, "\n".join(wrong)


def files_that_each_file_uses():
    texts = {name: without_comments(text) for name, _, text in c_files() if name.endswith(".c")}
    home = {symbol: name for name, text in texts.items() for symbol in DEFINED.findall(text)}
    return {
        name: {home[word] for word in re.findall(r"\bdkv_\w+", text) if word in home} - {name}
        for name, text in texts.items()
    }


def circle_without(calls):
    """A circle of files that remains without these calls, or None."""
    uses = files_that_each_file_uses()
    for caller, called in calls:
        uses[caller].remove(called)
    try:
        graphlib.TopologicalSorter(uses).prepare()
    except graphlib.CycleError as error:
        return " -> ".join(error.args[1])
    return None


def test_no_files_of_a_folder_depend_on_each_other_in_a_circle():
    """So each file can be understood before those that use it."""
    assert circle_without(CIRCLES) is None


def is_in_higher_subfolder(used, user):
    layer = folder_of(user)
    if not used.startswith(f"{layer}/"):
        return False
    order = SUBFOLDERS.get(layer, ".").split()
    rank = [
        order.index(str(PurePosixPath(name).parent.relative_to(layer))) for name in (used, user)
    ]
    return rank[0] > rank[1]


def test_each_subfolder_has_a_place_in_the_order():
    listed = {
        PurePosixPath(layer, name)
        for layer in FLOORS
        for name in SUBFOLDERS.get(layer, ".").split()
    }
    assert {PurePosixPath(name).parent for name, _, _ in c_files()} == listed


def test_files_call_no_higher_subfolder():
    wrong = [
        f"{name} calls {called}"
        for name, uses in files_that_each_file_uses().items()
        for called in uses
        if is_in_higher_subfolder(called, name) and (name, called) not in CIRCLES
    ]
    assert not wrong, "\n".join(wrong)


def test_files_include_no_private_header_of_a_higher_subfolder():
    """So the order also holds for the macros and inline functions of these headers."""
    wrong = [
        f"{name} includes {header}"
        for name, _, text in c_files()
        for _, header in INCLUDE.findall(text)
        if re.fullmatch(r"\w+/\w+/internal.h", header)
        if is_in_higher_subfolder(path_of(header), name)
    ]
    assert not wrong, "\n".join(wrong)


def test_the_parts_of_the_replica_keep_their_private_headers_to_themselves():
    """No other header includes one either, so the other parts compile without it."""
    parts = ("heal", "coordinator", "transaction", "redis")
    headers = support.project_files(*(f"{support.c_folder(part)}/*internal.h" for part in parts))
    private = {as_included(path.relative_to(support.ROOT)) for path in headers}
    assert len(private) > len(parts)
    private |= {
        "coordinator/round/round.h",
        "coordinator/round/parking.h",
        "heal/repair.h",
        "transaction/gate_state.h",
        "transaction/heavy_state.h",
    }
    wrong = [
        f"{name} includes {header}"
        for name, folder, text in c_files()
        for _, header in INCLUDE.findall(text)
        if header in private
        if folder_of(path_of(header)) != folder
        or (name.endswith(".h") and as_included(name) not in private)
    ]
    assert not wrong, "\n".join(wrong)


def test_the_core_uses_no_clock_thread_socket_or_file():
    wrong = []
    for name, folder, text in c_files():
        if folder not in NO_IO:
            continue
        wrong += [
            f"{name} includes <{header}>"
            for quote, header in INCLUDE.findall(text)
            if quote == "<" and IO_HEADER.search(header) and (name, header) not in EXCEPTIONS
        ]
        wrong += [f"{name} calls {call}" for call in IO_CALL.findall(without_comments(text))]
    assert not wrong, "\n".join(wrong)


def test_commands_reach_items_only_through_the_call():
    """So another way to store collections changes no command."""
    modules = ("call", "dump", "edit", "items", "open", "paths", "sequence", "splice", "tree")
    modules += ("fields", "field_changes", "living")
    owners = {f"csrc/commands/value/{name}.{kind}" for name in modules for kind in "ch"}
    private = re.compile(r"(?:->|\.)items\b|\bdkv_items(?!_edit_|_are_valid)\w*")
    wrong = [
        f"{name} uses {word}"
        for name, folder, text in c_files()
        if name not in owners and (folder == "csrc/commands/value" or '"value/call.h"' in text)
        for word in private.findall(without_comments(text))
    ]
    assert not wrong, "\n".join(wrong)


def test_clients_use_only_the_part_of_a_request_that_they_send():
    of_nodes = re.compile(r"(?:->|\.)(?:peer|local)\.")
    clients = {name: text for name, folder, text in c_files() if folder in CLIENTS}
    assert {folder_of(name) for name in clients} == CLIENTS
    assert not [name for name, text in clients.items() if of_nodes.search(without_comments(text))]


def test_every_exception_is_still_needed():
    included = {
        (name, header) for name, _, text in c_files() for _, header in INCLUDE.findall(text)
    }
    assert set(EXCEPTIONS) <= included
    assert all(circle_without(CIRCLES.keys() - {call}) for call in CIRCLES)
