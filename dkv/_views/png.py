"""Draws the pictures of `dkv._views.svg` as PNG, if matplotlib is installed.

JupyterLab hides SVG in notebooks that the user does not trust, such as downloaded ones. It always
shows PNG.
"""

from io import BytesIO
from math import ceil
from typing import TYPE_CHECKING, Any

from dkv._views.svg import Box, Picture, Text

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_DENSITY = 2
"""Pixels of the PNG for each pixel of the picture, so that text is sharp on every screen."""

_POINTS = 0.72
"""Points for each pixel of the picture, at 100 pixels per inch."""

_COLOURS = 128
"""Colours in the palette of the PNG. With a palette, the file has a quarter of the size."""

_ANCHORS = {"start": "left", "middle": "center", "end": "right"}


def to_png(picture: Picture) -> tuple[bytes, dict[str, int]] | None:
    """The PNG and its display size. None if matplotlib is not installed."""
    try:
        import matplotlib.style
        from matplotlib.figure import Figure
    except ImportError:
        return None
    with matplotlib.style.context("default"):  # the picture does not depend on the user's settings
        figure = Figure(figsize=(picture.width / 100, picture.height / 100), dpi=100)
        axes = figure.add_axes((0, 0, 1, 1), xlim=(0, picture.width), ylim=(picture.height, 0))
        axes.set_axis_off()
        _draw_bands(axes, picture)
        for box in picture.boxes:
            _draw_box(axes, box)
        for text in picture.texts:
            _draw_text(axes, text)
        return sharp_png(figure)


def sharp_png(figure: "Figure", **options: Any) -> tuple[bytes, dict[str, int]]:
    """A figure at twice its resolution, and its display size. `options` are for `savefig`."""
    from PIL import Image  # installed with matplotlib

    drawn, file = BytesIO(), BytesIO()
    options |= {"dpi": _DENSITY * figure.dpi, "pil_kwargs": {"compress_level": 0}}
    figure.savefig(drawn, format="png", **options)
    image = Image.open(drawn).convert("RGB")
    image.quantize(_COLOURS).save(file, format="png", optimize=True)
    width, height = (ceil(pixels / _DENSITY) for pixels in image.size)
    return file.getvalue(), {"width": width, "height": height}


def _draw_bands(axes: "Axes", picture: Picture) -> None:
    from matplotlib.collections import PatchCollection
    from matplotlib.patches import Wedge

    for band in picture.bands:
        outside = band.radius + band.width / 2
        wedges = [  # angles are in degrees, clockwise from the right
            Wedge(picture.centre, outside, 360 * begin - 90, 360 * end - 90, width=band.width)
            for begin, end in band.slices
        ]
        axes.add_collection(PatchCollection(wedges, facecolor=band.colour, linewidth=0))


def _draw_box(axes: "Axes", box: Box) -> None:
    from matplotlib.patches import Circle, FancyBboxPatch

    if 2 * box.corner == box.width == box.height:
        centre = (box.x + box.corner, box.y + box.corner)
        axes.add_patch(Circle(centre, box.corner, color=box.colour, linewidth=0))
        return
    style = f"round,pad=0,rounding_size={box.corner}" if box.corner else "square,pad=0"
    axes.add_patch(
        FancyBboxPatch(
            (box.x, box.y), box.width, box.height, boxstyle=style, color=box.colour, linewidth=0
        )
    )


def _draw_text(axes: "Axes", text: Text) -> None:
    axes.text(
        text.x,
        text.y,
        text.text,
        size=text.size * _POINTS,
        color=text.colour,
        ha=_ANCHORS[text.anchor],
        va="baseline",
        parse_math=False,
    )
