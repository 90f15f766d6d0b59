"""Losing the primary with lag, failing over, and returning with `odeon mirror failback`."""

import itertools
import json
import os
import shlex
import signal
import sys
import time

from applications import Repeating, number_of, schema
from clusters import HERE, HOSTS, SECURED, Odeon, Program, Site, eventually
from copies import catch_up, expect_copies, expect_positions, same
from faults import transact
from machines import until

PASSWORD = "drill-password"
FAILBACK = "odeon mirror failback mirror.properties"
STATUS = "odeon mirror status mirror.properties"
# Each start of the applications has this many numbers of its own.
RANGE = 1_000_000
WRITTEN = ("orders", "jobs", "ledger", "accounts-replies")
READERS = {"billing": "orders", "mailers": "jobs"}


def typed(command: str) -> str:
    print(f"  $ {command}", flush=True)
    return command


def login(site: Site, cluster: Odeon, user: str) -> dict[str, str]:
    return {"bootstrap.servers": cluster.settings["bootstrap.servers"].replace(":9092", ":9093"),
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM", "ssl.truststore.location": f"{site.home}/keys/ca.pem",
            "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": PASSWORD}


def properties(settings: dict[str, str], prefix: str = "") -> str:
    return "".join(f"{prefix}{key}={value}\n" for key, value in settings.items())


def secure(site: Site, primary: Odeon, standby: Odeon) -> None:
    """The mirror gets the rights that the manual lists. The standby gets the applications' ACLs from the mirror."""
    for cluster in (primary, standby):
        for user in ("mirror", "shop"):
            cluster.run(f"user add {user} --password-file - --mechanism SCRAM-SHA-512", PASSWORD)
        (site.directory / f"shop-{cluster.hosts[1]}.properties").write_text(properties(login(site, cluster, "shop")))
        cluster.run("acl add mirror alter,describe-configs,alter-configs cluster")
        cluster.run("acl add mirror all 'topic:*' 'group:*'")
    primary.run("acl add shop read,write topic:orders topic:jobs topic:ledger topic:notes")
    primary.run("acl add shop read group:billing group:mailers group:accounts")
    primary.run("acl add shop write transactional-id:bank")
    primary.run("acl add shop all topic:accounts- transactional-id:accounts- group:connect- --prefix")
    primary.run("quota set --user shop producer_byte_rate=10MiB")
    text = properties(login(site, primary, "mirror"), "source.") + properties(login(site, standby, "mirror"), "target.")
    (site.directory / "mirror.properties").write_text(text + "sync.acls=true\nsync.quotas=true\n")


def rules(cluster: Odeon) -> list[list[str]]:
    lines = (cluster.run("acl list") + cluster.run("quota list")).splitlines()
    return sorted(line.split() for line in lines if "__saved." not in line)


def numbers(cluster: Odeon, topic: str, saved_in: str = "") -> list[int]:
    """The numbers in the committed records of a topic, or in those that were saved from it."""
    records = cluster.read(saved_in or topic)
    if topic == "accounts-replies":
        return [int(record.key().removeprefix(b"0:")) for record in records]
    return [(number_of if topic == "orders" else int)(record.value()) for record in records]


