"""csrc/release/sbom.py adds a software bill of materials to a wheel."""

import re
import runpy

import pytest
from bills import PINNED, RELEASE


@pytest.fixture
def bill_for(tmp_path, monkeypatch):
    """Returns the components of a bill for these unpacked versions of the packages."""
    monkeypatch.syspath_prepend(RELEASE)
    bill = runpy.run_path(str(RELEASE / "sbom.py"))["bill"]

    abseil = tmp_path / "grpcio/third_party/abseil-cpp/absl/base/config.h"
    abseil.parent.mkdir(parents=True)
    abseil.write_text(
        "#define ABSL_LTS_RELEASE_VERSION 20300401\n#define ABSL_LTS_RELEASE_PATCH_LEVEL 2\n"
    )

    def components(unpacked: dict[str, str]) -> dict[str, dict]:
        for name, version in unpacked.items():
            (tmp_path / name / "debian").mkdir(parents=True)
            (tmp_path / name / "debian/changelog").write_text(f"{name} ({version}) stable\n")
        return {one["name"]: one for one in bill("1.2", tmp_path, list(unpacked))["components"]}

    return components


def test_the_bill_has_the_pinned_version_of_every_library(bill_for):
    names = re.search(r"^PACKAGES := (.*)", (RELEASE / "wheels.mk").read_text(), re.MULTILINE)[1]
    wanted = {name: PINNED[name] for name in [*names.split(), "ziglang"]}
    found = bill_for(wanted)
    assert {name: component["version"] for name, component in found.items()} == wanted
    assert found["ziglang"]["purl"] == f"pkg:pypi/ziglang@{PINNED['ziglang']}"
    assert found["grpcio"]["purl"] == f"pkg:pypi/grpcio@{PINNED['grpcio']}"
    (abseil,) = found["grpcio"]["components"]
    assert (abseil["name"], abseil["version"]) == ("abseil", "20300401.2")


def test_the_bill_names_the_version_that_has_replaced_a_vanished_pin(bill_for):
    found = bill_for({"zlib": "1:9.9+really-1"})["zlib"]
    assert found["version"] == "1:9.9+really-1"
    assert found["purl"] == "pkg:deb/debian/zlib@1:9.9%2Breally-1?arch=source&distro=trixie"
