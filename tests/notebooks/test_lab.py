"""A real JupyterLab in Chromium shows keys as they are, sharp plots, and readable timelines."""

import io
import json
import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import browsers
import pytest
from browsers import expect
from kernels import execute
from processes import PATIENCE_S, wait_until

pytestmark = pytest.mark.release

KEY = "cache:$user$:1"
SETUP = f"""\
import dkv, dkv.sim
from IPython.display import HTML
cluster, world = dkv.Cluster(3), dkv.sim.World(3, seed=1)
client = cluster.client(timeout=60)
client.put({KEY!r}, "value"), world.put({KEY!r}, "value");"""
TOP = f"start = client.top(0)\nclient.get_many([{KEY!r}] * 5000)\nclient.top(0, since=start)"
TABLES = ["client.usage()", TOP]
PICTURES = ["HTML(world._repr_svg_())"]
"""A notebook that is not trusted drops SVG. Widgets draw keys on a canvas, where they are safe."""

CONTROL = "HTML('<p>the $user$ of other programs</p>')"
END = "client.close(); cluster.close()"

EXPLORE = f"""\
import contextlib, dkv
def retry(world):
    client = world.client()
    world.partition(world.nodes, {{client}}, one_way=True)
    with contextlib.suppress(dkv.Error):
        client.increment({KEY!r})
    world.heal()
    assert client.increment({KEY!r}) == 1, "<b>counted</b> $twice$"
failed = dkv.sim.explore(retry, 3)
failed"""


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The address of a JupyterLab that serves `tmp_path`, and asks no other server."""
    for name in ("CONFIG_DIR", "DATA_DIR", "RUNTIME_DIR"):
        monkeypatch.setenv(f"JUPYTER_{name}", str(tmp_path / "jupyter"))
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path / "jupyter"))
    token, log = secrets.token_hex(), tmp_path / "lab.log"
    options = ["--no-browser", "--ip=127.0.0.1", "--port=0", "--expose-app-in-browser"]
    options += ["--LabApp.news_url=", "--LabApp.extension_manager=readonly"]
    options += ["--LabApp.check_for_updates_class=jupyterlab.NeverCheckForUpdate"]
    options += ["--KernelManager.transport=ipc", *["--allow-root"] * (os.geteuid() == 0)]

    def url() -> str | None:
        assert server.poll() is None, log.read_text()
        if "is running at" not in log.read_text():
            return None
        # The server writes this file after that line.
        info = "".join(path.read_text() for path in tmp_path.glob("jupyter/jpserver-*.json"))
        return str(json.loads(info)["url"]) if info else None

    with (
        log.open("w") as output,
        tempfile.TemporaryDirectory() as sockets,  # their paths must be short
        subprocess.Popen(
            [sys.executable, "-m", "jupyterlab", *options, f"--KernelManager.ip={sockets}/kernel"],
            cwd=tmp_path,
            env=os.environ | {"JUPYTER_TOKEN": token},
            stderr=output,
        ) as server,
    ):
        try:
            wait_until(url, log.read_text)
            yield f"{url()}lab/tree/book.ipynb?token={token}"
        finally:
            server.terminate()


def check(page: Any, with_key: list[str]) -> None:
    """The last output, which is not dkv's, becomes a formula. These first ones do not."""
    outputs = page.locator(".jp-CodeCell .jp-OutputArea")
    control = outputs.nth(1 + len(TABLES + PICTURES))
    expect(control.locator("mjx-container")).to_have_count(1)
    for number, _ in enumerate(with_key, 1):
        expect(outputs.nth(number)).to_contain_text(KEY)
        assert outputs.nth(number).locator("mjx-container").count() == 0


