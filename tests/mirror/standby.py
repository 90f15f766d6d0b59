"""A standby cluster, with the commands of docs/mirroring.md."""

import itertools
import json
import os
import signal

from applications import Registry, Repeating, avro, register_new
from clusters import HOSTS, Kafka, Odeon, Site, eventually, metrics
from confluent_kafka.admin import OffsetSpec
from copies import batches, catch_up, expect_copies, expect_positions, is_stable, same
from faults import transact
from machines import blocks, until

PAGE = "mirroring.md"


def start_copier(site: Site, primary: str = "kafka"):
    return site.start("copier", blocks(PAGE, "A standby cluster")[0].replace("primary:", f"{primary}:"))


def monitoring(site: Site, kafka: Kafka) -> None:
    kafka.create("orders")
    kafka.write("orders", range(10))
    kafka.run("consume orders --from beginning -e -g billing")
    standby, copier = Odeon(site, "standby"), start_copier(site)
    expect_positions(kafka, standby, "billing")
    eventually("the status is good", lambda: standby.run("mirror status"))
    eventually("the lag is 0", lambda: metrics()["odeon_mirror_lag_records"] == 0)
    standby.nodes[1].signal(signal.SIGSTOP)
    kafka.write("orders", range(25))
    eventually("the lag is 25", lambda: metrics()["odeon_mirror_lag_records"] == 25)
    eventually("the last round ages", lambda: metrics()["odeon_mirror_round_age_seconds"] > 20)
    standby.nodes[1].signal(signal.SIGCONT)
    eventually("the copier recovers", lambda: metrics()["odeon_mirror_lag_records"] == 0
               and metrics()["odeon_mirror_round_age_seconds"] < 15)
    copier.kill()
    eventually("the status reports the absent copier", lambda: standby.run("mirror status", code=3))
    assert "mirror_stalled" in standby.run("cluster health --json", code=3)
    start_copier(site)
    standby.run("cluster health --wait 1m")


def failover(site: Site, kafka: Kafka) -> None:
    """Kafka freezes while schemas are registered and a transaction is open, and `failover` is killed twice."""
    topics = ["orders", "ledger", "_schemas"]
    kafka.create("orders", 3)
    kafka.create("ledger", 2)
    registry, producer, ids = Registry(kafka), kafka.producer(), itertools.count(1)

    def write_with_new_schema():
        number = next(ids)
        registry.register(number, f"field{number}")
        producer.produce("orders", avro(number, number), partition=number % 3)

    load = Repeating(write_with_new_schema, producer.flush, 0.2)
    unfinished, finished = (kafka.producer(transactional_id=name, transaction_timeout_ms=600_000) for name in "ab")
    for each in (unfinished, finished):
        each.init_transactions()
    standby, copier = Odeon(site, "standby", 3), start_copier(site)
    kafka.run("consume orders --from beginning -n 3 -g billing")
    expect_positions(kafka, standby, "billing")
    unfinished.begin_transaction()
    for index in (0, 1):
        unfinished.produce("ledger", b"open", partition=index)
    unfinished.flush()
    transact(finished, [("ledger", index, b"committed") for index in (0, 1)], commit=True)
    until("the markers are written", lambda: set(kafka.offsets(["ledger"]).values()) == {3})
    catch_up(kafka, standby, topics)
    for node in kafka.nodes.values():
        node.signal(signal.SIGSTOP)

    rehearse, execute = blocks(PAGE, "Fail over")[0].splitlines()
    site.run(rehearse)
    assert standby.state("orders") == "copying" and not is_stable(standby, ["ledger"])
    for state in ("sealed", "promoted"):
        command = site.start("failover", execute)
        while command.process.poll() is None and standby.state("ledger") not in (state, "promoted"):
            pass
        command.kill()
        print(f"  interrupted with the states {[standby.state(topic) for topic in topics]}")
    site.run(execute)
    assert [standby.state(topic) for topic in topics] == ["promoted"] * 3 and is_stable(standby, topics)
    assert [record.value() for record in standby.read("ledger")] == [b"committed"] * 2
    ends = standby.offsets(["orders", "ledger"])
    site.run(execute)

    for node in kafka.nodes.values():
        node.signal(signal.SIGCONT)
    load.stop()
    unfinished.commit_transaction()
    new_id = register_new(site, "standby")
    lines = standby.run("consume orders --from beginning -e --decode --registry http://standby:8081").splitlines()
    assert len(lines) == sum(standby.offsets(["orders"]).values())
    for line in lines:
        ((field, number),) = json.loads(line).items()
        assert field == f"field{number}" and number < new_id, line
    assert len(standby.run("consume orders --from beginning -e -g billing --format x")) == len(lines) - 3
    eventually("the copier sees the primary again", lambda: standby.json("mirror status")["copiers"][0]["problems"])
    assert standby.offsets(["orders", "ledger"]) == ends and copier.process.poll() is None


