"""The Linux wheel that a cluster's machines get their programs from.

The cluster's directory keeps it for later machines, in wheels/HASH/, next to its dkv-node.
"""

import hashlib
import shutil
import zipfile
import zlib
from pathlib import Path

from dkv import node_program
from dkv.errors import InvalidArgumentError, PreconditionError

FOLDER = "wheels"


def keep(wheel: Path, directory: Path) -> Path:
    """Copies `wheel` into the cluster's `directory`, unpacks its dkv-node, and returns the copy."""
    try:
        content = wheel.read_bytes()
        with zipfile.ZipFile(wheel) as files:
            node = files.read("dkv/bin/dkv-node")
    except (OSError, zipfile.BadZipFile, zlib.error) as error:
        raise InvalidArgumentError(f"cannot read the wheel {wheel}: {error}") from None
    except KeyError:
        raise InvalidArgumentError(
            f"{wheel} contains no dkv-node: use the wheel with 'linux' in its name"
        ) from None
    copy = directory / FOLDER / hashlib.sha256(content).hexdigest()[:16] / wheel.name
    copy.parent.mkdir(parents=True, exist_ok=True)
    for file, data, mode in ((copy, content, 0o644), (program(copy), node, 0o755)):
        unfinished = file.with_name("new")
        unfinished.write_bytes(data)
        unfinished.chmod(mode)
        unfinished.replace(file)
    return copy


def drop(copy: Path) -> None:
    """Undoes `keep`."""
    shutil.rmtree(copy.parent, ignore_errors=True)


def program(copy: Path | None) -> Path:
    """The dkv-node of a kept wheel. Without one, that of this installation."""
    if copy:
        return copy.with_name("dkv-node")
    try:
        return node_program.path()
    except PreconditionError:
        if not node_program.is_portable():
            raise
        raise _needs_wheel() from None


def _needs_wheel() -> PreconditionError:
    return PreconditionError(
        "this installation of dkv has no server for the machines: name dkv's Linux wheel for "
        "their processor, with `dkv deploy --wheel FILE` or wheel=..."
    )


def pack(folder: Path) -> Path:
    """Packs this installation into a wheel in `folder`. The same files give the same bytes."""
    from importlib import metadata

    if node_program.is_portable():
        raise _needs_wheel()
    installed = next((d for d in metadata.distributions(name="dkv") if d.read_text("WHEEL")), None)
    if installed is None:
        raise PreconditionError("dkv was not installed by pip: name a wheel with --wheel")
    texts = {name: installed.read_text(name) for name in ("METADATA", "WHEEL", "entry_points.txt")}
    tag = str(texts["WHEEL"]).partition("Tag:")[2].split()[0]
    package, stem = Path(node_program.__file__).parent, f"dkv-{installed.version}"
    with zipfile.ZipFile(wheel := folder / f"{stem}-{tag}.whl", "w") as files:

        def add(name: str, data: str | bytes, mode: int = 0o100644) -> None:
            entry = zipfile.ZipInfo(name)
            entry.external_attr = mode << 16
            files.writestr(entry, data)

        for file in sorted(package.rglob("*")):
            if file.is_file() and file.parent.name != "__pycache__":
                add(f"dkv/{file.relative_to(package)}", file.read_bytes(), file.stat().st_mode)
        for name, text in texts.items():
            add(f"{stem}.dist-info/{name}", text or "")
        record = f"{stem}.dist-info/RECORD"
        add(record, "".join(f"{name},,\n" for name in [*files.namelist(), record]))
    return wheel
