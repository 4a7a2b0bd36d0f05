"""Displays results, clusters and clients as tables of nodes, in notebooks and for pandas.

A class that can be shown as a `Table` derives from `Tabular`. Notebooks then show its objects as
HTML in the colours of the notebook's theme, and `pandas.DataFrame` makes one row for each node.
Displays use only data that the object already has. They send no requests, so they neither wait nor
fail.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, make_dataclass
from html import escape
from typing import TYPE_CHECKING, Any, TypeAlias

from dkv._teams import labels

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt

    from dkv.certificate import Certificate
    from dkv.cluster import Cluster
    from dkv.results import ClientStats, NodeStatus
    from dkv.ring import Ring, WhatIf

ROWS_MAX = 20
"""The maximum number of nodes that a display shows."""

LISTED_MAX = 5
"""The maximum number of nodes that a cell names."""

NO_FORMULAS = "tex2jax_ignore mathjax_ignore"
"""The classes of the elements that MathJax 2, and its later versions, leave alone."""

Row: TypeAlias = Mapping[str, Any]
"""The values of one node by column name. All rows of a table have the same columns."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a display."""

    title: str
    name: str
    """The key of its values in a row."""

    text: Callable[[Any], str] = str
    """Converts a value to text. A cell without a value stays empty."""

    is_text: bool = False
    """Whether the column is aligned to the left, like text, and not to the right, like numbers."""


def _same_rank(row: Row) -> int:
    return 0


@dataclass(frozen=True, slots=True)
class Table:
    """A title and rows, usually one for each node."""

    title: str
    rows: Sequence[Row]
    """The rows for pandas. They may have more columns than are shown."""

    columns: tuple[Column, ...]

    rank: Callable[[Row], Any] = _same_rank
    """A table that is too long shows the rows with the lowest rank."""

    notes: tuple[str, ...] = ()
    """Sentences below the table."""

    things: str = "nodes"
    """What the rows are, for the line that counts those that are left out."""

    rows_max: int = ROWS_MAX

    def shown(self) -> tuple[list[Column], list[list[str]], int]:
        """The columns that are not empty, the texts of the rows, and how many rows are left out."""
        rows = self.rows
        if len(rows) > self.rows_max:
            rows = sorted(rows, key=self.rank)[: self.rows_max]
        texts = {
            one: ["" if (value := row.get(one.name)) is None else one.text(value) for row in rows]
            for one in self.columns
        }
        columns = [one for one, column in texts.items() if any(column)]
        lines = zip(*(texts[one] for one in columns), strict=True)
        return columns, list(map(list, lines)), len(self.rows) - len(rows)

    def _more(self, left_out: int) -> str:
        return "and 1 more" if left_out == 1 else f"and {left_out:,} more {self.things}"

    def to_text(self) -> str:
        """The table as text, for a terminal."""
        from rich.cells import cell_len  # some characters are twice as wide

        columns, lines, left_out = self.shown()
        lines = [[one.title for one in columns], *lines]
        widths = [max(map(cell_len, column)) for column in zip(*lines, strict=True)]
        parts = [self.title]
        for line in lines if columns else []:
            cells = (
                (text.ljust if column.is_text else text.rjust)(width + len(text) - cell_len(text))
                for column, text, width in zip(columns, line, widths, strict=True)
            )
            parts.append("  " + "  ".join(cells).rstrip())
        if left_out:
            parts.append(f"  {self._more(left_out)}")
        return "\n".join([*parts, *self.notes])

    def to_html(self) -> str:
        """The table as HTML, for a notebook, which sets the colours."""
        columns, lines, left_out = self.shown()
        sides = ["left" if one.is_text else "right" for one in columns]
        parts = [f"<p><strong>{escape(self.title)}</strong></p>"]
        if columns:
            parts += ["<table><thead>", _line("th", [one.title for one in columns], sides)]
            parts += ["</thead><tbody>", *(_line("td", line, sides) for line in lines)]
            parts.append("</tbody></table>")
        more = (self._more(left_out),) if left_out else ()
        parts += [f"<p>{escape(note)}</p>" for note in (*more, *self.notes)]
        return verbatim("\n".join(parts))


