#!/usr/bin/env bash
# Validates the chart in $1 with the tools below $2. Writes its stateful sets as JSON, and the secrets that
# they refer to, into the current directory.
set -euo pipefail
packaging=$1
PATH=$2/kubernetes-schemas/bin:$2/container-tools/bin:$PATH

mkdir secrets
for name in cluster-secret admin-password connect-password; do
  printf %s "$(openssl rand -hex 32)" >"secrets/$name"
done
certificate() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }
certificate -subj /CN=authority -keyout ca.key -out secrets/ca.crt
certificate -subj /CN=nodes -keyout secrets/tls.key -out secrets/tls.crt -CA secrets/ca.crt -CAkey ca.key \
  -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:secured,DNS:*.secured-nodes.test.svc.cluster.local'
# Kubernetes mounts each key as a symbolic link.
chmod 644 secrets/*
(cd secrets && mkdir ..data && mv ./* ..data && ln -s ..data/* .)
cat >admin.properties <<END
security.protocol=SASL_SSL
ssl.truststore.location=secrets/ca.crt
sasl.mechanism=SCRAM-SHA-512
sasl.username=admin
sasl.password=$(<secrets/admin-password)
END

render() {
  local release=$1 options=("$packaging/helm" --kube-version 1.33.0 --namespace test --set "image=odeon,secret=odeon" "${@:2}")
  helm lint --strict --quiet "${options[@]}"
  helm template "$release" "${options[@]}" >"$release.yaml"
  kubernetes-validate --strict --kubernetes-version 1.33 "$release.yaml"
  helm template "$release" "${options[@]}" --show-only templates/statefulset.yaml |
    python -c 'import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)' >"$release.json"
}
cat >plain-values.yaml <<END
replicas: 4
registry: {enabled: true}
extraEnv:
  - {name: AWS_ACCESS_KEY_ID, value: testkey}
  - {name: AWS_SECRET_ACCESS_KEY, value: testsecret}
config:
  log.retention.ms: 2592000000
  odeon.http.allowed.hosts: own.example.com
  remote.log.storage.system.enable: true
  log.retention.check.interval.ms: 1000
  rsm.config.storage.s3.bucket.name: tiers
  rsm.config.storage.s3.region: us-east-1
  rsm.config.storage.s3.endpoint.url: http://192.0.2.1:9000
  rsm.config.storage.aws.credentials.provider.class: DefaultCredentialsProvider
END
render plain --values plain-values.yaml
render secured --set tlsSecret=tls,registry.enabled=true,connectRest.enabled=true,serviceAccount.create=true
render maintenance --set maintenance=true,topologyKey=,storage.className=fast,rollingUpdate=true \
  --set-json 'extraVolumes=[{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}]' \
  --set-json 'extraVolumeMounts=[{"name": "shared", "mountPath": "/mnt/shared"}]'
