"""What the tests of the pods share."""

import pytest
from fake_kubernetes import StatefulSet


@pytest.fixture
def pods(tmp_path):
    with StatefulSet(tmp_path) as made:
        yield made