def verbatim(html: str) -> str:
    """Keeps notebooks from typesetting the text between two dollar signs as a formula."""
    return f'<div class="{NO_FORMULAS}">{html}</div>'


def _line(tag: str, texts: list[str], sides: list[str]) -> str:
    cells = (
        f'<{tag} style="text-align: {side}">{escape(text)}</{tag}>'
        for text, side in zip(texts, sides, strict=True)
    )
    return f"<tr>{''.join(cells)}</tr>"


class Tabular:
    """The base class of objects that are shown as a `Table`."""

    __slots__ = ()

    def _table(self) -> Table:
        raise NotImplementedError

    def _repr_html_(self) -> str:
        return self._table().to_html()

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> "npt.NDArray[np.object_]":
        import numpy as np

        return np.array(as_dataclasses(self._table().rows), dtype=object)


def as_dataclasses(rows: Sequence[Row]) -> list[Any]:
    """The form of rows that `pandas.DataFrame` converts to a table."""
    kind = make_dataclass("Row", rows[0] if rows else ())
    return [kind(**row) for row in rows]


# ---- texts ----


def number(value: int) -> str:
    """A number with commas."""
    return f"{value:,}"


def percent(share: float) -> str:
    """A percentage with one decimal."""
    return f"{100 * share:.1f} %"


def size(n_bytes: int) -> str:
    """A size in a suitable unit."""
    from rich.filesize import decimal

    return decimal(n_bytes)


def seconds(ms: int) -> str:
    """Milliseconds as seconds."""
    return f"{ms / 1000:,.0f} s"


def duration(seconds: float) -> str:
    """A time to wait, in a suitable unit.

    >>> duration(0.2), duration(95), duration(600), duration(90_000)
    ('1 s', '95 s', '10 min', '25 h')
    """
    minutes = seconds / 60
    if minutes < 3:
        return f"{max(1, round(seconds))} s"
    return f"{minutes:.0f} min" if minutes < 180 else f"{minutes / 60:,.0f} h"


def listed(nodes: Sequence[str]) -> str:
    """The names of the first nodes, and how many more there are.

    >>> listed(["n1", "n2"]), listed([f"n{i}" for i in range(100)])
    ('n1 n2', 'n0 n1 n2 n3 n4 and 95 more')
    """
    more = len(nodes) - LISTED_MAX
    return " ".join(nodes[:LISTED_MAX]) + (f" and {more:,} more" if more > 0 else "")


def nodes_by(states: Iterable[str]) -> str:
    """The number of nodes, and how many are in each state.

    >>> nodes_by(["good", "good", "no answer"])
    '3 nodes: 2 good, 1 no answer'
    """
    counts = Counter(states)
    total = sum(counts.values())
    each = ", ".join(f"{n:,} {state}" for state, n in counts.most_common())
    return f"{total:,} node{'s' * (total != 1)}: {each}"


# ---- the tables ----


_TEAM = Column("team", "team")


def _with_teams(rows: Sequence[Row], teams: Sequence[Sequence[str]]) -> Sequence[Row]:
    """Adds the column "team", if there are teams."""
    team = labels(teams)
    return [{**row, "team": team.get(row["node"])} for row in rows] if teams else rows


