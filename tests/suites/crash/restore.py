"""The load and the checks of restore.rs. It responds to each command with a line of JSON, and exits at a failure."""

import json
import random
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

ARGUMENTS = json.loads(sys.argv[1])
CLIENT = {"bootstrap.servers": ARGUMENTS["bootstrap"], "reconnect.backoff.max.ms": 300, "log_level": 2}
TOPIC, PARTITIONS = "history", range(3)
SEGMENT_BYTES = LOCAL_BYTES = 1 << 16
TIMEOUT = 180

# The partition, offset, timestamp and key of a record. Its value follows from its key.
Row = tuple[int, int, int, str]


def odeon(line: str) -> Any:
    command = [ARGUMENTS["odeon"], *line.split(), "--json", "-b", ARGUMENTS["bootstrap"]]
    return json.loads(subprocess.check_output(command, timeout=TIMEOUT))


def partitions() -> list[Any]:
    return odeon(f"topic describe {TOPIC}")[0]["partitions"]


def until(read: Callable[[], Any], holds: Callable[[Any], Any]) -> Any:
    deadline = time.monotonic() + TIMEOUT
    while not holds(value := read()):
        assert time.monotonic() < deadline, value
        time.sleep(0.3)
    return value


def objects() -> dict[str, int]:
    """The size of every object except the brokers' markers, as S3 lists them."""
    found: dict[str, int] = {}
    while True:
        url = f"{ARGUMENTS['bucket']}?marker={quote(max(found, default=''), safe='')}"
        signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ARGUMENTS["login"]]
        page = subprocess.check_output(["curl", "-sSf", "--noproxy", "*", *signed, url], text=True)
        found |= {key: int(size) for key, size in re.findall(r"<Key>(.*?)</Key>.*?<Size>(\d+)</Size>", page)}
        if "<IsTruncated>false" in page:
            return {key: size for key, size in found.items() if "/clusters/" not in key}


def value_of(key: str) -> bytes:
    return random.Random(key).randbytes(2000)


def retrying(call: Callable[[float], None]) -> None:
    while True:
        try:
            return call(TIMEOUT)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


class Writer(threading.Thread):
    """Writes transactions to all partitions, and aborts every fourth."""

    def __init__(self, transactional_id: str, label: str) -> None:
        super().__init__(daemon=True, name=label)
        self.producer = Producer({**CLIENT, "transactional.id": transactional_id, "batch.size": 16384})
        self.committed: list[str] = []
        self.stopping = threading.Event()
        self.has_ended = False
        self.start()

    def run(self) -> None:
        retrying(self.producer.init_transactions)
        number = 0
        while not self.stopping.wait(0.2):
            number += 1
            keys = [f"{self.name}-{number}-{index}" for index in range(12)]
            self.producer.begin_transaction()
            try:
                for index, key in enumerate(keys):
                    self.producer.produce(TOPIC, value_of(key), key, partition=index % len(PARTITIONS))
                self.producer.flush(TIMEOUT)
                if number % 4:
                    retrying(self.producer.commit_transaction)
                    self.committed += keys
                    continue
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
            retrying(self.producer.abort_transaction)
        self.has_ended = True

    def finish(self) -> list[str]:
        self.stopping.set()
        self.join(TIMEOUT)
        assert self.has_ended
        # It would create the topic again in a new cluster.
        del self.producer
        return self.committed


def read(isolation: str) -> list[Row]:
    settings = {"isolation.level": isolation, "enable.partition.eof": True, "auto.offset.reset": "error"}
    consumer = Consumer({**CLIENT, **settings, "group.id": "reader", "enable.auto.commit": False, "check.crcs": True})
    consumer.assign([TopicPartition(TOPIC, index, 0) for index in PARTITIONS])
    rows, ends = [], {one["partition"]: one["end_offset"] for one in partitions()}
    while ends:
        message = consumer.poll(TIMEOUT)
        assert message is not None, ends
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            if message.offset() >= ends.get(message.partition(), 0):
                ends.pop(message.partition(), None)
        else:
            key = message.key().decode()
            assert message.value() == value_of(key)
            rows.append((message.partition(), message.offset(), message.timestamp()[1], key))
    consumer.close()
    return sorted(rows)


def leaks() -> list[Any]:
    """The differences between the bucket and the manifests."""
    topic, found, wrong = odeon("topic restore")[0], objects(), []
    for one in topic["partitions"]:
        own = {key: size for key, size in found.items() if key.startswith(f"cluster/{topic['id']}/{one['partition']}/")}
        logs = [size for key, size in own.items() if key.endswith(".log")]
        manifests = sum("/manifest/" in key for key in own)
        actual = (len(logs), len(own) - manifests, sum(logs))
        if actual != (one["segments"], 2 * one["segments"], one["size_bytes"]) or manifests > 3 or one["missing"]:
            wrong.append((one, actual, manifests))
    return wrong


