#!/usr/bin/env bash
# Our own client, by its suites; those of TLS and SASL as well where the broker has such listeners, which
# ../security/run.sh describes.
set -u
. "$(dirname "$0")/../lib/common.sh"
cd "$HERE/../../.." || exit 2
export ODEON_TEST_BOOTSTRAP=$B RUST_BACKTRACE=0
# suite TARGET ARGS...: a line for each of its tests
suite() {
  local target=$1 name result; shift
  cargo test --workspace --test "$target" -- "$@" >"$WORK/o" 2>&1
  grep -q '^test result' "$WORK/o" || bad "(the suite $target runs)" "$(tail -5 "$WORK/o")"
  while read -r _ name _ result; do
    name=${name#cluster::} name=${name#security::}
    case $result in
      ok) ok "$name" ;;
      *) bad "$name" "$(grep -A5 -F -- "---- $name stdout" "$WORK/o" | tail -n +2)" ;;
    esac
  done < <(grep -E '^test [^ ]+ \.\.\. (ok|FAILED)$' "$WORK/o")
}
suite suites client::
suite live --ignored cluster::
if [ -n "${SSL:-}" ]; then suite live --ignored tls_; else skip "tls_*" "SSL not given"; fi
if [ -n "${SASL:-}" ]; then
  export PLAIN_USER=${PLAIN_USER:-alice:alice-secret}
  suite live --ignored plain_ oauthbearer_
  batch_start || exit 2
  for bits in 256 512; do
    user=u$bits-$RUN
    kt "(setup) SCRAM-SHA-$bits" 0 Completed kafka.admin.ConfigCommand --bootstrap-server "$B" --alter --add-config "SCRAM-SHA-$bits=[iterations=4096,password=pw]" --entity-type users --entity-name "$user"
    SCRAM_USER=$bits:$user:pw suite live --ignored scram_
  done
else skip "plain_*, oauthbearer_*, scram_*" "SASL not given"; fi
finish
