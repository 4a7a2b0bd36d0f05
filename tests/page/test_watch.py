"""The page as `dkv play` and `dkv watch` serve it, the latter with a real cluster."""

import re
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from browsers import expect
from processes import Background, Up

from dkv import Cluster, errors
from dkv._views.scene import Watch

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("page")]


@pytest.fixture
def up(tmp_path: Path) -> Iterator[Any]:
    with Up(tmp_path, "--nodes", "3") as up:
        yield up


def watch(state: Path, *arguments: str) -> Any:
    """A running `dkv watch`."""
    return Background(state, "The cluster is at", "watch", *arguments)


def address(command: Any) -> str:
    found = re.search(r"http\S+", command.text)
    assert found
    return found[0]


@pytest.mark.usefixtures("page_file")
def test_dkv_play_opens_a_link(browser: Any, tmp_path: Path) -> None:
    link = "https://example.org/#nodes=5&at=2000000&do=1000000,kill,2"
    with Background(tmp_path, "The cluster is at", "play", link) as command:
        page = browser.new_page()
        page.goto(address(command))
        expect(page.locator("#verdict h2")).to_have_text("n2 is down.")
        page.close()


@pytest.mark.usefixtures("page_file")
def test_a_click_kills_a_node_of_dkv_up(browser: Any, up: Any, tmp_path: Path) -> None:
    up.run("put", "greeting", "hello")
    with watch(tmp_path) as command:
        page = browser.new_page()
        page.goto(address(command))
        title = page.locator("#verdict h2")
        expect(title).to_have_text("All copies are identical.")
        assert page.locator("#key b").all_inner_texts() == ["hello"] * 3
        page.get_by_role("button", name="n2, running").click()
        page.get_by_role("button", name="Kill", exact=True).click()
        up.read_until("node n2 was killed by SIGKILL")
        expect(title).to_have_text("n2 is down.")
        assert page.inner_text("#verdict p").startswith(
            "Writes to the keys of n2 fail at the default level “all”, which needs all 3 copies. "
            "Level “quorum” still works."
        )
        assert page.inner_text("#advice").startswith(
            "What to do: bring n2 back, or write at level “quorum”. That is --write quorum"
        )
        assert "Redis clients need no change" in page.inner_text("#advice")
        page.fill("#value", "bye")
        page.get_by_role("button", name="Write").click()
        expect(page.locator("#answer")).to_contain_text("Written on")
        assert up.run("get", "greeting").stdout == b"bye"
        for node, value in {"n1": "bye", "n2, down": "hello", "n3": "bye"}.items():
            expect(page.locator("#key li", has_text=node)).to_contain_text(value)
        page.get_by_role("button", name="Repair everything").click()
        up.read_until("node n2 is back")
        expect(title).to_have_text("All copies are identical.")
        expect(page.locator("#key b")).to_have_text(["bye"] * 3)
        assert page.locator("#advice").is_hidden()
        page.close()


@pytest.mark.usefixtures("page_file")
def test_a_killed_node_stays_down_for_some_looks_but_not_if_it_survives(browser, up, tmp_path):
    with watch(tmp_path) as command:
        page = browser.new_page()
        page.route("**/do?*", lambda route: route.fulfill(body="null"))
        page.goto(address(command))
        states = page.evaluate("""async () => {
            const pause = () => new Promise((go) => setTimeout(go, 20));
            while (!window.dkv?.cluster) await pause();
            const before = dkv.cluster.state;
            dkv.cluster.do('kill,2');
            while (dkv.cluster.state === before) await pause();
            return dkv.cluster.state.nodes.map((node) => node.state);
        }""")
        assert states == ["running", "ended", "running"]
        page.wait_for_function("() => dkv.cluster.state.nodes[1].state === 'running'")
        page.close()


