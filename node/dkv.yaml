# Example configuration of dkv-node: three machines, three replicas of each key. See dkv-node(8).
# All machines can use the same file: `dkv-node --node n2` chooses the node.
# `dkv new-config` writes such a file for your machines.

cluster: example             # nodes and data of other clusters are refused
cluster_id: XXXXXXXXXXXXXXXX # 16 random hexadecimal digits: `dkv-node --check` suggests some
replication: 3               # N: the number of replicas of each key, 1 to 5
node: n1                     # which of the nodes below this is
data: /var/lib/dkv/data      # data directory; created if its parent exists

nodes:
  n1: {address: "10.0.0.1:7001", plain: "10.0.0.1:8001"}
  n2: {address: "10.0.0.2:7001", plain: "10.0.0.2:8001"}
  n3: {address: "10.0.0.3:7001", plain: "10.0.0.3:8001"}

# The second address, `plain`, is for clients of Redis and for metrics. dkv's own clients use it too.
# tls: certs                 # encryption; run `dkv certificates certs --config dkv.yaml`
# users: {web: {password: "scrypt:...", read: ["app:"], write: ["app:"]}}  # see dkv-node(8)
# registry: etcd://10.0.0.9:2379  # etcd decides on changes of the cluster, instead of the nodes
# durability: always         # or memory, or {interval: 100}
# limits: {requests: 65536, request_memory: 64 MiB, receive_memory: 512 MiB}
