"""Cuts the power of one or three nodes on real file systems, and checks that nothing acknowledged is lost.

`cargo xtask power-loss` runs this. A seed chooses the file system, the cluster, the load and the moment of the cut.
Timing is real, so a seed does not repeat exactly.
"""

import argparse
import itertools
import random
import re
import signal
import subprocess
import sys
import time
import urllib.request
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import volume
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

TOPIC = "power"
TIMEOUT_S = 90
BYPASSED, SWITCHES = "odeon_log_journal_bypassed", "odeon_log_write_path_switches_total"
# A phase of the load ends after the switch that it causes, or after this time.
PHASE_LIMIT_S = 8
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))

# The key and the value's checksum, by partition and offset.
Records = dict[tuple[int, int], tuple[bytes, int]]


def note(records: Records, message: Message) -> None:
    position = message.partition(), message.offset()
    assert position not in records, f"two records have the partition and offset {position}"
    records[position] = message.key(), zlib.crc32(message.value())


def retry(action: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return action()
        except KafkaException:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Cluster:
    """One node on each volume."""

    def __init__(self, odeon: str, volumes: list[volume.Volume], logs: Path, settings: list[str]) -> None:
        self.odeon, self.volumes, self.logs, self.settings = odeon, volumes, logs, settings
        self.addresses = ",".join(f"127.0.0.1:{19092 + 10 * index}" for index in range(len(volumes)))
        self.consoles = [f"127.0.0.1:{19644 + index}" for index in range(len(volumes))]
        self.client = {"bootstrap.servers": self.addresses, "log_level": 0}
        self.nodes: list[subprocess.Popen] = []

    def start(self, stack: ExitStack) -> None:
        self.nodes = []
        for number, (disk, console) in enumerate(zip(self.volumes, self.consoles), 1):
            role = ["--listen"] if len(self.volumes) == 1 else [f"--node={number}", "--cluster"]
            flags = [*role, self.addresses, f"--data={disk.files}/data", f"--console={console}"]
            flags += [f"--set={setting}" for setting in self.settings]
            with open(self.logs / f"{number}.log", "a") as log:
                self.nodes.append(volume.start(stack, self.odeon, *flags, stdout=log, stderr=log))
        # A node cannot exit while its volume is stalled.
        stack.callback(self.control, "resume")
        self.command("cluster", "health", f"--wait={TIMEOUT_S}s")

    def command(self, *arguments: str) -> None:
        done = subprocess.run([self.odeon, *arguments, "--bootstrap", self.addresses], capture_output=True, text=True)
        assert done.returncode == 0, f"odeon {' '.join(arguments)} failed: {done.stdout}{done.stderr}"

    def control(self, line: str) -> None:
        for disk in self.volumes:
            disk.control(line)

    def metric(self, name: str, nodes: slice = slice(None)) -> list[int]:
        """The value on each of those nodes that have the metric."""
        pages = [HTTP.open(f"http://{at}/metrics", timeout=TIMEOUT_S).read().decode() for at in self.consoles[nodes]]
        return [int(float(value)) for value in re.findall(rf"^{name}\b.* (\S+)$", "".join(pages), re.MULTILINE)]

    def consumer(self, **settings: Any) -> Consumer:
        fixed = {"group.id": TOPIC, "enable.auto.commit": False, "enable.partition.eof": True}
        return Consumer(self.client | fixed | {"fetch.wait.max.ms": 50, "fetch.queue.backoff.ms": 10} | settings)


class Load:
    """An idempotent producer with acks=all, and a group that commits rising offsets."""

    def __init__(self, cluster: Cluster, partitions: int, seed: int) -> None:
        self.partitions, self.random = partitions, random.Random(seed)
        self.noise = self.random.randbytes(2**20)
        self.acknowledged: Records = {}
        self.sent = self.commit_sent = self.committed = 0
        self.is_committing = False
        # The group commits for two partitions in turn. After the restart, the client may repeat the last commit, but
        # that cannot hide the loss of the one before it.
        self.commit_partition = 0
        # Larger batches would never use the journal.
        self.producer = Producer(cluster.client | {"enable.idempotence": True, "batch.size": 65536})
        self.group = cluster.consumer(on_commit=self.on_commit)
        retry(lambda: self.group.committed([TopicPartition(TOPIC, 0)], 10))

    def on_delivery(self, error: KafkaError | None, message: Message) -> None:
        if not error:
            note(self.acknowledged, message)

    def on_commit(self, error: KafkaError | None, offsets: list[TopicPartition]) -> None:
        self.is_committing = False
        if not error and not offsets[0].error:
            self.committed, self.commit_partition = offsets[0].offset, offsets[0].partition

    def run(self, seconds: float, saturates: bool) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for _ in range(300 - len(self.producer) if saturates else 2):
                size = self.random.randint(17_000, 30_000) if saturates else self.random.randint(1, 1_000)
                size = 300_000 if self.sent % 499 == 498 else size
                at, partition = self.random.randrange(2**19), self.random.randrange(self.partitions)
                self.sent += 1
                value = self.noise[at : at + size]
                self.producer.produce(TOPIC, value, str(self.sent), partition, on_delivery=self.on_delivery)
            if not self.is_committing and self.sent > self.commit_sent + 10:
                self.is_committing, self.commit_sent = True, self.sent
                self.group.commit(offsets=[TopicPartition(TOPIC, 1 - self.commit_partition, self.sent)])
            self.poll(0.01)

    def poll(self, seconds: float) -> None:
        time.sleep(seconds)
        self.producer.poll(0)
        self.group.poll(0)


def alternate(cluster: Cluster, load: Load, rng: random.Random, phases: int) -> str:
    """Runs saturating and light phases in turn. Returns at the moment of the cut, with its description."""
    load.run(0.5, saturates=False)
    for phase in range(1, phases + 1):
        saturates, is_last = phase % 2 == 1, phase == phases
        kind = f"phase {phase} ({'saturating' if saturates else 'light'})"
        if is_last and rng.random() < 0.3:
            load.run(seconds := rng.uniform(0.3, 4), saturates)
            return f"{seconds:.1f} s into {kind}"
        end, has_switched = time.monotonic() + PHASE_LIMIT_S, False
        before = cluster.metric(SWITCHES, slice(1))
        while not has_switched and time.monotonic() < end:
            load.run(0.03, saturates)
            has_switched = cluster.metric(SWITCHES, slice(1)) != before
        delay = rng.choice([0, rng.uniform(0, 0.2), rng.uniform(0, 1.5)])
        load.run(delay, saturates)
    return f"{delay:.2f} s after the switch in {kind}" if has_switched else f"after {kind}, which had no switch"


def read_back(cluster: Cluster, load: Load) -> tuple[Records, int]:
    """Returns all records, and the committed offset."""
    consumer, unread, end = cluster.consumer(), set(range(load.partitions)), time.monotonic() + TIMEOUT_S
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in unread])
    records: Records = {}
    while unread:
        assert time.monotonic() < end, f"the partitions {unread} were not read to their ends"
        for message in consumer.consume(500, 0.05):
            if not message.error():
                note(records, message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(message.partition())
    offset = retry(lambda: consumer.committed([TopicPartition(TOPIC, load.commit_partition)], 10))[0].offset
    consumer.close()
    return records, offset


def check(options: argparse.Namespace) -> bool:
    """Runs one seed, or the control, in a network namespace that the caller has created."""
    is_control = options.only == "control"
    seed = 0 if is_control else int(options.only)
    rng = random.Random(seed)
    nodes, fs = list(itertools.product([1, 3], ["ext4", "xfs"]))[seed % 4]
    partitions, logs = rng.choice([6, 12, 24]), options.home / options.only
    logs.mkdir(parents=True, exist_ok=True)
    for old in logs.glob("*.log"):
        old.unlink()
    settings = [f"log.flush.offset.checkpoint.interval.ms={rng.choice([1_000, 60_000])}"]
    settings += [f"log.segment.bytes={rng.choice([2**21, 2**30])}", "offsets.topic.num.partitions=1"]
    if is_control:
        settings = ["odeon.log.acks.durability=page-cache"]
    volume.run("ip", "link", "set", "lo", "up")
    model = volume.parse([f"--count={nodes}", f"--fs={fs}", f"--mb-s={options.mb_s}"])
    with volume.volumes(model) as volumes, ExitStack() as stack:
        cluster = Cluster(options.odeon, volumes, logs, settings)
        cluster.control("cache")
        cluster.start(stack)
        cluster.command("topic", "create", TOPIC, f"--partitions={partitions}", f"--replication-factor={nodes}")
        load, moment = Load(cluster, partitions, seed), "under a light load"
        while not load.acknowledged or not load.committed:
            load.run(0.1, saturates=False)
            assert load.sent < 10_000, "no record or no commit was acknowledged"
        if not is_control:
            moment = alternate(cluster, load, rng, phases=rng.choice([1, 1, 2, 2, 3]))
        cluster.control("stall")
        # Whatever the nodes still acknowledge must be durable too.
        load.poll(0.2)
        paths = f"bypassed {cluster.metric(BYPASSED)}, switches {cluster.metric(SWITCHES)}"
        for node in cluster.nodes:
            node.kill()
        load.poll(0.05)
        # A retry could replace what was lost.
        load.producer.purge()
        committed = load.committed
        for node, disk in zip(cluster.nodes, volumes):
            disk.control(f"cut {rng.choice([1, 0.5, 0.05])}", "limits 0")
            node.wait()
            disk.reboot()
        cluster.start(stack)
        found, offset = read_back(cluster, load)
        load.group.close()
    lost = sorted(at for at, record in load.acknowledged.items() if found.get(at) != record)
    duplicates = len(found) - len({key for key, _ in found.values()})
    is_intact = not lost and not duplicates and offset == committed
    print(
        f"{fs}, nodes {nodes}, partitions {partitions}, cut {moment}; {paths}; lost {len(lost)} of "
        f"{len(load.acknowledged)}{f' from {lost[0]}' if lost else ''}, duplicates {duplicates}, "
        f"offset {offset} for {committed}"
    )
    return bool(lost) if is_control else is_intact


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("odeon")
    parser.add_argument("home", type=Path, help="the directory for the nodes' logs")
    for flag, default in [("--seeds", 30), ("--from", 0), ("--jobs", 2), ("--mb-s", 20)]:
        parser.add_argument(flag, type=int, default=default)
    parser.add_argument("--only", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.only:
        return not check(options)
    volume.install()
    # Each seed cleans up after itself when this process ends.
    signal.signal(signal.SIGINT, signal.SIG_DFL)

    def isolated(name: str) -> subprocess.CompletedProcess:
        command = ["setpriv", "--pdeathsig", "TERM", "unshare", "--net", sys.executable, "-B", *sys.argv]
        began = time.monotonic()
        done = subprocess.run([*command, "--only", name], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        verdict = "FAILED" if done.returncode else "ok"
        print(f"{verdict} {name} ({time.monotonic() - began:.0f} s): {done.stdout.strip()}", flush=True)
        return done

    first = getattr(options, "from")
    with ThreadPoolExecutor(options.jobs) as pool:
        runs = list(pool.map(isolated, ["control", *map(str, range(first, first + options.seeds))]))
    if failed := [done.args[-1] for done in runs if done.returncode]:
        sys.exit(f"error: these failed: {', '.join(failed)}; the nodes' logs are in {options.home}")
    switched = sum(bool(re.search(r"switches \[[0, ]*[1-9]", done.stdout)) for done in runs)
    print(f"{options.seeds} power losses lost nothing, and the write path switched before {switched} of them")
    if not switched and options.seeds >= 4:
        sys.exit("error: the write path never switched, so the check is incomplete")
    return 0


if __name__ == "__main__":
    sys.exit(main())
