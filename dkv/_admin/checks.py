"""The checks of `dkv doctor`. Each one judges an `Examination`, and sends no request itself."""

import ipaddress
import os
import shlex
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dkv import _teams, upgrade
from dkv._admin import backup_watch
from dkv._admin.examination import Examination, expiries
from dkv._placement import without_zones
from dkv._views import differences, trouble
from dkv._views.display import REGISTRY_TROUBLES, duration, listed, percent
from dkv._views.report import printable
from dkv._views.teams import incomplete, regrouped, summary
from dkv.doctor import Diagnosis, Finding
from dkv.errors import InvalidArgumentError, UnauthenticatedError
from dkv.results import NodeStatus
from dkv.ring import Ring

if TYPE_CHECKING:
    from dkv._admin.admin import Admin

DAY_S = 86_400
CERTIFICATE_DAYS = 30  # as in csrc/net/rpc/tls.c
SKEW_MS = 500  # DKV_DRIFT_MAX_MS
OWN_SKEW_S = 5

Findings = Iterator[Finding]


@dataclass(frozen=True)
class Fixes:
    """Words the fixes for the way in which the cluster is operated."""

    directory: str = ""
    machines: Mapping[str, str] = field(default_factory=dict)
    """The machine of each node, if the directory manages them through ssh."""

    connect: str = ""
    """The option that selects a cluster without a directory."""

    def run(self, words: str) -> str:
        """A command for this cluster."""
        option = f" --directory {shlex.quote(self.directory)}" if self.directory else self.connect
        return f"`dkv {words}{option}`"

    def either(self, words: str, by_hand: str) -> str:
        """The command if dkv manages the machines, and otherwise the manual steps."""
        return f"Run {self.run(words)}." if self.machines else by_hand

    def deploy(self, by_hand: str, options: str = "") -> str:
        """Like `either`, for `dkv deploy`."""
        return (
            f"Run `dkv deploy {shlex.quote(self.directory)}{options}`."
            if self.machines
            else by_hand
        )

    def renew(self, names: str) -> str:
        """How to renew the certificates that `dkv certificates` knows by these arguments."""
        return self.either(
            "renew",
            f"Run `dkv certificates DIR {names}`, and copy the new files over the old ones.",
        )