@pytest.mark.usefixtures("page_file")
def test_nodes_join_and_leave_while_the_page_watches(browser: Any, up: Any, tmp_path: Path) -> None:
    up.run("put", "greeting", "hello")
    with watch(tmp_path) as command:
        page = browser.new_page()
        page.goto(address(command))
        title, joined = page.locator("#verdict h2"), page.get_by_role("button", name="n4, running")
        expect(title).to_have_text("All copies are identical.")
        page.get_by_role("button", name="Add a node").click()
        up.read_until("node n4 has joined")
        expect(joined).to_be_visible()
        expect(title).to_have_text("All copies are identical.")
        assert page.inner_text("#verdict p").startswith("Each key is on 3 of 4 nodes.")
        assert "keys are copied to their new nodes" in page.inner_text("#log")
        assert len(up.run("status", "--json").stdout.splitlines()) > 0
        page.get_by_role("button", name="n1, running").click()
        page.get_by_role("button", name="Remove it").click()
        up.read_until("node n1 has left")
        expect(page.get_by_role("button", name="n1, running")).to_be_hidden()
        expect(joined).to_be_visible()
        assert page.locator("#key b").all_inner_texts() == ["hello"] * 3
        assert up.run("get", "greeting").stdout == b"hello"
        page.close()


@pytest.mark.usefixtures("page_file")
def test_the_page_says_that_dkv_up_has_ended(browser: Any, tmp_path: Path) -> None:
    with Up(tmp_path, "--nodes", "3") as up, watch(tmp_path) as command:
        page = browser.new_page()
        page.goto(address(command))
        expect(page.locator("#verdict h2")).to_have_text("All copies are identical.")
        up.process.terminate()
        expect(page.locator("#verdict h2")).to_have_text("n1, n2 and n3 are down.")
        page.get_by_role("button", name="Repair everything").click()
        expect(page.locator("#answer")).to_contain_text("`dkv up` has ended")
        assert page.locator("#log").get_by_text("starts").count() == 0
        page.close()


@pytest.mark.usefixtures("page_file")
def test_other_clusters_are_only_shown(browser: Any, cluster3: Any, tmp_path: Path) -> None:
    with watch(tmp_path, "--connect", cluster3.address("n1")) as command:
        page = browser.new_page()
        page.goto(address(command))
        expect(page.locator("#verdict h2")).to_have_text("All copies are identical.")
        page.get_by_role("button", name="n2, running").click()
        assert page.locator("#menu").is_visible()
        assert page.locator("#menu button").count() == 0
        for hidden in ("#key form", "#try", "#time"):
            assert page.locator(hidden).is_hidden()
        reply = page.evaluate("fetch('do', {method: 'POST', body: 'kill,2'}).then((r) => r.json())")
        assert "only clusters of `dkv up`" in reply["error"]
        assert "The default level “all” needs all 3 copies" in page.inner_text("#verdict p")
        with cluster3.client() as client:  # a failure that no state of a node explains
            client.put("word", "no number")
            with pytest.raises(errors.Error):
                client.increment("word")
        expect(page.locator("#verdict h2")).to_contain_text("writes have failed")
        assert page.locator("#verdict").get_attribute("class") != "good"
        page.close()


@pytest.mark.usefixtures("page_file")
def test_long_keys_and_collections_are_shown_truly(browser: Any, tmp_path: Path) -> None:
    with Cluster(3) as cluster, cluster.client() as client:
        client.put_many({"L" * 60: "short", "L" * 1024: "long", "two\nlines": "x"})
        with watch(tmp_path, "--connect", cluster.address("n1")) as command:
            page = browser.new_page()
            page.goto(address(command))
            expect(page.locator("#names option")).to_have_count(3)
            page.fill("#name", r"$'two\nlines'")
            page.press("#name", "Tab")
            expect(page.locator("#key b")).to_have_text(["x"] * 3)
            page.fill("#name", "L" * 1024)
            page.press("#name", "Tab")
            expect(page.locator("#key b")).to_have_text(["long"] * 3)
            cluster.kill("n2")
            expect(page.locator("#verdict p")).to_contain_text("Every key can still be read.")
            cluster.kill("n3")
            expect(page.locator("#verdict p")).to_contain_text("but collections need a quorum.")
            page.close()


