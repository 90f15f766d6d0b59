"""The manual's migration from old, tiered, throttling and crowded brokers."""

import itertools
import os
import socket
import struct
import time

from applications import KEYS, SCHEMA_ID, Librdkafka, Registry
from clusters import HERE, TIERED, Cluster, Kafka, Odeon, Site, eventually, old_jars
from copies import batches, catch_up, expect_copies, same
from machines import blocks, until

ADDRESSES = "--from kafka:9092 -b odeon:9092"
GROUPS = 3000


class Migration:
    """Moves a producer of `orders` and two groups with the manual's commands. `options` replace its addresses."""

    def __init__(self, site: Site, kafka: Kafka, odeon: Odeon, options: str = ADDRESSES) -> None:
        self.site, self.kafka, self.odeon, self.shop = site, kafka, odeon, Librdkafka()
        commands = blocks("migrating.md", "Mirror a running cluster") + blocks("migrating.md", "Cut over")
        copy, self.status, *self.steps = (command.strip().replace(ADDRESSES, options) for command in commands)
        kafka.create("orders", 3)
        self.copier = site.start("copier", copy)

    def written(self) -> int:
        assert not self.shop.events("failure"), self.shop.events("failure")[:5]
        return len(self.shop.events("producer"))

    def read(self, count: int) -> None:
        for group in ("billing", "reports"):
            until(f"{group} has {count} records", lambda: self.written() and len(self.shop.events(group)) >= count)

    def cut_over(self) -> None:
        site, shop, (promote_group, rehearse, promote, last_status) = self.site, self.shop, self.steps
        Registry(self.kafka).register(SCHEMA_ID, "id")
        for name in ("producer", "billing", "reports"):
            shop.start(name, self.kafka)
        self.read(20)
        eventually("the groups have committed", lambda: all(map(self.kafka.positions, ("billing", "reports"))))
        catch_up(self.kafka, self.odeon, ["orders", "_schemas"])
        eventually("the status shows no problems", lambda: site.run(self.status))
        shop.stop("billing")
        site.run(promote_group)
        shop.stop("reports")
        for group in ("billing", "reports"):
            shop.start(group, self.odeon)
        until("only growing topics prevent the promotion",
              lambda: all("grows" in obstacle for obstacle in site.json(rehearse)["obstacles"]))
        shop.stop("producer")
        before, start = self.written(), time.monotonic()
        shop.start("producer", self.odeon)
        site.run(promote)
        took = time.monotonic() - start
        self.read(self.written() + 20)
        shop.stop("producer")
        self.read(self.written())
        expected = sorted((f"{shop.name}-{number % KEYS}", number) for number in range(self.written()))
        for group in ("billing", "reports"):
            shop.stop(group)
            same(f"the records of {group}", sorted(shop.events(group), key=lambda event: event[0]), expected)
        eventually("the last status shows no problems", lambda: site.run(last_status))
        pause = max(after - last for (_, last), (_, after) in itertools.pairwise(shop.events("producer")[before - 1:]))
        print(f"  promote took {took:.1f} s, and writes paused for {pause / 1000:.1f} s (goal: under 10 s)")


