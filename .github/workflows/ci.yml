name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The steps install packages of Debian 12 as root.
    container:
      image: rust:1.95-bookworm
      # Tests kill processes, which an init must reap, and create mounts and namespaces. Chromium uses /dev/shm.
      options: --init --privileged --shm-size=1g
      volumes:
        # Keeps the nodes' data off overlayfs.
        - tmp:/tmp
        - /usr/local/lib/android:/unused/android
        - /usr/local/.ghcup:/unused/haskell
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - uses: actions/checkout@v6
        with:
          # The compatibility checks read the released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run
