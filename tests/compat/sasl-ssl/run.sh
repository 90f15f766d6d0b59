#!/usr/bin/env bash
# Six clients produce and consume over SASL_SSL with each mechanism that they have; Kafka's tools also use a
# delegation token. SASL_SSL is the listener's address and CA its authority. The listener has the PLAIN user alice with
# the password alice-secret, accepts unsigned bearer tokens, and ends sessions after a few seconds.
# Each client also logs in with a certificate, at the listener MTLS. CLIENT.pem, .key and .p12 hold it.
set -u
# shellcheck source=/dev/null
. "$(dirname "$0")/../lib/common.sh"
if [ -z "${SASL_SSL:-}" ]; then skip "SASL_SSL" "SASL_SSL not given"; finish; fi
export CA CLIENT MTLS SASL_SSL SCRAM_USER=scram-$RUN KAFKAJS_NO_PARTITIONER_WARNING=1 NODE_CHECK_DIR=$COMPAT_TMP/node
TOOLS=org.apache.kafka.tools
batch_start || exit 2
for bits in 256 512; do
  kt "(setup) SCRAM-SHA-$bits user" 0 Completed kafka.admin.ConfigCommand --bootstrap-server "$B" --alter \
    --add-config "SCRAM-SHA-$bits=[password=scram-secret]" --entity-type users --entity-name "$SCRAM_USER"
done

# No other principal may use these topics, so a round trip shows that the certificate's subject is the principal.
kt "(setup) ACL for the certificate" 0 CN=carol $TOOLS.AclCommand --bootstrap-server "$B" --add --operation All \
  --allow-principal User:CN=carol,O=Example --topic certificate- --resource-pattern-type prefixed

# properties FILE MECHANISM MODULE OPTIONS
properties() {
  printf '%s\n' security.protocol=SASL_SSL ssl.truststore.type=PEM "ssl.truststore.location=$CA" "sasl.mechanism=$2" \
    "sasl.jaas.config=org.apache.kafka.common.security.$3 required $4;" >"$WORK/$1"
}
# java_round_trip NAME: produces and consumes with the properties in the file NAME
java_round_trip() {
  kt "Java $1" 0 'Avg latency' $TOOLS.EndToEndLatency --bootstrap-server "$SASL_SSL" --command-config "$WORK/$1" \
    --topic "java-$1-$RUN" --num-records 3 --producer-acks all --record-size 10
}
properties PLAIN PLAIN plain.PlainLoginModule 'username=alice password="alice-secret"'
properties OAUTHBEARER OAUTHBEARER oauthbearer.OAuthBearerLoginModule unsecuredLoginStringClaim_sub=alice
for bits in 256 512; do
  properties SCRAM-SHA-$bits SCRAM-SHA-$bits scram.ScramLoginModule "username=\"$SCRAM_USER\" password=\"scram-secret\""
done
# The token is created early, because Kafka responds before its broker knows the token.
tokens=("$TOOLS.DelegationTokenCommand" --bootstrap-server "$SASL_SSL" --command-config)
kt "token: create" 0 'Created delegation token' "${tokens[@]}" "$WORK/PLAIN" --create --max-life-time-period -1
read -r id hmac _ < <(grep 'User:alice' "$KT_OUT" | tail -1)
properties token SCRAM-SHA-256 scram.ScramLoginModule "username=\"$id\" password=\"$hmac\" tokenauth=true"
for name in PLAIN SCRAM-SHA-256 SCRAM-SHA-512 OAUTHBEARER; do java_round_trip $name; done
printf '%s\n' security.protocol=SSL ssl.truststore.type=PEM "ssl.truststore.location=$CA" >"$WORK/anonymous"
printf '%s\n' "ssl.keystore.location=$CLIENT.p12" ssl.keystore.password=changeit |
  cat "$WORK/anonymous" - >"$WORK/certificate"