@pytest.mark.usefixtures("page_file")
def test_without_the_token_nothing_is_answered(up: Any, tmp_path: Path) -> None:
    with watch(tmp_path) as command:
        token = address(command).split("/")[4]
        for path, body in (("look?page=1&key=a", None), ("page", None), ("do", b"kill,2")):
            wrong = address(command).replace(token, "a" * len(token)).replace("page", path)
            with pytest.raises(urllib.error.HTTPError, match="404"):
                urllib.request.urlopen(urllib.request.Request(wrong, body))
    assert up.run("status").returncode == 0


@pytest.mark.usefixtures("page_file")
@pytest.mark.parametrize("n", [3, 12])
def test_an_operator_sees_a_row_for_each_node(browser: Any, tmp_path: Path, n: int) -> None:
    nodes = {f"n{i}": {"zone": f"zone-{i % 3}"} for i in range(1, n + 1)}
    with Cluster(nodes, name="shop") as cluster, browser.new_page() as page:
        rows = page.locator("#roster tbody tr")
        with watch(tmp_path, "--connect", cluster.address("n1")) as command:
            page.goto(address(command))
            expect(page.locator("h1")).to_have_text("shop")
            expect(rows).to_have_count(n)
            cells = rows.filter(has_text=cluster.address("n2")).locator("td")
            expect(cells).to_contain_text(["n2", cluster.address("n2"), "zone-2", "%", "%"])
            assert page.locator("#legend").is_hidden()
            page.get_by_text("Legend").click()
            assert page.locator("#legend").is_visible()
            cluster.kill("n2")
            cluster.pause("n3")
            expect(rows.nth(0)).to_contain_text(re.compile(r"^n2.*down"))
            expect(rows.nth(1)).to_contain_text(re.compile(r"^n3.*does not answer"))
            for width in (1280, 1024, 390):
                page.set_viewport_size({"width": width, "height": 720})
                page.wait_for_function(f"document.documentElement.scrollWidth <= {width}")
        expect(page.locator("#age")).to_contain_text("Last update")


@pytest.mark.usefixtures("page_file")
def test_the_headline_names_a_node_in_trouble_and_names_stay_text(browser, cluster3, tmp_path):
    with cluster3.client() as client:
        look = Watch(client).look("key")
    look["roster"]["name"] = "<i>shop</i>"
    look["roster"]["rows"][0] |= {"node": "n1", "zone": "<i>a</i>", "mood": "bad"}
    with (
        watch(tmp_path, "--connect", cluster3.address("n1")) as command,
        browser.new_page() as page,
    ):
        page.route("**/look?*", lambda route: route.fulfill(json=look))
        page.goto(address(command))
        expect(page.locator("#verdict h2")).to_have_text("n1 needs attention.")
        expect(page.locator("h1")).to_have_text("<i>shop</i>")
        expect(page.locator("#roster")).to_contain_text("<i>a</i>")


@pytest.mark.usefixtures("page_file")
def test_the_table_follows_a_regrouping(browser, tmp_path):
    with (
        Cluster(3) as cluster,
        watch(tmp_path, "--connect", cluster.address("n1")) as command,
        browser.new_page() as page,
    ):
        page.goto(address(command))
        rows = page.locator("#roster tbody tr")
        expect(rows).to_have_count(3)
        expect(page.get_by_role("columnheader", name="Team")).to_be_hidden()
        cluster.add(regroup=True)
        expect(page.locator("header")).to_contain_text("4 nodes in 2 teams")
        expect(page.get_by_role("columnheader", name="Team")).to_be_visible()
        expect(rows.filter(has_text=cluster.address("n4")).locator("td").nth(3)).to_have_text("2")
