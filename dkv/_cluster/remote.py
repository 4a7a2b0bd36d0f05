"""A node on another machine. It needs a POSIX shell there, and tools that BusyBox has too.

All its files are in one directory, whose name has the id of the cluster:

    dkv-node  dkv.yaml  certs/  data/  log
    pid       the process id, and when the process began: ids are used again
    status    the process id and the exit status, written by the shell that waits for the node
    ports     keeps other clusters off its ports while it is down
    sent/     the deployment's ledger, and the lock of a running command (node_files.py)

The node does not depend on any connection. That of an experiment has a *guard*: a second shell,
which kills the node and removes its files when the connection ends.
"""

import base64
import contextlib
import re
import signal
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple

from dkv._cluster import machine as _machine
from dkv._cluster.runner import STOP_TIMEOUT_S, Runner, State, check_is_node
from dkv._cluster.setup import Setup
from dkv._cluster.ssh import Shell, assignments
from dkv._warn import warn
from dkv.errors import (
    Error,
    InputOutputError,
    InvalidArgumentError,
    PreconditionError,
    UnavailableError,
)
from dkv.ring import Member

POLL_S = 0.05
RELOAD_S = 10.0
BLOCKED_S = 10.0  # how long a port may be open on its machine, but closed from here

Ending = Literal["remove", "stop", "stay"]
"""What happens to a node when the program ends."""

# `probe PID` sets `state` and `born`, if that process exists.
PROBE = """
probe() {
    state= born=
    stat=$(cat "/proc/$1/stat" 2>/dev/null) || return 0
    set -- ${stat##*) }
    [ "$1${18}" = Z1 ] || state=$1 born=$(cat /proc/sys/kernel/random/boot_id):${20}
}
"""

# `look` sets `pid` and `state` if the node is running, and otherwise perhaps `status`.
_FUNCTIONS = """
look() {
    pid= state= status=
    [ -s "$d/pid" ] || return 0
    read -r pid was <"$d/pid"
    probe "$pid"
    [ -z "$born" ] || [ "$born" != "$was" ] || return 0
    ended=$(cat "$d/status" 2>/dev/null) || :
    case $ended in "$pid "*) status=${ended#* } ;; *) status=unknown ;; esac
    [ "$status" = unknown ] || [ "$status" -le 128 ] || status=$((128 - status))
    pid= state=
}
prepare() {
    mkdir -p "$d/certs" "$d/sent"
    printf 'port %s\\n' $ports >"$d/ports"
}
is_mine() { :; }
hand_over() { :; }
launch() {
    cd "$d"
    unset DKV_NODE_FAULTS
    [ -z "$faults" ] || export DKV_NODE_FAULTS="$faults"
    ulimit -n "$(ulimit -H -n)" 2>/dev/null || :
    # The substitution ends when the waiting shell has written the process id.
    : "$( (
        set +e
        trap '' HUP
        $(command -v setsid) "$program" --config "$d/dkv.yaml" $options >>log 2>&1 &
        probe $!
        echo "$! ${born:-never}" >"$d/pid" || kill -s KILL $!
        exec >/dev/null
        wait $!
        echo "$! $?" >"$d/status"
    ) 2>/dev/null &)"
}
keep_down() { :; }
remove_backup() { :; }
show_log() { [ ! -e "$d/log" ] || cat "$d/log"; }
remove_data() { rm -rf "$data"; }
remove() {
    [ ! -e "$d" ] || mv "$d" "$d~"  # the waiting shell must not write into it meanwhile
    rm -rf "$d~"
    rmdir "${d%/*}" 2>/dev/null || :
}
"""

_RECEIVE = """
if ! head -c "$size" >"$program.new" || [ "$(wc -c <"$program.new")" -ne "$size" ]; then
    rm -f "$program.new"  # a running node needs the space
    echo "dkv-node needs $((size / 1024)) KiB in ${program%/*}; is the disk full?"
    df -Pk "${program%/*}"
    exit 1
fi
chmod 755 "$program.new"
"""

_SWITCH = """
rm -f "$program.old"
[ ! -e "$program" ] || ln "$program" "$program.old" || cp -p "$program" "$program.old"
mv -f "$program.new" "$program"
"""

# On a full disk, a node cannot even log why it ends.
_SCARCE_SPACE = """
set -- $(df -Pk "${data%/*}" 2>/dev/null | tail -n 1)
if [ "$4" -lt 4096 ] 2>/dev/null; then echo "Its disk is full: $4 KiB are free in ${data%/*}"; fi
"""

_CHECK = """
is_mine && [ -e "$program" ] || exit 0
printf %s "$text" | "$program" --config - --print-config >/dev/null && echo 0 || echo $?
"""

