#!/usr/bin/env bash
# Usage: rollout.sh RELEASE [KUBECTL_OPTION...]
#
# Replaces a release's outdated pods, and returns when all pods are current and ready. It only requests evictions, which
# the disruption budget rejects while another pod is not ready. It is safe to interrupt it and to run it again.
set -euo pipefail
release=${1:?usage: rollout.sh RELEASE [KUBECTL_OPTION...]}
kubectl=(kubectl "${@:2}")

set_fields='{{.metadata.namespace}} {{.metadata.generation}} {{or .status.observedGeneration 0}}'
set_fields+=' {{.spec.replicas}} {{.status.updateRevision}}'
pod_fields='{{range .items}}{{.metadata.name}} {{.metadata.uid}} {{index .metadata.labels "controller-revision-hash"}} '
pod_fields+='{{if .metadata.deletionTimestamp}}Stopping{{else}}'
pod_fields+='{{range .status.conditions}}{{if eq .type "Ready"}}{{.status}}{{end}}{{end}}{{end}}{{"\n"}}{{end}}'

# Requests the eviction of the pod $1, unless it has been replaced and no longer has the UID $2.
evict() {
  local reply request='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$1'"},
    "deleteOptions": {"preconditions": {"uid": "'$2'"}}}'
  local path=/api/v1/namespaces/$namespace/pods/$1/eviction
  if reply=$("${kubectl[@]}" create --raw "$path" -f - <<<"$request" 2>&1); then
    echo "replacing $1"
  elif [[ ! $reply =~ \((TooManyRequests|Conflict|NotFound)\) ]]; then
    echo "cannot evict $1: $reply" >&2
    exit 1
  fi
}

reported=
while true; do
  state=$("${kubectl[@]}" get statefulset "$release" --output "go-template=$set_fields")
  read -r namespace generation observed replicas wanted <<<"$state"
  if ((observed >= generation)); then
    pods=$("${kubectl[@]}" get pods --output "go-template=$pod_fields" \
      --selector "app.kubernetes.io/name=odeon,app.kubernetes.io/instance=$release,controller-revision-hash")
    finished=0 unready=
    while read -r pod uid revision ready; do
      [[ -n $pod ]] || continue
      [[ $ready == True ]] || unready+=" $pod"
      if [[ $revision != "$wanted" && $ready != Stopping ]]; then
        evict "$pod" "$uid"
      elif [[ $ready == True ]]; then
        finished=$((finished + 1))
      fi
    done < <(sort -rV <<<"$pods")
    progress="$finished of $replicas pods are current and ready${unready:+; waiting for$unready}"
    [[ $progress == "$reported" ]] || echo "$progress"
    reported=$progress
    ((finished < replicas)) || exit 0
  fi
  sleep 2
done
