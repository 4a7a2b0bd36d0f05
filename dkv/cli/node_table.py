"""The table of nodes that several commands print."""

from collections.abc import Iterable, Mapping, Sequence

from rich.table import Table
from rich.text import Text

from dkv._teams import labels
from dkv.ring import Member


class NodeTable(Table):
    """Begins with the columns "node" and, if there are any, "team" and "zone"."""

    def __init__(self, teams: Sequence[Sequence[str]], members: Iterable[Member] = ()) -> None:
        zones = {member.id: member.zone for member in members if member.zone}
        places: dict[str, Mapping[str, object]] = {"team": labels(teams), "zone": zones}
        self._places = {title: of for title, of in places.items() if of}
        super().__init__("node", *self._places, box=None, padding=(0, 2, 0, 0))

    def add_node(self, node: str, *cells: str | Text) -> None:
        """Adds a row. `cells` are for the further columns."""
        self.add_row(node, *(str(of.get(node, "")) for of in self._places.values()), *cells)
