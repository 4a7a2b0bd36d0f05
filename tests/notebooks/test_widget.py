"""Clusters in notebooks: a live picture with anywidget, a static one without."""

from typing import Any

import pytest
from kernels import execute

from dkv.sim import World

VIEW = "application/vnd.jupyter.widget-view+json"


def run(*cells: str) -> tuple[list[dict[str, Any]], Any]:
    """Runs the cells. Returns what the first one displays, and the final state of its widget."""
    import nbformat

    book = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(cell) for cell in cells])
    client = execute(book)
    shown = book.cells[0].outputs[0].data
    return shown, client.widget_state.get(shown.get(VIEW, {}).get("model_id"))


@pytest.fixture(autouse=True)
def _directories(monkeypatch: pytest.MonkeyPatch, tmp_path: Any) -> None:
    for variable in ("IPYTHONDIR", "JUPYTER_RUNTIME_DIR", "JUPYTER_CONFIG_DIR"):
        monkeypatch.setenv(variable, str(tmp_path))


@pytest.mark.release
def test_a_world_shows_the_state_after_the_last_cell() -> None:
    shown, widget = run(
        "from dkv.sim import World\nworld = World(3, seed=1)\nworld.put('key', 'old')\nworld",
        "world.kill('n2')\nworld.run(seconds=1)\nworld.put('key', 'new', write='quorum')",
    )
    assert "image/png" in shown and "<svg" in shown["image/svg+xml"]
    assert [node["state"] for node in widget["state"]["nodes"]] == ["running", "ended", "running"]
    values = {one["node"]: one["value"] for one in widget["state"]["key"]["replicas"]}
    assert values == {0: "new", 1: "old", 2: "new"}


@pytest.mark.release
def test_a_cluster_is_followed_until_it_is_closed() -> None:
    _, widget = run(
        "import dkv, time\ncluster = dkv.Cluster(3)\ncluster",
        "cluster",  # shows the same picture again, without another thread
        "import threading\n"
        "assert sum('_follow' in thread.name for thread in threading.enumerate()) == 1\n"
        "cluster.kill('n2')\n"
        "with cluster.client() as client: client.put('key', 'value', write='quorum')\n"
        "import gc\n"
        "shown = next(one for one in gc.get_objects() if type(one).__name__ == 'ClusterPicture')\n"
        "while shown.state.get('key', {}).get('name') != 'key': time.sleep(0.05)\n"
        "cluster.close()",
    )
    assert [node["state"] for node in widget["state"]["nodes"]] == ["running", "ended", "running"]


@pytest.mark.release
def test_the_picture_of_a_cluster_gets_its_new_nodes() -> None:
    _, widget = run(
        "import dkv, gc, time\ncluster = dkv.Cluster(3)\ncluster",
        "cluster.add()\n"
        "shown = next(one for one in gc.get_objects() if type(one).__name__ == 'ClusterPicture')\n"
        "while len(shown.state.get('nodes', ())) < 4: time.sleep(0.05)\n"
        "cluster.close()",
    )
    assert widget["ring"]["nodes"] == ["n1", "n2", "n3", "n4"]


def test_the_static_picture_names_dead_nodes_and_the_values_of_replicas() -> None:
    world = World(3, seed=1)
    world.put("key", "old")
    world.kill("n2")
    world.run(seconds=1)
    world.put("key", "new", write="quorum")
    svg = world._repr_svg_()
    for text in ("n2", "down", "old", "new", ">key<"):
        assert text in svg
    assert svg.count(">new<") == 2
