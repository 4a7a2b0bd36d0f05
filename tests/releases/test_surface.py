"""dkv has everything that programs used in its releases, see surface.py."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from google.protobuf import descriptor_pb2

import support

HERE = Path(__file__).parent
RECORDINGS = sorted(HERE.glob("surface-*.json"))


def function(positions, keywords, **defaults):
    return {"positions": positions, "keywords": keywords, "defaults": defaults}


# A made-up recording, and what the check must say about each of its names.
CHANGED = {
    "python: dkv.Client.vanish": (function([], []), "is gone"),
    "python: dkv.Ring.owner": (function(["name"], []), "positions were ['name'], are ['key']"),
    "python: dkv.Ring.replicas": (
        function([], ["all"], key="None"),
        "all is gone; key is required",
    ),
    "python: dkv.connect": (function([], [], timeout="9.0"), "the default of timeout was 9.0"),
    "python: dkv.sim.campaign": (
        function([], [], seed="(required)", faults="('kill', 'flood')"),
        "the default of faults was ('kill', 'flood')",
    ),
    "dkv-node: required keys": ({"at most": []}, "now include"),
    "grpc: dkv.v1.GetRequest.key": ("type 12 = 9", "was type 12 = 9, is type 12 = 1"),
    "access: web: put other:": ("ok", "was ok, is PERMISSION"),
    "log: event vanished": (True, "is gone"),
    "log: event listening": (True, "is accepted, but has not changed"),
    "python: dkv.Ring.replicas: all is gone": (None, "is accepted, but has not changed"),
}


@pytest.fixture(scope="module")
def reports(tmp_path_factory):
    """The lines that one run of the check prints about each recording, and about "made-up"."""
    made_up = tmp_path_factory.mktemp("surface") / "made-up"
    surface = {name: old for name, (old, _) in CHANGED.items() if old}
    surface["log: event excused"] = True
    accepted = {"log: event excused": "a reason", "log: event listening": "a reason"}
    accepted["python: dkv.Ring.replicas: all is gone"] = "a reason for only one of its changes"
    made_up.write_text(json.dumps({"accepted": accepted, "surface": surface}))
    command = [sys.executable, HERE / "surface.py", *RECORDINGS, made_up]
    done = subprocess.run(command, capture_output=True, text=True)
    *parts, rest = re.split(r"^(\S+): [\d,]+ names compared\n", done.stdout, flags=re.MULTILINE)
    assert done.returncode == 1 and rest.startswith("breaks: "), done.stdout + done.stderr
    return {name: text.splitlines() for text, name in zip(parts[::2], parts[1::2], strict=True)}


@pytest.mark.slow
@pytest.mark.parametrize("file", RECORDINGS, ids=lambda file: file.stem)
def test_nothing_of_a_release_is_missing(reports, file):
    assert reports[file.name] == []


@pytest.mark.parametrize("commit", ["906b2a3", "303f35c", "e9d06e5", "06c6edd"])
def test_a_recording_has_the_metrics_and_the_same_status_of_each_node(commit):
    """Otherwise it depends on which node has served a request."""
    names = json.loads((HERE / f"surface-{commit}.json").read_text())["surface"]
    starts = [f"output: status --json.nodes.{node}." for node in ("n1", "n2", "n3")]
    paths = [{name.removeprefix(one) for name in names if name.startswith(one)} for one in starts]
    assert paths[0] == paths[1] == paths[2]
    assert "request_duration_us[].buckets" in paths[0] and "refusals[]" not in paths[0]
    assert "plain: metric dkv_commands_total has the label command" in names


@pytest.mark.slow
def test_the_check_finds_each_kind_of_break(reports):
    for line, (name, (_, said)) in zip(reports["made-up"], CHANGED.items(), strict=True):
        assert line.startswith(f"{name}: {said}")


def test_names_and_numbers_of_removed_fields_are_reserved(tmp_path):
    """Unless a later release has already given the number to another field."""
    protoc = [
        sys.executable,
        "-m",
        "grpc_tools.protoc",
        f"-I{support.ROOT}/proto",
        f"-o{tmp_path}/set",
    ]
    subprocess.run([*protoc, *support.ROOT.glob("proto/*.proto")], check=True)
    files = descriptor_pb2.FileDescriptorSet.FromString((tmp_path / "set").read_bytes()).file
    messages = {one.name: one for file in files for one in file.message_type}
    released = {
        (found[1], found[2], int(value.rpartition(" = ")[2]))
        for file in RECORDINGS
        for name, value in json.loads(file.read_text())["surface"].items()
        if (found := re.fullmatch(r"grpc: dkv\.v1\.(\w+)\.([a-z_0-9]+)", name))
    }
    present = {(name, one.name, one.number) for name in messages for one in messages[name].field}
    assert released - present
    for owner, name, number in released - present:
        message = messages[owner]
        assert name in [*message.reserved_name, *(one.name for one in message.field)], (owner, name)
        is_reserved = any(one.start <= number < one.end for one in message.reserved_range)
        is_reused = any((owner, one.name, number) in released & present for one in message.field)
        assert is_reserved or is_reused, (owner, number)