def status_table(
    answers: Mapping[str, "NodeStatus | None"], title: str = "", teams: Sequence[Sequence[str]] = ()
) -> Table:
    """The table for `Client.status`: the status of each node."""
    from dkv._views.trouble import sentences

    shown = ("live_bytes", "log_bytes", "puts", "gets", "failed", "uptime_ms")
    found = (item for answer in answers.values() if answer for item in answer.items())
    others = (name for name, value in found if not isinstance(value, tuple))
    names = [
        name for name in dict.fromkeys((*shown, *others)) if name not in ("node_id", "store_id")
    ]
    rows: list[Row] = [
        {
            "node": node,
            "state": state_of(answer),
            "keys": answer and keys_of(answer),
            "cannot_reach": answer and unreachable(answer),
            **{name: getattr(answer, name, None) for name in names},
        }
        for node, answer in answers.items()
    ]
    return Table(
        title or nodes_by(row["state"] for row in rows),
        _with_teams(rows, teams),
        (
            Column("node", "node", is_text=True),
            _TEAM,
            Column("state", "state", is_text=True),
            Column("keys", "keys", number),
            Column("live data", "live_bytes", size),
            Column("log", "log_bytes", size),
            Column("puts", "puts", number),
            Column("gets", "gets", number),
            Column("failed", "failed", number),
            Column("up for", "uptime_ms", seconds),
            Column("cannot reach", "cannot_reach", listed, is_text=True),
        ),
        rank=lambda row: (row["state"] == "good", -len(row["cannot_reach"] or ())),
        notes=tuple(sentences(answers)),
    )


REGISTRY_TROUBLES = {
    "silent": "does not answer. Reads and writes go on, but the cluster cannot change until it is "
    "back.",
    "older": "was restored from a backup. The nodes are storing the latest cluster map there.",
    "foreign": "has a cluster map that does not belong to this cluster. The nodes keep theirs, but "
    "the cluster cannot change. Does another cluster with the same name use the registry?",
}
"""Completes the sentence "etcd://... ..." for a `NodeStatus.registry_state`."""


def keys_of(answer: "NodeStatus") -> int:
    """The number of clients' keys in a node's store."""
    return answer.records - answer.tombstones - int(answer.get("internal_records", 0))


def state_of(answer: "NodeStatus | None") -> str:
    """The most important facts about a node."""
    return "no answer" if answer is None else ", ".join(troubles_of(answer)) or "good"


def troubles_of(answer: "NodeStatus") -> list[str]:
    """What is wrong with a node, in a few words each."""
    from dkv._views.trouble import overloads

    troubles = {
        "disk full": answer.full,
        "index full": answer.get("index_full"),
        "disk hangs": answer.get("disk_hangs"),
        **dict.fromkeys(overloads(answer), True),
        "clock off": answer.clock_off,
        f"{answer.damaged_records} damaged records": answer.damaged_records,
        "not in sync": not answer.in_sync,
        "catching up": answer.in_sync and not answer.get("caught_up", True),
        f"registry {answer.registry_state}": answer.registry_state in REGISTRY_TROUBLES,
    }
    return [text for text, is_so in troubles.items() if is_so]


def summary(answer: "NodeStatus") -> str:
    """A node's status in one line."""
    keys, data = number(keys_of(answer)), size(answer.live_bytes)
    return f"{state_of(answer)}, {keys} keys, {data}, up for {seconds(answer.uptime_ms)}"


def unreachable(answer: "NodeStatus") -> tuple[str, ...]:
    """The nodes that a node cannot reach."""
    return tuple(peer.id for peer in answer.peers if peer.reach == "down")


def verdict(certificate: "Certificate") -> str:
    """The result of a certificate in one line."""
    if certificate.converged:
        return f"converged: all replicas are identical, {certificate.keys:,} keys"
    if certificate.differences:
        n, of = len(certificate.differences), certificate.intervals
        return f"not converged: replicas differ in {n:,} of {of:,} token ranges"
    n = len(certificate.unreachable)
    return f"unknown: no difference found, but {n:,} node{'s' * (n != 1)} did not answer"


