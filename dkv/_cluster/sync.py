"""Keeps an operator's directory and the machines in step. The machines are the source of truth.

`pull` merges the ledgers (ledger.py) of all machines that answer, and refreshes the directory's
copies of their files (copies.py). `push` brings one machine up to date.

A machine's ledger is written after its other files, so it shows which changes these have. Only the
changes that it lacks are applied to the node's configuration (edits.py). That is how edits by hand
survive, and how a machine that was down catches up through any operator.
"""

import contextlib
import json
import os
import random
import re
import secrets
import socket
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from dkv._cluster import authority, edits, ledger, legacy, node_files, pem
from dkv._cluster.copies import Copies, Verdict
from dkv._cluster.ledger import Ledger
from dkv._cluster.node_files import AUTHORITY, CONFIGURATION, LEDGER, Snapshot
from dkv._cluster.parallel import each
from dkv._cluster.remote import Remote
from dkv._cluster.service import BACKUP_RECORD
from dkv._cluster.setup import CHANGEABLE
from dkv._warn import warn
from dkv.errors import InputOutputError, LockedError, PreconditionError, UnavailableError

LOCK_S = 30.0  # how long a command waits for that of another operator
RELOAD_S = 1.1  # a node looks at its certificates at most once a second
_OF_ONE_NODE = ("listen/grpc", "listen/plain")
_BACKUP_FIELDS = {"url": str, "options": dict, "variables": dict, "nodes": list, "files": dict}