def _grouped(values: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """The nodes with each value."""
    groups: dict[str, list[str]] = {}
    for node, value in values:
        groups.setdefault(value, []).append(node)
    return groups


def _each(groups: Mapping[str, list[str]]) -> str:
    return "; ".join(f"{value} at {listed(nodes)}" for value, nodes in groups.items())


def _host(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


# ---- what goes wrong while a cluster runs ----


def nodes(facts: Examination, fixes: Fixes) -> Findings:
    """Nodes that are dead, hung, cut off or incomplete."""
    if outage := trouble.lost_majority(facts.map.ring, list(facts.failures)):
        yield Finding("nodes", list(facts.failures), outage, "Bring these nodes back first.")
    for node, error in facts.failures.items():
        machine = shlex.quote(fixes.machines.get(node, node))
        replace = f"plan replace {node} with ID=HOST:PORT"
        fix = fixes.either(f"restart {node}", "Restart the node.")
        fix += " If its machine is gone, replace it with "
        fix += fixes.run(f"machine replace {machine} NEW" if fixes.machines else replace) + "."
        if isinstance(error, UnauthenticatedError):
            fix = f"Check its users and its certificate. To renew that: {fixes.renew(node)}"
        yield Finding(
            "nodes", [node], f"{node} is unavailable, so it was not checked: {error}", fix
        )
    for node, answer in facts.answers.items():
        if cut := [
            one.id for one in answer.peers if one.reach == "down" and one.id in facts.answers
        ]:
            fix = f"Check the network and firewalls between them, and the log of {node}."
            yield Finding("nodes", [node], f"{node} cannot reach {listed(cut)}.", fix)
    for error_text, failing in _grouped((n, one.error) for n, one in facts.visits.items()).items():
        if error_text:
            message = f"new client connections to {listed(failing)} fail: {error_text}"
            yield Finding("nodes", failing, message, "Check firewalls, `listen` and certificates.")
    if behind := [node for node, one in facts.answers.items() if not one.in_sync]:
        fix = f"Keep all nodes running until the repair ends. {fixes.run('status')} shows it."
        yield Finding("nodes", behind, f"{listed(behind)} may lack confirmed values.", fix)


def membership(facts: Examination, fixes: Fixes) -> Findings:
    """A membership change that is unfinished, or could not begin."""
    if facts.map.step:
        fix = f"{fixes.run('status')} shows what it waits for; {fixes.run('cancel')} rolls it back."
        yield Finding("membership", [], "a membership change is not finished.", fix)
    for state, at in _grouped((n, one.registry_state) for n, one in facts.answers.items()).items():
        if state in REGISTRY_TROUBLES:
            message = f"{facts.answers[at[0]].registry} {REGISTRY_TROUBLES[state]}"
            yield Finding("membership", at, message, "Check etcd, and the setting `registry`.")


def clocks(facts: Examination, fixes: Fixes) -> Findings:
    """The nodes cannot name a wrong clock among two, nor notice that all are wrong."""
    fix = "Turn NTP on at these machines, for example with `timedatectl set-ntp true`."
    skews = {pair: abs(ms) for pair, ms in facts.skews_ms.items() if abs(ms) > SKEW_MS}
    if wrong := facts.having("clock_off"):
        yield Finding("clocks", wrong, f"the clock is wrong at {listed(wrong)}.", fix)
    elif skews:
        wrong, by = sorted({node for pair in skews for node in pair}), max(skews.values()) / 1000
        yield Finding(
            "clocks", wrong, f"the clocks of {listed(wrong)} differ by {duration(by)}.", fix
        )
    elif off := {n: abs(v.ahead_s) for n, v in facts.visits.items() if abs(v.ahead_s) > OWN_SKEW_S}:
        message = f"the clocks of this computer and {listed([*off])} differ by "
        yield Finding("clocks", [*off], f"{message}{duration(max(off.values()))}.", fix)


def _ending(expires: float | None) -> str:
    """Empty for a certificate that lasts long enough."""
    if expires is None or expires > time.time() + CERTIFICATE_DAYS * DAY_S:
        return ""
    day = time.strftime("%Y-%m-%d", time.gmtime(expires))
    return f"{'expires' if expires > time.time() else 'expired'} on {day}"


def certificates(facts: Examination, fixes: Fixes) -> Findings:
    """Those that the nodes present, and the client's own."""
    for ending, at in _grouped(
        (n, _ending(one.expires)) for n, one in facts.visits.items()
    ).items():
        if ending:
            message = f"the certificate of {listed(at)} {ending}."
            yield Finding("certificates", at, message, fixes.renew(" ".join(at)))
    own, _, authority = facts.files
    if own and (ending := _ending(min(expiries(own), default=None))):
        yield Finding("certificates", [], f"{own} {ending}.", fixes.renew("--client NAME"))
    # During a rotation, the file has both CAs.
    if authority and (ending := _ending(max(expiries(authority), default=None))):
        fix = (
            "Run `dkv certificates` with a new directory, append its authority.pem to the old one "
            "on every node and client, and then distribute the new certificates."
        )
        yield Finding("certificates", [], f"the CA in {authority} {ending}.", fix)


def _room(facts: Examination, part: str, full: str, fix: str) -> Findings:
    used = {
        n: 100 if one.get(full) else trouble.percent_used(one, part)
        for n, one in facts.answers.items()
    }
    if high := [node for node in used if used[node] >= trouble.WARNING_PERCENT]:
        high.sort(key=lambda node: -used[node])
        shown = listed([f"{node} ({used[node]} %)" for node in high])
        state = "full" if facts.having(full) else "nearly full"
        message = f"the {part} is {state} at {shown}. A full node refuses {trouble._REFUSED[part]}."
        yield Finding(part, high, message, trouble.cure(facts.answers, part) or fix)


def disk(facts: Examination, fixes: Fixes) -> Findings:
    """Disks that are full, hung or damaged."""
    fix = f"Free space on the disk, add nodes, or delete keys; {fixes.run('du')} finds large ones."
    yield from _room(facts, "disk", "full", fix)
    for metric, state in ("disk_hangs", "hangs"), ("damaged_records", "has had damaged records"):
        if at := facts.having(metric):
            fix = (
                "Check the disk and the kernel's log, replace a failing disk, and restart the node."
            )
            yield Finding("disk", at, f"the disk of {listed(at)} {state}.", fix)


def index(facts: Examination, fixes: Fixes) -> Findings:
    """Indexes that are full."""
    fix = fixes.either("config set limits.index_memory=SIZE", "Raise limits.index_memory.")
    yield from _room(facts, "index", "index_full", f"{fix} Or add nodes, or delete keys.")


def cpu(facts: Examination, fixes: Fixes) -> Findings:
    """Nodes that are near the limit of one core. The load may be brief, so this is only advice."""
    if facts.saturated:
        shown = listed([f"{node} ({share * 100:.0f} %)" for node, share in facts.saturated.items()])
        message = f"a node can use about one core, and that is nearly used up at {shown}."
        fix = f"If the load lasts, and {fixes.run('top')} shows no hot key or queue, add nodes. "
        fix += "If the machines have idle cores, they can run several nodes each: "
        if fixes.machines:
            more = 2 * max(map(len, _grouped(fixes.machines.items()).values()))
            fix += f"`dkv deploy {shlex.quote(fixes.directory)} --nodes-per-machine {more}`. "
        else:
            fix += "give these the same `host`. "
        fix += "Redis clients gain only if they spread over the nodes' ports."
        yield Finding("cpu", [*facts.saturated], message, fix, "advice")


def deletions(facts: Examination, _: Fixes) -> Findings:
    """Nodes that hold up the purging of deleted keys, or were left behind."""
    for at, message, fix in trouble.deletions(facts.answers):
        yield Finding("deletions", at, message, fix)


def backups(facts: Examination, fixes: Fixes) -> Findings:
    """Continuous backups that are late or missing, and an unfinished restore."""
    if facts.is_restoring:
        fix = "Unless it is still running, repeat the same `dkv restore` command."
        yield Finding("backups", [], "a restore has not finished.", fix)
    for one in facts.backups or ():
        if one.is_late:
            url = shlex.quote(one.url) if one.url.isprintable() else printable(os.fsencode(one.url))
            fix = "Read the log of `dkv backup run`, and start it if it has stopped."
            if fixes.machines:
                fix += f" For the backup service, `dkv deploy {shlex.quote(fixes.directory)}` "
                fix += "does both."
            end = fixes.run("backup end " + (url if one.url else "URL"))
            fix += f" If you ended the backup on purpose, run {end}."
            yield Finding("backups", [], f"{one}.", fix)
        if backup_watch.UNDELETABLE in one.troubles:
            message = f"{one.name} cannot delete old chains, so its archive keeps growing."
            fix = "Allow it to delete files. The log of `dkv backup run` has the error."
            yield Finding("backups", [], message, fix)
        if backup_watch.GAPS in one.troubles:
            message = f"{one.name} has lost files, so some earlier moments cannot be restored."
            fix = "Make sure that no lifecycle rule or cleanup job deletes files there."
            yield Finding("backups", [], message, fix, "advice")
    if facts.backups == []:
        fix = fixes.deploy(f"Keep {fixes.run('backup run URL')} running.", " --backup URL")
        yield Finding("backups", [], "the cluster has no continuous backup.", fix, "advice")


def transactions(facts: Examination, fixes: Fixes) -> Findings:
    """MULTIs that were not atomic. A bulk load may not care, so this is only advice."""
    if at := facts.having("redis_batches"):
        n = sum(facts.answers[node].redis_batches for node in at)
        message = f"{n:,} MULTI{'s' * (n != 1)} at {listed(at)} ran as a batch, not atomically."
        fix = (
            "If atomicity matters, stay within 10,000 keys and 65,536 commands, leave out commands "
            "such as SCAN and FLUSHDB, and don't set `listen.plain_multi` to batch. "
            "After a WATCH, such a MULTI fails instead."
        )
        yield Finding("transactions", at, message, fix, "advice")


# ---- how a cluster is set up ----


def _vital(ring: Ring, places: Iterable[tuple[str, str]]) -> Iterator[tuple[str, list[str], str]]:
    """Each place without which keys lose their majority, with its nodes and their share."""
    for place, at in _grouped(places).items():
        if place and len(at) > 1 and (share := ring.outage(at).without_majority):
            yield place, at, percent(share)


def _missing_zones(ring: Ring, fixes: Fixes) -> Findings:
    if at := without_zones(ring.members):
        message = f"other nodes have zones, but not {listed(at)}. "
        message += "Two copies of a key may be in one zone."
        plan = "plan zone " + " ".join(f"{node}=ZONE" for node in at)
        yield Finding("copies", at, message, f"Run {fixes.run(plan)} and {fixes.run('apply')}.")


def copies(facts: Examination, fixes: Fixes) -> Findings:
    """A node, host or zone that the cluster cannot do without."""
    ring = facts.map.ring
    yield from _missing_zones(ring, fixes)
    if ring.replication < 3:
        message = f"the replication factor is {ring.replication}, so one failing node stops writes."
        fix = f"With three nodes or more, run {fixes.run('plan replication 3')} "
        fix += f"and {fixes.run('apply')}."
        yield Finding("copies", [], message, fix)
        return
    hosts = [*_vital(ring, ((one.id, one.host) for one in ring.members))]
    unnamed = [one for one in ring.members if one.host == one.id]
    hosts += _vital(ring, ((one.id, _host(one.address)) for one in unnamed))
    zones = [*_vital(ring, ((one.id, one.zone) for one in ring.members))]
    for kind, found in ("host", hosts), ("zone", zones):
        for place, at, share in found:
            message = f"{listed(at)} share the {kind} {place}. "
            message += f"If it fails, {share} of the keys lose their majority."
            add = "machine add MACHINE" if fixes.machines else "plan add ID=HOST:PORT --host HOST"
            fix = f"Use at least {ring.replication} {kind}s, and set each node's `{kind}`: "
            fix += fixes.run(add + " --zone ZONE" * (kind == "zone")) + "."
            is_choice = kind == "zone" and len(at) == len(ring.members)
            yield Finding("copies", at, message, fix, "advice" if is_choice else "problem")


def teams(facts: Examination, fixes: Fixes) -> Findings:
    """A cluster that would serve more requests after regrouping."""
    ring = facts.map.ring
    if facts.level < _teams.FEATURE_LEVEL or facts.map.step or not (after := regrouped(ring)):
        return
    message = (
        f"the cluster has {summary(ring)}, so many nodes stand in for missing members."
        if ring.teams
        else f"the {len(ring.nodes):,} nodes have no teams, so more nodes add little speed."
    )
    fix = f"{fixes.run('plan regroup')} shows how much data must move to form {summary(after)}. "
    fix += f"Then run {fixes.run('apply')}."
    at = [node for team in incomplete(ring) for node in team]
    yield Finding("teams", at, message, fix, "advice")


def _durability(answer: NodeStatus) -> str:
    if answer.sync_interval_ms:
        return f"an interval of {answer.sync_interval_ms} ms"
    return "always" if answer.disk_limit_bytes or answer.disk_used_bytes else "memory"


def settings(facts: Examination, fixes: Fixes) -> Findings:
    """Settings that differ. Version 0.4.0 tells only those below `listen`."""
    found = {
        f"listen.{name}": {value or "the default": at for value, at in groups.items()}
        for name, groups in differences._nodes_by_value(facts.answers).items()
    }
    telling = [(node, one) for node, one in facts.answers.items() if "users_checksum" in one]
    found["durability"] = _grouped((node, _durability(one)) for node, one in telling)
    found["users"] = _grouped((node, f"checksum {one.users_checksum:x}") for node, one in telling)
    for name, groups in found.items():
        if len(groups) > 1:
            fix = f"Give all nodes the same `{name}`, and restart them one at a time."
            if name == "users":
                fix = fixes.deploy(fix) + " Until then, a removed user may still have access."
            else:
                fix = fixes.either(f"config set {name}=VALUE", fix)
            odd = sorted(node for at in sorted(groups.values(), key=len)[:-1] for node in at)
            yield Finding("settings", odd, f"the nodes differ in {name}: {_each(groups)}.", fix)


def versions(facts: Examination, fixes: Fixes) -> Findings:
    """Versions that differ, or an upgrade that lacks its last step."""
    groups = _grouped((node, one.version) for node, one in facts.answers.items())
    highest = max(upgrade._levels(facts.answers, "highest_feature_level").values(), default=1)
    if len(groups) > 1:
        fix = "Install the newest version. " + fixes.deploy(
            "Restart the older nodes one at a time."
        )
        yield Finding("versions", [], f"the versions differ: {_each(groups)}.", fix)
    elif facts.level < highest and not facts.having("founding"):
        message = f"an upgrade is not finished: the feature level is {facts.level} of {highest}."
        fix = f"When all nodes run the new version, run {fixes.run('upgrade finish')}. "
        yield Finding("versions", [], message, fix + "After that, you cannot roll back.")


def _is_reachable(address: str) -> bool:
    """Whether the address is meant for other machines."""
    try:
        return not ipaddress.ip_address(_host(address)).is_loopback
    except ValueError:
        return _host(address) not in ("", "localhost")


def access(facts: Examination, fixes: Fixes) -> Findings:
    """Ports without users. Version 0.4.0 has no metrics for this, so there it is inferred."""
    has_tls = bool(facts.files[2])
    exposed, without_users = [], []
    for one in facts.map.ring.members:
        if answer := facts.answers.get(one.id):
            if answer.get(
                "insecure", not has_tls and any(map(_is_reachable, (one.address, one.plain)))
            ):
                exposed.append(one.id)
            if has_tls and not answer.get("users_checksum", facts.has_users):
                without_users.append(one.id)
    if exposed:
        message = f"the ports of {listed(exposed)} are open without TLS or users, "
        message += "so anyone who can connect can read and delete everything."
        fix = "Run `dkv certificates`, add `tls` and `users` to every node's configuration, "
        yield Finding("access", exposed, message, fix + "and restart them without --insecure.")
    if without_users:
        message = "there are no users, so every client with a certificate has all permissions."
        fix = fixes.either("user add NAME", "Add `users` to every node's configuration.")
        yield Finding("access", without_users, message, fix, "advice")


CHECKS: dict[str, Callable[[Examination, Fixes], Findings]] = {
    one.__name__: one
    for one in (
        nodes,
        membership,
        clocks,
        certificates,
        disk,
        index,
        cpu,
        deletions,
        backups,
        transactions,
        copies,
        teams,
        settings,
        versions,
        access,
    )
}


def diagnose(client: "Admin", timeout_ms: int, skip: Iterable[str], fixes: Fixes) -> Diagnosis:
    """Runs all checks but those in `skip`."""
    skipped = {skip} if isinstance(skip, str) else set(skip)
    if unknown := skipped - CHECKS.keys():
        raise InvalidArgumentError(f"there is no check {min(unknown)!r}, only {', '.join(CHECKS)}")
    facts = Examination(client, timeout_ms)
    chosen = (check for name, check in CHECKS.items() if name not in skipped)
    return Diagnosis(finding for check in chosen for finding in check(facts, fixes))