class Shop:
    """The clients of workload.py, a host of durable actors, and a file source and a file sink in the nodes."""

    def __init__(self, site: Site, primary: Odeon) -> None:
        self.site, self.cluster, self.first, self.started = site, primary, 0, 0.0
        self.programs: list[Program] = []
        # The deposits that no failover may lose.
        self.deposits: set[int] = set()
        for topic in ("orders", "jobs", "ledger"):
            primary.create(topic, 2)
        primary.create("notes")
        primary.run("group config mailers --set share.auto.offset.reset=earliest")
        site.run("mkdir -p odeon-files/users/shop && touch events")
        self.notes, lines = site.directory / "odeon-files/users/shop/notes.txt", itertools.count()
        file = open(self.notes, "a", buffering=1)
        self.writer = Repeating(lambda: file.write(f"{next(lines)}\n"), file.close, 0.2)
        create = (f"odeon connector create notes --class FileStreamSource --set file={self.notes} --set topic=notes "
                  f"--set value.converter=org.apache.kafka.connect.storage.StringConverter {self.http(8083)}")
        site.run(create)
        self.archive = self.notes.with_name("ledger.txt")
        self.archive.touch()
        site.run(f"odeon connector create archive --class FileStreamSink --set file={self.archive} --set topics=ledger "
                 f"--set value.converter=org.apache.kafka.connect.storage.StringConverter {self.http(8083)}")

    def archived(self) -> list[int]:
        """The numbers that the sinks of both clusters have written."""
        return [int(line) for line in self.archive.read_text().split("\n")[:-1]]

    def http(self, port: int, option: str = "--url") -> str:
        host = self.cluster.hosts[1]
        return f"{option} http://127.0.0.{HOSTS[host]}:{port} --command-config shop-{host}.properties"

    def register(self, field: str) -> int:
        command = f"odeon schema register orders-value - --type avro --json {self.http(8081)}"
        return json.loads(self.site.run(command, schema(field)))["id"]

    def start(self, cluster: Odeon, schema_id: int = 0) -> None:
        """The host keeps its state directory, which is ahead of the copy after a failover."""
        self.cluster, self.first, self.started = cluster, self.first + RANGE, time.time()
        file = f"shop-{cluster.hosts[1]}.properties"
        host = self.site.start("host", shlex.join([os.environ["ODEON_STREAMS_BINARY"], "host", file, "data-host"]))
        if not self.programs:
            host.wait_for("^ready")
        inherited = [f"{key}={os.environ[key]}" for key in ("PYTHONPATH", "KAFKA_JARS", "TIERED_JARS")]
        clients = shlex.join(["env", *inherited, sys.executable, "-B", f"{HERE}/workload.py", file, str(self.first)])
        schema_id = schema_id or self.register(f"id{self.first // RANGE}")
        self.programs = [self.site.start("clients", f"{clients} {schema_id}"), host]

    def move(self, cluster: Odeon) -> None:
        """Restarts the applications at a cluster that is still read-only, with a schema that it does not have yet."""
        schema_id = self.register(f"id{self.first // RANGE + 1}")
        self.stop()
        self.start(cluster, schema_id)

    def stop(self) -> None:
        for program in self.programs:
            program.signal(signal.SIGTERM)
        for program in self.programs:
            assert program.process.wait(120) == 0, program

    def events(self, kind: str) -> list[tuple[int, float]]:
        lines = map(str.split, (self.site.directory / "events").read_text().split("\n")[:-1])
        return [(int(number), float(at)) for name, number, at in lines if name == kind]

    def seen(self, kind: str, first: int = 0) -> set[int]:
        return {number for number, _ in self.events(kind) if number >= first}

    def wait(self, what: str, check) -> None:
        until(what, lambda: any(program.process.poll() is not None for program in self.programs) or check())
        for program in self.programs:
            assert program.process.poll() is None, program

    def progress(self) -> None:
        """Waits until every application has done new work."""
        before = {kind: len(self.seen(kind, self.first)) for kind in (*WRITTEN, *READERS)}
        for kind, count in before.items():
            self.wait(f"{kind} has new records", lambda: len(self.seen(kind, self.first)) > count + 8)
        sent, lines = self.seen("accounts-commands", self.first), len(self.notes.read_text().split())
        self.wait("every actor has replied", lambda: sent <= self.seen("accounts-replies"))
        self.wait("the connector has read the file", lambda: lines in numbers(self.cluster, "notes"))
        # An open transaction can hold the sink back, so only its start is awaited.
        self.wait("the sink writes the ledger", lambda: max(self.archived(), default=0) >= self.first)

    def accept_torn_state(self) -> None:
        """A lag usually tears the actors' state, but not always."""
        accept = f"odeon actor accept accounts --command-config shop-{self.cluster.hosts[1]}.properties"

        def all_reply() -> bool:
            if any(not task["is_accepted"] for task in self.site.json(accept)["tasks"]):
                self.site.run(typed(f"{accept} --execute"))
            return len({number % 4 for number in self.seen("accounts-replies", self.first)}) == 4

        self.wait("all actors reply", all_reply)

    def pause(self, kind: str) -> float:
        """The seconds from the last event before the latest start to the first one of its own numbers."""
        events = self.events(kind)
        resumed = min(at for number, at in events if number >= self.first)
        return resumed - max(at for _, at in events if at < self.started)

    def check(self, saved: list[tuple[str, str]]) -> None:
        """Compares the cluster with all that has been acknowledged so far, while the applications run."""
        cluster = self.cluster
        written = {topic: self.seen(topic) for topic in WRITTEN}
        self.progress()
        for topic, acknowledged in written.items():
            kept = numbers(cluster, topic)
            rescued = {number for origin, name in saved if origin == topic for number in numbers(cluster, topic, name)}
            same(f"the lost records of {topic}", sorted(acknowledged - set(kept) - rescued), [])
            # After a failover, an actor can reply to a command again.
            assert topic == "accounts-replies" or len(kept) == len(set(kept)), f"{topic} has duplicates"
            assert topic != "ledger" or not self.seen("aborted") & {*kept, *rescued}, "aborted records are visible"
            print(f"  {topic}: {len(acknowledged)} acknowledged, {len(acknowledged - set(kept))} of them only saved")
        for group, topic in READERS.items():
            kept = set(numbers(cluster, topic))
            self.wait(f"{group} has skipped nothing", lambda: kept <= self.seen(group))
        booked = set(numbers(cluster, "ledger"))
        self.wait("the sink has skipped nothing", lambda: booked <= set(self.archived()))
        # A failover repeats records. The failback, between the last two starts, must not.
        recent = sorted(number for number in self.archived() if number >= self.first - RANGE)
        same("the sink's lines since the failover", recent, sorted(set(recent)))
        notes = sorted(set(numbers(cluster, "notes")))
        same("the connector's lines", notes, list(range(len(notes))))
        decode = f"odeon consume orders --from beginning -e --decode {self.http(8081, '--registry')}"
        for line in self.site.run(decode).splitlines():
            ((field, number),) = json.loads(line).items()
            assert field == f"id{number // RANGE}", f"{line} was decoded with another schema"
        states = [cluster.json(f"actor show accounts account-{key}")["state"] for key in range(4)]
        booked = [deposit for state in states for deposit in state["deposits"] if deposit in self.deposits]
        same("the deposits outside the lag", sorted(booked), sorted(self.deposits))