# An interrupted upgrade may have replaced the file of a running program.
_PROGRAM_HASH = """
look
is_mine || exit 0
sha256sum "/proc/${pid:-0}/exe" 2>/dev/null || sha256sum "$program" 2>/dev/null || :
"""

# The log events users_loaded and users_not_loaded.
_LOADED = "the users were read again"
_LAST_RELOAD = f"show_log | grep -E '{_LOADED}|the former users stay' | tail -n 1"

_SET_ASIDE = """
is_mine && [ -n "$(ls "$data" 2>/dev/null | grep -v -e '^lock$' -e '^lost+found$')" ] || exit 0
old=${data%/*}/old-$(date -u +%Y%m%dT%H%M%SZ)
mkdir -p "$old/${data##*/}"
mv "$data"/* "$old/${data##*/}"
"""

_KILL = 'look; [ -z "$pid" ] || kill -s KILL "$pid"\n'

_MISSING = "not found|No such file"
_CAUSES = {
    "GLIBC_": "its C library is too old; the dkv-node of a wheel needs glibc 2.28",
    "shared libraries": "it lacks a library; the dkv-node of a wheel needs only glibc",
    _MISSING: "it lacks glibc, as Alpine does; use dkv's container there",
    "Permission denied": "programs may not run in that directory; choose another remote_directory",
}


@dataclass
class Place:
    """Where a node runs, as cluster.json records it."""

    machine: str
    host: str
    listen: str
    port: int
    plain_port: int
    directory: str
    slot: int = 1
    """Which of the machine's services the node is; see service.py."""

    def recorded(self) -> dict[str, Any]:
        """Only further services have a `slot`. Releases before 0.7.0 would confuse these with the
        first one, but fail at the unknown field before they change anything."""
        return {name: one for name, one in asdict(self).items() if (name, one) != ("slot", 1)}


class _Look(NamedTuple):
    state: State
    pid: int | None = None
    status: str = ""


class Glance:
    """Looks at a node in another thread, so that the caller need not wait for its machine."""

    def __init__(self, look: Callable[[], _Look]) -> None:
        self.is_done = threading.Event()
        self._seen: tuple[str, int | None] = ("unknown", None)
        try:
            threading.Thread(target=self._take, args=[look], daemon=True).start()
        except RuntimeError:  # the interpreter is ending
            self._take(look)

    def _take(self, look: Callable[[], _Look]) -> None:
        try:
            with contextlib.suppress(Error):
                self._seen = look()[:2]
        finally:
            self.is_done.set()

    def result(self, deadline: float) -> tuple[str, int | None]:
        """The state and the process id, as far as they are known at the `deadline`."""
        self.is_done.wait(max(0, deadline - time.monotonic()))
        return self._seen


