name: Set up
description: Installs what .ci/run needs in the container of ci.yml, and restores the compiled dependencies.
runs:
  using: composite
  steps:
    # A hosted runner guarantees only 14 GB. The job mounts the runner's largest SDKs below /unused.
    - name: Free disk space
      if: runner.environment == 'github-hosted'
      shell: bash
      run: find /unused -mindepth 2 -delete && df -h .
    - name: Install tools
      shell: bash
      run: |
        # The checkout belongs to the runner's user, and the job runs as root.
        git config --system --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends iproute2 procps python3-dev python3-venv
        rustup component add clippy rustfmt
    - uses: actions/setup-node@v6
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
        generate-run-shell: false
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: dev
        cache-on-failure: true
        save-if: ${{ github.event_name == 'push' && github.ref == 'refs/heads/main' }}
