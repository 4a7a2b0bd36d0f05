"""Pictures of rings with matplotlib: `pip install numpy matplotlib`.

Each function draws into `ax`, by default into a new figure, and returns it for further changes.
Nodes have the same colours as in the picture of their ring.
"""

from base64 import b64encode
from collections.abc import Iterable
from functools import partial

from dkv._views.palette import BLUE, FAINT, INK, SERIES, SOFT, node_colours
from dkv._views.png import sharp_png
from dkv.analysis import Movement
from dkv.ring import Key, Ring, WhatIf

try:
    import matplotlib.pyplot as plt
    import numpy as np
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.patches import Patch
    from matplotlib.rcsetup import cycler
    from matplotlib.ticker import PercentFormatter
except ImportError as error:
    raise ImportError("dkv.viz needs matplotlib and NumPy: pip install numpy matplotlib") from error


__all__ = ["plot_balance", "plot_movement", "use_style"]


def __dir__() -> list[str]:
    return __all__


def plot_balance(ring: Ring, keys: Iterable[Key] | None = None, *, ax: Axes | None = None) -> Axes:
    """Shows the share of all keys that each node holds as a bar, and its even share as a line.

    If keys have several copies, the dark part of a bar is the share that the node owns. With
    `keys`, the bars and the title describe these keys, and points show the shares of the hash
    space. A repeated key counts each time, so a log of reads shows which node serves them.

    >>> plot_balance(Ring(5)).get_title()
    'the fullest node holds 1.03 times an even share'
    """
    table = ring.replica_table(() if keys is None else keys)
    if ax is None:
        ax = _new_axes(width=min(max(6.0, 0.16 * len(ring.nodes)), 16.0), height=3.6)
    x = np.arange(len(ring.nodes))
    colour = node_colours(ring.nodes, ring.teams)
    order = [ring.nodes.index(node) for node in colour]
    holds, owns, even = (
        [shares[node] for node in colour]
        for shares in (ring.replica_shares(), ring.shares(), ring.even_shares())
    )
    title = f"the fullest node holds {ring.balance:.2f} times an even share"
    space = holds
    if len(table):
        holds, owns = (
            list(np.bincount(nodes, minlength=len(x))[order] / len(table))
            for nodes in (table.ravel(), table[:, 0])
        )
        weights = np.array([member.weight for member in ring.members])[order]
        title = (
            f"the fullest node holds {max(np.divide(holds, even)):.2f} times an even share,\n"
            f"and the busiest owns {max(owns / weights) * weights.sum():.2f} times"
        )
    ax.bar(x, holds, color=list(colour.values()))
    bars = [Patch(color=FAINT, label="holds")]
    if ring.replication > 1:
        ax.bar(x, owns, color=INK, alpha=0.4)
        bars.append(Patch(color=SOFT, label="owns"))
    ax.step(
        [-0.5, *(x + 0.5)],
        [*even, even[-1]],
        where="post",
        color=INK,
        linewidth=1,
        linestyle="--",
        label="even share",
    )
    if len(table):
        ax.plot(x, space, "o", color=INK, markersize=4, label="hash space")
    _name_nodes(ax, list(colour))
    ax.yaxis.set_major_formatter(PercentFormatter(1, symbol=" %"))
    ax.set_ylabel(f"share of {len(table):,} keys" if len(table) else "share of all keys")
    ax.set_title(title)
    ax.margins(y=0.25)  # room for the legend above the bars
    if (top := ax.get_ylim()[1]) > 1:  # no node holds more than all keys
        ax.set_yticks(np.linspace(0, 1, 5))
        ax.set_ylim(0, top)
    handles = [*bars, *ax.lines]
    ax.legend(handles=handles, loc="upper center", ncols=4, frameon=False, columnspacing=1)
    return ax


def plot_movement(change: WhatIf | Movement, *, ax: Axes | None = None) -> Axes:
    """Shows how much each node holds before a change (circle) and after it (dot).

    With the result of `Analysis.what_if`, the shares are those of your own keys.

    >>> plot_movement(Ring(3, teams=True).what_if(add=3)).get_title()
    '50.0 % of all replicas move'
    """
    change = change.effect if isinstance(change, Movement) else change
    nodes = list(change.per_node)
    if ax is None:
        ax = _new_axes(width=6.0, height=0.9 + 0.28 * len(nodes))
    y = np.arange(len(nodes))
    before, after = np.array(list(change.per_node.values())).T
    ax.hlines(y, before, after, color=BLUE, linewidth=2)
    ax.plot(before, y, "o", color=BLUE, markerfacecolor="white", label="before")
    ax.plot(after, y, "o", color=BLUE, label="after")
    ax.set_yticks(y, nodes)
    ax.invert_yaxis()
    ax.xaxis.set_major_formatter(PercentFormatter(1, symbol=" %"))
    ax.set_xlabel("share of all keys of which it holds a replica")
    ax.set_title(f"{change.moved:.1%} of all replicas move".replace("%", " %"))
    ax.legend(frameon=False)
    return _plain(ax)


def use_style() -> None:
    """Gives your own plots the look of dkv's pictures, by changing matplotlib's `rcParams`.

    "C0", "C1" and so on become the colours of a ring's nodes. Notebooks show new figures at twice
    the resolution and with at most 128 colours, which suits charts but not photos.
    """
    plt.rcParams.update(
        {
            "axes.prop_cycle": cycler(color=SERIES),
            "axes.spines.top": False,
            "axes.spines.right": False,
            "figure.constrained_layout.use": True,
            "figure.dpi": 80,
            "legend.frameon": False,
        }
    )
    if (hook := f"{__name__}:{_sharpen.__name__}") not in plt.rcParams["figure.hooks"]:
        plt.rcParams["figure.hooks"] = [*plt.rcParams["figure.hooks"], hook]


def _sharpen(figure: Figure) -> None:
    """Makes notebooks show this figure sharply, without changing their settings for others."""
    vars(figure)["_ipython_display_"] = partial(_display, figure)


def _display(figure: Figure) -> None:
    from IPython.display import display

    png, size = sharp_png(figure, bbox_inches="tight")
    data = {"image/png": b64encode(png).decode(), "text/plain": repr(figure)}
    display(data, metadata={"image/png": size}, raw=True)  # type: ignore[no-untyped-call]


def _new_axes(width: float, height: float = 3.2) -> Axes:
    figure, ax = plt.subplots(figsize=(width, height), layout="constrained")
    _sharpen(figure)
    return ax


def _plain(ax: Axes) -> Axes:
    ax.spines[["top", "right"]].set_visible(False)
    return ax


def _name_nodes(ax: Axes, nodes: list[str]) -> None:
    crowded = len(nodes) * (max(map(len, nodes)) + 1) > 60
    named = range(0, len(nodes), -(-len(nodes) // 100))  # more than 100 names would overlap
    ax.set_xticks(named, nodes[:: named.step], rotation=90 if crowded else 0)
    ax.set_xlim(-0.6, len(nodes) - 0.4)
    _plain(ax)