def remote_bytes(partition: Any) -> int:
    return (partition["tiered"] or {}).get("remote_bytes") or 0


def is_trimmed(partition: Any) -> bool:
    sizes = partition["replica_size_bytes"].values()
    is_uploaded = remote_bytes(partition) and not partition["tiered"]["upload_lag_bytes"]
    return bool(is_uploaded) and len(sizes) == 3 and max(sizes) <= LOCAL_BYTES + SEGMENT_BYTES


def check_multipart_upload() -> None:
    configs = "-c remote.storage.enable=true -c segment.bytes=18000000 -c local.retention.bytes=1"
    odeon(f"topic create {TOPIC} -p {len(PARTITIONS)} -r 2 {configs}")
    producer, keys = Producer({**CLIENT, "enable.idempotence": True}), [str(number) for number in range(9500)]
    for key in keys:
        producer.produce(TOPIC, value_of(key), key, partition=0)
    assert producer.flush(TIMEOUT) == 0
    until(partitions, lambda now: remote_bytes(now[0]) and now[0]["tiered"]["local_start_offset"])
    assert [row[3] for row in read("read_committed")] == keys


class Check:
    def __init__(self) -> None:
        sizes = f"-c internal.segment.bytes={SEGMENT_BYTES} -c local.retention.bytes={LOCAL_BYTES}"
        odeon(f"topic create {TOPIC} -p {len(PARTITIONS)} -r 3 -c remote.storage.enable=true {sizes}")
        self.writers = [Writer(name, f"old-{name}") for name in "ab"]
        self.rows: dict[str, list[Row]] = {}
        self.before: list[Any] = []

    def status(self) -> list[int]:
        assert all(writer.is_alive() for writer in self.writers)
        return [len(writer.committed) for writer in self.writers]

    def progress(self) -> list[int]:
        before = self.status()
        return until(self.status, lambda now: all(new > old + 24 for new, old in zip(now, before, strict=True)))

    def in_sync(self) -> Any:
        return until(partitions, lambda now: all(len(one["isr"]) == 3 for one in now))

    def upload(self) -> None:
        before = sum(map(remote_bytes, self.in_sync()))
        until(partitions, lambda now: sum(map(remote_bytes, now)) > before)

    def verify(self) -> Any:
        until(partitions, lambda now: min(map(remote_bytes, now)) >= 10 * LOCAL_BYTES)
        committed = [key for writer in self.writers for key in writer.finish()]
        until(partitions, lambda now: all(map(is_trimmed, now)))
        self.rows = {isolation: read(isolation) for isolation in ("read_committed", "read_uncommitted")}
        assert sorted(row[3] for row in self.rows["read_committed"]) == sorted(committed)
        self.before = until(partitions, lambda now: all(map(is_trimmed, now)))
        group = Consumer({**CLIENT, "group.id": "billing"})
        offsets = [TopicPartition(TOPIC, 0, 5), TopicPartition(TOPIC, 1, self.before[1]["end_offset"])]
        group.commit(offsets=offsets, asynchronous=False)
        group.close()
        until(objects, lambda keys: any("/groups/" in key for key in keys))
        until(leaks, lambda wrong: not wrong)
        times = [remote_bytes(one) // LOCAL_BYTES for one in self.before]
        return {"objects": len(objects()), "times_local_retention": times} | {k: len(v) for k, v in self.rows.items()}

    def restore(self) -> Any:
        until(lambda: odeon("node list"), lambda nodes: len(nodes) == 3)
        topic = odeon("topic restore --take-over")[0]
        ends = [one["tiered"]["remote_end_offset"] for one in self.before]
        assert [one["end_offset"] for one in topic["partitions"]] == ends and topic["replication_factor"] == 3, topic
        tiered = {name: [row for row in rows if row[1] < ends[row[0]]] for name, rows in self.rows.items()}
        for isolation, rows in tiered.items():
            assert read(isolation) == rows, isolation
        group = Consumer({**CLIENT, "group.id": "billing"})
        offsets = group.committed([TopicPartition(TOPIC, 0), TopicPartition(TOPIC, 1)], TIMEOUT)
        assert [one.offset for one in offsets] == [5, ends[1]], offsets
        group.close()

        self.writers = [Writer(name, f"new-{name}") for name in "ab"]
        self.progress()
        self.upload()
        new = [key for writer in self.writers for key in writer.finish()]
        expected = new + [row[3] for row in tiered["read_committed"]]
        assert sorted(row[3] for row in read("read_committed")) == sorted(expected)
        until(leaks, lambda wrong: not wrong)
        odeon(f"topic delete {TOPIC}")
        until(objects, lambda keys: not keys)
        check_multipart_upload()
        return {"new": len(new)} | {name: len(rows) for name, rows in tiered.items()}


check = Check()
for line in sys.stdin:
    print(json.dumps(getattr(check, line.strip().replace("-", "_"))()), flush=True)
