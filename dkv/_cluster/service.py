"""A node on another machine that systemd runs, with the unit and the paths of the manual.

These paths are the same for every cluster. So /etc/dkv/owner names the cluster and the node, and
the scripts touch nothing on a machine where it names another one, or is missing. The one exception
is `move_old_data`, which renames the data directory to /var/lib/dkv/old-TIME.

The program is in /usr/local/bin, where a new file gets the SELinux label of an executable. It is
not called dkv-node there, because pip may own that name. A node installed by 0.4.0 keeps the path
that its unit names.

A machine's nodes are numbered by their *slots*. From the second on, all names end with the slot:
dkv-node-2.service, /etc/dkv-2, /var/lib/dkv/data-2 and so on. One unit with `dkv-node --members`
would need fewer files. But then a further node could not join while the others run, the first
one's data would have to move, and no node could be stopped, wiped or rolled back alone.
"""

import re
import signal
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from dkv._cluster.remote import POLL_S, Place, Remote
from dkv._cluster.runner import STOP_TIMEOUT_S
from dkv._cluster.setup import Setup
from dkv._cluster.ssh import Shell, assignments
from dkv.errors import InputOutputError, PreconditionError, TimeoutError

DIRECTORY = "/etc/dkv"
PROGRAM = "/usr/local/bin/dkv-service"
DATA = "/var/lib/dkv/data"
BACKUP_HOME = "/usr/local/lib/dkv-backup"
BACKUP_RECORD = "backup.json"  # see backup_service.py
UNIT = Path(__file__).parent.with_name("files") / "dkv-node.service"

# They replace those of remote.py.
_FUNCTIONS = """
unit=/etc/systemd/system/$service.service
backup_unit=/etc/systemd/system/dkv-backup.service
lib=/usr/local/lib/dkv
if grep -qs "^[^#]*$lib/dkv-node" "$unit"; then program=$lib/dkv-node; fi
is_mine() { [ "$(cat "$d/owner" 2>/dev/null)" = "$owner" ]; }
check() {
    [ -d /run/systemd/system ] || { echo "it does not run systemd"; exit 1; }
    if is_mine; then return; fi
    found=$(cat "$d/owner" 2>/dev/null) || :
    advice="to move it aside, run 'dkv machine add' or 'replace' with --move-old-data"
    if [ "${found% *}" = "${owner% *}" ]; then
        echo "it still has the data of this cluster's node ${found#* }; $advice"
        exit 1
    fi
    check_no_files
    [ ! -e "$data" ] || { echo "$data has the data of another node; $advice"; exit 1; }
}
check_no_files() {
    for path in "$d"/* "$unit" "/etc/default/$service" "$program"; do
        [ ! -e "$path" ] || refuse "$path" "$found"
    done
    for path in /etc/dkv/owner /etc/dkv-[0-9]*/owner; do
        other=$(cat "$path" 2>/dev/null) || continue
        [ "${other% *}" = "${owner% *}" ] || refuse "$path" "$other"
    done
    [ "$service" = dkv-node ] || return 0
    for path in "${data%/*}"/*; do
        case $path in "$data" | "$data"-[0-9]* | */lost+found | */old-*) continue ;; esac
        [ ! -e "$path" ] || refuse "$path" "$found"
    done
}
refuse() {
    echo "$1 belongs to another node, and a machine's services must be of one cluster"
    [ -n "$2" ] || exit 1
    echo "That is ${2#* } of the cluster with the id ${2% *}."
    echo "To free the machine, run 'dkv machine remove' with that cluster's directory."
    echo "If you have lost that directory, 'dkv attach' rebuilds it."
    exit 1
}
shown() { systemctl show --property "$1" --value "$service"; }
look() {
    pid= state= status=
    is_mine || return 0
    pid=$(shown MainPID)
    probe "${pid:-0}"
    [ -z "$state" ] || return 0
    pid=
    case $(shown ExecMainCode) in
    1) status=$(shown ExecMainStatus) ;;
    2 | 3) status=-$(shown ExecMainStatus) ;;
    esac
}
prepare() {
    check
    umask 022
    mkdir -p "$d"
    is_mine || (set -C; echo "$owner" >"$d/owner")
    mkdir -p "$d/certs" "$d/sent" "${program%/*}"
    id dkv >/dev/null 2>&1 ||
        useradd --system --user-group --no-create-home --shell /usr/sbin/nologin dkv
    umask 077
}
hand_over() { chown dkv "$1"; }
launch() {
    umask 022
    mkdir -p /etc/default
    [ -s "/etc/default/$service" ] || echo "DKV_OPTIONS=$options" >"/etc/default/$service"
    [ -s "$unit" ] || { printf %s "$text" >"$unit.new"; mv "$unit.new" "$unit"; }
    if [ "$program" = "$lib/dkv-node" ] && ! grep -q StartLimit "$unit"; then
        sed -i '/^.Unit.$/a StartLimitIntervalSec=0' "$unit"  # 0.4.0 lacked it
    fi
    systemctl daemon-reload
    systemctl --quiet enable "$service"
    systemctl reset-failed "$service" 2>/dev/null || :
    systemctl start "$service" || { show_log | tail -n 9; exit 1; }
}
keep_down() { if is_mine && [ -e "$unit" ]; then systemctl --no-block stop "$service"; fi; }
show_log() { journalctl --quiet --no-pager --output cat --unit "$service"; }
remove_data() { check; rm -rf "$data"; }
has_others_backup() { grep -s ^WantedBy= "$backup_unit" | grep -qv "=$service.service"; }
remove_backup() {
    if has_others_backup; then rm -rf "$d/backup"; return; fi
    [ ! -e "$backup_unit" ] || systemctl --quiet --now disable dkv-backup
    rm -rf "$backup_unit" "$backup_home" "$d/backup"
}
remove() {
    is_mine || return 0
    remove_backup
    [ ! -e "$unit" ] || systemctl --quiet disable "$service"
    rm -rf "$unit" "/etc/default/$service" "$data" "$program" "$program.new" "$program.old"
    rm -rf "$lib/$service" "$d/certs" "$d/sent" "$d/dkv.yaml" "$d/owner"
    rmdir "$d" "${data%/*}" "$lib" 2>/dev/null || :
    systemctl daemon-reload
}
"""

