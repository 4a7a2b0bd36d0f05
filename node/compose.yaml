# Three nodes of dkv with TLS, and two more for growth. docs/containers.md has the commands.
# Next to this file, it needs the directory certs and a file .env with DKV_CLUSTER_ID.
name: dkv

x-variables: &variables
  DKV_NODE_CLUSTER_ID: ${DKV_CLUSTER_ID:?write 16 random hexadecimal digits into .env}
  # The nodes with which the cluster begins. Never change this list: other nodes join them.
  DKV_NODE_NODES: n1=n1:7001,n2=n2:7001,n3=n3:7001
  DKV_NODE_TLS: /run/secrets
  DKV_TLS: /run/secrets # for the command dkv in the container

x-node: &node
  image: dkv-node
  restart: unless-stopped
  stop_grace_period: 2m
  healthcheck:
    # The node asks itself, so curl need not check its certificate.
    test: [CMD, curl, --fail, --silent, --insecure, "https://127.0.0.1:8001/ready"]
    interval: 2s
    start_period: 1h # a new node fetches its keys first

services:
  n1:
    <<: *node
    environment: {<<: *variables, DKV_NODE_ID: n1}
    volumes: ["n1:/var/lib/dkv"]
    secrets: [n1.pem, n1.key, authority.pem, client.pem, client.key]
  n2:
    <<: *node
    environment: {<<: *variables, DKV_NODE_ID: n2}
    volumes: ["n2:/var/lib/dkv"]
    secrets: [n2.pem, n2.key, authority.pem, client.pem, client.key]
  n3:
    <<: *node
    environment: {<<: *variables, DKV_NODE_ID: n3}
    volumes: ["n3:/var/lib/dkv"]
    secrets: [n3.pem, n3.key, authority.pem, client.pem, client.key]
  n4:
    <<: *node
    profiles: [five]
    environment: {<<: *variables, DKV_NODE_ID: n4}
    volumes: ["n4:/var/lib/dkv"]
    secrets: [n4.pem, n4.key, authority.pem, client.pem, client.key]
  n5:
    <<: *node
    profiles: [five]
    environment: {<<: *variables, DKV_NODE_ID: n5}
    volumes: ["n5:/var/lib/dkv"]
    secrets: [n5.pem, n5.key, authority.pem, client.pem, client.key]

volumes:
  n1: {}
  n2: {}
  n3: {}
  n4: {}
  n5: {}

secrets:
  authority.pem: {file: certs/authority.pem}
  client.pem: {file: certs/client.pem}
  client.key: {file: certs/client.key}
  n1.pem: {file: certs/n1.pem}
  n1.key: {file: certs/n1.key}
  n2.pem: {file: certs/n2.pem}
  n2.key: {file: certs/n2.key}
  n3.pem: {file: certs/n3.pem}
  n3.key: {file: certs/n3.key}
  n4.pem: {file: certs/n4.pem}
  n4.key: {file: certs/n4.key}
  n5.pem: {file: certs/n5.pem}
  n5.key: {file: certs/n5.key}