def lose_primary(shop: Shop, primary: Odeon, standby: Odeon, copier: Program) -> None:
    """The lag has work of every application, schemas, the commit of a copied record, and an open transaction."""
    shop.deposits |= shop.seen("accounts-replies", shop.first)
    for group in ("billing", "accounts", "connect-archive"):
        reached = primary.positions(group)
        eventually(f"the standby has the positions of {group}",
                   lambda: all(standby.positions(group)[key] >= offset for key, offset in reached.items()))
    late, number = primary.producer(transactional_id="late"), shop.first - 1
    late.init_transactions()
    late.begin_transaction()
    late.produce("ledger", str(number), partition=0)
    assert late.flush(60) == 0
    catch_up(primary, standby, ["ledger"])
    copier.signal(signal.SIGSTOP)
    shop.progress()
    late.commit_transaction()
    shop.site.run(f"echo ledger {number} {time.time()} >> events")
    for field in ("lost", "gone"):
        shop.register(f"{field}{shop.first}")
    late.begin_transaction()
    late.produce("ledger", str(number - 1), partition=0)
    assert late.flush(60) == 0
    shop.site.run(f"echo aborted {number - 1} {time.time()} >> events")
    primary.kill()
    for program in shop.programs:
        program.kill()
    copier.signal(signal.SIGCONT)


def print_progress(command: Program) -> Repeating:
    """Prints each line of progress with the seconds since the command's start."""
    started, shown = time.monotonic(), 0

    def print_new() -> None:
        nonlocal shown
        lines = command.log.read_text().split("\n")[:-1]
        for each in (json.loads(line) for line in lines[shown:] if line.startswith("{")):
            if "step" in each:
                print(f"  {time.monotonic() - started:6.1f} s {each['step']}: {each['detail']}", flush=True)
        shown = len(lines)

    return Repeating(print_new, print_new, 0.1)


def fail_back(site: Site, move=None) -> list[tuple[str, str]]:
    """Accepts what the dry run names, and returns each diverged topic with the topic that has its saved records."""
    site.run(typed(FAILBACK))
    plan = json.loads(site.run(f"{FAILBACK} --json").splitlines()[-1])
    assert plan["accept"] and all(name.startswith("diverged:") for name in plan["accept"]), plan
    command = site.start("failback", typed(f"{FAILBACK} --execute --accept diverged --json"))
    progress, cue = print_progress(command), '"step":"move"'
    until(f"{command.log} has {cue}", lambda: command.process.poll() is not None or command.shows(cue), 600)
    assert command.shows(cue), command
    if move:
        # The standby is in use, so nothing may advise deleting its topics.
        assert "the source has a new topic" not in site.attempt(STATUS).stdout
        move()
    assert command.process.wait(300) == 0, command
    progress.stop()
    result = json.loads([line for line in command.log.read_text().splitlines() if line.startswith("{")][-1])
    assert result["done"] and not result["obstacles"], result
    return [(each["topic"], each["saved_in"]) for each in result["topics"] if each["saved_in"]]


def expect_following(site: Site, primary: Odeon, standby: Odeon, topics) -> None:
    catch_up(primary, standby, topics)
    eventually("the status is good", lambda: site.run(STATUS))
    status = site.json(STATUS)
    assert {each["state"] for each in status["topics"] + status["groups"]} == {"copying"}, status
    for cluster in (primary, standby):
        cluster.run("cluster health --wait 2m")