kt "Java certificate" 0 'Avg latency' $TOOLS.EndToEndLatency --bootstrap-server "$MTLS" --num-records 3 \
  --command-config "$WORK/certificate" --topic "certificate-java-$RUN" --producer-acks all --record-size 10
kt "Java: rejected without a certificate" '!' 'SslAuthentication' $TOOLS.TopicCommand --bootstrap-server "$MTLS" \
  --command-config "$WORK/anonymous" --list
kt "Java: another user does not see the certificate's topic" 0 '!certificate-' $TOOLS.TopicCommand --list \
  --bootstrap-server "$SASL_SSL" --command-config "$WORK/PLAIN"
kt "Java: re-authenticate under load" 0 '^400 records sent' $TOOLS.ProducerPerformance --bootstrap-server "$SASL_SSL" \
  --command-config "$WORK/SCRAM-SHA-512" --topic "java-load-$RUN" --num-records 400 --record-size 10 --throughput 50

java_round_trip token
kt "token: cannot create another" '!' 'not allowed' "${tokens[@]}" "$WORK/token" --create --max-life-time-period -1
kt "token: describe" 0 "$id" "${tokens[@]}" "$WORK/PLAIN" --describe --owner-principal User:alice
kt "token: renew" 0 'Completed renew' "${tokens[@]}" "$WORK/PLAIN" --renew --renew-time-period -1 --hmac "$hmac"
kt "token: expire" 0 'Completed expire' "${tokens[@]}" "$WORK/PLAIN" --expire --expiry-time-period -1 --hmac "$hmac"
kt "token: rejected after it has expired" '!' 'uthentication failed' $TOOLS.TopicCommand \
  --bootstrap-server "$SASL_SSL" --command-config "$WORK/token" --list

# Debian's kcat has a librdkafka before 2.6.1, whose SCRAM Kafka 4 rejects.
need kcat kcat || exit 2
# kcat_round_trip NAME OPTION...
kcat_round_trip() {
  local got kcat=(timeout 60 kcat -t "$1-kcat-$RUN" -X "ssl.ca.location=$CA" "${@:2}")
  got=$(echo one | "${kcat[@]}" -P 2>&1 && "${kcat[@]}" -C -e -q 2>&1)
  if [ "$got" = one ]; then ok "kcat $1"; else bad "kcat $1" "$got"; fi
}
kcat_round_trip PLAIN -b "$SASL_SSL" -X security.protocol=SASL_SSL -X sasl.mechanism=PLAIN -X sasl.username=alice \
  -X sasl.password=alice-secret
kcat_round_trip certificate -b "$MTLS" -X security.protocol=SSL -X "ssl.certificate.location=$CLIENT.pem" \
  -X "ssl.key.location=$CLIENT.key"

# shellcheck disable=SC2317,SC2329 # relay calls it
check() { PYTHONPATH=$LIB timeout 400 "$@" 2>"$WORK/err"; }
venv confluent-kafka confluent-kafka==2.16.1 || exit 2
relay check "$PY" "$HERE/check.py" "$SASL_SSL" confluent-kafka
venv kafka-python 'kafka-python[crc32c,lz4,snappy,zstd]==3.0.12' || exit 2
relay check "$PY" "$HERE/check.py" "$SASL_SSL" kafka-python
[ -e "$NODE_CHECK_DIR/node_modules/kafkajs" ] ||
  npm install --prefix "$NODE_CHECK_DIR" --no-audit --no-fund --loglevel=error kafkajs@2.2.4 >&2 || exit 2
relay check node "$HERE/check.mjs"

go_dir=$COMPAT_TMP/franz-go-sasl
mkdir -p "$go_dir" && cp "$HERE/check.go" "$go_dir" && cd "$go_dir" || exit 2
[ -e go.mod ] || printf 'module compat\ngo 1.26.0\nrequire github.com/twmb/franz-go v1.22.2\n' >go.mod
go build -mod=mod -p 2 -o check . >&2 || exit 2
relay check ./check
finish
