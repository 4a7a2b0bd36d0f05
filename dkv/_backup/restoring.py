"""Restores a moment into a cluster, or writes it to an export file.

While a restore runs, a marker key holds its moment and a checksum of its options. The same command
finds it, and continues with the same moment: "10 minutes ago" has moved on since, and a running
backup has saved the half-restored cluster. The comparison then shows what is left to do.
"""

import contextlib
import itertools
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from dkv import errors
from dkv._admin.cluster_keys import change_settings
from dkv._backup import files, likeness
from dkv._backup.chains import Progress
from dkv._backup.contents import Contents, find, refuse_emptied
from dkv._backup.history import as_time, time_text
from dkv._backup.planning import MARKER, Mode, Plan, Scope
from dkv._backup.reports import Restore
from dkv._backup.state import cluster_of
from dkv._backup.targets import Target
from dkv._backup.times import At
from dkv._transfer import _exports, _libraries
from dkv._transfer._batches import batches
from dkv._transfer._destination import Columns, Destination
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._extent import ALL, Extent
from dkv._transfer._output import output
from dkv._transfer._revival import revived
from dkv._transfer._rows import NEW, now_ms
from dkv.version import Version

FRESH_S = 0.1
"""After a longer wait for approval, the plan is made again: people stop writers at the prompt."""


class Marker:
    """The key that says which restore is unfinished."""

    def __init__(self, to: Destination, scope: Scope, options: object) -> None:
        self._to, self._database, self._key = to, scope.database or 0, scope.prefix + MARKER
        self._id = files.checksum(repr((scope, options)).encode())[:16].encode()

    def moment_ms(self, *, is_own: bool = True) -> int | None:
        """The moment of an unfinished restore with the same options, or with others."""
        value = self._to.client_of(self._database).get(self._key, b"", read="quorum")
        found = re.fullmatch(rb"(\d{1,14}) (\w+)", value)
        return int(found[1]) if found and (found[2] == self._id) == is_own else None

    def write(self, time_ms: int) -> Version:
        """Returns the version of this write."""
        return self._to.put(self._database, self._key, b"%d %s" % (time_ms, self._id))

    def remove(self) -> None:
        """The restore is complete."""
        self._to.delete(self._database, [self._key])


