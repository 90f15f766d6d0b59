"""The clusters and programs of a scenario. Each node has a host name of its own, and the same ports."""

import itertools
import json
import logging
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import urllib.request
from pathlib import Path

from confluent_kafka import Consumer, IsolationLevel, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, OffsetSpec
from machines import until
from reader import Terminal

HERE = Path(__file__).resolve().parent
NAMES = [name + suffix for name in ("kafka", "odeon", "primary", "standby") for suffix in ("", "-2", "-3")]
HOSTS = {name: number for number, name in enumerate(NAMES, 2)}
METRICS = "127.0.0.1:9744"
JAVA = f"java -cp '{os.environ['KAFKA_JARS']}/*:.' -Dlog4j2.configurationFile={HERE}/../compat/lib/log4j2-server.xml"
SMALL = "-Xmx400m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
SMALL_JAVA = f"{JAVA} {SMALL}"

COMMON = """\
node.id={node}
log.dirs=data-{host}
listeners=PLAINTEXT://{host}:9092{listeners}
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
group.initial.rebalance.delay.ms=0
auto.create.topics.enable=false
offsets.topic.num.partitions=2
transaction.state.log.num.partitions=2
default.replication.factor={count}
offsets.topic.replication.factor={count}
transaction.state.log.replication.factor={count}
transaction.state.log.min.isr={majority}
min.insync.replicas={majority}
log.retention.check.interval.ms=1000
log.initial.task.delay.ms=0
remote.log.manager.task.interval.ms=1000
"""
# The plaintext listener stays open for the scenario's own clients.
SECURED = """\
ssl.keystore.type=PEM
ssl.keystore.location={keys}/keystore.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
KAFKA = """\
log.retention.hours=1000
log.cleaner.backoff.ms=1000
log.cleaner.dedupe.buffer.size=4000000
log.segment.delete.delay.ms=100
num.io.threads=2
num.network.threads=1
share.coordinator.state.topic.num.partitions=1
"""
TIERED = f"""\
remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
remote.log.storage.manager.class.path={os.environ['TIERED_JARS']}/*
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.num.partitions=1
rsm.config.dir=store
"""


class Program(Terminal):
    def signal(self, number: int) -> None:
        os.killpg(self.process.pid, number)

    def kill(self) -> None:
        if self.process.poll() is None:
            self.signal(signal.SIGKILL)
        self.process.wait()


class Site:
    """A fresh directory in which programs run. `home` has the binary, as `bin/odeon`, and the nodes' keys."""

    def __init__(self, home: Path, name: str) -> None:
        self.home, self.directory = home, home / name
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        self.programs: list[Program] = []
        self.numbers = itertools.count(1)
        self.environment = {"PATH": f"{home}/bin:{os.environ['PATH']}", "ODEON_CONFIG_DIR": str(home / "profiles")}

    def start(self, name: str, script: str) -> Program:
        log = self.directory / f"{next(self.numbers):02}-{name}.log"
        self.programs.append(Program(script.strip(), log, self.directory, self.environment))
        return self.programs[-1]

    def attempt(self, script: str, text: str = "") -> subprocess.CompletedProcess:
        done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=self.directory, env=self.environment,
                              input=text, text=True, capture_output=True, timeout=300)
        logging.info("%s: exit code %s\n%s%s", script.strip(), done.returncode, done.stdout[-3000:], done.stderr)
        return done

    def run(self, script: str, text: str = "", code: int = 0) -> str:
        done = self.attempt(script, text)
        assert done.returncode == code, f"{script}: exit code {done.returncode}\n{done.stdout[-3000:]}{done.stderr}"
        return done.stdout

    def json(self, command: str):
        """The JSON that a command prints, whatever its exit code is."""
        done = self.attempt(f"{command.strip()} --json")
        assert done.stdout, f"{command}: {done.stderr}"
        return json.loads(done.stdout)

    def copier(self, options: str = "", source: str = "kafka", target: str = "odeon") -> Program:
        return self.start("copier", f"odeon mirror run --from {source}:9092 -b {target}:9092 {options}")

    def close(self) -> None:
        for program in self.programs:
            program.kill()


def metrics() -> dict[str, float]:
    with urllib.request.urlopen(f"http://{METRICS}/metrics", timeout=30) as response:
        return {name: float(value) for name, value in re.findall(r"(?m)^(\w+) (\S+)$", response.read().decode())}


def eventually(what: str, check, seconds: int = 120) -> None:
    """Like `until`, but a check may also fail, for example while a leader changes."""
    failures = []

    def holds():
        try:
            return check()
        except (AssertionError, KafkaException, KeyError, OSError) as error:
            failures[:] = [error]
            return False

    try:
        until(what, holds, seconds)
    except AssertionError as timeout:
        raise AssertionError(f"{timeout}; the last failure: {failures}") from None


class Cluster:
    def __init__(self, site: Site, name: str, count: int, voters: int, settings: str) -> None:
        self.site, self.address = site, f"{name}:9092"
        self.hosts = dict(enumerate(NAMES[NAMES.index(name):][:count], 1))
        self.nodes: dict[int, Program] = {}
        quorum = ",".join(f"{node}@{self.hosts[node]}:9094" for node in range(1, voters + 1))
        for node, host in self.hosts.items():
            listeners = f",SASL_SSL://{host}:9093" if SECURED in settings else ""
            listeners += f",CONTROLLER://{host}:9094" if node <= voters else ""
            text = (COMMON + settings).format(node=node, host=host, listeners=listeners, count=count,
                                              majority=count // 2 + 1, keys=site.home / f"keys/node-{HOSTS[host] - 1}")
            roles = f"process.roles=broker{',controller' * (node <= voters)}\ncontroller.quorum.voters={quorum}\n"
            text = text + roles if voters else text.replace("controller.listener.names=CONTROLLER\n", "")
            (site.directory / f"{host}.properties").write_text(text)
        self.settings = {"bootstrap.servers": ",".join(f"{host}:9092" for host in self.hosts.values()),
                         "reconnect.backoff.max.ms": 1000}
        self.admin = AdminClient(self.settings | {"log_level": 0})
        self.settings["logger"] = logging.getLogger()

    def start(self, *nodes: int) -> None:
        """Starts these nodes, or all, and waits until they serve."""
        for node in nodes or self.hosts:
            self.nodes[node] = self.site.start(self.hosts[node], self.command(node))
        for node in nodes or self.hosts:
            program = self.nodes[node]
            until(f"{program.log} is ready", lambda: program.process.poll() or program.shows(self.READY), 400)
            program.wait_for(self.READY)

    def kill(self, *nodes: int) -> None:
        for node in nodes or self.hosts:
            self.nodes[node].kill()

    def data(self, node: int) -> Path:
        return self.site.directory / f"data-{self.hosts[node]}"

    def run(self, arguments: str, text: str = "", code: int = 0) -> str:
        return self.site.run(f"odeon {arguments} -b {self.settings['bootstrap.servers']}", text, code)

    def json(self, arguments: str):
        return self.site.json(f"odeon {arguments} -b {self.settings['bootstrap.servers']}")

    def topics(self) -> dict:
        return self.admin.list_topics(timeout=30).topics

    def wait_in_sync(self) -> None:
        def is_in_sync():
            partitions = [each for topic in self.topics().values() for each in topic.partitions.values()]
            return all(each.leader > 0 and len(each.isrs) == len(each.replicas) for each in partitions)

        eventually(f"the replicas of {self.address} are in sync", is_in_sync)

    def create(self, name: str, replicas: int | list[list[int]] = 1, settings: str = "") -> None:
        """`replicas` is the number of partitions, or the brokers of each."""
        config = dict(pair.split("=") for pair in settings.split())
        if isinstance(replicas, int):
            topic = NewTopic(name, replicas, config=config)
        else:
            topic = NewTopic(name, len(replicas), replica_assignment=replicas, config=config)
        self.admin.create_topics([topic])[name].result()
        eventually(f"{name} has leaders", lambda: self.offsets([name]))

    def config(self, topic: str) -> dict[str, str]:
        (future,) = self.admin.describe_configs([ConfigResource("topic", topic)], request_timeout=10).values()
        return {name: entry.value for name, entry in future.result().items()}

    def offsets(self, topics, spec=OffsetSpec.latest(), isolation=IsolationLevel.READ_UNCOMMITTED) -> dict:
        """The ends of the topics' partitions, unless `spec` selects something else."""
        known = self.topics()
        wanted = {TopicPartition(topic, index): spec for topic in topics for index in known[topic].partitions}
        futures = self.admin.list_offsets(wanted, isolation_level=isolation, request_timeout=10)
        return {(each.topic, each.partition): future.result().offset for each, future in futures.items()}

    def positions(self, group: str) -> dict:
        # The admin client of librdkafka 2.16 can crash if a group's coordinator is not ready.
        offsets = self.json(f"group describe {group}")["offsets"]
        return {(each["topic"], each["partition"]): each["offset"] for each in offsets if each["offset"] is not None}

    def producer(self, **settings) -> Producer:
        return Producer(self.settings | {"enable.idempotence": True} | dotted(settings))

    def consumer(self, group: str, **settings) -> Consumer:
        return Consumer(self.settings | {"group.id": group, "auto.offset.reset": "earliest"} | dotted(settings))

    def write(self, topic: str, values, options: str = "") -> None:
        self.run(f"produce {topic} {options}", "".join(f"{value}\n" for value in values))

    def read(self, topic: str) -> list:
        """The committed records of a topic, as librdkafka reads them, in the order of partitions and offsets."""
        consumer = self.consumer("reader", enable_partition_eof=True, enable_auto_commit=False, fetch_wait_max_ms=50)
        unfinished, records = set(self.topics()[topic].partitions), []
        consumer.assign([TopicPartition(topic, index, -2) for index in unfinished])
        while unfinished:
            record = consumer.poll(60)
            assert record is not None, f"reading {topic} from {self.address} stalls"
            if not record.error():
                records.append(record)
            elif record.error().name() == "_PARTITION_EOF":
                unfinished.discard(record.partition())
            else:
                raise KafkaException(record.error())
        consumer.close()
        return sorted(records, key=lambda record: (record.partition(), record.offset()))

    def connect(self, topic: str, index: int) -> socket.socket:
        """Connects to a partition's leader."""
        return socket.create_connection((self.hosts[self.topics()[topic].partitions[index].leader], 9092), 30)


def dotted(settings: dict) -> dict:
    return {key.replace("_", "."): value for key, value in settings.items()}


class Odeon(Cluster):
    READY = "^Odeon .* is ready"

    def __init__(self, site: Site, name: str = "odeon", count: int = 1, settings: str = "", binary="odeon") -> None:
        own = "odeon.cluster.secret.file={keys}/cluster.secret\nodeon.registry.listener={host}:8081\n"
        super().__init__(site, name, count, count, own + settings)
        self.binary, self.options = binary, ""
        self.start()

    def command(self, node: int) -> str:
        host = self.hosts[node]
        options = f"--config {host}.properties --console off --connect {host}:8083 {self.options}"
        return f"{shlex.quote(self.binary)} start {options}"

    def state(self, topic: str) -> str | None:
        return self.config(topic).get("odeon.mirror.state")

    def error(self, topic: str) -> str | None:
        return self.config(topic).get("odeon.mirror.error")


def old_jars(home: Path, version: str) -> Path:
    """The folder with the jars of a broker of Kafka 3."""
    return home / f"jars-{version}"


class Kafka(Cluster):
    """Brokers, of which the first is also the only controller. By default, the three that most scenarios share."""

    READY = r"Kafka Server started|KafkaServer id=\d+\] started"

    def __init__(self, site: Site, count: int = 3, settings: str = TIERED, version: str = "") -> None:
        has_zookeeper = "zookeeper.connect" in settings
        super().__init__(site, "kafka", count, 0 if has_zookeeper else 1, KAFKA + settings)
        self.java = f"java -cp '{old_jars(site.home, version)}/*:.' {SMALL}" if version else SMALL_JAVA
        (site.directory / "store").mkdir()
        if has_zookeeper:
            main = "-Dzookeeper.admin.enableServer=false org.apache.zookeeper.server.ZooKeeperServerMain"
            site.start("zookeeper", f"{self.java} {main} 2181 data-zookeeper").wait_for("binding to port")
        else:
            for host in self.hosts.values():
                site.run(f"{self.java} kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c {host}.properties")
        self.start()

    def command(self, node: int) -> str:
        return f"{self.java} kafka.Kafka {self.hosts[node]}.properties"

    def stop(self, *nodes: int) -> None:
        for node in nodes or (3, 2, 1):
            self.nodes[node].stop()

    def reset(self) -> None:
        """Removes what the last scenario has left, also if it failed."""
        for program in self.nodes.values():
            if program.process.poll() is None:
                program.signal(signal.SIGCONT)
        if stopped := [node for node, program in self.nodes.items() if program.process.poll() is not None]:
            self.start(*stopped)

        def is_empty():
            if topics := [topic for topic in self.topics() if not topic.startswith("__")]:
                self.run(f"topic delete {' '.join(topics)}")
            if groups := [group.group_id for group in self.admin.list_consumer_groups().result().valid]:
                self.run(f"group delete {' '.join(groups)}")
            return not topics and not groups

        eventually("Kafka is empty", is_empty)
        self.wait_in_sync()