def drill(site: Site) -> None:
    """Twice under load, between secured clusters of three nodes and one. One copier runs throughout."""
    settings = SECURED + "broker.session.timeout.ms=9000\nodeon.connect.security.protocol=PLAINTEXT\n"
    primary, standby = Odeon(site, "primary", 3, settings), Odeon(site, "standby", 1, settings)
    secure(site, primary, standby)
    shop, saved, topics = Shop(site, primary), [], [*WRITTEN, "notes", "_schemas"]
    shop.start(primary)
    shop.progress()
    copier = site.start("copier", typed("odeon mirror run mirror.properties"))
    grant = "acl add USER all topic:odeon-connect- --prefix"
    eventually("the status names the hidden connectors", lambda: grant in site.run(STATUS, code=3))
    for cluster in (standby, primary):
        cluster.run(grant.replace("USER", "mirror"))
    expect_following(site, primary, standby, [*topics, "odeon-connect-connect-cluster"])
    original = rules(primary)
    for _ in range(2):
        lose_primary(shop, primary, standby, copier)
        print("  the primary is killed")
        site.run(typed("odeon mirror failover mirror.properties --execute"))
        shop.start(standby)
        shop.accept_torn_state()
        shop.progress()

        primary.options = "--await-failback"
        typed(f"odeon start --config NODE.properties {primary.options}")
        primary.start()
        primary.wait_in_sync()
        first = shop.first
        diverged = fail_back(site, lambda: shop.move(primary))
        assert {topic for topic, _ in diverged} >= set(topics), diverged
        saved += diverged
        shop.deposits |= shop.seen("accounts-commands", first)
        shop.progress()
        pauses = ", ".join(f"{kind} {shop.pause(kind):.1f} s" for kind in (*WRITTEN, *READERS))
        print(f"  the pause, with the applications' restart: {pauses} (goal: under 10 s)")
        shop.register(f"back{shop.first}")
        shop.check(saved)
        expect_following(site, primary, standby, topics)
        for topic in topics:
            assert {len(each.replicas) for each in primary.topics()[topic].partitions.values()} == {3}, topic
            assert primary.config(topic)["min.insync.replicas"] == "2", topic
        same("the primary's rules", rules(primary), original)
    shop.writer.stop()
    shop.stop()
    last = int(shop.notes.read_text().split()[-1])
    until("the connector has read the last line", lambda: last in numbers(primary, "notes"))
    expect_copies(primary, standby, topics)
    expect_positions(primary, standby, "billing")


def old_mirror(site: Site) -> None:
    """0.1.3 mirrors and fails over with lag. That is taken back on its own nodes, and then on upgraded ones."""
    old, topics, counter = os.environ["ODEON_OLD_MIRROR_BINARY"], ["ledger", "lagging"], itertools.count()
    primary, standby = (Odeon(site, name, binary=old) for name in ("primary", "standby"))
    (site.directory / "mirror.properties").write_text(
        "source.bootstrap.servers=primary:9092\ntarget.bootstrap.servers=standby:9092\n")
    written: list[int] = []
    for topic in topics:
        primary.create(topic, 2)
    topic_id = primary.json("topic describe ledger")[0]["id"]

    def work(cluster: Odeon) -> None:
        producer = cluster.producer(transactional_id="bank")
        producer.init_transactions()
        for commit in (True, False, True):
            pair = [next(counter), next(counter)]
            transact(producer, [(topic, each % 2, str(each)) for topic in topics for each in pair], commit)
            written.extend(pair if commit else [])
        cluster.run("consume ledger --from beginning --committed -n 3 -g billing")

    def follow(binary: str) -> None:
        copier = site.start("copier", f"{shlex.quote(binary)} mirror run mirror.properties")
        work(primary)
        expect_copies(primary, standby, topics)
        expect_positions(primary, standby, "billing")
        if binary != old:
            expect_following(site, primary, standby, topics)
        copier.stop()

    for binary in (old, "odeon"):
        follow(binary)
    for binary in (old, "odeon"):
        follow(old)
        lost = [next(counter) for _ in range(5)]
        primary.write("lagging", lost)
        primary.kill()
        site.run(f"{shlex.quote(old)} mirror failover mirror.properties --execute")
        work(standby)
        standby.nodes[1].stop()
        for cluster in (primary, standby):
            cluster.binary = binary
            cluster.start()
            cluster.wait_in_sync()
        positions = standby.positions("billing")
        saved = dict(fail_back(site))
        assert saved.keys() == {"lagging"}, saved
        same("the saved records", sorted(numbers(primary, "lagging", saved["lagging"])), lost)
        assert primary.positions("billing") == positions
        follow("odeon")
        for topic in topics:
            same(f"the records of {topic}", sorted(numbers(primary, topic)), written)
        assert primary.json("topic describe ledger")[0]["id"] == topic_id
