"""`make bench-report`: turns the results of `make bench` into the benchmarks of the manual.

    python tests/bench/report.py [RESULTS [CHART]]

Prints the tables as Markdown, and draws the main table into docs/reference/benchmarks.svg. The
manual quotes only the rows by which a user chooses or sizes dkv.
"""

import json
import sys
from pathlib import Path

import cliffs
import large
import queues
from matplotlib import rc_context
from matplotlib.figure import Figure

from dkv._views.palette import AMBER, BLUE, FAINT, shaded

ROOT = Path(__file__).resolve().parents[2]
BATCHES = "× 16"
YARDSTICK = "Redis or Valkey"

COLUMNS = {
    "dkv": ["dkv, synced"],
    "with TLS": ["dkv, with TLS"],
    "with gRPC": ["dkv, gRPC"],
    "Redis protocol": ["dkv, Redis port"],
    "Redis protocol, 4 nodes": ["dkv, 4 Redis ports"],
    "Redis protocol, TLS": ["dkv, Redis port with TLS"],
    YARDSTICK: ["Redis, synced", "Valkey, synced"],
    f"{YARDSTICK}, TLS": ["Redis, with TLS", "Valkey, with TLS"],
    "etcd": ["etcd, synced"],
    "memcached": ["memcached, 3 copies"],
}
COLOURS = {"dkv": BLUE, "Redis protocol": shaded(BLUE, 0.5), YARDSTICK: AMBER, "etcd": FAINT}
NAMES = {"miss": "get of a missing key", "create": "put if absent"}
ORDER = ("get", "miss", "put", "create", "transfer")


def section_of(case):
    """The table to which a case belongs, or None."""
    if case["op"] not in ORDER:
        return "commands"
    if case["nodes"] > 3:
        return "twelve nodes"
    if case["size"] >= 1 << 20:
        return "large values"
    if case["threads"] == 1 and (case["size"] == 1000 or case["op"] == "transfer"):
        return "main"
    return None


def label_of(row):
    """The first cell of the line to which a result belongs."""
    case = row["case"]
    name, n = NAMES.get(case["op"], case["op"]), case["outstanding"]
    if case["processes"] > 1:
        return f"{name}, {case['processes']} processes × {n}"
    in_batches = n == 1024 or (n == 64 and row["layout"].endswith(BATCHES))
    return f"{name}, {n:,} in flight" + (", in batches of 16" if in_batches else "")


def lines_of(rows, section):
    """For each line of a table, the result in each column. Of several, the cheapest one counts."""
    lines = {}
    chosen = [row for row in rows if section_of(row["case"]) == section]
    if section != "commands":
        chosen.sort(key=lambda row: ORDER.index(row["case"]["op"]))
    for row in chosen:
        for column, stores in COLUMNS.items():
            if row["store"] in stores:
                line = lines.setdefault(label_of(row), {})
                line[column] = min(row, line.get(column, row), key=lambda one: one["cpu_us"])
    return lines


def rounded(number):
    """Two digits for small numbers, and no decimals for the others."""
    return f"{number:.1f}" if number < 9.95 else f"{number:,.0f}"


def markdown(lines, field):
    """A table of one field of the results. Valkey's figures have a V."""
    columns = [column for column in COLUMNS if any(column in line for line in lines.values())]

    def cell(row):
        mark = " V" if row and row["store"].startswith("Valkey") else ""
        return rounded(row[field]) + mark if row else ""

    table = [["", *columns], ["---"] * (len(columns) + 1)]
    table += [[label, *(cell(line.get(one)) for one in columns)] for label, line in lines.items()]
    return "\n".join(" ".join(f"| {' | '.join(cells)} |".split()) for cells in table)


def draw(lines, path):
    """Draws bars for the lines of the main table that have dkv's client, each on its own scale."""
    shown = {label: line for label, line in lines.items() if "dkv" in line}
    figure = Figure(figsize=(9, 1.15 * -(-len(shown) // 2) + 0.5), layout="constrained")
    figure.suptitle("CPU time per operation in µs, client and servers together; less is better")
    grid = figure.subplots(-(-len(shown) // 2), 2, squeeze=False).T.flatten()
    for axes, (label, line) in zip(grid, shown.items(), strict=False):
        for place, (column, colour) in enumerate(COLOURS.items()):
            if column in line:
                bar = axes.barh(place, line[column]["cpu_us"], color=colour)
                axes.bar_label(bar, [rounded(line[column]["cpu_us"])], padding=3)
        names = ["dkv's client", "dkv, Redis protocol", *list(COLOURS)[2:]]
        axes.set(xticks=[], yticks=range(len(names)), yticklabels=names, ylim=(3.6, -0.6))
        axes.set_title(label, loc="left", fontsize=9, fontweight="bold")
        axes.margins(x=0.15)
        axes.tick_params(length=0)
        axes.spines[["top", "right", "bottom"]].set_visible(False)
    for axes in grid[len(shown) :]:
        axes.remove()
    figure.savefig(path, metadata={"Date": None, "Creator": None})


def main(results=ROOT / "build/bench/results.json", chart=ROOT / "docs/reference/benchmarks.svg"):
    """Prints the tables, and writes the chart."""
    found = json.loads(Path(results).read_text())
    for section in ("main", "large values", "twelve nodes", "commands"):
        if lines := lines_of(found["rows"], section):
            print(f"{section}, CPU µs\n\n{markdown(lines, 'cpu_us')}\n")
    if found.get("queues"):
        print(f"job queues\n\n{queues.markdown(found['queues'])}\n")
    if found.get("cliffs"):
        print(f"ordinary operations\n\n{cliffs.markdown(found['cliffs'])}\n")
    if found.get("large"):
        print(f"large collections\n\n{large.markdown(found['large'])}\n")
    lines = lines_of(found["rows"], "main")
    single = {label: line for label, line in lines.items() if label.endswith(" 1 in flight")}
    for field in ("p50_us", "p99_us"):
        print(f"{field}\n\n{markdown(single, field)}\n")
    for name, figures in found["situations"].items():
        print(name, *(f"  {label}: {figure:,.4g}" for label, figure in figures.items()), sep="\n")
    if not lines:
        sys.exit(f"{results} lacks the main table: run `make bench` without --only")
    with rc_context({"font.size": 9, "svg.fonttype": "none", "svg.hashsalt": "dkv"}):
        draw(lines, chart)


if __name__ == "__main__":
    main(*sys.argv[1:])
