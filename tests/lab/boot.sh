#!/usr/bin/env bash
# The first program in the lab (see lab.sh): shuts the machine out, and starts all services.
. "$(dirname "$(realpath "$0")")/common.sh"

VOLUMES=200

# ---- isolation ----

own_devices() {
    mount -t tmpfs -o mode=755 tmpfs /dev
    # The kubelet insists on /dev/kmsg, and gets another /dev/null.
    for device in null:1:3 kmsg:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0; do
        IFS=: read -r name major minor <<<"$device"
        mknod -m 666 "/dev/$name" c "$major" "$minor"
    done
    mkdir /dev/{pts,shm}
    mount -t devpts -o newinstance,ptmxmode=666 devpts /dev/pts
    mount -t tmpfs tmpfs /dev/shm
    ln -s pts/ptmx /dev/ptmx
    ln -s /proc/self/fd /dev/fd
    ln -s fd/0 /dev/stdin
    ln -s fd/1 /dev/stdout
    ln -s fd/2 /dev/stderr
}

own_files() {
    local writable
    umount --recursive --lazy /sys /dev
    own_devices
    mount --bind "$LAB" "$LAB"
    cd "$STATE"
    writable=$(findmnt --raw --noheadings --options rw --output TARGET)
    while read -r escaped; do
        printf -v path %b "$escaped"
        case $path in
        "$LAB" | /proc | /proc/* | /dev | /dev/*) ;;
        *) mount -o remount,bind,ro "$path" ;;
        esac
    done <<<"$writable"
    mkdir lib etc etc-work
    mount -t tmpfs tmpfs /run
    mount --bind lib /var/lib
    mount --bind log /var/log
    mount -t overlay overlay -o "lowerdir=/etc,upperdir=$STATE/etc,workdir=$STATE/etc-work" /etc
    rm -rf /etc/{resolv.conf,hosts,machine-id,docker}
    # Programs in the lab resolve the same names as a pod in the namespace "default".
    printf 'nameserver %s\nsearch %s\noptions ndots:5\n' $NODE \
        "default.svc.cluster.local svc.cluster.local cluster.local" >/etc/resolv.conf
    printf '127.0.0.1 localhost\n%s lab\n' $NODE >/etc/hosts
    openssl rand -hex 16 >/etc/machine-id
}

# $1 is the version of cgroups. The namespace hides those above the lab's.
own_cgroups() {
    mount -t sysfs -o ro sysfs /sys
    if [ "$1" = 2 ]; then
        mount -t cgroup2 cgroup2 /sys/fs/cgroup
        sed -E 's/\w+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
        return
    fi
    mount -t tmpfs tmpfs /sys/fs/cgroup
    hierarchies | while read -r name _; do
        mkdir "/sys/fs/cgroup/$name"
        mount -t cgroup -o "${name/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$name"
    done
}

protect_kernel_settings() {
    mount --bind /proc/sys/net /proc/sys/net # these belong to the network namespace
    for path in /proc/{sys,sysrq-trigger,irq,bus,fs}; do
        [ -e $path ] || continue
        mount --rbind $path $path
        mount -o remount,bind,ro $path
    done
    # The kubelet would set these for the whole machine. It reads ordinary files instead.
    for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$(mktemp)
        echo "${pair#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${pair%=*}"
    done
}

own_network() {
    hostname lab
    ip link set lo up
    ip link add cni0 address 02:00:00:00:00:01 type bridge
    ip address add $NODE/22 dev cni0
    ip link set cni0 up
    ip route add 10.96.0.0/24 dev cni0
    echo 1 >/proc/sys/net/ipv4/ip_forward
}

isolate() {
    local version=1
    ! has_cgroup_v2 || version=2
    own_files
    own_cgroups $version
    protect_kernel_settings
    mount --make-rshared / # unshare has already cut the propagation to the machine
    own_network
}

# ---- configuration ----

configure_access() {
    local token
    token=$(openssl rand -hex 16)
    openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.pem -subj /CN=lab \
        -addext "subjectAltName=IP:$NODE,IP:10.96.0.1,DNS:kubernetes.default.svc" 2>/dev/null
    echo "$token,admin,admin,system:masters" >tokens.csv
    install -m 600 /dev/stdin kubeconfig <<END
apiVersion: v1
kind: Config
current-context: lab
clusters:
  - name: lab
    cluster: {server: "https://$NODE:6443", certificate-authority: $STATE/api.pem}
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: lab, context: {cluster: lab, user: admin}}]
END
}

configure_services() {
    mkdir -p cni .docker/cli-plugins
    ln -s "$(realpath "$LAB/conda/bin/docker-compose")" .docker/cli-plugins/
    cat >cni/lab.conflist <<END
{"cniVersion": "1.0.0", "name": "lab", "plugins": [{
  "type": "bridge", "bridge": "cni0", "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/22",
           "routes": [{"dst": "10.96.0.0/24", "gw": "$NODE"}]}}]}
END
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:latest"
restrict_oom_score_adj = true # no pod asks for precedence over the machine's other processes
disable_apparmor = true
cni = {bin_dir = "$LAB/debian/usr/lib/cni", conf_dir = "$STATE/cni"}
END
    cat >Corefile <<END
. {
  bind $NODE
  errors
  kubernetes cluster.local {
    kubeconfig $STATE/kubeconfig lab
    ttl 30
  }
  cache 30
}
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$NODE]
clusterDomain: cluster.local
resolvConf: ""
protectKernelDefaults: true
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
failCgroupV1: false
failSwapOn: false
volumePluginDir: $STATE/plugins
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 100Mi}
END
}

# Each claim gets one of these volumes, and a released one is never used again.
volumes() {
    echo '---'
    echo '{apiVersion: v1, kind: List, items: ['
    for i in $(seq $VOLUMES); do
        mkdir -p -m 700 "volumes/v$i/lost+found"
        echo "{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$i}, spec: {
            capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce],
            local: {path: $STATE/volumes/v$i},
            nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
                {key: kubernetes.io/hostname, operator: Exists}]}]}}}},"
    done
    echo ']}'
}

# ---- services ----

start() { "$@" &>"$STATE/log/$1.log" & }

# Tests interrupt such a service through its file NAME.pid, and it starts again when it ends.
keep_running() {
    while true; do
        "$@" &>>"$STATE/log/$1.log" &
        echo $! >"$STATE/$1.pid"
        wait $! || sleep 1
    done &
}

start_docker() {
    start containerd --config containerd.toml
    retry ctr version
    start dockerd -H "$DOCKER_HOST" --containerd /run/containerd/containerd.sock \
        --data-root "$LAB/docker" --oom-score-adjust 0
    retry docker version
    echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables ||
        fail "it needs the kernel module br_netfilter"
    docker inspect debian:12-slim &>/dev/null ||
        tar -c -C "$LAB/base/root" . | docker import - debian:12-slim
    echo 'int pause(void); int main(void) { pause(); }' | cc -static -x c -o tmp/pause -
    tar -c -C tmp pause | docker import -c 'ENTRYPOINT ["/pause"]' - pause
    "$HERE/publish.sh" pause
}

start_api() {
    start etcd --data-dir etcd --unsafe-no-fsync
    keep_running kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $NODE \
        --bind-address $NODE --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC \
        --tls-cert-file api.pem --tls-private-key-file api.key --token-auth-file tokens.csv \
        --service-account-{,signing-}key-file=api.key \
        --service-account-issuer https://kubernetes.default.svc
}

start_kubernetes() {
    local common=(--kubeconfig kubeconfig --leader-elect=false --secure-port 0)
    retry kubectl get --raw /readyz
    start kube-controller-manager "${common[@]}" --service-account-private-key-file api.key \
        --root-ca-file api.pem --flex-volume-plugin-dir "$STATE/plugins"
    start kube-scheduler "${common[@]}"
    start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip $NODE
    start kube-proxy --kubeconfig kubeconfig --cluster-cidr 10.244.0.0/22 --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-{established,close-wait}=0
    keep_running coredns
    volumes | kubectl create -f - >/dev/null
    retry kubectl wait node/lab --for=condition=Ready --timeout=0
    retry kubectl get serviceaccount default
}

for _ in $(seq 50); do is_in_lab self || sleep 0.2; done # until `lab.sh up` has recorded it
require_lab
isolate
configure_access
configure_services
start_api
start_docker
start_kubernetes
touch ready
sleep infinity
