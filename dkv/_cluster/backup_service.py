"""Runs `dkv backup run` as a systemd service on the machines of a deployment.

A service logs in with the certificate of its machine's node, but doesn't need that node to run.
An archive in S3 gets two services, of which one stands by (_backup/standby.py). A directory gets
only one, because it may not be the same directory on another machine.

The ledger has the options and the credentials, for the next machine. backup.json is a copy.
"""

import contextlib
import hashlib
import json
import os
import re
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from dkv._admin import backup_watch
from dkv._cluster import pem, programs, wheels
from dkv._cluster.machines import Machines
from dkv._cluster.remote import Remote
from dkv._cluster.service import BACKUP_HOME, BACKUP_RECORD, DIRECTORY, in_slot
from dkv._cluster.site import SEEDS_MAX
from dkv._version import __version__
from dkv._warn import warn
from dkv.errors import Error, InvalidArgumentError, NotFoundError, PreconditionError

if TYPE_CHECKING:
    from dkv.client import Client

VARIABLES = (
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE",
    "AWS_EC2_METADATA_V1_DISABLED",
    "AWS_METADATA_SERVICE_NUM_ATTEMPTS",
    "AWS_METADATA_SERVICE_TIMEOUT",
    "AWS_MAX_ATTEMPTS",
    "AWS_REGION",
    "AWS_REQUEST_CHECKSUM_CALCULATION",
    "AWS_RESPONSE_CHECKSUM_VALIDATION",
    "AWS_S3_US_EAST_1_REGIONAL_ENDPOINT",
    "AWS_S3_USE_ARN_REGION",
    "AWS_USE_DUALSTACK_ENDPOINT",
    "AWS_USE_FIPS_ENDPOINT",
)
CA_BUNDLE = "AWS_CA_BUNDLE"
FEATURE_LEVEL = 5
FIRST_MOMENT_S = 45.0
POLL_S = 0.5
RESERVED = ("/home", "/root", "/run", "/tmp", "/var/tmp", "/var/lib/dkv", "/etc", "/usr")

_UNIT = """\
# `dkv deploy` rewrites this file. For your own settings, use: systemctl edit dkv-backup
[Unit]
Description=Continuous backup of the dkv key-value store
After={node_unit}.service
RequiresMountsFor={folder}
StartLimitIntervalSec=0

[Service]
Type=exec
SyslogIdentifier=dkv-backup
EnvironmentFile={directory}/backup/environment
EnvironmentFile={directory}/backup/seeds
ExecStart={python} -m dkv backup run {arguments}
Restart=always
RestartSec=2
RestartPreventExitStatus={has_left}
# Enough for a last moment. Killing a backup does not harm its archive.
TimeoutStopSec=30
User=dkv
UMask=0077
CapabilityBoundingSet=
InaccessiblePaths=/var/lib/dkv
NoNewPrivileges=yes
PrivateDevices=yes
PrivateTmp=yes
ProtectHome=yes
ProtectSystem=strict
ReadWritePaths={folder}

[Install]
WantedBy={node_unit}.service
"""

_RECEIVE = 'check; umask 022; rm -rf "$venv"; mkdir -p "$venv"; head -c "$size" >"$venv/$name"'

# After a system upgrade, the environment's Python may be gone, or look elsewhere for packages.
_WORKS = """
cd /
[ -e "$venv/installed" ] && "$venv/bin/python" -m dkv backup run --help >/dev/null 2>&1 || echo no
"""

# On RHEL 9 and Amazon Linux 2023, python3 is 3.9, and later versions have longer names.
_INSTALL = """
umask 022
cd "$venv"
versioned=$(IFS=:; for bin in $PATH; do ls -r "$bin"/python3.[1-9][0-9] 2>/dev/null || :; done)
for python in python3 $versioned; do
    "$python" -c 'import sys; sys.exit(sys.version_info < (3, 10))' >/dev/null 2>&1 || continue
    rm -rf bin include lib lib64 pyvenv.cfg
    "$python" -m venv . || continue
    bin/python -m pip install --no-input --no-cache-dir --disable-pip-version-check \\
        "./$name[backup]" || continue
    bin/python -m dkv backup run --help >/dev/null
    rm -f "./$name" "$d/backup/started"
    : >installed
    exit
done
echo "the backup needs Python 3.10 or later with venv, such as python3.11, and a package index"
exit 1
"""

