#!/usr/bin/env bash
# Kafka Streams with exactly_once_v2: a word count and a join, killed with SIGKILL three times under load.
# usage: run.sh [classic|streams], for one value of group.protocol instead of both.
set -u
. "$(dirname "$0")/../lib/common.sh"
kafka_jars || exit 2
javac -nowarn -d "$WORK" -cp "$KAFKA_LIBS/*" "$HERE/Streams.java" 2>"$WORK/err" || { cat "$WORK/err"; exit 2; }
streams() { # replaces the (sub)shell
  exec timeout 300 java -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dlog4j2.configurationFile="$LIB/log4j2-tools.xml" \
    -Dgroup.protocol="$PROTOCOL" -cp "$WORK:$KAFKA_LIBS/*" Streams "$1" "$B" "$PROTOCOL-$RUN" "${@:2}"
}
check() { (streams check) 2>"$WORK/err"; }
app() { (streams run "$WORK/state-$1" "$1") >"$WORK/$1" 2>&1 & APP=$!; PIDS+=("$APP"); }
# await INSTANCE TEXT: waits until the instance's last line has the text
await() {
  for _ in $(seq 300); do tail -1 "$WORK/$1" | grep -q "$2" && return 0; sleep 0.2; done
  return 1
}
tool() { # NAME REGEX ARGS...
  kt "streams-groups $1" 0 "$2" org.apache.kafka.tools.streams.StreamsGroupCommand --bootstrap-server "$B" "${@:3}"
}
inspect_and_stop() {
  local group=app-streams-$RUN name="interactive queries find every partition"
  if await steady 'hosts 2 partitions 8'; then ok "$name"; else bad "$name" "$(tail -3 "$WORK/steady")"; fi
  batch_start || exit 2
  tool list "$group" --list
  tool "describe --state" 'Stable +4' --describe --group "$group" --state
  tool "describe --members" 'STANDBY: +[0-9]' --describe --group "$group" --members
  tool "describe --offsets" "lines-streams-$RUN +1 +0" --describe --group "$group" --offsets
  kill_pid "$APP"; kill_pid "$STEADY"
  # Closed instances stay in the group until their sessions expire.
  for _ in $(seq 20); do
    kj org.apache.kafka.tools.streams.StreamsGroupCommand --bootstrap-server "$B" --list --state Empty | grep -q "$group" && break
    sleep 3
  done
  tool reset-offsets "lines-streams-$RUN +1 +0" --reset-offsets --group "$group" --all-input-topics --to-earliest --execute
  tool delete 'was successful' --delete --group "$group" --delete-all-internal-topics
}
for PROTOCOL in ${1:-classic streams}; do
  (streams prepare) >"$WORK/err" 2>&1 || { bad "Kafka Streams begins" "$(tail -3 "$WORK/err")"; finish; }
  # A second instance has standby tasks, and takes over after each kill.
  [ "$PROTOCOL" = streams ] && { app steady; STEADY=$APP; await steady hosts; }
  for round in 1 2 3; do
    app victim
    await victim hosts
    (streams feed "$round") >"$WORK/feed" 2>&1 & FEED=$!; PIDS+=("$FEED")
    until grep -q halfway "$WORK/feed" || ! kill -0 "$FEED" 2>/dev/null; do sleep 0.2; done
    # Kills the JVM, which is the child of `timeout`.
    kill -9 "$(pgrep -P "$APP")"; wait "$APP" "$FEED" 2>/dev/null
    truncate -s 0 "$WORK/feed" "$WORK/victim"
  done
  app victim
  relay check
  if [ "$PROTOCOL" = streams ]; then inspect_and_stop; else kill_pid "$APP"; fi
done
finish
