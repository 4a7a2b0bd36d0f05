"""Results, clusters and clients are shown as tables, and pandas accepts them."""

import doctest
import xml.etree.ElementTree as ET
from collections.abc import Callable, Iterator

import pandas as pd
import pytest
from processes import Recorder

import dkv
from dkv._views import display
from dkv.results import PeerStatus

TABLES: dict[str, Callable[[dkv.Cluster, dkv.Client], object]] = {
    "cluster": lambda cluster, client: cluster,
    "client": lambda cluster, client: client,
    "status": lambda cluster, client: client.status(),
    "certificate": lambda cluster, client: client.verify(),
    "what_if": lambda cluster, client: cluster.ring.what_if(remove=()),
}


def texts(thing: object) -> list[list[str]]:
    """The title and the cells of the table that a notebook shows, line by line."""
    shown = ET.fromstring(thing._repr_html_())
    title = "".join(shown.find("p").itertext())
    return [[title], *(["".join(cell.itertext()) for cell in row] for row in shown.iter("tr"))]


@pytest.mark.filterwarnings("ignore:iterating over a client")
@pytest.mark.parametrize("make", TABLES.values(), ids=TABLES)
def test_a_table_has_a_row_for_each_node(
    cluster3: dkv.Cluster, client3: dkv.Client, make: Callable[..., object]
) -> None:
    thing = make(cluster3, client3)
    frame = pd.DataFrame(thing)
    assert sorted(frame["node"]) == ["n1", "n2", "n3"]
    _, heading, *lines = texts(thing)
    assert heading[0] == "node" and sorted(line[0] for line in lines) == ["n1", "n2", "n3"]
    assert sorted(thing) == ["n1", "n2", "n3"]


def test_pandas_gets_numbers_and_not_texts(client3: dkv.Client) -> None:
    client3.put("display", b"value")
    status = pd.DataFrame(client3.status()).set_index("node")
    assert status.live_bytes.sum() > 0 and status.in_sync.all()
    assert list(status.columns[:2]) == ["state", "keys"]
    certificate = client3.verify()
    assert pd.DataFrame(certificate).records.sum() == 3 * certificate.records
    change = dkv.Ring(["a", "b"], 1).what_if(add="c")
    assert pd.DataFrame(change).change.sum() == pytest.approx(0)


def test_pandas_makes_one_row_of_a_node_status(client3: dkv.Client) -> None:
    answers = client3.status()
    status = answers["n1"]
    assert len(pd.DataFrame(status)) == 1
    series = pd.DataFrame([status, answers["n2"]])
    assert list(series.node_id) == ["n1", "n2"] and series.records.dtype == int
    assert dict(status)["records"] == status["records"] == status.records
    with pytest.raises(KeyError):
        status["nothing"]
    assert repr(status).startswith("<NodeStatus n1: good, ")
    assert "\n" not in repr(status)


@pytest.fixture(scope="module")
def broken() -> Iterator[tuple[dkv.Cluster, dkv.Client]]:
    """A cluster with one dead and one paused node, and its client."""
    with dkv.Cluster(3) as cluster, cluster.client() as client:
        cluster.kill("n1")
        cluster.pause("n2")
        yield cluster, client


