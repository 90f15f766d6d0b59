#!/usr/bin/env bash
# Usage: rollout.sh RELEASE [KUBECTL_OPTION...]
#
# Grows a release's volumes to storage.size, replaces its outdated pods, and returns when all are current and ready. It
# only requests evictions, which the disruption budget rejects while another pod is not ready. It is safe to interrupt
# it and to run it again.
set -euo pipefail
release=${1:?usage: rollout.sh RELEASE [KUBECTL_OPTION...]}
kubectl=(kubectl "${@:2}")

set_fields='{{.metadata.namespace}} {{.metadata.generation}} {{or .status.observedGeneration 0}}'
set_fields+=' {{.spec.replicas}} {{.status.updateRevision}}'
set_fields+=' {{with .metadata.annotations}}{{or (index . "odeon/storage-size") ""}}{{end}}'
claim_fields='{{.spec.resources.requests.storage}} {{with .status.capacity}}{{.storage}}{{end}}'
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

# Whether the Kubernetes quantity $1 is less than $2.
is_less() {
  awk -v left="$1" -v right="$2" '
    function bytes(text) {
      if (!match(text, /[mkKMGTPE]i?$/)) return text + 0
      power = text ~ /m$/ ? -1 : index("KMGTPE", toupper(substr(text, RSTART, 1)))
      return substr(text, 1, RSTART - 1) * (RLENGTH == 2 ? 1024 : 1000) ^ power
    }
    BEGIN { exit !(bytes(left) < bytes(right)) }'
}

# Requests $size for the claim $1, and adds the claim to $growing until its volume has that size.
grow() {
  local reply requested capacity patch='{"spec": {"resources": {"requests": {"storage": "'$size'"}}}}'
  reply=$("${kubectl[@]}" get pvc "$1" --ignore-not-found --output "go-template=$claim_fields")
  read -r requested capacity <<<"$reply"
  is_less "${capacity:-0}" "$size" || return 0
  growing+=" $1"
  # Only a bound claim has a capacity, and can be changed.
  if [[ -n $capacity ]] && is_less "$requested" "$size"; then
    if ! reply=$("${kubectl[@]}" patch pvc "$1" --patch "$patch" 2>&1); then
      echo "cannot grow $1 to $size: $reply" >&2
      echo "Its storage class needs allowVolumeExpansion. To continue without growing, set storage.size=$requested." >&2
      exit 1
    fi
    echo "growing $1 from $capacity to $size"
  fi
}

reported=
while true; do
  state=$("${kubectl[@]}" get statefulset "$release" --output "go-template=$set_fields")
  read -r namespace generation observed replicas wanted size <<<"$state"
  if ((observed >= generation)); then
    growing=
    for ((index = 0; index < replicas; index++)); do
      [[ -z $size ]] || grow "data-$release-$index"
    done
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
    progress+="${growing:+; still below $size (see kubectl describe pvc):$growing}"
    [[ $progress == "$reported" ]] || echo "$progress"
    reported=$progress
    ((finished < replicas)) || [[ -n $growing ]] || exit 0
  fi
  sleep 2
done
