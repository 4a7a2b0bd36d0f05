# What the scripts of the lab share. See lab.sh.
set -euo pipefail

HERE=$(dirname "$(realpath "$0")")
LAB=$(realpath -m "${LAB:-$HERE/../../build/lab}")
STATE=$LAB/state
NODE=10.244.0.1 # the address of the only Kubernetes node

fail() {
    echo "lab: $*" >&2
    exit 1
}

# Repeats a command for up to three minutes. Only the last attempt shows its output.
retry() {
    local deadline=$((SECONDS + 180))
    while ((SECONDS < deadline)); do
        "$@" &>/dev/null && return 0 # in a trap, a bare return gives the earlier status
        sleep 1
    done
    "$@"
}

namespaces_of() { readlink "/proc/$1/ns/"{net,mnt,pid,ipc,uts,cgroup} 2>/dev/null; }

# Whether a process has all the namespaces that `lab.sh up` has recorded.
is_in_lab() {
    [ -s "$STATE/namespaces" ] && [ "$(namespaces_of "$1")" = "$(cat "$STATE/namespaces")" ]
}

# Outside the lab, the caller would change the machine's own mounts, Docker or containerd.
require_lab() { is_in_lab self || fail "this works only inside the lab: use lab.sh run"; }

has_cgroup_v2() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

# With cgroup version 1: prints the name of each hierarchy, and this process's path in it.
hierarchies() { sed -nE 's/^[1-9][0-9]*:(name=)?([^:]+):/\2 /p' /proc/self/cgroup; }
