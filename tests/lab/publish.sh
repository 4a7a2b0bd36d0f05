#!/usr/bin/env bash
# Hands images of the lab's Docker to its Kubernetes, as a registry would: publish.sh IMAGE...
. "$(dirname "$(realpath "$0")")/common.sh"

require_lab
docker save "$@" | ctr --namespace k8s.io images import - >/dev/null
