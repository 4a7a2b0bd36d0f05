"""Reads, writes and locks the files of a node on its machine.

A command announces itself with an empty file, whose name has the process of its shell, and then
looks for those of others. So two commands never both get the lock, a lock ends with its ssh
connection, and it works on a full disk. A connection can break in the middle of a command, so each
write takes the lock again, and checks that the files are still as they were read.
"""

import contextlib
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass

from dkv._cluster import ledger
from dkv._cluster.remote import Remote
from dkv._cluster.ssh import assignments
from dkv.errors import Error, InputOutputError, LockedError

CONFIGURATION = "dkv.yaml"
AUTHORITY = "certs/authority.pem"
LEDGER = "sent/deployment.json"  # 0.5.0 needs this folder, and removes it with the node
BACKUP_UNIT = "../systemd/system/dkv-backup.service"
BACKUP_VARIABLES = "backup/environment"

_FUNCTIONS = """
digest() { cd "$d" 2>/dev/null && sha256sum $names 2>/dev/null || :; }
lock() {
    for file in "$d/sent/lock,$$",*,"$who"; do [ ! -e "$file" ] || return 0; done
    probe $$
    mine=$d/sent/lock,$$,$born,$who
    : >"$mine"
    for file in "$d"/sent/lock,*; do
        IFS=,; set -- ${file##*/}; unset IFS
        [ "$4" != "$who" ] || continue
        probe "$2"
        if [ "$born" = "$3" ]; then rm "$mine"; echo "locked by ${4%.*} $2"; exit; fi
        rm -f "$file"
    done
}
"""

_READ = """
is_mine || names= more= who=
if [ -n "$who" ] && [ -d "$d/sent" ]; then lock; fi
[ ! -e "$data" ] || echo "has data"
[ ! -e "$data/meta" ] || echo "has a store"
echo "digest ${names:+$(digest)}"
for name in $names $more; do
    [ ! -s "$d/$name" ] || { echo "$mark$name"; cat "$d/$name"; }
done
"""

_BEGIN = """
[ -s "$d/dkv.yaml" ] && [ -d "$d/sent" ] && [ -d "$d/certs" ] && is_mine || prepare
lock
[ "$(digest)" = "$digest" ] || { echo "$d has just changed: try again"; exit 1; }
"""

_PUT = """
printf %s "$text" >"$d/$name.new"
case $name in sent/*) ;; *) hand_over "$d/$name.new" ;; esac
sync "$d/$name.new" 2>/dev/null || :
mv -f "$d/$name.new" "$d/$name"
"""


@dataclass
class Snapshot:
    """What a machine has of a node. Empty files count as missing."""

    files: dict[str, str]
    digest: str
    has_data: bool
    has_store: bool

    @property
    def is_installed(self) -> bool:
        return CONFIGURATION in self.files

    @property
    def ledger(self) -> ledger.Ledger | None:
        return ledger.parse(self.files.get(LEDGER, ""))


def _run(process: Remote, script: str, who: str, *, insists: bool, **values: str) -> str:
    names = f"{CONFIGURATION} {AUTHORITY} {LEDGER} certs/{process.id}.pem certs/{process.id}.key"
    script = assignments(names=names, who=who, **values) + _FUNCTIONS + script
    said = process._run(script) if insists else process.ask(script)
    if holder := re.fullmatch(r"locked by (\S+) (\d+)\n", said):
        raise LockedError(
            f"{holder[1]} is changing this cluster, so try again later. If that computer is gone, "
            f"end its shell, which is process {holder[2]} on {process.shell.destination}",
            nodes=(process.id,),
        )
    return said


def read(process: Remote, who: str = "", *, insists: bool = False) -> Snapshot:
    """Also locks the files for `who`. `insists`: even if the machine has just been silent."""
    mark, more = secrets.token_hex(16), f"{BACKUP_UNIT} {BACKUP_VARIABLES}"
    try:
        head, *parts = _run(process, _READ, who, insists=insists, mark=mark, more=more).split(mark)
    except InputOutputError as error:
        if not (begun := re.findall(f"{mark}(.*)", error.message)):
            raise
        # The message has the files that were read so far, with their secrets.
        path = process.path(begun[-1])
        raise InputOutputError(f"cannot read {path}", nodes=(process.id,)) from None
    files = {name: text for name, _, text in (part.partition("\n") for part in parts)}
    digest = head.rpartition("digest ")[2].removesuffix("\n")
    return Snapshot(files, digest, "has data" in head, "has a store" in head)


def write(process: Remote, who: str, before: Snapshot, files: Mapping[str, str]) -> None:
    """Replaces these files in their order."""
    script = "".join(assignments(name=name, text=text) + _PUT for name, text in files.items())
    _run(process, _BEGIN + script, who, insists=True, digest=before.digest)
    before.files |= files


def unlock(process: Remote, who: str) -> None:
    with contextlib.suppress(Error):
        if process.shell.is_connected:
            process.ask(assignments(who=who) + 'rm -f "$d"/sent/lock,*,"$who"')
