"""A producer and a consumer group of librdkafka, and the check that no acknowledged record is missing."""

import collections
import itertools
import logging
import threading
from typing import Any

from confluent_kafka import Consumer, Producer
from machines import Machines, blocks, until

TOPIC = "orders"
PARTITIONS = 4
INTERVAL_SECONDS = 0.1


class Load:
    """Writes numbered records, which the group `billing` and the manual's file sink read."""

    def __init__(self, machines: Machines, settings: dict[str, str]) -> None:
        self.machines, self.numbers = machines, itertools.count()
        self.acknowledged: set[int] = set()
        self.consumed: set[int] = set()
        self.failures: list[str] = []
        (sink,) = blocks("security.md", "Run a connector")
        machines.run(f"odeon topic create {TOPIC} --partitions {PARTITIONS}", sink.partition("--command-config")[0])
        self.start(settings)

    def start(self, settings: dict[str, str]) -> None:
        self.settings, self.stopping = settings, threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    def restart(self, settings: dict[str, str] | None = None) -> None:
        """Restarts the clients, which read their settings and their trust store only once."""
        self.stop()
        self.start(settings or self.settings)
        self.check("restart the clients")

    def run(self) -> None:
        common: dict[str, Any] = {**self.settings, "logger": logging.getLogger(), "reconnect.backoff.max.ms": 1000}
        producer = Producer({**common, "enable.idempotence": True})
        consumer = Consumer({**common, "group.id": "billing", "auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC])
        while not self.stopping.wait(INTERVAL_SECONDS):
            number = next(self.numbers)
            producer.produce(TOPIC, str(number), partition=number % PARTITIONS, on_delivery=self.delivered)
            producer.poll(0)
            for record in consumer.consume(1000, 0):
                if record.error():
                    logging.warning("consumer: %s", record.error())
                else:
                    self.consumed.add(int(record.value()))
        producer.flush()
        consumer.close()

    def delivered(self, error: Any, record: Any) -> None:
        if error:
            self.failures.append(str(error))
        else:
            self.acknowledged.add(int(record.value()))

    def copied(self) -> set[int]:
        files = self.machines.root.glob("*/odeon-files/orders.txt")
        return {int(line) for file in files for line in file.read_text().split("\n")[:-1]}

    def check(self, step: str) -> None:
        """Waits until every partition takes new records, and both readers have all acknowledged ones."""
        now = next(self.numbers)
        new = set(range(now + 1, now + 1 + PARTITIONS))
        until(f"new records are acknowledged after: {step}", lambda: self.failures or new <= self.acknowledged)
        assert not self.failures, f"writes failed during: {step}: {set(self.failures)}"
        expected = set(self.acknowledged)
        until(f"the group has every record after: {step}", lambda: expected <= self.consumed)
        until(f"the sink has every record after: {step}", lambda: expected <= self.copied())
        print(f"ok: {step} ({len(expected)} records)", flush=True)

    def finish(self) -> None:
        """Checks that the topic itself still has every acknowledged record, once."""
        self.stop()
        self.machines.run(f"odeon consume {TOPIC} --from beginning --until-end > stored")
        stored = [int(line) for line in (self.machines.operator / "stored").read_text().split()]
        missing = self.acknowledged - set(stored)
        assert not missing, f"acknowledged records are missing: {sorted(missing)}"
        extra = collections.Counter(stored) - collections.Counter(self.acknowledged)
        assert not extra, f"records are duplicated, or were not acknowledged: {sorted(extra)}"
        print(f"ok: the topic has each of the {len(stored)} acknowledged records once", flush=True)
