"""dkv's exceptions: their fields, and their agreement with the error table of the C core."""

import builtins
import os
import pickle
import re
import subprocess
import sys
from pathlib import Path

import pytest

import dkv
import support
from dkv import _core, errors


def test_every_error_code_of_the_core_has_an_exception() -> None:
    assert [name for name, _, _ in _core.error_table()] == list(errors.TABLE)


def test_every_exception_has_the_code_of_its_table_entry() -> None:
    assert set(errors.TABLE.values()) == set(errors.Error.__subclasses__())
    for code, exception in errors.TABLE.items():
        assert exception.code == code
        assert getattr(errors, exception.__name__) is exception
        assert getattr(dkv, exception.__name__) is exception
        assert exception.__name__ in dkv.__all__ and exception.__name__ in errors.__all__


def test_grpc_statuses_are_those_that_nodes_send() -> None:
    source = (support.ROOT / "csrc/net/rpc/status.c").read_text()
    sent: dict[str, str] = {}
    for code, status in re.findall(r"\{DKV_ERR_(\w+), GRPC_STATUS_(\w+)\}", source):
        sent.setdefault(code, status)
    assert sent == {code: exception.grpc_status for code, exception in errors.TABLE.items()}


def test_error_numbers_are_consecutive_and_negative() -> None:
    """Nodes send these numbers to each other, so they must be the same in all versions."""
    numbers = [number for _, number, _ in _core.error_table()]
    assert numbers == list(range(-1, -1 - len(numbers), -1))
    assert all(sentence for _, _, sentence in _core.error_table())


@pytest.mark.parametrize(
    ("exception", "parent"),
    [
        (errors.NotFoundError, KeyError),
        (errors.InvalidArgumentError, ValueError),
        (errors.TimeoutError, builtins.TimeoutError),
        (errors.PermissionDeniedError, PermissionError),
        (errors.OutOfMemoryError, MemoryError),
    ],
)
def test_dkv_exceptions_are_builtin_exceptions_too(
    exception: type[errors.Error], parent: type[Exception]
) -> None:
    with pytest.raises(parent):
        raise exception("a sentence")


@pytest.mark.parametrize("exception", errors.TABLE.values())
def test_message_and_fields_survive_pickling(exception: type[errors.Error]) -> None:
    """The message is printed unchanged, even by subclasses of KeyError, which would quote it."""
    version = dkv.Version(hlc=7, origin=3)
    error = exception(
        "2 of 3", outcome="unknown", version=version, nodes=["n1"], holding=["n2", "n3"]
    )
    for each in (error, pickle.loads(pickle.dumps(error))):
        assert type(each) is exception
        assert str(each) == "2 of 3"
        assert each.outcome == "unknown"
        assert each.version == version
        assert each.nodes == ("n1",)
        assert each.holding == ("n2", "n3")


def test_fields_are_empty_unless_given() -> None:
    error = errors.UnavailableError("nobody answers")
    assert error.outcome is None and error.version is None
    assert error.nodes == () and error.holding == ()


def test_import_dkv_makes_dkv_sim_available() -> None:
    """The simulator is loaded on its first use. gRPC is not loaded at all."""
    script = (
        "import sys, dkv\n"
        "assert 'dkv.sim' not in sys.modules and 'dkv._net' not in sys.modules\n"
        "assert dkv.sim.World(1, seed=1, replication=1).put('key', b'value').replicas == ('n1',)\n"
        "assert 'dkv._net' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", script], check=True)


def test_importing_source_that_is_not_compiled_says_what_to_do(tmp_path: Path) -> None:
    (tmp_path / "dkv").mkdir()
    for file in (support.ROOT / "dkv").glob("*.py"):
        (tmp_path / "dkv" / file.name).symlink_to(file)
    done = subprocess.run(
        [sys.executable, "-S", "-c", "import dkv"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1
    assert f"dkv is not compiled in {tmp_path / 'dkv'}: run make" in done.stderr
