#!/usr/bin/env bash
# Usage, in the project's root: describe-api.sh REVISION LIBRARY...
# Writes rustdoc's JSON for those of the libraries that the revision has, and Cargo's metadata.json, and prints their
# directory. The revision `.` is the working tree. The result for a commit is kept.
set -euo pipefail
revision=$1
shift
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR

if [[ $revision == . ]]; then
  out=$CARGO_TARGET_DIR/api/current
  rm -rf "$out"
else
  commit=$(git rev-parse --verify "$revision^{commit}")
  # The format of the JSON depends on the compiler.
  out=$CARGO_TARGET_DIR/api/$(rustc --version | cut -d' ' -f2)-$commit
fi
echo "$out"
[[ ! -f $out/metadata.json ]] || exit 0
mkdir -p "$out/source"

if [[ $revision != . ]]; then
  git archive "$commit" | tar -xC "$out/source"
  # With the working tree's compiler and profiles, the dependencies in its target directory are reused.
  cp rust-toolchain.toml "$out/source"
  awk '/^\[/ { profile = /^\[profile/ } profile != (FNR == NR)' \
    <(git show "$commit:Cargo.toml") Cargo.toml >"$out/source/Cargo.toml"
  # Cargo would confuse two revisions of a crate that have the same version. It separates them by their wrapper's path.
  ln -sf /usr/bin/env "$out/env"
  export RUSTC_WORKSPACE_WRAPPER=$out/env CARGO_INCREMENTAL=0
  cd "$out/source"
fi

# JSON output is unstable. Only rustdoc gets this variable, because it would make build scripts run again.
printf '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n' >"$out/rustdoc"
chmod +x "$out/rustdoc"
export RUSTDOC=$out/rustdoc
export RUSTDOCFLAGS="-Zunstable-options --output-format=json --document-hidden-items --cap-lints=allow"

libraries=()
for library; do
  if grep -qx "name = \"$library\"" Cargo.lock; then libraries+=("$library"); fi
done
# The other optional features, `gssapi` and `parquet`, add no public items.
cargo doc --quiet --locked --lib --no-deps --document-private-items --features actix "${libraries[@]/#/--package=}"
for library in "${libraries[@]}"; do
  mv "$CARGO_TARGET_DIR/doc/${library//-/_}.json" "$out/$library.json"
done
cargo metadata --format-version=1 --no-deps >"$out/metadata.part"
mv "$out/metadata.part" "$out/metadata.json"