def start_postgres(site: Site):
    """Returns a function that runs SQL in a database. PostgreSQL does not run as root."""
    user = f"unshare --map-user=1000 --map-group=1000 {os.environ['POSTGRES_BIN']}"
    site.run(f"{user}/initdb --no-sync --auth trust --username postgres data-postgres")
    server = site.start("postgres", f"{user}/postgres -D data-postgres -k '' -c wal_level=logical -c fsync=off")
    server.wait_for("ready to accept connections")
    return lambda database, sql: site.run(f'{user}/psql -h 127.0.0.1 -U postgres -At -d {database} -c "{sql}"')


def capture(site: Site, kafka: Kafka) -> None:
    """At the failover, the copy has every row of `current`, but the slot of `lagging` has moved beyond its copy."""
    sql, names = start_postgres(site), ("current", "lagging")
    worker = site.start("worker", "odeon connect -b kafka:9092 -l 127.0.0.1:8083 --set offset.flush.interval.ms=1000")
    worker.wait_for("8083")

    def insert(name: str, first: int) -> None:
        sql(name, f"INSERT INTO orders SELECT generate_series({first}, {first + 9})")

    def rows(cluster, name: str) -> set[int]:
        return {json.loads(record.key())["payload"]["id"] for record in cluster.read(f"{name}.public.orders")}

    for name in names:
        sql("postgres", f"CREATE DATABASE {name}")
        sql(name, "CREATE TABLE orders (id int PRIMARY KEY)")
        insert(name, 0)
        kafka.create(f"{name}.public.orders")
        site.run(f"odeon connector create {name} --class Postgres --set topic.prefix={name} "
                 f"--set database.hostname=127.0.0.1 --set database.user=postgres --set database.dbname={name} "
                 f"--set slot.name={name} --set key.converter=org.apache.kafka.connect.json.JsonConverter")
        insert(name, 10)
        until(f"Kafka has the rows of {name}", lambda: len(rows(kafka, name)) == 20)
    site.run("odeon connector stop current")
    standby, copier = Odeon(site, "standby"), start_copier(site)
    catch_up(kafka, standby, [topic for topic in kafka.topics() if "connect" in topic or "orders" in topic])
    copier.kill()
    position = sql("lagging", "SELECT pg_current_wal_lsn()").strip()
    for name in names:
        insert(name, 20)
    has_moved = f"SELECT confirmed_flush_lsn > '{position}' FROM pg_replication_slots WHERE slot_name = 'lagging'"
    until("the slot has moved", lambda: len(rows(kafka, "lagging")) == 30 and sql("lagging", has_moved) == "t\n")
    worker.kill()
    site.run(blocks(PAGE, "Fail over")[0])
    url = f"http://127.0.0.{HOSTS['standby']}:8083"
    eventually("the connector resumes", lambda: site.run(f"odeon connector resume current --url {url}"))
    for name in names:
        insert(name, 30)

    def state(name: str) -> str:
        return site.attempt(f"odeon connector describe {name} --url {url}").stdout

    eventually("the standby has every row of current", lambda: rows(standby, "current") == set(range(40)))
    eventually("lagging fails, and names its slot", lambda: "FAILED" in state("lagging") and "slot" in state("lagging"))
    assert rows(standby, "lagging") == set(range(20))


def take_over(site: Site) -> None:
    """The way back without `failback`. The primary has records of `unsaved` that the standby never got."""
    primary, standby, topics = Odeon(site, "primary"), Odeon(site, "standby"), ["orders", "ledger", "unsaved"]
    for topic in topics:
        primary.create(topic, 2)

    def work(cluster: Odeon) -> None:
        producer = cluster.producer(transactional_id="bank")
        producer.init_transactions()
        for commit in (True, False, True):
            transact(producer, [(topic, index, os.urandom(8).hex()) for topic in topics for index in (0, 1)], commit)
        cluster.run("consume orders --from beginning --committed -n 3 -g billing")

    work(primary)
    copier = start_copier(site, "primary")
    expect_copies(primary, standby, topics)
    expect_positions(primary, standby, "billing")
    copier.stop()
    primary.write("unsaved", ["never copied"])
    unsaved, topic_id = batches(primary, "unsaved"), primary.json("topic describe orders")[0]["id"]
    site.run(blocks(PAGE, "Fail over")[0])
    work(standby)

    site.copier("--take-over", "standby", "primary")
    expect_copies(standby, primary, ["orders", "ledger"])
    eventually("the status names the rejected topic", lambda: "unsaved" in primary.run("mirror status", code=3))
    same("the rejected topic", batches(primary, "unsaved"), unsaved)
    primary.run("topic delete unsaved")
    work(standby)
    eventually("the copier has taken the group over", lambda: primary.json("mirror status")["groups"])
    primary.run("mirror promote --from standby:9092 --execute --wait 1m")
    expect_copies(standby, primary, topics)
    assert primary.positions("billing") == standby.positions("billing")
    assert primary.json("topic describe orders")[0]["id"] == topic_id
    assert set(primary.offsets(topics, OffsetSpec.earliest()).values()) == {0}
    work(primary)
    assert len(primary.read("ledger")) == 16