def test_dollar_signs_stay_text_in_stored_and_in_new_outputs(lab: str, tmp_path: Path) -> None:
    import nbformat

    cells = [nbformat.v4.new_code_cell(cell) for cell in (SETUP, *TABLES, *PICTURES, CONTROL, END)]
    book = nbformat.v4.new_notebook(cells=cells)
    execute(book)
    book.cells.pop()  # its nodes end with the kernel of the lab
    book.metadata = {"kernelspec": {"name": "python3", "display_name": "Python 3"}}
    nbformat.write(book, tmp_path / "book.ipynb")
    with browsers.chromium() as browser:
        page = browser.new_page(viewport={"width": 1300, "height": 5000})  # all cells are drawn
        page.set_default_timeout(1000 * PATIENCE_S)
        page.goto(lab)
        check(page, TABLES)

        page.wait_for_function("() => jupyterapp.shell.currentWidget.sessionContext.isReady")
        page.evaluate("jupyterapp.commands.execute('notebook:clear-all-cell-outputs')")
        expect(page.locator("mjx-container")).to_have_count(0)
        page.evaluate("jupyterapp.commands.execute('notebook:run-all-cells')")
        check(page, TABLES + PICTURES)


def test_plots_have_two_pixels_for_each_one_on_the_screen(lab: str, tmp_path: Path) -> None:
    import nbformat

    cells = [
        "import dkv.viz\ndkv.Ring(5)",
        "dkv.viz.plot_balance(dkv.Ring(5));",
        "import matplotlib.pyplot as plt\ndkv.viz.use_style()\nplt.plot([1, 2]);",
    ]
    book = nbformat.v4.new_notebook(cells=list(map(nbformat.v4.new_code_cell, cells)))
    execute(book)
    nbformat.write(book, tmp_path / "book.ipynb")
    with browsers.chromium() as browser:
        page = browser.new_page(viewport={"width": 1300, "height": 2000})
        page.goto(lab)
        images = page.locator(".jp-OutputArea img")
        expect(images).to_have_count(len(cells))
        density = "async (one) => (await one.decode(), one.naturalWidth / one.width)"
        assert [round(one.evaluate(density), 1) for one in images.all()] == [2] * len(cells)


def brightness(screenshot: bytes) -> Any:
    """Of each pixel, from 0 to 1."""
    from matplotlib.image import imread

    return imread(io.BytesIO(screenshot))[..., :3].mean(axis=2)


@pytest.mark.parametrize("theme", ["JupyterLab Light", "JupyterLab Dark"])
def test_a_timeline_is_readable_when_stored_and_when_new(
    theme: str, lab: str, tmp_path: Path
) -> None:
    """The stored notebook is not trusted. The screenshots stay in `tmp_path`."""
    import nbformat

    book = nbformat.v4.new_notebook(
        cells=list(map(nbformat.v4.new_code_cell, [EXPLORE, "failed[0]"]))
    )
    execute(book)
    book.metadata = {"kernelspec": {"name": "python3", "display_name": "Python 3"}}
    nbformat.write(book, tmp_path / "book.ipynb")
    settings = tmp_path / "jupyter/lab/user-settings/@jupyterlab/apputils-extension"
    settings.mkdir(parents=True, exist_ok=True)
    (settings / "themes.jupyterlab-settings").write_text(json.dumps({"theme": theme}))

    def look(name: str, kind: str) -> None:
        picture = page.locator(f".jp-OutputArea img[src^='data:image/{kind}']")
        expect(picture).to_be_visible()
        expect(page.locator(".jp-OutputArea table")).to_contain_text("<b>counted</b> $twice$")
        picture.evaluate("(one) => one.decode()")
        page.screenshot(path=tmp_path / f"{name}.png")
        pixels = brightness(picture.screenshot())
        assert (pixels > 0.8).mean() > 0.8 and (pixels < 0.5).mean() > 0.005  # ink on paper

    with browsers.chromium() as browser:
        page = browser.new_page(viewport={"width": 1300, "height": 900})
        page.set_default_timeout(1000 * PATIENCE_S)
        page.goto(lab)
        expect(page.locator("body")).to_have_attribute("data-jp-theme-name", theme)
        expect(page.locator("#jupyterlab-splash")).to_have_count(0)
        look("stored", "png")

        page.wait_for_function("() => jupyterapp.shell.currentWidget.sessionContext.isReady")
        page.evaluate("jupyterapp.commands.execute('notebook:run-all-cells')")
        look("new", "svg")
