"""The tables, the verdict and the chart of `make bench-scale`."""

import statistics
from dataclasses import dataclass
from pathlib import Path

from dkv._views.palette import AMBER, BLUE, FAINT

DKV, BASE, REDIS = "dkv", "dkv, base", "Redis Cluster"
SIZES = (3, 4, 6, 12, 24)
# CPU time per operation at the busiest node for each size, with teams, relative to three nodes.
TARGETS = {
    "GET": (1, 1.3, 0.8, 0.6, 0.5),
    "HGET": (1, 1.3, 0.8, 0.6, 0.5),
    "get": (1, 1.3, 0.8, 0.6, 0.5),
    "put": (1, 1.3, 0.65, 0.35, 0.22),
    "SET": (1, 1.3, 0.7, 0.45, 0.35),
    "INCR": (1, 1.3, 0.6, 0.35, 0.22),
    "jobs": (1, 1.3, 0.6, 0.35, 0.25),
}
TOLERANCE = 1.15
COLOURS = {DKV: BLUE, BASE: FAINT, REDIS: AMBER}

Lines = dict[tuple[str, str], dict[int, float]]  # by row and store, then by size


@dataclass(frozen=True)
class Result:
    """One run of one row. CPU times and counts are per operation."""

    store: str
    nodes: int
    row: str
    per_second: float  # by the servers' clock
    busiest_us: float
    total_us: float
    packets: float  # from dkv's nodes, except to Redis clients
    syncs: float
    wakes: float
    late: float  # the share of the real time that a server's threads waited for a core
    errors: int

    def __str__(self) -> str:
        return (
            f"{self.store:13} {self.nodes:2} {self.row:6} {self.per_second:9,.0f}/s  "
            f"busiest {self.busiest_us:6.2f} µs, all {self.total_us:6.1f}  "
            f"packets {self.packets:.3f} syncs {self.syncs:.3f} wake-ups {self.wakes:.3f}  "
            f"busy {self.busiest_us * self.per_second / 1e6:.2f} late {self.late:.2f}"
        ) + (f"  {self.errors} ERRORS" if self.errors else "")


def medians(results: list[Result]) -> Lines:
    """The median CPU time of the busiest node. The lines of one row are adjacent."""
    rows, runs = [result.row for result in results], {}
    for result in sorted(results, key=lambda result: (rows.index(result.row), result.nodes)):
        line = runs.setdefault((result.row, result.store), {})
        line.setdefault(result.nodes, []).append(result.busiest_us)
    return {name: {n: statistics.median(line[n]) for n in line} for name, line in runs.items()}


def markdown(lines: Lines) -> str:
    """A table of microseconds, with the ratio to three nodes in brackets."""

    def cell(line: dict[int, float], n: int) -> str:
        if n not in line:
            return ""
        time = f"{line[n]:.2g}" if line[n] < 10 else f"{line[n]:,.0f}"
        return f"{time} ({line[n] / line[3]:.2f})" if n != 3 and 3 in line else time

    sizes = sorted({n for line in lines.values() for n in line})
    table = [["", *(f"{n} nodes" for n in sizes)], ["---"] * (len(sizes) + 1)]
    table += [[", ".join(name), *(cell(line, n) for n in sizes)] for name, line in lines.items()]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in table)


def misses(lines: Lines) -> list[str]:
    """One sentence for each target that was measured and missed."""
    found = []
    for row, targets in TARGETS.items():
        line = lines.get((row, DKV), {})
        for n, target in zip(SIZES, targets, strict=True):
            if {3, n} <= line.keys() and (ratio := line[n] / line[3]) > target * TOLERANCE:
                found.append(f"{row} on {n} nodes: {ratio:.2f} misses the target of {target}")
    return found


def draw(lines: Lines, path: Path) -> None:
    """Draws the capacity of each row over the number of nodes."""
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    rows = list(dict.fromkeys(row for row, _ in lines))
    height = -(-len(rows) // 4)
    with rc_context({"font.size": 9, "svg.fonttype": "none", "svg.hashsalt": "dkv"}):
        figure = Figure(figsize=(9, 2.2 * height + 0.6), layout="constrained")
        figure.suptitle("Thousands of operations per CPU second of the busiest node")
        grid = {row: figure.add_subplot(height, 4, i + 1) for i, row in enumerate(rows)}
        legend = {}
        for (row, store), line in lines.items():
            rates = [1000 / us for us in line.values()]
            [legend[store]] = grid[row].plot(list(line), rates, ".-", color=COLOURS[store])
        for row, axes in grid.items():
            axes.set(xlabel="nodes", xticks=list(lines[row, DKV]), ylim=(0, None))
            axes.set_title(row, loc="left", fontsize=9, fontweight="bold")
            axes.spines[["top", "right"]].set_visible(False)
        figure.legend(legend.values(), legend, loc="outside lower center", ncols=3, frameon=False)
        figure.savefig(path, metadata={"Date": None, "Creator": None})
