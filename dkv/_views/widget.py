"""Shows clusters in notebooks: as a widget that follows them, or else as a static picture.

The widget is the picture of the page of `dkv play`. It needs the package anywidget, which belongs
to dkv's extra "viz".
"""

from __future__ import annotations

import contextlib
import json
import threading
import time
import weakref
from math import cos, pi, sin
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dkv import errors
from dkv._views.palette import BLUE, LINE, RED, SOFT, WHITE
from dkv._views.report import printable
from dkv._views.scene import Watch, describe_ring
from dkv._views.svg import Band, Box, Picture, Text

if TYPE_CHECKING:
    from dkv.cluster import Cluster
    from dkv.sim import World

VIEW = "application/vnd.jupyter.widget-view+json"
FILES = Path(__file__).parent.with_name("widget")
LOOK_S = 0.4
"""The time between two looks at a running cluster."""

TIMEOUT_S = 2
"""After this time, the widget shows that a node does not answer."""

_shown: weakref.WeakKeyDictionary[Cluster, Any] = weakref.WeakKeyDictionary()
"""The widgets of running clusters. A notebook can display each of them several times."""


def new_widget(ring: dict[str, Any], state: dict[str, Any]) -> Any:
    """The widget, or None if it cannot be shown: without a notebook or without anywidget."""
    try:
        import anywidget
        import traitlets
        from IPython import get_ipython
    except ImportError:
        return None
    if not hasattr(get_ipython(), "kernel"):
        return None

    class ClusterPicture(anywidget.AnyWidget):
        _esm = _joined("words.js", "picture.js", "widget.js")
        _css = _joined("colours.css", "widget.css")
        ring = traitlets.Dict().tag(sync=True)
        state = traitlets.Dict().tag(sync=True)

    return ClusterPicture(ring=ring, state=state)


def view_of(widget: Any) -> dict[str, Any]:
    """The widget's MIME bundle, without its text: notebooks show the cluster's own text."""
    bundle = widget._repr_mimebundle_()
    data = bundle[0] if isinstance(bundle, tuple) else bundle
    return {VIEW: data[VIEW]}


def _joined(*names: str) -> str:
    return "".join((FILES / name).read_text(encoding="utf-8") for name in names)


# ---- simulated clusters ----


def describe_world(world: World) -> tuple[dict[str, Any], dict[str, Any]]:
    """What csrc/simulator/page/scene.h calls ring and state. Selects the key that was used last."""
    history = world.history
    key = history[-1].key.decode("utf-8", "replace") if history else "a key"
    ring, state = world._native.scene(key)
    return json.loads(ring), json.loads(state)


def show_world(world: World) -> dict[str, Any]:
    """The MIME bundle of a widget that shows the state after each cell; empty without widgets."""
    widget = new_widget(*describe_world(world))
    if widget is None:
        return {}
    from IPython import get_ipython

    events, of = get_ipython().events, weakref.ref(world)

    def update(*_: object) -> None:
        if world := of():
            widget.ring, widget.state = describe_world(world)
        else:
            events.unregister("post_run_cell", update)

    events.register("post_run_cell", update)
    return view_of(widget)


def world_picture(world: World) -> Picture:
    """The static picture: the nodes on a circle, and the value that each replica of a key holds."""
    ring, state = describe_world(world)
    size, centre = 360, 180
    members = [i for i, one in enumerate(state["nodes"]) if one["state"] not in ("out", "new")]
    radius = min(24, 400 / len(members))
    values = {one["node"]: one["value"] for one in state["key"]["replicas"]}
    boxes, texts = [], [Text(centre, centre, state["key"]["name"][:20], SOFT, 12, "middle")]
    for place, i in enumerate(members):
        node, one = ring["nodes"][i], state["nodes"][i]
        turn = 2 * pi * place / len(members)
        x, y = centre + 112 * sin(turn), centre - 112 * cos(turn)
        runs = one["state"] == "running"
        colour = RED if not runs else BLUE if i in values else SOFT
        boxes.append(_disc(x, y, radius, colour))
        if i not in values or not runs:
            boxes.append(_disc(x, y, radius - 2, WHITE))
        ink = WHITE if runs and i in values else colour
        if radius > 12:
            texts.append(Text(x, y + (4 if runs else 0), node, ink, 12, "middle"))
        if radius > 12 and not runs:
            down = "paused" if one["state"] == "paused" else "down"
            texts.append(Text(x, y + 11, down, ink, 9, "middle"))
        if i in values:
            label = "–" if values[i] is None else values[i][:10]
            texts.append(Text(x, y + radius + 13, label, anchor="middle"))
    band = Band(LINE, 170, 8, [(0, 0.5), (0.5, 1)])
    return Picture(size, size, (centre, centre), [band], boxes, texts)


def _disc(x: float, y: float, radius: float, colour: str) -> Box:
    return Box(x - radius, y - radius, 2 * radius, 2 * radius, colour, corner=radius)


# ---- running clusters ----


def show_cluster(cluster: Cluster) -> dict[str, Any]:
    """The MIME bundle of a widget that follows the cluster until it is closed.

    Another thread sends the requests, so this neither waits nor fails.
    """
    if cluster in _shown:
        return view_of(_shown[cluster])
    widget = new_widget(describe_ring(cluster.ring) | {"live": True}, {})
    if widget is None:
        return {}
    _shown[cluster] = widget
    threading.Thread(target=_follow, args=(widget, cluster), daemon=True).start()
    return view_of(widget)


def _follow(widget: Any, cluster: Cluster) -> None:
    while not cluster._closed:
        with contextlib.suppress(errors.Error), cluster.client(timeout=TIMEOUT_S) as client:
            watch, key = Watch(client), None
            while not cluster._closed:
                key = key or next(client.keys(), None)
                state = watch.look(printable(key or b"a key"))
                if widget.ring["epoch"] != state["epoch"]:
                    widget.ring = watch.ring() | {"live": True}
                widget.state = state
                time.sleep(LOOK_S)
        time.sleep(LOOK_S)
