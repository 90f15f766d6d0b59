#!/usr/bin/env bash
# Python, Node, Go and Java clients against the empty registry at REGISTRY and the broker at BOOTSTRAP.
set -eu
# shellcheck source=../lib/common.sh
. "$(dirname "$0")/../lib/common.sh"

venv registry-python 'confluent-kafka[avro,json,protobuf]==2.16.1' grpcio-tools
cd "$WORK"
"$PY" "$HERE/check.py"

npm install --silent --no-audit --no-fund --prefix "$COMPAT_TMP/registry-node" \
  @confluentinc/schemaregistry@1.10.1 @kafkajs/confluent-schema-registry@4.1.0
node "$HERE/check.mjs" "$COMPAT_TMP/registry-node/"

cp "$HERE"/*.go .
go mod init check
go mod edit -require github.com/twmb/franz-go/pkg/sr@v1.8.0 -require github.com/confluentinc/confluent-kafka-go/v2@v2.14.1
go run -mod=mod .

# Confluent's jars are not in Maven Central, but Flink's contains their registry client.
jars=$COMPAT_TMP/registry-java
for jar in org.apache.flink:flink-sql-avro-confluent-registry:2.3.0 org.slf4j:slf4j-api:1.7.36; do
  mvn -q -B dependency:copy -Dartifact="$jar" -DoutputDirectory="$jars"
done
java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$jars/*" "$HERE/Check.java"
