"""The drill's Kafka clients, in a process that can be killed. Usage: workload.py PROPERTIES FIRST SCHEMA_ID

Each writer counts from FIRST. Every acknowledged write and handled record adds `KIND NUMBER TIME` to the file `events`.
SIGTERM stops the clients cleanly, and any error ends the process.
"""

import itertools
import os
import signal
import sys
import threading
import time
import traceback
from pathlib import Path

from applications import avro, number_of
from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer

SETTINGS = dict(line.split("=", 1) for line in Path(sys.argv[1]).read_text().splitlines())
SETTINGS["ssl.ca.location"] = SETTINGS.pop("ssl.truststore.location")
del SETTINGS["ssl.truststore.type"]
FIRST, SCHEMA_ID = map(int, sys.argv[2:])
EVENTS = os.open("events", os.O_WRONLY | os.O_APPEND)
stopping = threading.Event()


def event(kind: str, number: int) -> None:
    os.write(EVENTS, f"{kind} {number} {time.time()}\n".encode())


def numbers(seconds: float):
    return itertools.takewhile(lambda _: not stopping.wait(seconds), itertools.count(FIRST))


def checked(record):
    if record.error():
        raise KafkaException(record.error())
    return record


def produce() -> None:
    producer = Producer(SETTINGS | {"enable.idempotence": True, "partitioner": "murmur2"})

    def send(topic: str, number: int, value: bytes | str, **more) -> None:
        producer.produce(topic, value, on_delivery=lambda _, record: event(checked(record).topic(), number), **more)

    for number in numbers(0.05):
        send("orders", number, avro(SCHEMA_ID, number), partition=number % 2)
        send("jobs", number, str(number), partition=number % 2)
        if number % 5 == 0:
            headers = {"request-id": str(number), "reply-to": f"0:{number}"}
            send("accounts-commands", number, str(number), key=f"account-{number % 4}", headers=headers)
        producer.poll(0)
    assert producer.flush(60) == 0


def transact() -> None:
    producer = Producer(SETTINGS | {"transactional.id": "bank"})
    producer.init_transactions(120)
    for number in itertools.islice(numbers(0.1), 0, None, 2):
        pair, commits = (number, number + 1), number % 10 != 8
        producer.begin_transaction()
        for each in pair:
            producer.produce("ledger", str(each), partition=each % 2)
        assert producer.flush(60) == 0
        (producer.commit_transaction if commits else producer.abort_transaction)(60)
        for each in pair:
            event("ledger" if commits else "aborted", each)


def consume() -> None:
    consumer = Consumer(SETTINGS | {"group.id": "billing", "auto.offset.reset": "earliest",
                                    "auto.commit.interval.ms": 500, "enable.auto.offset.store": False})
    consumer.subscribe(["orders", "accounts-replies"])
    while not stopping.is_set():
        for record in map(checked, consumer.consume(1000, 0.1)):
            if record.topic() == "orders":
                event("billing", number_of(record.value()))
            else:
                assert record.value() == b'{"ok":null}', record.value()
                event("accounts-replies", int(record.key().removeprefix(b"0:")))
            consumer.store_offsets(record)
    consumer.close()


def work() -> None:
    with ShareConsumer(SETTINGS | {"group.id": "mailers"}) as worker:
        worker.subscribe(["jobs"])
        while not stopping.is_set():
            for job in worker.poll(0.2):
                event("mailers", int(checked(job).value()))
        worker.commit_sync()


def fail(failure) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


if __name__ == "__main__":
    threading.excepthook = fail
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    for client in (produce, transact, consume, work):
        threading.Thread(target=client).start()
    signal.sigwait([signal.SIGTERM])
    stopping.set()
