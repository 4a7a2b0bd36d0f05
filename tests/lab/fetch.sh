#!/usr/bin/env bash
# Downloads and unpacks the programs of the lab (see lab.sh). It installs nothing on the machine,
# and keeps all caches in the lab's directory. A second run needs no network.
. "$(dirname "$(realpath "$0")")/common.sh"

PYTHON=$HERE/../../.venv/bin/python
APT=(-o Debug::NoLocking=1 -o "Dir::Cache=$LAB/cache/apt" -o "Dir::State::lists=$LAB/cache/lists"
    -o "Dir::State::extended_states=$LAB/cache/extended_states")

# Puts Debian packages, and those that they need, into the directory $1.
download() {
    mkdir -p "$1/partial"
    apt-get "${APT[@]}" -o "Dir::Cache::archives=$1" install -qq -y --download-only \
        --no-install-recommends "${@:2}"
}

fetch_kubernetes() {
    HOME=$LAB/cache XDG_CACHE_HOME=$LAB/cache CONDA_PKGS_DIRS=$LAB/cache/conda \
        micromamba create -q -y -r "$LAB/cache/mamba" -p "$LAB/conda" \
        --override-channels -c conda-forge \
        kubernetes-{server,node,client}=1.34 kubernetes-helm=4 etcd coredns docker-compose
}

fetch_docker() {
    mkdir -p "$LAB"/{bin,debian/usr/{bin,sbin,lib}}
    download "$LAB/cache/debs" --reinstall containerd runc containernetworking-plugins iptables \
        conntrack docker.io tini debootstrap
    for folder in bin sbin lib; do ln -sfn usr/$folder "$LAB/debian/$folder"; done
    for package in "$LAB"/cache/debs/*.deb; do
        dpkg --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$LAB/debian"
    done
    for name in ip{,6}tables{,-save,-restore}; do
        ln -sf ../debian/usr/sbin/xtables-nft-multi "$LAB/bin/$name"
    done
}

# Makes a stand-in for the image debian:12-slim. The packages that node/Containerfile installs are
# in its folder /offline, so that file builds unchanged.
fetch_base() {
    local root=$LAB/base/root mirror
    mirror=$(apt-get "${APT[@]}" indextargets --format '$(REPO_URI)' 'Release: bookworm' | sed 1!d)
    rm -rf --one-file-system "$LAB/base" "$LAB/docker"
    mkdir -p "$root"
    DEBOOTSTRAP_DIR=$LAB/debian/usr/share/debootstrap unshare --mount \
        "$LAB/debian/usr/sbin/debootstrap" --variant=minbase bookworm "$root" "$mirror" >/dev/null
    download "$root/offline" -o "Dir::State::status=$root/var/lib/dpkg/status" \
        ca-certificates curl python3-venv
    (cd "$root/offline" && dpkg-scanpackages . >Packages 2>/dev/null)
    for extra in backup redis; do "$PYTHON" "$HERE/../extras.py" $extra; done >"$TMPDIR/extras.txt"
    # pip evaluates markers for its own Python. redis needs async-timeout only with Debian's.
    "$PYTHON" -m pip download -q --no-cache-dir --python-version 3.11 --only-binary :all: \
        -d "$root/offline" click rich async-timeout backports.zstd -r "$TMPDIR/extras.txt"
    echo 'deb [trusted=yes] file:/offline ./' >"$root/etc/apt/sources.list"
    echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/lab"
    printf '[global]\nno-index = true\nfind-links = /offline\n' >"$root/etc/pip.conf"
    rm -rf "$root"/var/{cache/apt/archives/*.deb,lib/apt/lists/*} "$root"/usr/share/{doc,locale}/*
}

"$HERE/lab.sh" check
inputs=$(cat "$0" "$HERE/../../pyproject.toml" | sha256sum)
[ "$(cat "$LAB/base/complete" 2>/dev/null)" != "$inputs" ] || exit 0
[ ! -e "$STATE" ] || fail "it is up, or has crashed: run $HERE/lab.sh down"
echo "downloading Kubernetes, Docker and Debian into $LAB"
mkdir -p "$LAB"/cache/{apt,lists/partial,tmp}
export TMPDIR=$LAB/cache/tmp
apt-get "${APT[@]}" update -qq
fetch_kubernetes
fetch_docker
fetch_base
echo "$inputs" >"$LAB/base/complete"
