#!/usr/bin/env bash
# A real one-machine Kubernetes and a Docker engine, for `make test-kubernetes`. It needs root on
# Debian 12, and keeps everything in build/lab, or in the directory $LAB (about 5 GB).
#
#   lab.sh check              fails with the reason if this machine cannot run the lab
#   fetch.sh                  downloads the programs; nothing else uses the network
#   lab.sh up                 starts the lab
#   lab.sh run COMMAND...     runs a command in it, such as kubectl, helm, docker or publish.sh
#   lab.sh down               ends all its processes, and deletes its state
#   lab.sh once COMMAND...    up, run and down
#
# The lab has its own network, mount, PID, IPC, UTS and cgroup namespaces, and no route out. It has
# its own /dev, and sees the machine's files and global sysctls read-only. It is no sandbox for
# untrusted code: its programs run as root.
#
# One effect outlasts it: Docker, bridges and iptables may make the kernel load modules, such as
# overlay, bridge, veth and nf_tables.
#
# With cgroup version 1, its cgroups are below the caller's. With version 2, it asks systemd for a
# transient scope.
. "$(dirname "$(realpath "$0")")/common.sh"

MEMORY=8G
LIBRARIES=$LAB/debian/usr/lib/$(uname -m)-linux-gnu
ENVIRONMENT=(
    env -i LANG=C.UTF-8 "LAB=$LAB" "HOME=$STATE" "TMPDIR=$STATE/tmp"
    "PATH=$LAB/bin:$LAB/debian/usr/sbin:$LAB/debian/usr/bin:$LAB/conda/bin:/usr/sbin:/usr/bin"
    "LD_LIBRARY_PATH=$LIBRARIES" "XTABLES_LIBDIR=$LIBRARIES/xtables"
    "KUBECONFIG=$STATE/kubeconfig" DOCKER_HOST=unix:///run/lab-docker.sock
)

check() {
    [ "$(id -u)" = 0 ] || fail "it needs root, for its namespaces and cgroups"
    grep -qs '^VERSION_CODENAME=bookworm' /etc/os-release || fail "it needs Debian 12"
    [ -d "$LAB/conda" ] || command -v micromamba >/dev/null ||
        fail "it needs micromamba, to install Kubernetes from conda-forge"
    unshare --net --mount --pid --ipc --uts --cgroup --fork true ||
        fail "this machine or container does not allow new namespaces"
    if has_cgroup_v2; then
        [ -d /run/systemd/system ] || fail "with cgroup version 2, it needs a running systemd"
    else
        [ -w /sys/fs/cgroup/memory ] || fail "it needs to create cgroups in /sys/fs/cgroup"
    fi
}

# ---- cgroups ----

new_cgroup() {
    mkdir "$1"
    for file in cpuset.cpus cpuset.mems; do
        has_cgroup_v2 || [ ! -e "$1/$file" ] || cat "$1/../$file" >"$1/$file"
    done
}

# Moves this process into the lab's cgroups, or into their child $1.
join_cgroups() {
    while read -r group; do echo $BASHPID >"$group/${1:-}/cgroup.procs"; done <"$STATE/cgroups"
}

# Each is recorded before it exists, so that `down` finds it after any failure.
make_cgroups() {
    if has_cgroup_v2; then
        group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
        [[ $group = */dkv-lab-*.scope ]] || fail "systemd has made no scope for the lab"
        echo "$group" >"$STATE/cgroups"
        new_cgroup "$group/daemons"
        return
    fi
    hierarchies | while read -r name path; do
        group=/sys/fs/cgroup/$name${path%/}/dkv-lab-$$
        echo "$group" >>"$STATE/cgroups"
        new_cgroup "$group"
        new_cgroup "$group/daemons"
        [ "$name" != memory ] || echo $MEMORY >"$group/memory.limit_in_bytes"
    done
    join_cgroups
}

# ---- starting: `up` runs these two steps in one background process ----

enter_cgroups() {
    make_cgroups
    exec unshare --cgroup "$HERE/lab.sh" enter_namespaces
}

# Version 2 allows no processes in a cgroup that shares its resources out, hence "daemons".
enter_namespaces() {
    join_cgroups daemons
    echo $$ >"$STATE/parent"
    exec "${ENVIRONMENT[@]}" unshare --net --mount --pid --ipc --uts --mount-proc --kill-child \
        tini-static "$HERE/boot.sh"
}

has_started() { [ -s "$STATE/parent" ] && pgrep -x -P "$(cat "$STATE/parent")" tini-static; }
is_ready() { [ -e "$STATE/ready" ]; }

# Waits for the condition $2, as long as the process $1 lives. boot.sh limits its own waits.
await() {
    until "$2"; do
        kill -0 "$1" 2>/dev/null || fail "it did not start:"$'\n'"$(cat "$STATE/log/boot.log")"
        sleep 0.2
    done
}

up() {
    local scope=() init
    check
    [ -e "$LAB/base/complete" ] || fail "its programs are missing: run $HERE/fetch.sh"
    mkdir "$STATE" 2>/dev/null || fail "it is up already, or has crashed: run $HERE/lab.sh down"
    trap down EXIT
    mkdir "$STATE"/{log,tmp}
    ! has_cgroup_v2 ||
        scope=(systemd-run --quiet --scope --unit "dkv-lab-$$" -p Delegate=yes -p MemoryMax=$MEMORY)
    setsid "${scope[@]}" "$HERE/lab.sh" enter_cgroups </dev/null &>"$STATE/log/boot.log" &
    await $! has_started >"$STATE/init"
    init=$(cat "$STATE/init")
    ! namespaces_of "$init" | grep -qFx "$(namespaces_of $$)" ||
        fail "it shares a namespace with the machine"
    namespaces_of "$init" >"$STATE/namespaces" # boot.sh waits for this
    await $! is_ready
    trap - EXIT
}

# ---- using and ending it ----

init_pid() { [ -s "$STATE/init" ] && is_in_lab "$(cat "$STATE/init")" && cat "$STATE/init"; }

run() {
    local init
    init=$(init_pid) || fail "it is not up"
    join_cgroups daemons
    exec nsenter --target "$init" --net --mount --pid --ipc --uts --cgroup --wdns="$PWD" \
        "${ENVIRONMENT[@]}" "$@"
}

remove_cgroup() { [ ! -d "$1" ] || find "$1" -depth -type d -delete; }

# The end of the first process ends all others in its namespace, and with them all mounts.
down() {
    local pid
    for pid in $(jobs -pr) $(init_pid); do kill -KILL "$pid" 2>/dev/null || true; done
    if [ -e "$STATE/cgroups" ]; then
        while read -r group; do retry remove_cgroup "$group"; done <"$STATE/cgroups"
    fi
    rm -rf --one-file-system "$STATE"
}

once() {
    up
    trap down EXIT
    (run "$@")
}

case ${1:-} in
check | up | run | down | once | enter_cgroups | enter_namespaces) "$@" ;;
*) sed -n '2,/^\./s/^# \?//p' "$0" >&2 && exit 2 ;;
esac