def send(cluster: Cluster, topic: str, values, timestamp: int = 0, **settings) -> None:
    producer, errors = cluster.producer(**settings), []
    for value in values:
        producer.produce(topic, value, b"key", timestamp=timestamp, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0 and not any(errors), errors


def zookeeper(site: Site) -> None:
    """Kafka 3.0 accepts any timestamp. Older protocols can write batches of format 1, and 2.7 has no topic ids."""
    settings = "zookeeper.connect=127.0.0.1:2181\nbroker.id=1\ninter.broker.protocol.version=2.7\n"
    kafka, odeon = Kafka(site, 1, settings, "3.0.2"), Odeon(site)
    tomorrow = int(time.time() + 86400) * 1000
    kafka.create("plans")
    send(kafka, "plans", [b"before"], tomorrow)
    kafka.create("prices", 1, "cleanup.policy=compact message.format.version=0.10.2")
    send(kafka, "prices", [b"1"], enable_idempotence=False)
    kafka.run("topic alter prices --unset message.format.version")
    migration = Migration(site, kafka, odeon)
    eventually("the status names the protocol", lambda: "inter.broker.protocol" in site.run(migration.status, code=3))
    kafka.stop(1)
    site.run("echo inter.broker.protocol.version=2.8 >> kafka.properties")
    kafka.start()
    eventually("the status has the remedy", lambda: "compact,delete" in site.run(migration.status, code=3))
    send(kafka, "prices", [b"1"])
    kafka.run("topic alter prices --set retention.ms=-1 --set retention.bytes=-1 --set cleanup.policy=compact,delete")
    eventually("Kafka deletes the batch", lambda: kafka.run("topic delete-records prices --before 1 --execute"))
    kafka.run("topic alter prices --set cleanup.policy=compact")
    odeon.run("topic alter prices --unset odeon.mirror.error")
    expect_copies(kafka, odeon, ["plans", "prices"])
    migration.cut_over()
    send(odeon, "plans", [b"after"], tomorrow)


def tiered(site: Site) -> None:
    """Most of 30 MB are only in a slow store, and the copier may fetch 1 MiB/s."""
    site.run(f"javac -J-XX:TieredStopAtLevel=1 -cp '{old_jars(site.home, '3.7.2')}/*' -d . {HERE}/SlowStorage.java")
    settings = "".join(line for line in TIERED.splitlines(keepends=True) if "manager.class" not in line)
    settings += "remote.log.storage.manager.class.name=SlowStorage\n"
    settings += "rlmm.config.remote.log.metadata.topic.replication.factor=1\n"
    kafka, odeon = Kafka(site, 1, settings, "3.7.2"), Odeon(site)
    kafka.create("history", 3, "remote.storage.enable=true segment.bytes=1048576 local.retention.ms=1000")
    producer = kafka.producer(batch_size=200_000)
    for number in range(3000):
        producer.produce("history", os.urandom(10_000), partition=number % 3)
    assert producer.flush(120) == 0
    until("the broker has only the last segments", lambda: len(list(kafka.data(1).glob("history-*/*.log"))) <= 3, 300)
    kafka.run("quota set --client-id odeon-mirror consumer_byte_rate=1MiB")
    migration, start = Migration(site, kafka, odeon), time.monotonic()
    catch_up(kafka, odeon, ["history"])
    print(f"  the first copy took {time.monotonic() - start:.0f} s")
    migration.cut_over()
    same("the batches of history", batches(odeon, "history"), batches(kafka, "history"))
    assert not migration.copier.shows("no leader"), migration.copier


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def ask_groups(host: str, key: int, version: int, body) -> list[bytes]:
    """Sends a request for each group, because a client for each would take minutes. Returns the responses."""
    responses = []
    with socket.create_connection((host, 9092), 60) as connection, connection.makefile("rb") as stream:
        for number in range(GROUPS):
            request = struct.pack(">hhih", key, version, 0, -1) + text(f"group-{number}") + body(number)
            connection.sendall(struct.pack(">i", len(request)) + request)
            responses.append(stream.read(int.from_bytes(stream.read(4))))
    return responses


def many_groups(site: Site) -> None:
    kafka, odeon = Kafka(site, 1, ""), Odeon(site)
    kafka.create("events")
    kafka.write("events", range(GROUPS))
    kafka.run("consume events --from beginning -n 1 -g group-0")
    partition = struct.pack(">i", 1) + text("events") + struct.pack(">ii", 1, 0)

    def commit(number: int) -> bytes:
        return struct.pack(">ih", -1, 0) + partition + struct.pack(">qh", number, 0)

    until("the groups have committed", lambda: all(each[-2:] == b"\0\0" for each in ask_groups("kafka", 8, 5, commit)))
    migration = Migration(site, kafka, odeon)
    eventually("the groups are copied", lambda: len(site.json(migration.status)["groups"]) == GROUPS)
    assert len(site.attempt(migration.status).stdout.splitlines()) < 24
    assert len(site.attempt(f"{migration.status} --all").stdout.splitlines()) > GROUPS
    migration.cut_over()
    offsets = [int.from_bytes(each[-12:-4]) for each in ask_groups("odeon", 9, 1, lambda _: partition)]
    same("the offsets of the groups", offsets, list(range(GROUPS)))
