name: Long checks
on:
  schedule:
    - cron: 17 2 * * 0
  workflow_dispatch:
permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # Many checks keep builds or servers of their own, so they are spread over several runners' disks.
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    # As in ci.yml. The Docker engine of `cargo xtask containers` also creates control groups.
    container:
      image: rust:1.95-bookworm
      options: --init --privileged --shm-size=1g --cgroupns=host
      volumes:
        - tmp:/tmp
        - /usr/local/lib/android:/unused/android
        - /usr/local/.ghcup:/unused/haskell
        - /usr/share/dotnet:/unused/dotnet
    env:
      # The servers run as nobody, who may be unable to read the checkout.
      ODEON_SERVERS_DIR: /tmp/odeon-servers
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - run: apt-get install -y -qq --no-install-recommends cmake jq maven openjdk-17-jdk-headless
      - run: cargo xtask checks --short --shard ${{ matrix.shard }}/${{ strategy.job-total }}
      - if: ${{ !cancelled() && matrix.shard == 1 }}
        run: cargo xtask release --advisories
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: check-logs-${{ matrix.shard }}
          path: target/check-logs
