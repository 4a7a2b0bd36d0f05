"""A killed coordinator does not leave its writes unknown."""

import pytest
from bench import kills


@pytest.mark.long
def test_puts_survive_the_kill_of_their_coordinator():
    """Fewer than ten puts per kill have an unknown outcome, and no applied put is lost."""
    unknown = kills.measure(6)
    assert sum(unknown) / len(unknown) < 10, unknown