_SEEDS = """
check
install -d -m 755 "$d/backup"
echo "DKV_CONNECT=$seeds" >"$d/backup/seeds"
"""

_START = """
check
if [ -n "$folder" ] && [ ! -d "$folder" ]; then install -d -m 700 -o dkv "$folder"; fi
cd "$d/backup"
ln -sf ../certs/authority.pem authority.pem
ln -sf "../certs/$id.pem" client.pem
ln -sf "../certs/$id.key" client.key
printf %s "$variables" >environment
(umask 022; printf %s "$bundle" >s3.pem)
(umask 022; printf %s "$text" >"$backup_unit")
systemctl daemon-reload
systemctl --quiet enable dkv-backup
hash=$(cat environment s3.pem "$backup_unit" | sha256sum)
[ "$hash" = "$(cat started 2>/dev/null)" ] || systemctl stop dkv-backup
systemctl start dkv-backup
echo "$hash" >started
for other in "$backup_home"/*; do [ "$other" = "$venv" ] || rm -rf "$other"; done
"""

_RESTARTS = "systemctl show --property NRestarts --value dkv-backup"
_LOG = "journalctl --quiet --no-pager --output cat --lines 3 --identifier dkv-backup"


@dataclass
class Backup:
    """The content of backup.json. `options` has the values of each option of `dkv backup run`."""

    url: str
    options: dict[str, list[str]]
    variables: dict[str, str]
    nodes: list[str] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    """For variables that name a file: its content."""


def recorded(directory: Path) -> Backup | None:
    """The backup of the deployment in this directory."""
    file = directory / BACKUP_RECORD
    return Backup(**json.loads(file.read_text())) if file.exists() else None


def wanted(
    url: str, keep: str | None, encrypt_to: Sequence[str], caches: bool | None = None
) -> Backup:
    """Checks the URL, and takes the credentials for S3 from the environment."""
    from dkv._backup import targets  # cannot be imported after the main thread has ended

    place, variables, files = targets.parse(url), {}, {}
    if isinstance(place, Path):
        url = os.path.normpath(place)
        if not place.is_absolute() or any(map(Path(url).is_relative_to, RESERVED)):
            raise InvalidArgumentError(
                "the service needs s3://BUCKET/PATH, or an absolute path on the machines outside "
                f"of {', '.join(RESERVED)}"
            )
    else:
        url = f"s3://{place.name}/{place.prefix}".rstrip("/")
        variables = {name: os.environ[name] for name in VARIABLES if os.environ.get(name)}
        if path := os.environ.get(CA_BUNDLE):
            files[CA_BUNDLE] = _certificates_in(path)
        given = {name for name, value in os.environ.items() if value and name.startswith("AWS_")}
        if dropped := ", ".join(sorted(given - {*variables, *files})):
            warn(f"the backup service does not get {dropped}")
    if not all(text.isprintable() for text in (url, keep or "", *variables.values())):
        raise InvalidArgumentError("the backup's URL or a variable contains a control character")
    if not all(re.fullmatch("age1[a-z0-9]+", key) for key in encrypt_to):
        raise InvalidArgumentError("encryption needs a public age key, which begins with age1")
    options = {"--keep": [keep] if keep else [], "--encrypt-to": list(encrypt_to)}
    if caches is not None:
        options["--caches"] = ["yes" if caches else "no"]
    options = {name: values for name, values in options.items() if values}
    return Backup(url, options, variables, files=files)


def _certificates_in(path: str) -> str:
    """Leaves out anything else, such as a private key."""
    try:
        found = pem.certificates(Path(path).expanduser().read_text(errors="replace"))
    except OSError as error:
        raise InvalidArgumentError(f"{CA_BUNDLE}: {path}: {error.strerror}") from None
    if not found:
        raise InvalidArgumentError(f"{CA_BUNDLE}: {path} contains no certificate")
    return "".join(one.text for one in found)


