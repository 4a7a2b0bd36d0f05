"""The pinned libraries of the wheels, and the bill of materials that lists them."""

import json
import zipfile
from pathlib import Path

import support

RELEASE = support.ROOT / "csrc/release"
LINES = (RELEASE / "pins.txt").read_text().splitlines()
PINNED = {line.split()[1]: line.split()[2] for line in LINES if not line.startswith("#")}


def versions_in(wheel: Path) -> dict[str, str]:
    """The libraries in the bill of a wheel, which installers must copy."""
    info = "-".join(wheel.name.split("-")[:2]) + ".dist-info"
    with zipfile.ZipFile(wheel) as files:
        assert f"{info}/sboms/dkv.cdx.json,sha256=" in files.read(f"{info}/RECORD").decode()
        bill = json.loads(files.read(f"{info}/sboms/dkv.cdx.json"))
    assert bill["bomFormat"] == "CycloneDX"
    assert f"dkv-{bill['metadata']['component']['version']}.dist-info" == info
    return {component["name"]: component["version"] for component in bill["components"]}