def test_a_broken_cluster_is_shown_without_waiting(
    broken: tuple[dkv.Cluster, dkv.Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    """No node is asked, because it might not answer."""
    cluster, client = broken
    native = Recorder(client._native)
    monkeypatch.setattr(client, "_native", native)
    monkeypatch.setattr(dkv.Client, "_connect", lambda *_, **__: pytest.fail("it has connected"))
    frame = pd.DataFrame(cluster)
    shown = texts(cluster)
    assert len(pd.DataFrame(client)) == 3 and len(texts(client)) == 5
    assert "n1 ended, n2 paused, n3 running" in repr(cluster) and "3 nodes" in repr(client)
    assert {name for name, _ in native.calls} <= {"epoch", "map", "stats"}
    assert list(frame.state) == ["ended", "paused", "running"]
    assert shown[0] == ["3 nodes: 1 ended, 1 paused, 1 running"]


@pytest.mark.slow
def test_silent_nodes_are_rows_without_numbers(broken: tuple[dkv.Cluster, dkv.Client]) -> None:
    cluster, client = broken
    answers = client.status(timeout=2)
    frame = pd.DataFrame(answers).set_index("node")
    assert list(frame.state) == ["no answer", "no answer", "good"]
    assert frame.records.isna().sum() == 2
    assert f'cluster_id: "{frame.cluster_id["n3"]}"' in cluster.configuration("n3").read_text()
    assert repr(answers).splitlines()[0] == "3 nodes: 2 no answer, 1 good"
    certificate = client.verify(timeout=2)
    assert certificate.held["n1"] is None and certificate.held["n3"] == 0
    assert repr(certificate) == (
        "<Certificate: unknown: no difference found, but 2 nodes did not answer>"
    )


def test_closed_clusters_and_clients_can_be_shown() -> None:
    cluster = dkv.Cluster(1, 1)
    client = cluster.client()
    client.close()
    cluster.close()
    assert list(pd.DataFrame(cluster).state) == ["ended"]
    assert texts(cluster)[0] == ["1 node: 1 ended"]
    assert texts(client) == [["this client is closed"]]
    assert pd.DataFrame(client).empty


@pytest.fixture
def hundred(client3: dkv.Client) -> dkv.ClusterStatus:
    """The status of a hundred nodes. n77 does not answer, and the others cannot reach it."""
    status, peers = client3.status()["n1"], (PeerStatus("n77", "", "down"),)
    fields = {**status, "peers": peers, "refusals": (), "disk_limit_bytes": 0}  # without notes
    answers = {f"n{i}": dkv.NodeStatus(fields) for i in range(100)}
    return dkv.ClusterStatus({**answers, "n77": None})


def test_a_long_table_shows_nodes_with_problems_first(hundred: dkv.ClusterStatus) -> None:
    title, _, first, *others = texts(hundred)
    assert title == ["100 nodes: 99 good, 1 no answer"]
    assert first[:2] == ["n77", "no answer"] and len(others) == display.ROWS_MAX - 1
    assert "and 80 more nodes" in hundred._repr_html_()
    assert len(repr(hundred).splitlines()) == display.ROWS_MAX + 3
    assert len(pd.DataFrame(hundred)) == 100


def test_a_certificate_with_differences_counts_them_for_each_node() -> None:
    certificate = dkv.Certificate(
        epoch=1,
        intervals=9,
        records=7,
        tombstones=None,
        scrubbed=None,
        not_in_sync={"n2": 4},
        unreachable=(),
        differences=(dkv.Difference(0, 1, {"n1": 3, "n2": 2}),),
        held={"n1": 7, "n2": 6, "n3": 5},
    )
    assert repr(certificate) == (
        "<Certificate: not converged: replicas differ in 1 of 9 token ranges>"
    )
    frame = pd.DataFrame(certificate).set_index("node")
    assert list(frame.ranges_differing) == [1, 1, 0]
    assert list(frame.ranges_not_in_sync) == [0, 4, 0]


def test_texts_are_escaped() -> None:
    row = {"node": "<b>"}
    table = display.Table("a < b", [row], (display.Column("&", "node", is_text=True),))
    shown = "".join(ET.fromstring(table.to_html()).itertext())
    assert shown.split() == ["a", "<", "b", "&", "<b>"]


def test_the_doctests_of_the_module_work() -> None:
    assert doctest.testmod(display) == (0, 3)


def test_wide_characters_keep_the_columns_straight():
    columns = (display.Column("key", "key", is_text=True), display.Column("n", "n"))
    rows = [{"key": key, "n": 1} for key in ("日本語", "ab", "left out")]
    lines = display.Table("keys", rows, columns, rows_max=2).to_text().splitlines()
    assert lines[2:] == ["  日本語  1", "  ab      1", "  and 1 more"]
