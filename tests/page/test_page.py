"""The page as a visitor uses it."""

import re
import shlex

import pytest
from browsers import expect

from dkv.sim import FAULTS, World, campaign, replay
from dkv.sim.campaign import parts_of, seeds_with
from dkv.sim.replay import link_to

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("page")]

BYTES_MAX = 1_200_000  # an alarm: raise it if a feature needs more


def title(page) -> str:
    return page.inner_text("#verdict h2")


def wait_for_title(page, text: str) -> None:
    page.wait_for_function(
        "text => document.querySelector('#verdict h2').textContent.includes(text)", arg=text
    )


def test_the_page_is_one_small_file_that_starts_by_itself(open_page, page_file) -> None:
    assert page_file.stat().st_size < BYTES_MAX
    page = open_page()
    assert title(page) == "All copies are identical."
    page.wait_for_function("dkv.cluster.now > 100000")
    header, figures = page.inner_text("header"), page.inner_text("#figures")
    assert "A key-value store that keeps copies of each key on several servers" in header
    assert "This page simulates 5 nodes around the world" in header
    assert "around the world, so each message takes 60 to 120 ms" in figures
    assert "Other clients write at level “quorum”" in figures
    assert "A quorum is 2 of 3; writes need all by default" in page.inner_text("#key")
    page.evaluate("location.hash = 'nodes=4&net=room&key=mine'")
    expect(page.locator("header")).to_contain_text("simulates 4 nodes in one room")
    assert "in one room, so each message takes 0.5 ms at most" in page.inner_text("#figures")
    assert "The value of mine on a node" in page.inner_text("#legend")


def test_a_killed_node_is_shown(open_page) -> None:
    page = open_page()
    page.get_by_role("button", name="n2, running").click()
    page.get_by_role("button", name="Kill", exact=True).click()
    wait_for_title(page, "n2 is down")
    assert page.get_by_role("button", name="n2, ended").count() == 1
    page.evaluate("dkv.cluster.run(dkv.cluster.now + 2e6); dkv.look()")
    log = page.locator("#log span").all_inner_texts()
    assert {"n2 is killed", "4 nodes have noticed that n2 is down"} <= set(log)
    page.get_by_role("button", name="Repair everything").click()
    wait_for_title(page, "All copies are identical")


def test_a_link_repeats_the_run_natively_and_in_another_tab(open_page) -> None:
    page = open_page()
    page.fill("#name", "mine")  # other clients may be writing to the first key
    page.get_by_role("button", name="Lose a disk").click()
    page.fill("#value", "50 %, or; more")
    page.get_by_role("button", name="Write").click()
    page.wait_for_function("dkv.state.answer?.op === 'put'")
    page.get_by_role("button", name="Copy link").click()
    page.wait_for_function("location.hash.includes('trace')")
    link = page.url
    world = replay(link)  # raises an error unless the hash of the trace is the same
    assert f"trace={world.trace_hash:016x}" in link
    assert world.get("mine") == b"50 %, or; more"
    other = open_page(link.partition("#")[2])
    assert other.evaluate("dkv.cluster.agrees")
    assert other.evaluate("dkv.cluster.link()") in link


def test_going_back_shows_the_same_moment_again(open_page) -> None:
    page = open_page("nodes=5&seed=4&do=0,load,25,quorum,one")
    page.get_by_role("button", name="Pause").click()
    page.evaluate("dkv.cluster.run(2e6); dkv.act('kill', 3)")
    before = page.evaluate("dkv.cluster.run(3e6); dkv.cluster.link()")
    page.evaluate("dkv.cluster.run(9e6); dkv.goTo(1e6)")
    wait_for_title(page, "All copies are identical")
    page.evaluate("dkv.goTo(3e6)")
    wait_for_title(page, "n3 is down")
    assert page.evaluate("dkv.cluster.link()") == before


