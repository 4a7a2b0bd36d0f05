#!/bin/sh
# Lists or installs the missing Debian packages of csrc/apt-packages.txt.
#
#   csrc/apt.sh missing build make    prints their names, one per line
#   csrc/apt.sh install build make    installs them; needs no network if none is missing
#
# Without dpkg no package counts as missing; the compiler reports what it needs.
set -eu
list=$(dirname "$0")/apt-packages.txt
action=$1
shift

python_version() {
    /usr/bin/python3 -c 'import sysconfig; print(sysconfig.get_python_version())'
}

missing() {
    command -v dpkg-query >/dev/null || return 0
    # A package also counts if another one provides it: the nodejs of NodeSource contains npm, and
    # conflicts with Debian's.
    installed=$(dpkg-query -W -f '${db:Status-Status} ${Package} ${Provides}\n' 2>/dev/null |
        awk '$1 == "installed" { gsub(/\([^)]*\)|,/, ""); $1 = ""; printf "%s ", $0 }')
    for set in "$@"; do
        awk -v set="$set" '$1 == set { print $2 }' "$list"
    done | while read -r name; do
        case $name in *3.X*) name=${name%3.X*}$(python_version)${name#*3.X} ;; esac
        case $installed in *" $name "*) ;; *) echo "$name" ;; esac
    done
}

case $action in
missing)
    missing "$@"
    ;;
install)
    names=$(missing "$@" | tr '\n' ' ')
    [ -n "$names" ] || exit 0
    as_root=
    if [ "$(id -u)" != 0 ]; then
        if ! command -v sudo >/dev/null; then
            echo "dkv needs Debian packages; as root, run: apt-get install -y $names" >&2
            exit 1
        fi
        as_root=sudo
    fi
    echo "installing Debian packages: $names"
    export DEBIAN_FRONTEND=noninteractive
    case " $names" in *" openssh-server "*)
        if [ ! -e /usr/sbin/sshd ]; then # a half-installed one may be the way into this machine
            echo "sshd will not run as a service until you remove /etc/ssh/sshd_not_to_be_run"
            $as_root install -D -m 644 /dev/null /etc/ssh/sshd_not_to_be_run
        fi
        ;;
    esac
    $as_root apt-get update -q
    # If another installation is running, wait for it.
    $as_root apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=600 $names
    ;;
*)
    echo "usage: $0 missing|install SET..." >&2
    exit 2
    ;;
esac
