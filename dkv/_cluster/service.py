"""A node on another machine that systemd runs, with the unit and the paths of the manual.

These paths are the same for every cluster. So /etc/dkv/owner names the cluster and the node, and
the scripts touch nothing on a machine where it names another one, or is missing. The one exception
is `move_old_data`, which renames the data directory to /var/lib/dkv/old-TIME.

The program is in /usr/local/bin, where a new file gets the SELinux label of an executable. It is
not called dkv-node there, because pip may own that name. A node installed by 0.4.0 keeps the path
that its unit names.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from dkv._cluster.remote import Place, Remote
from dkv._cluster.setup import Setup
from dkv._cluster.ssh import Shell, assignments
from dkv.errors import InputOutputError, PreconditionError

DIRECTORY = "/etc/dkv"
PROGRAM = "/usr/local/bin/dkv-service"
DATA = "/var/lib/dkv/data"
BACKUP_HOME = "/usr/local/lib/dkv-backup"
BACKUP_RECORD = "backup.json"  # see backup_service.py
UNIT = Path(__file__).parent.with_name("files") / "dkv-node.service"

# They replace those of remote.py.
_FUNCTIONS = """
unit=/etc/systemd/system/dkv-node.service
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
    for path in "$d"/* "${data%/*}"/* "$unit" /etc/default/dkv-node "$program"; do
        case $path in "$data" | */lost+found | "${data%/*}"/old-*) continue ;; esac
        [ -e "$path" ] || continue
        echo "$path belongs to another node, and systemd runs one on each machine"
        [ -n "$found" ] || exit 1
        echo "That is ${found#* } of the cluster with the id ${found% *}."
        echo "To free the machine, run 'dkv machine remove' with that cluster's directory."
        echo "If you have lost that directory, 'dkv attach' rebuilds it."
        exit 1
    done
}
shown() { systemctl show --property "$1" --value dkv-node; }
look() {
    pid= state= status=
    is_mine || return 0
    pid=$(shown MainPID)
    probe "$pid"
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
    [ -s /etc/default/dkv-node ] || echo "DKV_OPTIONS=$options" >/etc/default/dkv-node
    [ -s "$unit" ] || { printf %s "$text" >"$unit.new"; mv "$unit.new" "$unit"; }
    if [ "$program" = "$lib/dkv-node" ] && ! grep -q StartLimit "$unit"; then
        sed -i '/^.Unit.$/a StartLimitIntervalSec=0' "$unit"  # 0.4.0 lacked it
    fi
    systemctl daemon-reload
    systemctl --quiet enable dkv-node
    systemctl reset-failed dkv-node 2>/dev/null || :
    systemctl start dkv-node || { show_log | tail -n 9; exit 1; }
}
keep_down() { if is_mine && [ -e "$unit" ]; then systemctl --no-block stop dkv-node; fi; }
show_log() { journalctl --quiet --no-pager --output cat --unit dkv-node; }
remove_data() { check; rm -rf "$data"; }
remove_backup() {
    [ ! -e "$backup_unit" ] || systemctl --quiet --now disable dkv-backup
    rm -rf "$backup_unit" "$backup_home" "$d/backup"
}
remove() {
    is_mine || return 0
    remove_backup
    [ ! -e "$unit" ] || systemctl --quiet disable dkv-node
    rm -rf "$unit" /etc/default/dkv-node "$data" "$program" "$program.new" "$program.old"
    rm -rf "$lib/dkv-node" "$d/certs" "$d/sent" "$d/dkv.yaml" "$d/owner"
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
    [ ! -e "$unit" ] || systemctl stop dkv-node
else
    check_no_files
fi
if [ -e "$data" ]; then
    [ ! -e "$data/lock" ] || flock -w 20 "$data/lock" true || { echo "$data is in use"; exit 1; }
    old=${data%/*}/old-$(date -u +%Y%m%dT%H%M%SZ)
    mkdir "$old"
    [ ! -e "$d/dkv.yaml" ] || cp "$d/dkv.yaml" "$old"
    mv "$data" "$old"
    echo "moved $old"
fi
[ "${found#* }" = "$stays" ] || remove
"""

_STOP_BACKUP = """
if is_mine && [ -e "$backup_unit" ]; then
    if systemctl --quiet is-active dkv-backup; then echo was running; fi
    systemctl stop dkv-backup
fi
"""


class Service(Remote):
    """`owner` is the id of the cluster."""

    data_name = DATA

    def __init__(
        self, id: str, directory: Path, place: Place, shell: Shell, setup: Setup, owner: str
    ) -> None:
        super().__init__(id, directory, place, shell, setup, "stay")
        self._head += assignments(data=DATA, program=PROGRAM, owner=f"{owner} {id}")
        self._head += assignments(backup_home=BACKUP_HOME) + _FUNCTIONS

    def check(self) -> None:
        """Raises `PreconditionError` if the machine has no systemd, or another node."""
        self._require("check")

    def move_old_data(self, elsewhere: Iterable[str], here: Iterable[str]) -> str | None:
        """Returns the data's new place. The arguments are the members, by their machines."""
        said = self._require(_MOVE_OLD_DATA, members=" ".join(elsewhere), stays="".join(here))
        moved = re.search("(?m)^moved (.*)", said)
        return moved[1] if moved else None

    def stop_backup(self) -> bool:
        """The backup starts again with the node."""
        return "was running" in self._run(_STOP_BACKUP)

    def _require(self, script: str, **values: str) -> str:
        try:
            return self._run(script, None, **values)
        except InputOutputError as error:
            raise PreconditionError(error.message, nodes=(self.id,) if self.id else ()) from None

    def _where(self) -> str:
        return f"{DIRECTORY} and {DATA}"

    def launch(self) -> None:
        unit = UNIT.read_text(encoding="utf-8")
        unit = re.sub(
            r"(?m)^(Exec\w+=)\S+/dkv-node\b", rf"\1{PROGRAM}", unit[unit.index("[Unit]") :]
        )
        self._launch(text=unit)
