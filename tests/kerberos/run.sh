#!/usr/bin/env bash
# The Java client and librdkafka log in with Kerberos. The arguments are free ports. ODEON is a binary with the
# feature `gssapi`; without it, Apache Kafka is the broker. Everything listens on 127.0.0.1, and nothing asks the DNS.
set -u
# shellcheck source=/dev/null
. "$(dirname "$0")/../compat/lib/common.sh"
kdc=${1:?} controller=${2:?} first=localhost:${3:?} second=localhost:${4:?}
TOOLS=org.apache.kafka.tools
kafka_jars && cd "$WORK" || exit 2

cases=$HERE/../../actors/security/src/sasl/kerberos_names.tsv
if kj "$HERE/Names.java" "$cases" | diff "$cases" - >differences; then ok "Kafka maps names as recorded"; else
  bad "Kafka maps names as recorded" "$(cat differences)"
fi

cat >krb5.conf <<END
[libdefaults]
  default_realm = ODEON.TEST
  dns_lookup_kdc = false
  dns_lookup_realm = false
  dns_uri_lookup = false
  dns_canonicalize_hostname = false
  qualify_shortname = ""
  rdns = false
  udp_preference_limit = 1
[realms]
  ODEON.TEST = {
    kdc = 127.0.0.1:$kdc
  }
[domain_realm]
  localhost = ODEON.TEST
END
cat >kdc.conf <<END
[realms]
  ODEON.TEST = {
    kdc_listen = 127.0.0.1:$kdc
    kdc_tcp_listen = 127.0.0.1:$kdc
    database_name = $WORK/principals
    key_stash_file = $WORK/stash
  }
