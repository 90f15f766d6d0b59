#!/usr/bin/env bash
# Python, Node and Go clients against the empty registry at REGISTRY and the broker at BOOTSTRAP.
set -eu
# shellcheck source=../lib/common.sh
. "$(dirname "$0")/../lib/common.sh"

venv registry-python 'confluent-kafka[avro,json,protobuf]==2.16.1' grpcio-tools
cd "$WORK"
"$PY" "$HERE/check.py"

npm install --silent --no-audit --no-fund --prefix "$COMPAT_TMP/registry-node" \
  @confluentinc/schemaregistry@1.10.1 @kafkajs/confluent-schema-registry@4.1.0
node "$HERE/check.mjs" "$COMPAT_TMP/registry-node/"

cp "$HERE/check.go" .
go mod init check
go get github.com/twmb/franz-go/pkg/sr@v1.8.0
go run check.go