@dataclass
class Restoration:
    """One restore into a cluster."""

    to: Destination
    scope: Scope
    mode: Mode
    marker: Marker
    progress: Progress
    ttl_ms: int

    def run(
        self,
        target: Target,
        at: At,
        identities: files.Identities,
        approve: Callable[[Restore], bool],
        *,
        other_cluster: bool,
    ) -> Restore:
        """Writes only if `approve` accepts the plan."""
        resumed_ms = self.marker.moment_ms()
        found = find(target, resumed_ms or at.time_ms, self.progress, self.scope.only_name)
        head, cluster = found.heads[-1], cluster_of(self.to.client)
        if resumed_ms not in (None, head.time_ms):
            raise errors.PreconditionError(
                "the archive no longer has the moment of the interrupted restore; start over with "
                f"--rewind --at {time_text(head.time_ms)}"
            )
        if self.mode == Mode.REWIND and head.cluster != cluster and not other_cluster:
            raise errors.PreconditionError(
                f"{target} is the archive of another cluster ({head.cluster}, not {cluster}); to "
                "overwrite this cluster with it, add --other-cluster"
            )
        if at.is_default and not resumed_ms:
            refuse_emptied(found)
        with Contents(found, identities, self.progress, self.scope.selection) as contents:
            with self._planned(contents, resumed_ms) as first:
                asked = time.monotonic()
                if not approve(first.report):
                    return first.report
                if self.mode == Mode.MISSING or time.monotonic() - asked < FRESH_S:
                    return self._carry_out(first, contents)
            with self._planned(contents, resumed_ms) as plan:
                if plan.report == first.report or approve(plan.report):
                    return self._carry_out(plan, contents)
                return plan.report

    @contextlib.contextmanager
    def _planned(self, contents: Contents, resumed_ms: int | None) -> Iterator[Plan]:
        with Plan(contents, self.to, self.scope, self.mode, self.ttl_ms) as plan:
            plan.report.resumed = resumed_ms is not None
            if other_ms := self.marker.moment_ms(is_own=False):
                plan.report.abandons = as_time(other_ms)
            plan.make(self.progress)
            yield plan

    def _carry_out(self, plan: Plan, contents: Contents) -> Restore:
        try:
            self._apply(plan, contents)
        except errors.Error as error:
            error.message += "; the restore is incomplete: run it again to resume"
            error.outcome = "unknown"
            raise
        plan.report.applied = True
        return plan.report

    def _apply(self, plan: Plan, contents: Contents) -> None:
        """Deletions and the budgets of caches come first, because they make room."""
        report, time_ms = plan.report, contents.head.time_ms
        with contextlib.suppress(errors.NoSpaceError, errors.OutOfMemoryError):
            self.marker.write(time_ms)
        done = 0
        for database, keys in plan.deletions:
            self.to.delete(database, keys)
            done += len(keys)
            self.progress("deleting", done / report.deleted, done)
        if report.settings:
            change_settings(
                self.to.client, {name: new for name, (_, new) in report.settings.items()}
            )
        total = report.created + report.replaced
        for done in itertools.accumulate(self._write_keys(plan, contents)):
            self.progress("restoring", done / total, done)
        for pairs in plan.receipts:
            receipts = [Record(key, value, NEW, database=RECEIPTS) for key, value in pairs]
            self.to.expire_receipts(receipts, self.marker.write(time_ms))
        if report.libraries:
            replaces = self.mode != Mode.MISSING
            loader = _libraries.Loader(self.to.client_of, replaces=replaces, deletes=replaces)
            loader.load(contents.state.libraries)
            if loader.refused:
                raise errors.PreconditionError([*loader.remarks()][-1])
        self.marker.remove()

    def _write_keys(self, plan: Plan, contents: Contents) -> Iterator[int]:
        """Yields the number of keys in each batch that it has written."""
        for database, *fields in plan.small:
            columns = Columns(*fields)
            if self.mode == Mode.MISSING:
                records = [columns.record(i, database) for i in range(len(columns.keys))]
                self._create(records, plan.report)
            else:
                self.to.replace_small(database, columns, self.marker.write(contents.head.time_ms))
            yield len(columns.keys)
        roots = (Record(name, root, NEW, *rest) for name, root, *rest in plan.large)
        for batch in batches(map(plan.revived, _whole(roots, contents, self.scope, plan.report))):
            if self.mode == Mode.MISSING:
                self._create(batch, plan.report)
            else:
                self.to.replace(batch[0].database, batch)
            yield len(batch)

    def _create(self, records: list[Record], report: Restore) -> None:
        """Clients may have written some of these keys since the plan was made."""
        for one in self.to.create(records[0].database, records):
            report.created -= 1
            if not likeness.equals_live(one, self.to):
                report.kept.append((one.database, one.key))


def _whole(
    records: Iterator[Record], contents: Contents, scope: Scope, report: Restore
) -> Iterator[Record]:
    """The records with their values and their new names."""
    for record in records:
        if not (whole := contents.completed(record)):
            report.unfinished.append(record.key)
        else:
            yield whole._replace(key=scope.renamed(whole.key)) if scope.prefix else whole


def export(
    contents: Contents, scope: Scope, path: str | None, progress: Progress, ttl_ms: int
) -> Restore:
    """Writes the moment in the format of `dkv export`. Without a path, only counts."""
    report = Restore._of(contents.head.history)
    report.applied, report.omitted_caches = path is not None, contents.omitted
    libraries = contents.state.libraries if scope.is_whole else {}
    report.libraries = {name.decode(): "create" for name in libraries}
    unfinished: set[tuple[int, bytes]] = set()

    def chosen() -> Iterator[Record]:
        for one in contents.records("exporting", progress):
            if not scope.has(one.database, one.key):
                continue
            if whole := next(_whole(iter([one]), contents, scope, report), None):
                living = revived(whole, now_ms(), ttl_ms)
                report.revived += living is not whole
                yield living
            else:
                unfinished.add((one.database, scope.prefix + one.key))

    def extent() -> Extent:
        return Extent(
            ALL if scope.database is None else frozenset([scope.database]),
            scope.prefix,
            b"*" if scope.match is None else scope.match,
            has_libraries=scope.is_whole,
            unfinished=frozenset(unfinished),
        )

    if path is None:
        report.created = sum(1 for _ in chosen())
        return report
    with output(path) as file:
        records = itertools.chain(_libraries.records_of(libraries), chosen())
        report.created = _exports.write_compact(records, file.write, extent=extent) - len(libraries)
    return report