[dbmodules]
  db_module_dir = $(echo "$COMPAT_TMP"/krb5/usr/lib/*/krb5/plugins/kdb)
[logging]
  default = FILE:$WORK/kdc.log
END
export KRB5_CONFIG=$WORK/krb5.conf KRB5_KDC_PROFILE=$WORK/kdc.conf KRB5CCNAME=FILE:$WORK/tickets KRB5RCACHEDIR=$WORK
export JAVA_TOOL_OPTIONS="-Djava.security.krb5.conf=$KRB5_CONFIG -Djava.net.preferIPv4Stack=true"
export PATH=$COMPAT_TMP/krb5/usr/sbin:$COMPAT_TMP/krb5/usr/bin:$PATH

# new_key PRINCIPAL NAME: gives the principal a new key, and adds it to NAME.keytab
new_key() { kadmin.local -q "ktadd -k $WORK/$2.keytab $1" >>kadmin.log 2>&1; }
# login PRINCIPAL NAME: prints a JAAS entry
login() {
  echo "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true" \
    "keyTab=\"$WORK/$2.keytab\" principal=\"$1@ODEON.TEST\";"
}
# principal PRINCIPAL NAME [SERVICE]: creates it with NAME.keytab and NAME.properties
principal() {
  kadmin.local -q "addprinc -randkey $1" >>kadmin.log 2>&1 && new_key "$1" "$2"
  printf '%s\n' security.protocol=SASL_PLAINTEXT "sasl.kerberos.service.name=${3:-kafka}" \
    "sasl.jaas.config=$(login "$1" "$2")" >"$2.properties"
}
# await FILE TEXT
await() {
  for _ in $(seq 900); do grep -qs "$2" "$1" && return 0; sleep 0.2; done
  cat "$1" >&2; exit 2
}
kdb5_util create -s -P unused >kadmin.log || exit 2
principal kafka/localhost kafka
principal second/localhost second
principal alice alice
principal bob bob
principal carol carol second
principal app-Pay/host app
principal unmapped/host unmapped
krb5kdc -n 2>>kdc.log &
PIDS+=($!)
await kdc.log 'commencing operation'

echo "KafkaServer { $(login kafka/localhost kafka) };" >jaas.conf
cat >server.properties <<END
process.roles=broker,controller
node.id=1
log.dirs=$WORK/data
controller.quorum.voters=1@127.0.0.1:$controller
controller.listener.names=CONTROLLER
listeners=FIRST://127.0.0.1:${first#*:},SECOND://127.0.0.1:${second#*:},CONTROLLER://127.0.0.1:$controller
advertised.listeners=FIRST://$first,SECOND://$second
listener.security.protocol.map=FIRST:SASL_PLAINTEXT,SECOND:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=FIRST
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
sasl.kerberos.service.name=kafka
sasl.kerberos.principal.to.local.rules=RULE:[2:\$1@\$0](app-.*@ODEON.TEST)s/app-(.*)@.*/\$1_svc//L, \\
  RULE:[2:\$1@\$0](unmapped@.*), DEFAULT
listener.name.second.gssapi.sasl.jaas.config=$(login second/localhost second)
listener.name.second.gssapi.connections.max.reauth.ms=3000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:alice;User:carol;User:kafka;User:ANONYMOUS
END
jaas=-Djava.security.auth.login.config=$WORK/jaas.conf
if [ -n "${ODEON:-}" ]; then
  odeon=(env "KAFKA_OPTS=$jaas" timeout 900 "$ODEON" start --config server.properties --console off --connect off)
  # rejected NAME PATTERN COMMAND...: the node must not start
  rejected() {
    if ! "${@:3}" >rejection 2>&1 && grep -q "$2" rejection; then ok "$1"; else bad "$1" "$(cat rejection)"; fi
  }
  rejected "a keytab without the principal stops the start" 'listener SECOND: cannot load the keys of second/' \
    "${odeon[@]}" --set "listener.name.second.gssapi.sasl.jaas.config=$(login second/localhost kafka)"
  rejected "a malformed rule stops the start" 'local.rules: rule 2' \
    "${odeon[@]}" --set sasl.kerberos.principal.to.local.rules=DEFAULT,RULE
  rejected "another krb5.conf in KAFKA_OPTS stops the start" 'set KRB5_CONFIG=other' \
    env "KAFKA_OPTS=$jaas -Djava.security.krb5.conf=other" "${odeon[@]:2}"
  "${odeon[@]}" >node.log 2>&1 &
  PIDS+=($!)
  await node.log 'is ready'
else
  kj kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties >/dev/null || exit 2
  java -Xmx700m -XX:TieredStopAtLevel=1 "$jaas" "-Dlog4j2.configurationFile=$LIB/log4j2-server.xml" \
    -cp "$KAFKA_LIBS/*" kafka.Kafka server.properties >node.log 2>&1 &
  PIDS+=($!)
  await node.log 'Kafka Server started'
fi

batch_start || exit 2
# as NAME: sets the options of a tool that logs in with NAME.properties
as() { client=(--bootstrap-server "$first" --command-config "$WORK/$1.properties"); }
as alice
kt "Java: produce and consume" 0 'Avg latency' $TOOLS.EndToEndLatency "${client[@]}" --topic orders \
  --num-records 3 --producer-acks all --record-size 10
kt "Java: create an ACL" 0 pay_svc $TOOLS.AclCommand "${client[@]}" --add --allow-principal User:pay_svc \
  --operation Describe --topic orders
kt "Java: re-authenticate under load, on a listener with its own keytab" 0 '^400 records sent' \
  $TOOLS.ProducerPerformance --bootstrap-server "$second" --command-config "$WORK/carol.properties" --topic load \
  --num-records 400 --record-size 10 --throughput 50
as app
kt "Java: a rule maps the principal to the user of an ACL" 0 '^orders' $TOOLS.TopicCommand "${client[@]}" --list
as bob
kt "Java: a user without an ACL sees no topic" 0 '!orders' $TOOLS.TopicCommand "${client[@]}" --list
as unmapped
printf '%s\n' default.api.timeout.ms=15000 request.timeout.ms=15000 >>unmapped.properties
# Kafka closes the connection without a reason, so its client retries until the timeout.
if [ -n "${ODEON:-}" ]; then reason='principal.to.local.rules'; else reason=Timeout; fi
kt "Java: a principal without a user name is rejected" '!' "$reason" $TOOLS.TopicCommand "${client[@]}" --list

# librdkafka ARGUMENT...: runs kcat with a new ticket of alice, and prints its output
librdkafka() {
  kinit -k -t alice.keytab alice && timeout 60 kcat -b "$first" -X broker.address.family=v4 \
    -X security.protocol=SASL_PLAINTEXT -X sasl.kerberos.min.time.before.relogin=0 "$@" 2>&1
}
# expect NAME PATTERN OUTPUT
expect() { if grep -q "$2" <<<"$3"; then ok "$1"; else bad "$1" "$3"; fi; }
expect "librdkafka: produce and consume" '^one$' "$(echo one | librdkafka -t kcat -P && librdkafka -t kcat -C -e -q)"
expect "librdkafka: SaslHandshake version 0" '"orders"' \
  "$(librdkafka -L -X api.version.request=false -X broker.version.fallback=0.10.0)"
expect "librdkafka: a ticket for another listener's principal is rejected" 'uthentication' \
  "$(librdkafka -L -m 3 -X sasl.kerberos.service.name=second)"
new_key kafka/localhost kafka
expect "librdkafka: a new key in the keytab needs no restart" '"orders"' "$(librdkafka -L)"
new_key kafka/localhost elsewhere
expect "librdkafka: a ticket for a key that the keytab lacks is rejected" 'uthentication' "$(librdkafka -L -m 3)"
[ "$FAIL" -eq 0 ] || tail -n 20 node.log
finish
