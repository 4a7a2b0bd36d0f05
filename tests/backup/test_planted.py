"""Each rule of the archive has a test that fails when a bug is planted in its source."""

import subprocess
import sys

import pytest

import support

RUN = """
import importlib, inspect, sys, pytest
name, right, wrong, test = sys.argv[1:]
module = importlib.import_module(f"dkv._backup.{name}")
exec(inspect.getsource(module).replace(right, wrong), vars(module))
sys.exit(pytest.main(["-qx", "--tb=short", "-p", "no:cacheprovider", "tests/backup", "-k", test]))
"""

# The module, the right code, the wrong code, and a part of the test's name.
BUGS = {
    "an unfinished round is a moment": (
        "writer",
        "(outcome.time_ms or 0)",
        "(outcome.time_ms or int(time.time() * 1000))",
        "unfinished_round_is",
    ),
    "replay by version": (
        "contents",
        "found.ledger.apply(one.entries)",
        "one.entries[23:15:-1] > (found.ledger.entry(b'k', 0) or b'')[23:15:-1] "
        "and found.ledger.apply(one.entries)",
        "later_step_wins",
    ),
    "a list before its data": (
        "writer",
        "((head.data, data), (list_name(head.step), listed))",
        "((list_name(head.step), listed), (head.data, data))",
        "full_target",
    ),
    "the ledger keeps a failed upload": (
        "writer",
        "self._job.upload_failed(error)",
        "return False",
        "failed_upload_is_retried",
    ),
    "the ledger keeps a failed round": (
        "process",
        "            del self._writer",
        "            continue",
        "ledger_forgets",
    ),
    "the time is reported before the upload": (
        "process",
        "size = writer.history.size",
        "size = writer.history.size; self._report(int(time.time() * 1000))",
        "full_target",
    ),
    "a chain is deleted too early": (
        "retention",
        "self._is_old(self._first_moment(successor))",
        "self._first_moment(successor)",
        "reaches_back_far_enough",
    ),
    "a damaged successor counts": ("retention", "chain.check(progress)", "pass", "whole_chain"),
    "a pack hides a lost file": (
        "inspection",
        "chain.require(step.files(), sizes)",
        "pass",
        "despite_its_pack",
    ),
    "a stray file hides a lost one": (
        "inspection",
        "head.notes.tally not in",
        "0 not in",
        "stray_file",
    ),
    "a run forgets the retention": ("options", " or recorded.keep_s", "", "explicit_option"),
    "a rival's list counts": ("writer", "read(path) != content", "read(path) is None", "a_race"),
    "functions of another time": ("writer", "!= before", "is None", "functions_change"),
    "a rewind ignores --match": (
        "planning",
        "self._chosen(_named(found.surplus()))",
        "_named(found.surplus())",
        "pattern_limits",
    ),
    "a resume takes another moment": (
        "restoring",
        "resumed_ms or at.time_ms",
        "at.time_ms",
        "resumes_with",
    ),
    "expiry is a mistake": ("counting", "caches, time_ms", "caches, 0", "count_as_a_mistake"),
    "a new cache stays in the archive": ("writer", "0, len(deletions)", "0, 0", "becomes_a_cache"),
}


def test_each_bug_still_fits_the_source():
    for name, (module, right, *_) in BUGS.items():
        assert right in (support.ROOT / f"dkv/_backup/{module}.py").read_text(), name


@pytest.mark.release
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_is_found(bug):
    words = [sys.executable, "-c", RUN, *BUGS[bug]]
    done = subprocess.run(words, cwd=support.ROOT, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert "1 failed" in done.stdout
    assert not any(slip in done.stdout for slip in ("NameError", "TypeError", "AttributeError"))
