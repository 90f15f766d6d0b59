#!/bin/bash
# Fetches the libraries of docs/applications.md into a directory, in the versions that tests/compat checks.
set -euo pipefail
mkdir -p "$1"
cd "$1"

for jar in org.apache.kafka:kafka-clients:4.3.1 org.slf4j:slf4j-api:1.7.36; do
  mvn -q -B dependency:copy -Dartifact="$jar" -DoutputDirectory=jars
done
printf 'module app\ngo 1.26.0\n' >go.mod
go get github.com/twmb/franz-go/pkg/kgo@v1.22.2
go build github.com/twmb/franz-go/pkg/kgo
npm install --silent --no-audit --no-fund --prefix . kafkajs@2.2.4
