"""The colours of all pictures. The web page has the same ones, in page/web/colours.css."""

from collections.abc import Sequence

INK = "#17212c"
SOFT = "#566473"
"""Secondary text."""

FAINT = "#c3ccd6"
"""Axes and borders."""

LINE = "#dfe4ea"
"""Grid lines."""

WASH = "#e9edf2"
"""Shaded areas."""

WHITE = "#ffffff"
BLUE, AMBER, GREEN, RED = "#1f66c7", "#c77700", "#1a7f56", "#b3264a"
TEAL, YELLOW, PURPLE, BROWN, PINK = "#4fb3c4", "#e8c547", "#8560b5", "#85593c", "#f2708c"

SERIES = (BLUE, AMBER, GREEN, RED, TEAL, YELLOW, PURPLE, BROWN, PINK, "#9dabba")
"""For nodes, and other things that only need to be told apart."""

_SHADES = (0.0, 0.5, -0.35, 0.25, -0.6)


def colours(n: int) -> list[str]:
    """Returns `n` colours. Up to 50 of them are different."""
    different = [shaded(colour, shade) for shade in _SHADES for colour in SERIES]
    return [different[i % len(different)] for i in range(n)]


def node_colours(nodes: Sequence[str], teams: Sequence[Sequence[str]]) -> dict[str, str]:
    """Each node's colour, in the order for pictures. A team has shades of one colour."""
    if not teams:
        return dict(zip(nodes, colours(len(nodes)), strict=True))
    return {
        node: shaded(SERIES[i % len(SERIES)], 0.6 * place / len(team))
        for i, team in enumerate(teams)
        for place, node in enumerate(team)
    }


def shaded(colour: str, shade: float) -> str:
    """Mixes a colour with black (`shade` down to -1) or white (up to 1)."""
    parts = bytes.fromhex(colour[1:])
    target = 255 if shade > 0 else 0
    return "#" + bytes(round(part + (target - part) * abs(shade)) for part in parts).hex()
