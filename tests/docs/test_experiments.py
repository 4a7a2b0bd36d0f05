"""The recipes of docs/experiments.md give the output and the plots that the page shows.

After changing a recipe or the simulator, write them again:

    PYTHONPATH=tests .venv/bin/python tests/docs/test_experiments.py
"""

import contextlib
import hashlib
import io
import re

import pytest
from manual import blocks

import support

PAGE = support.ROOT / "docs/experiments.md"


def run_recipes(seeds):
    """Returns what they print, and their figures by the names of the page's pictures.

    The program that never fails gets only `seeds` seeds.
    """
    import matplotlib.pyplot as plt

    import dkv.viz

    names, printed = {}, io.StringIO()
    with plt.rc_context(), contextlib.redirect_stdout(printed):
        plt.switch_backend("agg")
        plt.close("all")
        dkv.viz.use_style()
        for recipe in blocks("docs/experiments.md", "python"):
            exec(recipe.replace("seeds=1000)", f"seeds={seeds})"), names)
        figures = [plt.figure(number) for number in plt.get_fignums()]
        plt.close("all")
    pictures = re.findall(r"\]\(([\w-]+\.svg)\)", PAGE.read_text())
    return printed.getvalue(), dict(zip(pictures, figures, strict=True))


def digest(figure):
    """Covers the data and its labels, but not the drawing, which depends on matplotlib."""
    shown = [(ax.get_title(), ax.get_xlabel(), ax.get_ylabel()) for ax in figure.axes]
    for line in (line for ax in figure.axes for line in ax.lines):
        shown += [line.get_label().partition("_")[0], line.get_xydata().round(4).tolist()]
    return hashlib.sha256(repr(shown).encode()).hexdigest()


@pytest.fixture(scope="module")
def results():
    return run_recipes(seeds=100)


@pytest.mark.slow
def test_the_page_shows_what_the_recipes_print_and_plot(results):
    printed, figures = results
    assert [printed] == blocks("docs/experiments.md", "text")
    for name, figure in figures.items():
        assert digest(figure) in PAGE.with_name(name).read_text(), f"draw {name} again"


@pytest.mark.slow
def test_only_quorum_writes_with_reads_at_one_are_stale(results):
    labels = [line.get_label() for line in results[1]["levels.svg"].axes[0].lines]
    stale = [label.partition(":")[0] for label in labels if not label.endswith(": 0 stale")]
    assert stale == ["write quorum, read one"]


@pytest.mark.slow
def test_the_minority_writes_only_at_level_one(results):
    found = {
        ax.get_title(): [any(6 < time < 15 for time in side.get_xdata()) for side in ax.lines]
        for ax in results[1]["split-brain.svg"].axes
    }
    assert found == {
        "level one, linearizable: False": [True, True],
        "level quorum, linearizable: True": [False, True],
    }


@pytest.mark.release
def test_the_cure_passes_all_its_seeds():
    """The recipe asserts it."""
    run_recipes(seeds=1000)


def test_the_readme_finds_the_double_charge(capsys):
    (example,) = (text for text in blocks("README.md", "python") if "explore" in text)
    exec(example, {})
    assert "whose outcome is unknown" in capsys.readouterr().out


if __name__ == "__main__":
    import matplotlib

    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dkv"})
    matplotlib.rcParams["path.simplify_threshold"] = 0.5  # for smaller files
    output, plots = run_recipes(seeds=1)
    for file, plot in plots.items():
        metadata = {"Identifier": digest(plot), "Date": None, "Creator": None}
        plot.savefig(PAGE.with_name(file), metadata=metadata)
    (former,) = blocks("docs/experiments.md", "text")
    PAGE.write_text(PAGE.read_text().replace(former, output))