class BackupService:
    """The backup of the cluster on `site`, if it has one. `connect` returns a new client."""

    def __init__(self, site: Machines, connect: Callable[[], "Client"]) -> None:
        self._site, self._connect = site, connect
        self.backup = recorded(site.directory)

    def choose(self, new: Backup) -> None:
        """Records and starts a backup. If that fails, it goes back to the previous one."""
        if not self._site.setup.systemd:
            raise PreconditionError("the backup service needs a cluster that systemd runs")
        with self._connect() as client:
            if any(one and one.feature_level < FEATURE_LEVEL for one in client.status().values()):
                raise PreconditionError("continuous backups need `dkv upgrade finish` first")
        old = self.backup
        if old:  # a new URL must not silently end the encryption
            new.nodes, new.options = old.nodes, old.options | new.options
        if "AWS_SESSION_TOKEN" in new.variables:
            warn("the backup will stop when AWS_SESSION_TOKEN expires: prefer permanent keys")
        if old and old.url == new.url:
            renewed = "AWS_SESSION_TOKEN" if "AWS_ACCESS_KEY_ID" in new.variables else ""
            new.variables = {k: v for k, v in old.variables.items() if k != renewed} | new.variables
            new.files = old.files | new.files
        try:
            self._start(new)
        except Error as error:
            with contextlib.suppress(Error):
                if old:
                    self._start(old)
                    error.message += "\nThe previous backup is running again."
                elif self.backup:
                    self.remove()
                if old and old.url != new.url:
                    self._forget(new.url)
            raise
        if old and old.url != new.url:
            self._forget(old.url)

    def update(self, *, only_if_moved: bool = False) -> None:
        """Makes the recorded backup run on members, with the cluster's version of dkv."""
        if not self.backup:
            return
        try:
            if only_if_moved and self._places(self.backup) == self.backup.nodes:
                for process in map(self._site.find, self.backup.nodes):
                    if process.state != "unreachable":
                        self._send_seeds(process)
            else:
                self._start(self.backup)
        except Error as error:
            error.message += (
                "\nOnly the backup service has failed. To try again, run "
                f"`dkv deploy {self._site.directory}`."
            )
            raise

    def remove(self) -> None:
        """Ends the backup for good. The archive stays."""
        if self.backup:
            self._uninstall(self.backup.nodes)
            self._forget(self.backup.url)
            self._site.record({"backup": None})
            self.backup = None

    def _forget(self, url: str) -> None:
        with self._connect() as client, contextlib.suppress(NotFoundError):
            backup_watch.end(client, url)

    def _uninstall(self, nodes: Iterable[str]) -> None:
        for process in filter(None, map(self._site.processes.get, nodes)):
            process._run("if is_mine; then remove_backup; systemctl daemon-reload; fi")

    def _places(self, backup: Backup) -> list[str]:
        """Keeps the present nodes, and adds the last ones: the first has most Redis clients."""
        processes, count = self._site.processes, 1 if backup.url.startswith("/") else 2
        zones = {one.id: one.zone for one in self._site.ring.members if one.id in processes}
        by_host = {processes[id].host: id for id in backup.nodes if id in zones}
        chosen = list(by_host.values())[:count]

        def rank(id: str) -> tuple[bool, bool, str]:
            return processes[id].state == "running", zones[id] not in map(zones.get, chosen), id

        def elsewhere() -> list[str]:
            taken = {processes[id].host for id in chosen}
            return [id for id in zones if processes[id].host not in taken]

        while len(chosen) < count and elsewhere():
            chosen.append(max(elsewhere(), key=rank))
        return chosen

    def _start(self, backup: Backup) -> None:
        former, backup.nodes = backup.nodes, self._places(backup)
        if self.backup:
            self._uninstall({*self.backup.nodes} & {*self._site.ring.nodes} - {*backup.nodes})
        # 0.5.0 can read backup.json only without `files`.
        self._site.record(
            {"backup": {k: v for k, v in asdict(backup).items() if v or k != "files"}}
        )
        self.backup = backup

        processes = [self._site.processes[id] for id in backup.nodes]
        venv = self._install(processes)
        if backup.url.startswith("/") and former and backup.nodes[0] not in former:
            self._forget(backup.url)  # or it would wait for the previous machine's directory
        self._site.each(lambda process: self._launch(process, backup, venv), processes)
        self._await_moment(processes, backup.url)

    def _install(self, processes: Sequence[Remote]) -> str:
        """Returns a virtual environment with dkv. A backup in an earlier one keeps running."""
        wheel = self._site.wheel
        if wheel and not wheel.exists():  # another operator has deployed it
            venv, wheel = f"{BACKUP_HOME}/{wheel.parent.name}", None
            if not any(process._run(_WORKS, venv=venv) for process in processes):
                return venv
        if not wheel:
            self._check_own_version(processes)
        with tempfile.TemporaryDirectory() as folder:
            file = wheel or wheels.pack(Path(folder))
            content = file.read_bytes()
        venv = f"{BACKUP_HOME}/{hashlib.sha256(content).hexdigest()[:16]}"

        def install(process: Remote) -> None:
            if process._run(_WORKS, venv=venv):
                process._run(_RECEIVE, content, venv=venv, name=file.name, size=len(content))
                process._run(_INSTALL, venv=venv, name=file.name)

        self._site.each(install, processes)
        return venv

    def _check_own_version(self, processes: Sequence[Remote]) -> None:
        for process, version in programs.versions(processes).items():
            if programs.order(version) > programs.order(__version__):
                raise PreconditionError(
                    f"{process} has {version}, and its backup would get the older {__version__}: "
                    "upgrade your own dkv, or name a wheel with --wheel",
                    nodes=(process.id,),
                )

    def _send_seeds(self, process: Remote) -> None:
        """For the next start. Its own node might not know yet that it has been replaced."""
        others = [one.address for one in self._site.ring.members if one.id != process.id]
        process._run(_SEEDS, seeds=",".join(others[:SEEDS_MAX]) or process.address)

    def _launch(self, process: Remote, backup: Backup, venv: str) -> None:
        folder = backup.url if backup.url.startswith("/") else ""
        files = f"{process.place.directory}/backup"
        variables = backup.variables | {"DKV_TLS": files if self._site.tls else ""}
        if bundle := backup.files.get(CA_BUNDLE, ""):
            variables[CA_BUNDLE] = f"{files}/s3.pem"
        lines = "".join(f"{name}={_quoted(value)}\n" for name, value in variables.items())
        text = _unit(backup, process.id, venv, folder, process.place.slot)
        self._send_seeds(process)
        process._run(
            _START,
            id=process.id,
            venv=venv,
            folder=folder,
            variables=lines,
            text=text,
            bundle=bundle,
        )

    def _await_moment(self, processes: Sequence[Remote], url: str) -> None:
        """One restart is no failure: the nodes may have been starting."""
        with self._connect() as client:
            before = backup_watch.latest_ms(client, url)
            restarts = {one: int(one._run(_RESTARTS)) for one in processes}
            deadline = time.monotonic() + FIRST_MOMENT_S
            while backup_watch.latest_ms(client, url) <= before:
                for one in processes:
                    if int(one._run(_RESTARTS)) > restarts[one] + 1:
                        raise PreconditionError(f"the backup does not start; {_log_end(one)}")
                if time.monotonic() > deadline:
                    logs = "\n".join(map(_log_end, processes))
                    warn(f"the backup has no new moment yet, so check `dkv status` later; {logs}")
                    return
                time.sleep(POLL_S)


def _log_end(process: Remote) -> str:
    return f"its log on {process.shell.destination} ends with:\n{process._run(_LOG).strip()}"


def _unit(backup: Backup, node: str, venv: str, folder: str, slot: int = 1) -> str:
    from dkv._backup.standby import EXIT_LEFT

    options = [f"{name}={value}" for name, values in backup.options.items() for value in values]
    flags = {"--caches=yes": "--caches", "--caches=no": "--no-caches"}
    options = [flags.get(one, one) for one in options]
    options.append(f"--next-to={node}")
    arguments = " ".join(map(_quoted, [*options, backup.url])).replace("$", "$$")
    unit = _UNIT.format(
        directory=in_slot(DIRECTORY, slot),
        node_unit=in_slot("dkv-node", slot),
        python=f"{venv}/bin/python",
        arguments=arguments,
        has_left=EXIT_LEFT,
        folder=folder and _quoted(folder),
    )
    return unit.replace("%", "%%")


def _quoted(text: str) -> str:
    """One word in a unit or in its environment file."""
    return '"' + re.sub(r'["\\]', r"\\\g<0>", text) + '"'
