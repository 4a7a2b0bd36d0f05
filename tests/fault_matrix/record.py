"""What the clients of one run have noticed: findings and waits."""

import statistics
import time
from collections import defaultdict
from typing import NamedTuple

ERROR, STALE, WRONG, CLOSED, MISSED = CHECKS = (
    "errors",
    "stale reads",
    "lost or doubled",
    "closed subscriptions",
    "missed messages",
)


class Finding(NamedTuple):
    check: str
    work: str
    text: str
    at: float


class Wait(NamedTuple):
    request: str
    began: float
    seconds: float


class Record:
    """Any thread may add to it. Moments are those of `time.monotonic`."""

    def __init__(self):
        self.findings = []
        self.waits = []
        self.crashed = []  # the nodes that did not run at the end
        self.phases = {}  # "before", "during" and "after" the fault: their beginning and end

    def note(self, check, work, text, count=1):
        self.findings += [Finding(check, work, text, time.monotonic())] * count

    def waited(self, request, began):
        self.waits.append(Wait(request, began, time.monotonic() - began))

    def count(self, *checks):
        return sum(finding.check in checks for finding in self.findings)

    def longest_waits(self):
        """For each kind of request, from the beginning of the fault to the end of the run."""
        longest = defaultdict(float)
        for request, began, seconds in self.waits:
            if began + seconds > self.phases["before"][1]:
                longest[request] = max(longest[request], seconds)
        return longest

    def medians(self, phase):
        """For each kind of request that began in this phase."""
        begin, end = self.phases[phase]
        found = defaultdict(list)
        for request, began, seconds in self.waits:
            if begin <= began < end:
                found[request].append(seconds)
        return {request: statistics.median(seconds) for request, seconds in found.items()}

    def ratios(self):
        """The medians during the fault, divided by those before it."""
        usual, during = self.medians("before"), self.medians("during")
        return {request: during[request] / usual[request] for request in usual.keys() & during}

    def lines(self):
        """One for each distinct finding. Times count from the beginning of the fault."""
        found = defaultdict(list)
        for check, work, text, at in self.findings:
            found[check, work, text].append(at - self.phases["before"][1])
        return [
            f"{check} in {work}: {len(times)} from {min(times):.1f} to {max(times):.1f} s: {text}"
            for (check, work, text), times in sorted(found.items())
        ]
