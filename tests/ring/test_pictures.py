"""Pictures of rings: the SVG in notebooks and the plots of dkv.viz."""

import re
import struct
import sys
import xml.etree.ElementTree as ET
from pathlib import Path

import matplotlib

matplotlib.use("agg")

import numpy as np
import pytest

import support
from dkv import Member, Ring, viz
from dkv._views import palette
from dkv._views import svg as _svg

SVG = "{http://www.w3.org/2000/svg}"


def texts(ring: Ring) -> list[str]:
    return [text.text or "" for text in ET.fromstring(ring._repr_svg_()).iter(f"{SVG}text")]


@pytest.mark.parametrize("n", [1, 2, 3, 50])
def test_the_svg_names_every_node_with_its_share(n: int) -> None:
    ring = Ring([f"n{i}" for i in range(n)], replication=1)
    shown = texts(ring)
    for node, share in ring.shares().items():
        assert shown[shown.index(node) + 1] == f"{share * 100:.1f} %"
    assert shown[0] == ("1 node" if n == 1 else f"{n} nodes")


def test_the_pictures_show_that_a_node_alone_in_its_zone_holds_every_key() -> None:
    ring = Ring({node: {"zone": node[0]} for node in ("a1", "a2", "a3", "b1", "b2", "c1")})
    shown, owned = texts(ring), ring.shares()["c1"]
    assert shown[shown.index("c1") :] == ["c1", "100.0 %", f"{owned * 100:.1f} %"]
    assert "c1, holds 100.0 % of all keys: 2.00 times an even share." in " ".join(shown)
    inner = ET.fromstring(ring._repr_svg_()).findall(f".//{SVG}path")[-1]
    assert length_of_arcs(inner.attrib["d"]) == pytest.approx(1 / 3, abs=0.002)

    ax = viz.plot_balance(ring, ax=matplotlib.figure.Figure().subplots())
    heights = [bar.get_height() for bar in ax.patches]
    assert heights == [*ring.replica_shares().values(), *ring.shares().values()]
    assert set(ax.lines[0].get_ydata()) == {0.5} and "2.00 times" in ax.get_title()
    ax = viz.plot_balance(ring, ["one", "two"], ax=matplotlib.figure.Figure().subplots())
    assert ax.patches[5].get_height() == ax.lines[1].get_ydata()[-1] == 1
    assert "2.00 times" in ax.get_title()


def test_the_svg_of_many_nodes_is_small_and_says_how_many_are_left_out() -> None:
    ring = Ring([Member(f"n{i}", token_indices=range(32)) for i in range(300)])
    assert texts(ring)[-1] == "and 200 more"
    assert len(ring._repr_svg_()) < 200_000


def test_the_arcs_of_the_svg_have_the_lengths_of_the_shares() -> None:
    """The outer band shows the owners at the picture's resolution, the inner one the exact sums."""
    ring = Ring(["n1", "n2", "n3", "n4"], replication=1)
    paths = ET.fromstring(ring._repr_svg_()).findall(f".//{SVG}path")
    outer, inner = paths[:4], paths[4:]
    assert len(inner) == 4
    for band, tolerance in ((outer, 0.03), (inner, 0.002)):
        for path in band:
            node = palette.colours(4).index(path.attrib["stroke"])
            drawn = length_of_arcs(path.attrib["d"])
            assert drawn == pytest.approx(ring.shares()[f"n{node + 1}"], abs=tolerance)


def length_of_arcs(path: str) -> float:
    """The part of the circle that the arcs of a path cover."""
    total = 0.0
    for arc in path.split("M")[1:]:
        x1, y1, _, _, _, _, _, x2, y2 = map(float, re.findall(r"-?[\d.]+", arc))
        turn = (np.arctan2(y2, x2) - np.arctan2(y1, x1)) / (2 * np.pi)
        total += turn % 1 - _svg._LAP
    return total


def test_the_png_has_the_size_of_the_svg_and_twice_its_resolution() -> None:
    ring = Ring([f"n{i:02}" for i in range(10)])
    svg = ET.fromstring(ring._repr_svg_())
    drawn = ring._repr_png_()
    assert drawn is not None
    png, size = drawn
    assert {name: str(pixels) for name, pixels in size.items()} == {
        name: svg.attrib[name] for name in ("width", "height")
    }
    assert struct.unpack(">II", png[16:24]) == (2 * size["width"], 2 * size["height"])
    assert len(png) < 100_000


def test_without_matplotlib_there_is_only_the_svg(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib.style", None)
    ring = Ring(["n1"], replication=1)
    assert ring._repr_png_() is None and ring._repr_svg_().startswith("<svg")


def test_fifty_nodes_have_fifty_colours() -> None:
    assert len(set(palette.colours(50))) == 50


def test_plot_balance_shows_shares_and_keys() -> None:
    ring = Ring({"a": {}, "b": {"weight": 2}}, replication=1)
    keys = [f"key{i}" for i in range(1000)]
    ax = viz.plot_balance(ring, keys)
    assert ax.patches[1].get_height() == (ring.owners(keys) == 1).mean()
    fair, points = ax.lines
    assert fair.get_ydata()[:2] == pytest.approx([1 / 3, 2 / 3])
    assert list(points.get_ydata()) == list(ring.shares().values())
    assert [text.get_text() for text in ax.get_legend().get_texts()] == [
        *("holds", "even share", "hash space"),
    ]


def test_the_title_of_plot_balance_describes_the_given_keys() -> None:
    title = viz.plot_balance(Ring(6), ["hot"] * 10).get_title()
    assert "holds 2.00 times" in title and "owns 6.00 times" in title


def test_plot_movement_draws_before_and_after_into_the_given_axes() -> None:
    change = Ring(["a", "b", "c"], replication=2).what_if(add="d", remove="b")
    ax = matplotlib.figure.Figure().subplots()
    assert viz.plot_movement(change, ax=ax) is ax
    before, after = (list(line.get_xdata()) for line in ax.lines)
    assert list(zip(before, after, strict=True)) == list(change.per_node.values())
    assert [label.get_text() for label in ax.get_yticklabels()] == ["a", "b", "c", "d"]


def test_both_bands_have_a_label() -> None:
    assert {"outer band", "inner band"} <= {text.split(":")[0] for text in texts(Ring(3))}


def test_all_pictures_take_their_colours_from_the_palette_of_the_page() -> None:
    light = (
        (support.ROOT / "csrc/simulator/page/web/colours.css").read_text().partition("@media")[0]
    )
    names = {"copy": "BLUE", "heal": "AMBER", "fail": "RED", "good": "GREEN", "card": "WHITE"}
    names |= {name: name.upper() for name in ("ink", "soft", "faint", "line", "wash")}
    for in_page, in_python in names.items():
        assert f"--{in_page}: {getattr(palette, in_python)};" in light
    files = Path(viz.__file__).parent.rglob("*.py")
    with_colours = [one.name for one in files if re.search(r'"#[0-9a-f]{3,6}"', one.read_text())]
    assert with_colours == ["palette.py"]