class Remote(Runner):
    """A node that a shell has started. `directory` is that of the cluster, on this computer."""

    data_name, tls_name = "data", "certs"

    def __init__(
        self, id: str, directory: Path, place: Place, shell: Shell, setup: Setup, ending: Ending
    ) -> None:
        super().__init__(id, directory, place.host, place.port, place.plain_port)
        self.place, self.listen, self.shell = place, place.listen, shell
        self.has_tls = bool(setup.tls)
        bound = Setup(plain=setup.plain).options(place.listen).get("listen", {})
        self.bindings = {f"listen/{key}": address for key, address in bound.items()}
        self.staged_version = ""
        self._head = PROBE + assignments(
            d=place.directory,
            data=f"{place.directory}/data",
            program=f"{place.directory}/dkv-node",
            ports=f"{place.port} {place.plain_port}",
            options="" if setup.tls else "--insecure",
            faults=f"{place.directory}/faults" if setup.faults else "",
        )
        self._head += _FUNCTIONS
        # A start may still be running when the program dies.
        last_words = f"{self._head}{_KILL}sleep 1; {_KILL}{'remove' * (ending == 'remove')}"
        self.guard = Shell(shell.destination, shell.config, last_words=last_words)
        self._is_guarded = ending != "stay"
        self._was_started = self._is_starting = self._was_ended = False  # by this program
        self._blocked_since: float | None = None
        self._glance: Glance | None = None

    def described(self, member: Member) -> Member:
        """Nodes on the same machine have the same host, unless the user has named another."""
        host = re.sub("[^A-Za-z0-9._-]", "-", self.host)[:64]
        named = member if member.host != member.id else replace(member, host=host)
        return super().described(named)

    def __str__(self) -> str:
        return f"node {self.id} on {self.shell.destination}"

    def _run(self, script: str, sent: bytes | None = None, **values: object) -> str:
        try:
            return self.shell.run(self._head + assignments(**values) + script, sent)
        except Error as error:
            error.nodes = (self.id,)
            raise

    def ask(self, script: str) -> str:
        """Runs a script, unless the machine has just been silent."""
        return self.shell.ask(self._head + script)

    # ---- files ----

    def path(self, name: str) -> str:
        """Names one of the node's files in a message."""
        return f"{self.shell.destination}:{self.place.directory}/{name}"

    def read_faults(self) -> str:
        return self._run('[ ! -e "$d/faults" ] || cat "$d/faults"')

    def write_faults(self, text: str) -> None:
        script = 'printf %s "$text" >"$d/faults.new"; mv -f "$d/faults.new" "$d/faults"'
        self._run(script if text else 'rm -f "$d/faults"', text=text)

    def has_data(self) -> bool:
        try:
            return bool(self.ask('[ ! -e "$data" ] || echo yes'))
        except UnavailableError:
            return True

    def remove_data(self) -> None:
        self._run("remove_data")

    def read_log(self) -> str:
        return self._run("show_log")

    def log_length(self) -> int:
        return int(self._run("show_log | wc -c"))

    def log_end(self) -> str:
        try:
            end = self._run("show_log | tail -n 5").rstrip() or "(nothing)"
            return f"{end}\n{self._run(_SCARCE_SPACE)}".rstrip()
        except UnavailableError as error:
            return f"(unknown: {error})"

    def begin_guard(self) -> None:
        """Comes before the first file of an experiment."""
        if self._is_guarded:
            self.guard.run(":")

    # ---- the program ----

    def has_program(self) -> bool:
        return not self._run('[ -e "$program" ] || echo missing')

    def fetch_program(self) -> bytes:
        return base64.b64decode(self._run('base64 <"$program"'))

    def check_configuration(self, text: str) -> bool:
        """Lets the machine's dkv-node look for mistakes. Returns False if it cannot."""
        said, _, status = self._run(_CHECK, text=text).strip().rpartition("\n")
        if status == "2":
            raise invalid_settings(said)
        return status == "0"

    def reload_users(self) -> bool:
        """Lets a running node read its users again. Returns False if it needs a restart."""
        if not self.is_in_use():
            return True
        before, deadline = self._run(_LAST_RELOAD), time.monotonic() + RELOAD_S
        self.send(signal.SIGHUP)
        while (last := self._run(_LAST_RELOAD)) == before and time.monotonic() < deadline:
            time.sleep(POLL_S)
        return last != before and _LOADED in last

    def program_hash(self) -> str:
        """The SHA-256 of the node's program; "" if it has none."""
        return self._run(_PROGRAM_HASH).lstrip("\\")[:64]

    def stage(self, program: Path) -> None:
        content = program.read_bytes()
        self._run("prepare")
        self._run(_RECEIVE, content, size=len(content))
        try:
            said = self._run('"$program.new" --version || { rm "$program.new"; exit 1; }')
        except InputOutputError as error:
            said = error.message.removeprefix(f"machine {self.shell.destination}: ")
            cause = _cause(said, is_script=content.startswith(b"#!"))
            raise PreconditionError(
                f"{program} cannot run on machine {self.shell.destination}: {cause}",
                nodes=(self.id,),
            ) from None
        check_is_node(program, said)
        self.staged_version = _version_in(said)

    def unstage(self) -> None:
        self._run('rm -f "$program.new"')

    def switch(self) -> None:
        self._run(_SWITCH)

    def switch_back(self) -> None:
        self._run('mv -f "$program.old" "$program"')

    def drop_former(self) -> None:
        self._run('rm -f "$program.old"')

    def version(self) -> str:
        return _version_in(self._run('is_mine; "$program" --version'))

    # ---- the process ----

    def _look(self) -> _Look:
        try:
            answer = self.ask('look; echo "$pid,$state,$status"')
        except UnavailableError:
            return _Look("unreachable")
        pid, state, status = answer.splitlines()[-1].split(",")
        if not state:
            return _Look("ended", None, status)
        return _Look("paused" if state in "Tt" else "running", int(pid))

    def glance(self) -> Glance:
        """Begins a look, unless the last one still waits for the machine."""
        if self._glance is None or self._glance.is_done.is_set():
            self._glance = Glance(self._look)
        return self._glance

    @property
    def pid(self) -> int | None:
        return self._look().pid

    @property
    def state(self) -> State:
        return self._look().state

    @property
    def exit_status(self) -> int | None:
        if self._was_ended:
            return None
        for _ in range(10):  # it is written a moment after the end, but not after a power cut
            if (status := self._look().status) != "unknown":
                return int(status) if status else None
            time.sleep(POLL_S)
        return None

    @property
    def should_answer(self) -> bool:
        state = self.state
        if state == "ended":
            return self._was_started and self.exit_status != 0
        return state == "running" or (state == "unreachable" and self._is_starting)

    def is_in_use(self) -> bool:
        return bool(self._run('look; printf %s "$pid"'))

    def launch(self) -> None:
        """Starts the installed node, unless it is running."""
        self._launch()

    def _launch(self, **values: str) -> None:
        self._run('look; if [ -z "$pid" ]; then launch; fi', None, **values)
        self._was_started = self._is_starting = True
        self._was_ended, self._blocked_since = False, None

    def listens(self) -> bool:
        if super().listens():
            self._is_starting = False  # from now on, the loss of its machine fails no wait
            return True
        if self.port in _machine.ports_in(self._run(_machine.LISTENING)):
            self._blocked_since = self._blocked_since or time.monotonic()
            if time.monotonic() > self._blocked_since + BLOCKED_S:
                self._blocked_since = None
                raise self._blocked(f"{self} is running, but")
        return False

    def check_port(self) -> None:
        """Raises `UnavailableError` if a firewall drops connections to a new node.

        The node listens only when it is a member. Until then, its machine refuses connections.
        """
        try:
            socket.create_connection((self.host, self.port), BLOCKED_S).close()
        except ConnectionRefusedError:
            pass
        except OSError as error:
            raise self._blocked(f"{self} cannot join, because") from error

    def _blocked(self, beginning: str) -> UnavailableError:
        return UnavailableError(
            f"{beginning} this computer cannot reach {self.address}: open the ports in the "
            "firewall, or name another address for the machine, as in "
            f"'{self.shell.destination}=10.0.0.1'",
            nodes=(self.id,),
        )

    def send(self, number: signal.Signals) -> None:
        self._run(_signal(number))

    def send_end(self, number: signal.Signals) -> None:
        self._run(f"{_signal(number, signal.SIGCONT)}keep_down")
        self._was_started = self._is_starting = False
        self._was_ended = True

    def _wait_while(self, *states: State) -> bool:
        deadline = time.monotonic() + STOP_TIMEOUT_S
        while self.state in states:
            if time.monotonic() > deadline:
                return False
            time.sleep(POLL_S)
        return True

    def pause(self) -> None:
        self.send(signal.SIGSTOP)
        self._wait_while("running")

    def wait_end(self) -> bool:
        in_time = self._wait_while("running", "paused")
        if not in_time:
            self.send(signal.SIGKILL)
            self._wait_while("running", "paused")
        return in_time

    def stop_backup(self) -> bool:
        """Waits for the end of the machine's backup service. Returns whether one was running."""
        return False

    def remove(self, *, keep: bool) -> None:
        """Like `discard`, but raises an error if the machine does not answer."""
        self.send_end(signal.SIGINT if keep else signal.SIGKILL)
        self.wait_end()
        if not keep:
            self._run("remove")
        self.guard.close()

    def clear(self) -> None:
        """Ends the node, moves its store aside, and removes a backup that would save the void."""
        self._run("if is_mine; then remove_backup; fi")
        self.send_end(signal.SIGKILL)
        self.wait_end()
        self._run(_SET_ASIDE)

    def _where(self) -> str:
        return self.place.directory

    def discard(self, *, keep: bool) -> None:
        try:
            self.remove(keep=keep)
        except Error as error:
            self.guard.hang_up()
            self.guard.close()
            warn(f"{self} may still be running, and its files stay in {self._where()}: {error}")
            return
        if not keep:
            with contextlib.suppress(FileNotFoundError):
                self.configuration.unlink()  # its id is free again


def invalid_settings(said: str) -> InvalidArgumentError:
    """The error for what dkv-node has said about a configuration on its standard input."""
    lines = re.sub(r"(?m)^dkv-node: (-(:\d+)?: )?", "", said).splitlines()
    return InvalidArgumentError("; ".join(lines))


def _version_in(said: str) -> str:
    found = re.search(r"(?m)^dkv-node (\S+)", said)
    return found[1] if found else ""


def _signal(*numbers: signal.Signals) -> str:
    """A script that sends signals to the node, if it is running."""
    kills = (
        f'[ -z "$pid" ] || kill -s {one.name[3:]} "$pid" 2>/dev/null || :\n' for one in numbers
    )
    return f"look\n{''.join(kills)}"


def _cause(said: str, *, is_script: bool) -> str:
    """Explains what the machine has said about a program that does not start."""
    said = said.splitlines()[0]
    if is_script and "GLIBC_" not in said and re.search(_MISSING, said):  # like that of pip
        return f"it is only a script; name dkv/bin/dkv-node in that installation ({said})"
    causes = (cause for pattern, cause in _CAUSES.items() if re.search(pattern, said))
    return next((f"{cause} ({said})" for cause in causes), said)
