"""confluent-kafka and kafka-python produce and consume over SASL_SSL, and with a client certificate.

Arguments: the address and the client.
"""
import base64
import json
import os
import sys
import time
from collections.abc import Callable
from functools import partial

from harness import equal, run, test, until

ADDRESS = sys.argv[1]
MTLS, CLIENT = os.environ["MTLS"], os.environ["CLIENT"]
SCRAM = (os.environ["SCRAM_USER"], "scram-secret")
USERS = {"PLAIN": ("alice", "alice-secret"), "SCRAM-SHA-256": SCRAM, "SCRAM-SHA-512": SCRAM, "OAUTHBEARER": None}


def unsigned_token() -> str:
    now = int(time.time())
    parts = [{"alg": "none"}, {"sub": "alice", "iat": now, "exp": now + 600}]
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


def confluent_kafka(mechanism: str, topic: str) -> bytes:
    from confluent_kafka import Consumer, Producer

    config: dict[str, object] = {
        "bootstrap.servers": ADDRESS,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": os.environ["CA"],
        "sasl.mechanism": mechanism,
    }
    if mechanism == "certificate":
        del config["sasl.mechanism"]
        config |= {"bootstrap.servers": MTLS, "security.protocol": "SSL"}
        config |= {"ssl.certificate.location": f"{CLIENT}.pem", "ssl.key.location": f"{CLIENT}.key"}
    elif user := USERS[mechanism]:
        config["sasl.username"], config["sasl.password"] = user
    else:
        config["oauth_cb"] = lambda _: (unsigned_token(), time.time() + 600)
    producer = Producer(config)
    producer.produce(topic, b"one")
    equal(producer.flush(30), 0)
    consumer = Consumer({**config, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    records = until(lambda: consumer.consume(1, 1), 40)
    consumer.close()
    return bytes(records[0].value())


def kafka_python(mechanism: str, topic: str) -> bytes:
    from kafka import KafkaConsumer, KafkaProducer
    from kafka.net.sasl.oauth import AbstractTokenProvider

    class Tokens(AbstractTokenProvider):
        def token(self) -> str:
            return unsigned_token()

    config: dict[str, object] = {
        "bootstrap_servers": ADDRESS,
        "security_protocol": "SASL_SSL",
        "ssl_cafile": os.environ["CA"],
        "sasl_mechanism": mechanism,
    }
    if mechanism == "certificate":
        del config["sasl_mechanism"]
        config |= {"bootstrap_servers": MTLS, "security_protocol": "SSL"}
        config |= {"ssl_certfile": f"{CLIENT}.pem", "ssl_keyfile": f"{CLIENT}.key"}
    elif user := USERS[mechanism]:
        config["sasl_plain_username"], config["sasl_plain_password"] = user
    else:
        config["sasl_oauth_token_provider"] = Tokens()
    producer = KafkaProducer(**config)
    producer.send(topic, b"one").get(30)
    producer.close()
    consumer = KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **config)
    value = next(consumer).value
    consumer.close()
    return bytes(value)


def round_trip(client: Callable[[str, str], bytes], mechanism: str) -> None:
    equal(client(mechanism, f"{mechanism}-{client.__name__}-{SCRAM[0]}"), b"one")


for name, function in [("confluent-kafka", confluent_kafka), ("kafka-python", kafka_python)]:
    for each in [*USERS, "certificate"]:
        test(f"{name} {each}")(partial(round_trip, function, each))
run()