def test_nodes_join_and_leave(open_page) -> None:
    page = open_page("nodes=5&seed=4&do=0,load,25,quorum,one")
    page.get_by_role("button", name="Add a node").click()
    wait_for_title(page, "n6 wants to join")
    page.get_by_role("button", name="Faster").click(click_count=3)
    wait_for_title(page, "n6 is joining")
    expect(page.locator("#legend").get_by_text("how many keys it holds")).to_be_visible()
    wait_for_title(page, "All copies are identical")
    assert "3 of 6 nodes" in page.inner_text("#verdict p")
    page.get_by_role("button", name="n2, running").click()
    page.get_by_role("button", name="Kill", exact=True).click()
    page.get_by_role("button", name="n2, ended").click()
    page.get_by_role("button", name="Replace it").click()
    wait_for_title(page, "n7 is joining, and n2 is leaving")
    wait_for_title(page, "All copies are identical")
    visible = "#nodes button:not([hidden])"
    names = page.eval_on_selector_all(visible, "all => all.map((one) => one.ariaLabel)")
    assert names == [f"{node}, running" for node in ("n1", "n3", "n4", "n5", "n6", "n7")]
    world = replay(page.evaluate("dkv.cluster.link()"))
    assert set(world.ring.nodes) == {"n1", "n3", "n4", "n5", "n6", "n7"}
    page.evaluate("dkv.goTo(0)")
    page.wait_for_function("document.querySelectorAll('#nodes button').length === 5")


def test_a_change_can_be_cancelled(open_page) -> None:
    page = open_page("nodes=5&at=1000000&do=0,add")
    page.get_by_role("button", name="n6, ").click()
    page.get_by_role("button", name="Cancel the change").click()
    page.evaluate("dkv.cluster.run(20e6); dkv.look()")
    assert "3 of 5 nodes" in page.inner_text("#verdict p")


def test_a_copied_command_opens_the_same_moment(open_page) -> None:
    """The address of `dkv play` leads to nothing on other machines."""
    page = open_page("nodes=3&seed=8")
    page.evaluate("navigator.clipboard.writeText = async (text) => { window.copied = text; }")
    page.get_by_role("button", name="Copy link").click()
    page.wait_for_function("window.copied")
    program, verb, link = shlex.split(page.evaluate("window.copied"))
    assert (program, verb) == ("dkv", "play")
    assert replay(link).trace_hash
    assert link == page.evaluate("location.hash")


def test_the_keyboard_is_enough(open_page) -> None:
    page = open_page()
    page.get_by_role("button", name="n1, running").focus()
    page.keyboard.press("Enter")
    assert page.locator("#menu").is_visible()
    page.keyboard.press("Escape")
    assert page.locator("#menu").is_hidden()
    assert page.evaluate("document.activeElement.ariaLabel") == "n1, running"
    page.keyboard.press("Enter")
    page.keyboard.press("Enter")  # the first button of the menu
    wait_for_title(page, "n1 is down")
    page.set_viewport_size({"width": 1100, "height": 720})  # a longer verdict moves the nodes too
    page.wait_for_function("dkv.picture.width < 500")
    expect(page.get_by_role("button", name="n1, ended")).to_be_focused()


def test_a_line_cuts_the_connections_that_it_crosses(open_page) -> None:
    page = open_page()
    box = page.locator("#stage canvas").bounding_box()
    assert box
    spots = page.evaluate("dkv.picture.spots")
    y = box["y"] + (spots[0]["y"] + spots[1]["y"]) / 2  # below n1, above all others
    page.mouse.move(box["x"] + 20, y)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 20, y, steps=5)
    page.mouse.up()
    wait_for_title(page, "n1 cannot reach the other nodes")


@pytest.mark.parametrize("size", [(1280, 800), (820, 1180), (390, 844)])
def test_nothing_is_cut_off_at_any_size(open_page, size: tuple[int, int]) -> None:
    page = open_page(viewport={"width": size[0], "height": size[1]})
    assert page.evaluate("document.documentElement.scrollWidth") <= size[0]
    guide = page.inner_text("#guide")  # only what is visible
    for words in ("The ring: each node owns many small", "The value of visits", "A read takes"):
        assert words in guide
    assert page.eval_on_selector("#guide", "one => one.scrollHeight <= one.clientHeight")
    for button in page.get_by_role("button").all():
        box = button.bounding_box()
        assert box and box["x"] >= 0 and box["x"] + box["width"] <= size[0] + 1, button


def test_a_link_of_another_version_is_reported(open_page) -> None:
    link = "v=0.0.1&nodes=5&at=1000000&trace=0123456789abcdef"
    page = open_page(link)
    assert "Another version" in page.inner_text("#answer")
    with pytest.raises(Exception, match=re.escape("dkv 0.0.1 has made this link")):
        replay(link)


@pytest.mark.parametrize("link", ["nonsense", "nodes=5&key=%E0%A4%A", "nodes=1000"])
def test_a_wrong_link_is_reported(open_page, link: str) -> None:
    page = open_page(link)
    assert "The link cannot be opened" in page.inner_text("#answer")
    assert title(page) == "All copies are identical."