class Sync:
    """`cache` is an earlier result of the method with that name, or empty."""

    def __init__(self, directory: Path, cache: Mapping[str, Any]) -> None:
        self.ledger = Ledger(cache.get("ledger", {}))
        self.copies = Copies(directory, dict(cache.get("hashes", {})))
        self.seen: dict[Remote, Snapshot] = {}
        self._directory = directory
        self._locked: set[Remote] = set()
        self._mutex = threading.Lock()
        user = f"{os.environ.get('USER', 'someone')}@{socket.gethostname()}"
        self._who = f"{re.sub('[^A-Za-z0-9@._-]', '-', user)[:99]}.{secrets.token_hex(4)}"

    def cache(self) -> dict[str, Any]:
        """What cluster.json keeps."""
        return {"ledger": self.ledger.entries, "hashes": self.copies.hashes}

    @property
    def installed(self) -> dict[Remote, Snapshot]:
        return {one: found for one, found in list(self.seen.items()) if found.is_installed}

    # ---- from the machines ----

    def pull(self, nodes: Callable[[], Iterable[Remote]], *, locks: bool) -> None:
        """`nodes` returns those that the ledger names by then. If it `locks`, call `unlock`."""
        deadline = time.monotonic() + LOCK_S
        while True:
            try:
                self._gather(nodes, locks)
                break
            except LockedError:
                self.unlock()  # the other command may be waiting for this one
                if time.monotonic() > deadline:
                    raise
                time.sleep(random.SystemRandom().uniform(0.05, 1))
        self._observe()
        self.exchange_shared(takes_edits=locks)
        for process, found in self.installed.items():
            for there, here in _own_files(process).items():
                if there in found.files and self._verdict(process, there) == "cached":
                    self.copies.store(here, found.files[there])

    def _gather(self, nodes: Callable[[], Iterable[Remote]], locks: bool) -> None:
        def read(process: Remote) -> Snapshot | None:
            with contextlib.suppress(UnavailableError, InputOutputError):  # `push` reports it
                return node_files.read(process, self._who * locks)
            return None

        asked: dict[Remote, Snapshot | None] = {}
        while new := [one for one in nodes() if one not in asked]:
            self._locked.update(new if locks else ())
            asked |= zip(new, each(read, new), strict=True)
            self.seen = {one: found for one, found in asked.items() if found}
            self._merge()
        self.seen = {one: found for one in nodes() if (found := asked[one])}

    def _merge(self) -> None:
        """Machines with a ledger accept nothing from an earlier release's directory, except the
        places of nodes that really are there."""
        merged = Ledger({})
        for found in self.seen.values():
            merged.merge(found.ledger or Ledger({}))
        if merged.entries:
            own = self.ledger
            merged.merge(Ledger({name: one for name, one in own.entries.items() if one[0]}))
            for id in (one.id for one in self.installed):
                if merged.lacks(f"places/{id}"):
                    merged.correct(
                        {name: own.get(name) for name in (f"places/{id}", f"nodes/{id}")}
                    )
            self.ledger = merged

    def _observe(self) -> None:
        """What most nodes really have counts as the cluster's, even if it was edited by hand."""
        for key in CHANGEABLE:
            votes = [one for one in self._settings(key).values() if one is not None]
            for name in {name: 0 for one in (self._recorded(key), *votes) for name in one}:
                self._elect(name, [one.get(name) for one in votes])
        bundles = [self._bundle(one) for one in self.installed.values()]
        self._elect("authority", [one for one in bundles if one])
        if not self.ledger.stamp("backup"):
            machines = {k.id: found for k, found in self.installed.items() if k.place.slot == 1}
            self.ledger.observe("backup", legacy.backup_on(machines, self.ledger.get("backup")))

    def _elect(self, name: str, votes: list[Any]) -> None:
        for value in votes:
            if 2 * votes.count(value) > len(votes):
                self.ledger.observe(name, value)
                return

    def _recorded(self, key: str) -> dict[str, Any]:
        return _shared(self.ledger.values(), key)

    def _settings(self, key: str, *, pushed: bool = True) -> dict[Remote, dict[str, Any] | None]:
        """The entries of `key` in each node's file, now or after a `push`; None if unreadable."""
        settings = {}
        for process, found in self.installed.items():
            text = found.files[CONFIGURATION]
            with contextlib.suppress(PreconditionError):
                text = self.configuration(process) if pushed else text
                values = edits.entries(text, key)
                if key == "users" and not values and self._recorded(key):
                    values = None  # a deleted key must not cost the cluster its users
                settings[process] = values and _shared(values, key)
        return settings

    def has_anywhere(self, name: str) -> bool:
        """Whether the file of some node has this entry."""
        return any(name in (one or ()) for one in self._settings(ledger.group_of(name)).values())

    def differing(self, key: str, *, pushed: bool = True) -> str:
        """Describes the nodes whose files differ from the ledger in this key; "" if none does."""
        parts = []
        for process, values in self._settings(key, pushed=pushed).items():
            if values is None:
                parts.append(f"{process} (`{key}` is missing, or is not JSON)")
            elif names := ledger.differences(values, self._recorded(key)):
                parts.append(f"{process} ({', '.join(one.split('/', 1)[-1] for one in names)})")
        return ", ".join(parts)

    # ---- the files that all nodes share ----

    def _bundle(self, found: Snapshot) -> str:
        """The authorities that a node should trust."""
        present = "authority" not in self._missed(found) and found.files.get(AUTHORITY)
        return str(present or self.ledger.get("authority") or "")

    def _bundle_verdict(self) -> tuple[Verdict, str]:
        bundle = authority.own_first(self._directory, self.ledger.get("authority") or "")
        if authority.BUNDLE not in self.copies.hashes:  # an earlier release's directory
            is_newer = pem.is_newer(self.copies.read(authority.BUNDLE), bundle)
            return "edited" if is_newer else "cached", bundle
        return self.copies.compare(authority.BUNDLE, bundle), bundle

    def exchange_shared(self, *, takes_edits: bool) -> None:
        """Refreshes authority.pem and backup.json, or enters their edits into the ledger."""
        if self.ledger.get("setup/tls"):
            copy = self.copies.read(authority.BUNDLE)
            if not self.ledger.get("authority"):
                self.ledger.observe("authority", copy or None)
            verdict, bundle = self._bundle_verdict()
            if verdict == "edited" and takes_edits:
                if not pem.certificates(copy):
                    raise self._damaged(authority.BUNDLE)
                self._check_issuers(copy)
                self.ledger.change({"authority": copy})
                self.copies.store(authority.BUNDLE, authority.own_first(self._directory, copy))
            elif verdict == "cached" and bundle:
                self.copies.store(authority.BUNDLE, bundle)
        if self.copies.compare(BACKUP_RECORD, self._backup_text()) == "edited":
            if not takes_edits:
                return
            self.ledger.change({"backup": self._edited_backup()})
        if self.ledger.lacks("backup") and (file := self._directory / BACKUP_RECORD).exists():
            old = file.replace(f"{file}.old")
            warn(
                f"no machine has the backup service, so its settings have moved to {old}. To start "
                f"it again, rename that file to {file.name}, and run `dkv deploy {self._directory}`"
            )
        self.copies.store(BACKUP_RECORD, self._backup_text())

    def _check_issuers(self, bundle: str) -> None:
        """Only a directory that has fetched the CAs can replace them and the certificates too."""
        ids = ledger.group(self.ledger.values(), "nodes")
        chains = {id: self.copies.read(f"tls/{id}.pem") for id in ids}
        was_fetched = authority.BUNDLE in self.copies.hashes
        for one, found in self.installed.items():
            name = f"certs/{one.id}.pem"
            chains[one.id] = self._chosen(one, name) if was_fetched else found.files.get(name, "")
        trusted = [id for id in chains if pem.has_issuer(self.ledger.get("authority"), chains[id])]
        if rejected := [id for id in trusted if not pem.has_issuer(bundle, chains[id])]:
            raise PreconditionError(
                f"{self._directory / authority.BUNDLE} lacks the CA that issued the certificates "
                f"of {', '.join(rejected)}: add that CA, or move the file away to get a new copy",
                nodes=rejected,
            )

    def _edited_backup(self) -> object:
        with contextlib.suppress(ValueError, TypeError):
            backup = json.loads(self.copies.read(BACKUP_RECORD))
            fields = {"nodes": [], "files": {}, **backup}
            if {name: type(value) for name, value in fields.items()} == _BACKUP_FIELDS:
                return backup
        raise self._damaged(BACKUP_RECORD)

    def _backup_text(self) -> str:
        backup = self.ledger.get("backup")
        return json.dumps(backup, indent=2) + "\n" if backup else ""

    def _damaged(self, name: str) -> PreconditionError:
        return PreconditionError(
            f"{self._directory / name} is damaged: delete it to get a new copy"
        )

    # ---- the files of one node ----

    def _missed(self, found: Snapshot) -> dict[str, Any]:
        return self.ledger.newer_than(found.ledger or Ledger({}))

    def _verdict(self, process: Remote, there: str) -> Verdict:
        """A key goes with its certificate. Of two renewals, the later one counts."""
        there = re.sub(r"\.key$", ".pem", there)
        here, original = _own_files(process)[there], self.seen[process].files.get(there, "")
        verdict = self.copies.compare(here, original)
        if verdict == "conflict" and there != CONFIGURATION:
            copy = self.copies.read(here)
            is_trusted = pem.has_issuer(self.copies.read(authority.BUNDLE), copy)
            return "edited" if is_trusted and pem.is_newer(copy, original) else "cached"
        return verdict

    def _chosen(self, process: Remote, there: str) -> str:
        copy = self.copies.read(_own_files(process)[there])
        if copy and self._verdict(process, there) == "edited":
            return copy
        return self.seen[process].files.get(there, copy)

    def configuration(self, process: Remote, more: Mapping[str, Any] | None = None) -> str:
        """The text that an installed node should have, perhaps after `more` changes."""
        changes = self._missed(self.seen[process]) | dict(more or {})
        values = self.ledger.values() | changes
        where = process.path(CONFIGURATION)
        text = self._chosen(process, CONFIGURATION)
        return edits.with_changes(text, changes, values, process.bindings, where)

    def check(self, process: Remote) -> None:
        """Raises `PreconditionError` if the node's files cannot be brought up to date."""
        if not self.seen[process].is_installed:
            return
        verdicts = {(CONFIGURATION, f"{process.id}.yaml"): self._verdict(process, CONFIGURATION)}
        if process.has_tls:
            verdicts[AUTHORITY, authority.BUNDLE] = self._bundle_verdict()[0]
        for (there, here), verdict in verdicts.items():
            if verdict == "conflict":
                raise PreconditionError(
                    f"{process.path(there)} was edited, and {self._directory / here} has changed "
                    "too: move that copy away, fetch the current one with `dkv machine list "
                    f"--directory {self._directory}`, and make your edit again",
                    nodes=(process.id,),
                )
        self.configuration(process)

    def look(self, process: Remote, *, insists: bool = True) -> Snapshot:
        """Locks and reads one machine again. It may have been down during the `pull`."""
        self._locked.add(process)
        found = node_files.read(process, self._who, insists=insists)
        with self._mutex:
            self.ledger.merge(found.ledger or Ledger({}))
            self.seen[process] = found
        return found

    def push(self, process: Remote, configuration: str) -> None:
        """Follows a `look`."""
        found, files = self.seen[process], {}
        if process.has_tls:
            with self._mutex:
                if not all(self._chosen(process, one) for one in list(_own_files(process))[1:]):
                    authority.issue_missing(self._directory, process.id, process.host)
            files[AUTHORITY] = self._bundle(found)
        files |= {there: self._chosen(process, there) for there in reversed(_own_files(process))}
        files[CONFIGURATION] = configuration
        keeps_copy = found.is_installed and self._verdict(process, CONFIGURATION) == "conflict"
        changed = {name: text for name, text in files.items() if text != found.files.get(name)}
        must_reload = found.is_installed and AUTHORITY in changed
        if changed or self._is_behind(found):
            record = {LEDGER: json.dumps(self.ledger.entries) + "\n"}
            try:
                node_files.write(process, self._who, found, changed | record)
            except InputOutputError:
                if changed:  # otherwise a full disk must not keep the node from starting
                    raise
        for there, here in _own_files(process).items():
            if not (keeps_copy and there == CONFIGURATION):
                self.copies.store(here, files[there])
        if must_reload:
            time.sleep(RELOAD_S)

    def pending(self) -> list[Remote]:
        """The nodes whose machines have answered, and lack a change or an edit of a copy."""
        return [
            one
            for one, found in self.installed.items()
            if self._is_behind(found)
            or "edited" in (self._verdict(one, n) for n in _own_files(one))
        ]

    def _is_behind(self, found: Snapshot) -> bool:
        return (found.ledger or Ledger({})).entries != self.ledger.entries

    def is_current(self, process: Remote) -> bool:
        """Whether the node's machine is known to have all changes."""
        return process in self.seen and not self._missed(self.seen[process])

    def forget(self, process: Remote) -> None:
        """Drops the copies of a node's files, which would not fit a later node with its id."""
        self.seen.pop(process, None)
        for here in _own_files(process).values():
            self.copies.drop(here)

    def unlock(self) -> None:
        while self._locked:
            node_files.unlock(self._locked.pop(), self._who)


def _own_files(process: Remote) -> dict[str, str]:
    """The name of each file on the machine, and that of its copy."""
    names = [f"{process.id}.pem", f"{process.id}.key"] if process.has_tls else []
    return {CONFIGURATION: f"{process.id}.yaml"} | {f"certs/{one}": f"tls/{one}" for one in names}


def _shared(values: Mapping[str, Any], key: str) -> dict[str, Any]:
    """The entries of a key in a node's file that should be the same on all nodes."""
    return {k: v for k, v in values.items() if ledger.group_of(k) == key and k not in _OF_ONE_NODE}
