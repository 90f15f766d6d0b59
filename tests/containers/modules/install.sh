#!/bin/bash
# Installs the libraries of docs/testcontainers.md into a directory, unless it has these versions.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
versions=$(cat "$here/install.sh" "$here/pom.xml" | cksum)
mkdir -p "$1"
cd "$1"
if [[ -e .installed && $(<.installed) == "$versions" ]]; then
  exit
fi
rm -rf jars python node

python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check testcontainers==4.15.0 confluent-kafka==2.16.1 packaging

# Testcontainers needs a later Node.js than Debian's.
micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$PWD/node" nodejs=24
# With testcontainers 12.2.2, this version of the module ignores its wait strategy.
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . \
  @testcontainers/kafka@12.2.0 testcontainers@12.2.0 kafkajs@2.2.4

mvn -q -B -f "$here/pom.xml" dependency:copy-dependencies -DoutputDirectory="$PWD/jars"

printf 'module example\ngo 1.26.0\n' >go.mod
go get github.com/testcontainers/testcontainers-go/modules/kafka@v0.40.0 github.com/twmb/franz-go/pkg/kgo@v1.22.2

echo "$versions" >.installed
