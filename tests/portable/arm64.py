"""A node for arm64, under qemu-user, reads the data of a node for x86-64, and the reverse.

`cargo xtask portable arm64` runs this in a private network namespace. Usage: arm64.py X86_BINARY HOME ARM_BINARY
"""

import contextlib
import json
import select
import shutil
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

HOME = Path(sys.argv[2])
PROGRAMS = {"x86-64": [sys.argv[1]], "arm64": ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu", sys.argv[3]]}
CLIENT = {"bootstrap.servers": "127.0.0.1:9092", "log_level": 4}
TIMEOUT = 180
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# Checksums and codecs have separate code for short and long inputs.
LINES = [f"{number}é" * number for number in range(1, 201)]
JOURNALED_PARTITIONS = 16
SETTINGS = [
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    # The metadata then has a snapshot as well as log entries.
    "metadata.log.max.record.bytes.between.snapshots=1000",
    # A checkpoint would empty the journal.
    "log.flush.offset.checkpoint.interval.ms=3600000",
]


def run(architecture, command, lines=()):
    words = PROGRAMS[architecture] + command.split()
    text = "".join(f"{line}\n" for line in lines)
    return subprocess.check_output(words, input=text, encoding="utf-8", timeout=TIMEOUT)


@contextlib.contextmanager
def node(architecture, directory):
    """Runs a node, and ends it with SIGKILL unless it has stopped."""
    words = PROGRAMS[architecture] + ["start", "--json", "--data=data"] + [f"--set={one}" for one in SETTINGS]
    with (
        open(directory / f"{architecture}.log", "w") as log,
        subprocess.Popen(words, cwd=directory, stdout=subprocess.PIPE, stderr=log) as process,
    ):
        try:
            is_ready = select.select([process.stdout], [], [], TIMEOUT)[0] and process.stdout.readline()
            assert is_ready, f"the node did not start: see {log.name}"
            run(architecture, f"cluster health --wait={TIMEOUT}s")
            yield process
        finally:
            process.kill()


def consumer(group, settings=None):
    return contextlib.closing(Consumer({**CLIENT, "group.id": group, "enable.auto.commit": False, **(settings or {})}))


def read(topic, count, partitions=1, isolation="read_committed"):
    """Reads at least `count` records, and to the end, with librdkafka, which verifies the checksums independently."""
    settings = {"check.crcs": True, "enable.partition.eof": True, "isolation.level": isolation}
    with consumer("reader", settings) as reader:
        reader.assign([TopicPartition(topic, index, 0) for index in range(partitions)])
        values, ended = [], set()
        deadline = time.monotonic() + TIMEOUT
        while len(values) < count or len(ended) < partitions:
            assert time.monotonic() < deadline, f"{topic} has {len(values)} of {count} records"
            if (message := reader.poll(1)) is None:
                continue
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                ended.add(message.partition())
            else:
                values.append(message.value().decode())
        return values


def transact(steps):
    """Writes each value with an offset of the group `payer`, and ends its transaction with the given function."""
    producer = Producer({**CLIENT, "transactional.id": "payer", "transaction.timeout.ms": 900_000})
    producer.init_transactions(TIMEOUT)
    with consumer("payer") as member:
        for value, offset, end in steps:
            producer.begin_transaction()
            producer.produce("payments", value)
            offsets = [TopicPartition("none", 0, offset)]
            producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), TIMEOUT)
            assert producer.flush(TIMEOUT) == 0
            if end:
                end(producer, TIMEOUT)


def committed(group):
    with consumer(group, {"isolation.level": "read_uncommitted"}) as member:
        return member.committed([TopicPartition("none", 0)], TIMEOUT)[0].offset


def metadata(architecture):
    topics = json.loads(run(architecture, f"topic describe --json {' '.join(CODECS)}"))
    return [(topic["topic"], topic["id"], topic["configs"], len(topic["partitions"])) for topic in topics]


def write(architecture):
    for codec in CODECS:
        run(architecture, f"topic create {codec} --partitions=1 -c retention.bytes={2**40 + 1}")
        run(architecture, f"produce --json {codec} --compression={codec}", LINES)
    with consumer("plain") as member:
        member.commit(offsets=[TopicPartition("none", 0, 7)], asynchronous=False)
    run(architecture, "topic create payments --partitions=1")
    transact([("paid", 1, Producer.commit_transaction), ("aborted", 2, Producer.abort_transaction), ("open", 3, None)])
    run(architecture, f"topic create journaled --partitions={JOURNALED_PARTITIONS}")
    # The journal takes concurrent writes to several partitions, except the first to a segment.
    for numbers in (range(50), range(50, 100)):
        run(architecture, "produce --json journaled --key-separator=:", [f"{number}:{number}" for number in numbers])


def check(architecture):
    for codec in CODECS:
        assert run(architecture, f"consume {codec} --from=beginning --until-end").splitlines() == LINES, codec
        run(architecture, f"produce --json {codec} --compression={codec}", LINES)
        assert read(codec, 2 * len(LINES)) == 2 * LINES, codec
    assert sorted(map(int, read("journaled", 100, JOURNALED_PARTITIONS))) == list(range(100))
    assert (committed("plain"), committed("payer")) == (7, 1)
    assert read("payments", 3, isolation="read_uncommitted") == ["paid", "aborted", "open"]
    assert read("payments", 1) == ["paid"]
    # The coordinator must know the open transaction to abort it.
    transact([("new", 4, Producer.commit_transaction)])
    assert read("payments", 2) == ["paid", "new"]


def exchange(writer, reader, ending):
    directory = HOME / f"{writer}-{ending}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    with node(writer, directory) as process:
        write(writer)
        expected = metadata(writer)
        if ending == "stopped":
            process.terminate()
            assert process.wait(TIMEOUT) == 0
    with node(reader, directory):
        assert (found := metadata(reader)) == expected, (found, expected)
        check(reader)
    log = (directory / f"{reader}.log").read_text()
    assert "journaled=" in log and ("journaled=0" in log) == (ending == "stopped"), log
    assert "panicked" not in log and " ERROR " not in log, log
    print(f"{reader} read the data of a {ending} node on {writer}", flush=True)


subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
for ending in ("killed", "stopped"):
    exchange("x86-64", "arm64", ending)
    exchange("arm64", "x86-64", ending)
