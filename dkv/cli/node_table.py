"""The table of nodes that several commands print."""

from collections.abc import Sequence

from rich.table import Table
from rich.text import Text

from dkv._teams import labels


class NodeTable(Table):
    """Begins with the columns "node" and, if there are teams, "team"."""

    def __init__(self, teams: Sequence[Sequence[str]]) -> None:
        super().__init__("node", *(["team"] if teams else []), box=None, padding=(0, 2, 0, 0))
        self._labels = labels(teams)

    def add_node(self, node: str, *cells: str | Text) -> None:
        """Adds a row. `cells` are for the further columns."""
        team = [str(self._labels.get(node, ""))] if self._labels else []
        self.add_row(node, *team, *cells)