def certificate_table(certificate: "Certificate") -> Table:
    """The table for `Client.verify`: what each node holds."""
    differing = Counter(node for one in certificate.differences for node in one.records)
    rows = [
        {
            "node": node,
            "answers": held is not None,
            "records": held,
            "ranges_differing": None if held is None else differing[node],
            "ranges_not_in_sync": None if held is None else certificate.not_in_sync.get(node, 0),
        }
        for node, held in certificate.held.items()
    ]
    return Table(
        verdict(certificate),
        rows,
        (
            Column("node", "node", is_text=True),
            Column("answers", "answers", lambda answers: "yes" if answers else "no", is_text=True),
            Column("records", "records", number),
            Column("ranges that differ", "ranges_differing", number),
            Column("ranges not in sync", "ranges_not_in_sync", number),
        ),
        rank=lambda row: (
            row["answers"],
            -(row["ranges_differing"] or 0),
            -(row["ranges_not_in_sync"] or 0),
        ),
    )


def change_table(change: "WhatIf") -> Table:
    """The table for `Ring.what_if`: the share of each node. The largest changes come first."""
    shares = [
        (after - before, node, before, after) for node, (before, after) in change.per_node.items()
    ]
    shares.sort(key=lambda row: abs(row[0]), reverse=True)
    rows = [
        {"node": node, "before": before, "after": after, "change": difference}
        for difference, node, before, after in shares
    ]
    return Table(
        f"{percent(change.moved)} of all replicas move"
        + f" (the least possible: {percent(change.minimum)})" * (not change._regroups),
        _with_teams(rows, change.ring.teams),
        (
            Column("node", "node", is_text=True),
            _TEAM,
            Column("share of all keys before", "before", percent),
            Column("after", "after", percent),
            Column("change", "change", lambda share: f"{100 * share:+.1f} %".replace("-", "−")),
        ),
        notes=change._notes(),
    )


_MEMBER_COLUMNS = (
    Column("node", "node", is_text=True),
    Column("address", "address", is_text=True),
    Column("zone", "zone", is_text=True),
    _TEAM,
    Column("share of all keys", "share", percent),
)


def _member_rows(ring: "Ring") -> Sequence[Row]:
    shares = ring.replica_shares()
    rows = [
        {
            "node": member.id,
            "address": member.address,
            "host": member.host,
            "zone": member.zone,
            "weight": member.weight,
            "share": shares[member.id],
        }
        for member in ring.members
    ]
    return _with_teams(rows, ring.teams)


def ring_rows(ring: "Ring") -> list[Row]:
    """The rows of a ring. As in the other tables, "share" counts copies."""
    even, owned = ring.even_shares(), ring.shares()
    return [
        {**row, "even_share": even[row["node"]], "owned": owned[row["node"]]}
        for row in _member_rows(ring)
    ]


def cluster_table(cluster: "Cluster") -> Table:
    """The table for a cluster: the processes of its nodes."""
    seen = cluster._site.glance()
    rows = [
        {**row, "state": seen[row["node"]][0], "process": seen[row["node"]][1]}
        for row in _member_rows(cluster.ring)
        if row["node"] in seen  # other programs may have added some
    ]
    node, *others = _MEMBER_COLUMNS
    is_remote = any(map(cluster.machine, cluster.nodes))
    kept = "Description and certificates" if is_remote else "Data and logs"
    return Table(
        nodes_by(row["state"] for row in rows),
        rows,
        (
            node,
            Column("state", "state", is_text=True),
            Column("process", "process"),
            *others,
        ),
        rank=lambda row: row["state"] == "running",
        notes=(f"{kept}: {cluster.directory}",) if cluster.directory.exists() else (),
    )


def client_table(name: str, ring: "Ring", stats: "ClientStats") -> Table:
    """The table for a client: the nodes that it knows."""
    return Table(
        f"client of cluster {name!r}: {len(ring.nodes):,} nodes, N = {ring.replication}",
        _member_rows(ring),
        _MEMBER_COLUMNS,
        notes=(
            f"Reads: {stats.reads:,}. Also sent to another replica because one was slow: "
            f"{stats.hedged:,}; because one did not answer: {stats.passed_over:,}",
        ),
    )