def test_the_only_copy_is_gone_with_its_disk(open_page) -> None:
    page = open_page("nodes=3&copies=1&key=visits")
    page.get_by_role("button", name="Lose a disk").click()
    wait_for_title(page, "has lost its keys")
    assert page.inner_text("#verdict p") == "No other node has a copy of them."
    page.get_by_role("button", name="Read").click()
    page.wait_for_function("document.querySelector('#answer').textContent.startsWith('Not read')")


def test_a_long_value_is_readable_in_the_log(open_page) -> None:
    page = open_page()
    page.fill("#value", "v" * 60)
    page.get_by_role("button", name="Write").click()
    words = page.locator("#log span", has_text="You write")
    words.wait_for()
    assert words.evaluate("words => words.scrollWidth <= words.parentElement.clientWidth")


def test_a_film_follows_the_cluster_map(open_page) -> None:
    seeds = (seed for seed in range(20, 100) if fits_the_page(seed))
    seed = next(seed for seed in seeds if has_lost_a_member(campaign(seed, trace=True).world))
    page = open_page(link_to(seed, FAULTS))
    left = page.evaluate("dkv.cluster.steps.filter(({verb}) => verb === 'left')")
    assert left
    us, number = left[0]["us"], int(left[0]["args"][0])
    shown = f"!document.querySelectorAll('#nodes button')[{number - 1}].hidden"
    page.evaluate("us => dkv.goTo(us - 1e5)", us)
    page.wait_for_function(shown)
    page.evaluate("us => dkv.goTo(us + 1e5)", us)
    page.wait_for_function(f"!({shown})")
    assert page.evaluate(f"!dkv.cluster.owners.includes({number - 1})")
    page.evaluate("dkv.goTo(0)")
    page.wait_for_function(shown)


def has_lost_a_member(world: World) -> bool:
    return bool(world.trace.filter("fatal", text="this node has left the cluster"))


def fits_the_page(seed: int) -> bool:
    return {"heavy", "notification_drills", "expiry_drills"}.isdisjoint(parts_of(seed))


def seed_for_the_page(*parts: str) -> int:
    return next(seed for seed in seeds_with(*parts) if fits_the_page(seed))


@pytest.mark.parametrize("parts", ["commands", "queues", "queues cache tracking notifications"])
def test_a_film_has_the_trace_of_a_campaign_with_scripts(open_page, parts) -> None:
    """The page imitates the scripts that Lua runs here."""
    seed = seed_for_the_page(*parts.split())
    run = campaign(seed)
    assert any(b"redis.call" in operation.value for operation in run.world.history)
    page = open_page(link_to(seed, FAULTS))
    assert page.evaluate("dkv.cluster.trace") == f"{run.trace_hash:016x}"


def test_a_campaign_with_large_requests_is_refused(open_page) -> None:
    """It would have another trace."""
    page = open_page(link_to(next(seeds_with("heavy")), FAULTS))
    assert "cannot run its large requests" in page.inner_text("#answer")


def test_a_link_shows_a_campaign(open_page) -> None:
    """The link that `make soak` prints. The broken promise is pretended: dkv keeps them all."""
    seed = seed_for_the_page()
    link = link_to(seed, FAULTS)
    assert replay(link).trace_hash == campaign(seed).trace_hash
    page = open_page(link)
    assert page.evaluate("dkv.cluster.violation") == ""
    page.wait_for_function("dkv.cluster.now > 100000")
    assert page.locator("#try").is_hidden()
    page.evaluate("dkv.cluster.violation = 'a value is lost'; dkv.goTo(dkv.cluster.end)")
    wait_for_title(page, "dkv has broken a promise")
    page.evaluate("dkv.goTo(0)")
    wait_for_title(page, "are catching up")
    page.get_by_role("button", name="One copy is enough").click()
    assert page.locator("#try").is_visible()


def test_teams_can_be_chosen_and_stay_in_the_link(open_page) -> None:
    page = open_page()
    expect(page.locator("#teams")).to_be_hidden()
    page.get_by_text("Settings", exact=True).click()
    page.select_option("#placement", label="teams")
    expect(page.locator("#teams")).to_be_visible()
    assert "&teams=1&" in page.evaluate("dkv.cluster.link()")
    page.get_by_role("button", name="n2, running").click()
    expect(page.locator("#menu")).to_contain_text("It is in a team with n1 and n3.")
