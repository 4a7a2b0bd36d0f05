"""Adds a software bill of materials to a wheel.

    python csrc/release/sbom.py WHEEL DIRECTORY NAME...

It lists the named packages of pins.txt, which fetch.py has unpacked in DIRECTORY. Its format is
CycloneDX, and its place is the one of PEP 770: dkv-VERSION.dist-info/sboms/dkv.cdx.json.
"""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote

from fetch import PYPI, Pin, fail, read_pins

# The SPDX licence of each package, and what the wheels contain of it.
CONTENTS = {
    "grpcio": ("Apache-2.0 AND BSD-3-Clause", "gRPC's C core with upb, but no Python code"),
    "libyaml": ("MIT", "the parser of LibYAML"),
    "lua5.1": ("MIT", "Lua without access to files, and with dkv's patch"),
    "openssl": ("Apache-2.0", "OpenSSL"),
    "protobuf-c": ("BSD-2-Clause", "the runtime of protobuf-c"),
    "xxhash": ("BSD-2-Clause", "xxHash"),
    "ziglang": (
        "MIT AND Apache-2.0 WITH LLVM-exception",
        "the runtime libraries of the compiler: libc++ in programs, and wasi-libc in the web page",
    ),
    "zlib": ("Zlib", "zlib"),
}


def abseil_in(grpcio: Path) -> dict[str, object]:
    """The copy of Abseil in gRPC's sources, which has advisories of its own."""
    text = (grpcio / "third_party/abseil-cpp/absl/base/config.h").read_text()
    version = ".".join(re.findall(r"^#define ABSL_LTS_RELEASE_\w+ (\d+)$", text, re.MULTILINE))
    return {
        "type": "library",
        "name": "abseil",
        "version": version,
        "licenses": [{"expression": "Apache-2.0"}],
        "purl": f"pkg:github/abseil/abseil-cpp@{version}",
    }


def component(pin: Pin, sources: Path) -> dict[str, object]:
    """A Debian package has the version that was unpacked, which may be newer than its pin."""
    if pin.origin in PYPI:
        version = pin.version
        url = f"pkg:pypi/{pin.name}@{version}"
    else:
        version = (sources / pin.name / "debian/changelog").read_text().split()[1].strip("()")
        url = f"pkg:deb/debian/{pin.name}@{quote(version, ':')}?arch=source&distro={pin.origin}"
    licence, description = CONTENTS[pin.name]
    parts = {"components": [abseil_in(sources / pin.name)]} if pin.name == "grpcio" else {}
    return {
        "type": "library",
        "bom-ref": pin.name,
        "name": pin.name,
        "version": version,
        "description": description,
        "licenses": [{"expression": licence}],
        "purl": url,
        **parts,
    }


def bill(version: str, sources: Path, names: list[str]) -> dict[str, object]:
    """It has no date, so the same sources give the same bill."""
    pins = read_pins()
    dkv = {"type": "library", "bom-ref": "dkv", "name": "dkv", "version": version}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": dkv},
        "components": [component(pins[name][0], sources) for name in names],
        "dependencies": [{"ref": "dkv", "dependsOn": names}],
    }


def add_to(wheel: Path, sources: Path, names: list[str]) -> None:
    """Packs the wheel again, so that its RECORD lists the new file."""
    text = json.dumps(bill(wheel.name.split("-")[1], sources, names), indent=2)
    tool = [sys.executable, "-m", "wheel"]
    with tempfile.TemporaryDirectory() as scratch:
        subprocess.run([*tool, "unpack", "-d", scratch, wheel], check=True, stdout=subprocess.PIPE)
        (info,) = Path(scratch).glob("*/*.dist-info")
        (info / "sboms").mkdir(exist_ok=True)
        (info / "sboms/dkv.cdx.json").write_text(text + "\n")
        command = [*tool, "pack", "-d", str(wheel.parent), str(info.parent)]
        subprocess.run(command, check=True, stdout=subprocess.PIPE)


def main() -> None:
    """Parses the command line."""
    match sys.argv[1:]:
        case [wheel, directory, *names] if names and set(names) <= set(CONTENTS):
            add_to(Path(wheel), Path(directory), names)
        case _:
            fail(2, (__doc__ or "").partition("\n\n")[2])


if __name__ == "__main__":
    main()