# Data without an owner is that of a machine whose system was reinstalled. A member that `stays`
# keeps its installation. The data moves first, because `remove` would delete it.
_MOVE_OLD_DATA = """
found=$(cat "$d/owner" 2>/dev/null) || :
if [ "${found% *}" = "${owner% *}" ]; then
    case " $members " in *" ${found#* } "*)
        echo "its node ${found#* } is still a member of the cluster"; exit 1 ;;
    esac
    owner=$found
    [ ! -e "$unit" ] || systemctl stop "$service"
else
    check_no_files
fi
if [ -e "$data" ]; then
    [ ! -e "$data/lock" ] || flock -w 20 "$data/lock" true || { echo "$data is in use"; exit 1; }
    if [ -z "$old" ]; then
        old=${data%/*}/old-$(date -u +%Y%m%dT%H%M%SZ)
        mkdir "$old"
    fi
    [ ! -e "$d/dkv.yaml" ] || cp "$d/dkv.yaml" "$old/${d##*/}.yaml"
    mv "$data" "$old"
    echo "moved $old"
fi
[ "${found#* }" = "$stays" ] || remove
"""

_LIST_SLOTS = f"ls -d {DIRECTORY}-[0-9]*/owner {DATA}-[0-9]* 2>/dev/null || :"

_STOP_BACKUP = """
if is_mine && [ -e "$backup_unit" ] && ! has_others_backup; then
    if systemctl --quiet is-active dkv-backup; then echo was running; fi
    systemctl stop dkv-backup
fi
"""


def in_slot(name: str, slot: int) -> str:
    """The name of a unit, file or directory for the node in this slot.

    >>> in_slot(DIRECTORY, 1), in_slot(DIRECTORY, 2)
    ('/etc/dkv', '/etc/dkv-2')
    """
    return name if slot == 1 else f"{name}-{slot}"


def used_slots(shell: Shell) -> set[int]:
    """The first slot, and all others in which a node has left files on the machine."""
    return {1, *map(int, re.findall(r"(?m)-(\d\d?)(?:/owner)?$", shell.run(_LIST_SLOTS)))}


class Service(Remote):
    """`owner` is the id of the cluster."""

    def __init__(
        self, id: str, directory: Path, place: Place, shell: Shell, setup: Setup, owner: str
    ) -> None:
        super().__init__(id, directory, place, shell, setup, "stay")
        self.unit = in_slot("dkv-node", place.slot)
        self.data_name, self._program = in_slot(DATA, place.slot), in_slot(PROGRAM, place.slot)
        self._head += assignments(service=self.unit, data=self.data_name, program=self._program)
        self._head += assignments(owner=f"{owner} {id}", backup_home=BACKUP_HOME) + _FUNCTIONS

    def check(self) -> None:
        """Raises `PreconditionError` if the machine has no systemd, or another node."""
        self._require("check")

    def move_old_data(self, others: Iterable[str], stays: str, old: str | None) -> str | None:
        """Moves the data into the directory `old`, or a new one, and returns that directory.

        `stays` is the member that has this slot, if there is one, and `others` are all others.
        """
        said = self._require(_MOVE_OLD_DATA, members=" ".join(others), stays=stays, old=old or "")
        moved = re.search("(?m)^moved (.*)", said)
        return moved[1] if moved else old

    def stop_backup(self) -> bool:
        """The backup starts again with the node."""
        return "was running" in self._run(_STOP_BACKUP)

    def _require(self, script: str, **values: str) -> str:
        try:
            return self._run(script, None, **values)
        except InputOutputError as error:
            raise PreconditionError(error.message, nodes=(self.id,) if self.id else ()) from None

    def _where(self) -> str:
        return f"{self.place.directory} and {self.data_name}"

    def launch(self) -> None:
        unit = UNIT.read_text(encoding="utf-8")
        unit = unit[unit.index("[Unit]") :]
        unit = re.sub(r"(?m)^(Exec\w+=)\S+/dkv-node\b", rf"\1{self._program}", unit)
        unit = unit.replace(f"{DIRECTORY}/", f"{self.place.directory}/")
        self._launch(text=unit.replace("/etc/default/dkv-node", f"/etc/default/{self.unit}"))


def restart_together(services: Sequence[Service]) -> None:
    """Restarts running nodes of one machine, and returns when each has a new process.

    A single command lets systemd restart them all. With commands for each node, the last one
    would be down for longer than requests wait.
    """
    former = {one: one.pid for one in services}
    units = " ".join(one.unit for one in services)
    services[0]._run("systemctl daemon-reload; systemctl --no-block restart $units", units=units)
    deadline = time.monotonic() + STOP_TIMEOUT_S
    while stopping := [one for one, pid in former.items() if pid and one.pid == pid]:
        if time.monotonic() > deadline:
            for one in stopping:
                one.send(signal.SIGKILL)
            ids = [one.id for one in stopping]
            raise TimeoutError(
                f"killed {', '.join(ids)}, which did not stop within {STOP_TIMEOUT_S:.0f} s",
                nodes=ids,
            )
        time.sleep(POLL_S)
    for one in services:
        one.launch()  # waits for a start that has begun, and reports one that fails
