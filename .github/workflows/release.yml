# See docs/releasing.md.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .github/check-tag "$GITHUB_REF_NAME"

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  packages:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # A binary that is linked to the runner's newer glibc might not start on Debian 12.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo fetch --locked && cargo xtask package
      - run: dpkg --install target/packages/*.deb && odeon --version
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/packages
          if-no-files-found: error

  image:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build --tag odeon .
      - run: docker run --rm --entrypoint grep odeon -q '^tokio ' /usr/share/doc/odeon/third-party-notices
      - name: Produce and consume a record
        timeout-minutes: 5
        run: |
          docker run --detach --name odeon odeon
          trap 'docker logs odeon' EXIT
          docker exec odeon odeon cluster health --wait 60s
          echo hello | docker exec --interactive odeon odeon produce greetings
          docker exec odeon odeon consume greetings --from beginning --until-end | grep -x hello
      - run: docker save odeon | gzip >"odeon-image_${GITHUB_REF_NAME#v}_$(dpkg --print-architecture).tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ runner.arch }}
          path: odeon-image_*
          if-no-files-found: error

  # Only this job may write, and it runs no code of the project or its dependencies.
  publish:
    needs: [ci, packages, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum odeon* >SHA256SUMS
      - name: Push the image and create the release
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GH_REPO,,}:$version
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "odeon-image_${version}_$architecture.tar.gz"
            docker tag odeon "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" odeon* SHA256SUMS --verify-tag --title "Odeon $version" \
            --notes "Read the [changelog]($changelog) before you upgrade. The image is \`$image\`."
