"""Targets that hold less than their source, and the remedies that the commands print for them."""

import os
import re
import shutil

from applications import register_new
from clusters import SECURED, Kafka, Odeon, Site, eventually
from confluent_kafka import TopicPartition
from copies import expect_copies
from sources import send


def restart(site: Site, odeon: Odeon, settings: str) -> None:
    odeon.nodes[1].stop()
    with open(site.directory / f"{odeon.hosts[1]}.properties", "a") as file:
        file.write(settings)
    odeon.start()


def expect_remedy(odeon: Odeon, text: str, options: str = "") -> None:
    eventually(f"the status names {text}", lambda: text in odeon.run(f"mirror status {options}", code=3))


def small_target(site: Site) -> None:
    """The target rejects a group's metadata, and then new groups. Each remedy is a setting."""
    primary, odeon = Odeon(site, "primary", settings="offset.metadata.max.bytes=16384\n"), Odeon(site)
    primary.create("orders")
    primary.write("orders", range(10))
    site.copier(source="primary")

    def commit(group: str) -> None:
        consumer, offsets = primary.consumer(group), [TopicPartition("orders", 0, 3, "m" * 6000)]
        eventually(f"{group} commits", lambda: consumer.commit(offsets=offsets, asynchronous=False))
        consumer.close()

    def expect_obstacle(setting: str) -> None:
        expect_remedy(odeon, setting)
        assert setting in odeon.run("mirror promote --from primary:9092")
        assert setting in odeon.run("mirror promote --from primary:9092 --execute", code=1)

    commit("first")
    expect_obstacle("offset.metadata.max.bytes")
    restart(site, odeon, "offset.metadata.max.bytes=16384\nodeon.limit.groups.bytes=5000\n")
    eventually("the first group is copied", lambda: odeon.positions("first"))
    commit("second")
    expect_obstacle("odeon.limit.groups.bytes")
    restart(site, odeon, "odeon.limit.groups.bytes=1000000\n")
    odeon.run("mirror promote --from primary:9092 --execute --wait 1m")
    assert odeon.positions("first") == odeon.positions("second") == {("orders", 0): 3}


def replicas(site: Site) -> None:
    """A copy with fewer replicas is a note with `replication.factor`, and a problem without it."""
    primary, odeon = Odeon(site, "primary", 2), Odeon(site, count=2)
    primary.create("orders", 2)
    primary.write("orders", range(10))
    site.copier("--set replication.factor=1", "primary")
    status = "mirror status --from primary:9092"
    eventually("the status has a note", lambda: "2 replicas" in odeon.run(f"{status} --set replication.factor=1"))
    assert "odeon partition reassign orders --replicas" in odeon.run(status, code=3)
    assert "replicas:orders" in odeon.run("mirror promote --from primary:9092 --execute", code=1)
    odeon.run("partition reassign orders --replicas 1,2")
    odeon.run("mirror promote --from primary:9092 --execute --wait 1m")
    expect_copies(primary, odeon, ["orders"])


def rejections(site: Site) -> None:
    """The target has schemas of its own, and rejects a large batch and a group's setting. Then the source throttles."""
    primary = Odeon(site, "primary", settings="group.consumer.max.session.timeout.ms=90000\n")
    odeon = Odeon(site, settings="socket.request.max.bytes=500000\n")
    for host in ("primary", "odeon"):
        register_new(site, host)
    primary.create("large")
    send(primary, "large", [b"first", b"x" * 900_000, b"last"])
    primary.create("orders")
    primary.write("orders", range(10))
    primary.run("consume orders --from beginning -n 3 -g slow")
    primary.run("group config slow --set consumer.session.timeout.ms=90000")
    copier = site.copier(source="primary")
    for text in ("all records wait", "unset its odeon.registry.owner"):
        expect_remedy(odeon, text)
    odeon.run("topic alter _schemas --unset odeon.registry.owner")
    odeon.run("topic delete _schemas")
    consumer = primary.consumer("slow", group_protocol="consumer", enable_auto_commit=False)
    consumer.subscribe(["orders"])
    assert consumer.poll(60)
    consumer.close()
    for text in ("raise socket.request.max.bytes", "its bounds at the target"):
        expect_remedy(odeon, text)
    restart(site, odeon, "socket.request.max.bytes=5000000\ngroup.consumer.max.session.timeout.ms=90000\n")
    odeon.run("topic alter large --unset odeon.mirror.error")
    expect_copies(primary, odeon, ["large", "_schemas"])
    copier.stop()

    send(primary, "orders", (os.urandom(10_000) for _ in range(400)), batch_size=50_000)
    primary.run("quota set --client-id odeon-mirror consumer_byte_rate=100000")
    promote = "mirror promote --from primary:9092 --execute"
    assert "raise --timeout" in odeon.run(f"{promote} --timeout 5", code=1)
    odeon.run(f"{promote} --timeout 120")
    expect_copies(primary, odeon, ["orders"])
    assert odeon.positions("slow") == {("orders", 0): 3} and "90000" in odeon.run("group config slow")


def dependencies(site: Site) -> None:
    """A selected topic needs schemas, a dead letter topic, a default of the brokers and a queue that has not read."""
    primary, odeon = Odeon(site, "primary", settings="group.share.delivery.count.limit=9\n"), Odeon(site)
    register_new(site, "primary")
    primary.create("jobs", 1, "unclean.leader.election.enable=true")
    primary.create("dlq.jobs", 1, "errors.deadletterqueue.group.enable=true")
    primary.write("jobs", range(5))
    earliest = "--set share.auto.offset.reset=earliest"
    primary.run(f"group config fresh {earliest}")
    primary.run(f"group config busy {earliest} --set errors.deadletterqueue.topic.name=dlq.jobs")
    primary.run("consume jobs --queue busy -n 1")
    copier, source = site.copier("--set topics=jobs", "primary"), "--from primary:9092 --set topics=jobs"
    expect_remedy(odeon, "unclean.leader.election.enable=true (the copy has false)", source)
    for name in ("topic:_schemas", "topic:dlq.jobs", "group:fresh"):
        expect_remedy(odeon, name, source)
        assert name in odeon.run(f"mirror promote {source} --execute", code=1)
    odeon.run(f"group config fresh {earliest}")
    eventually("exclusions count", lambda: odeon.run(f"mirror status {source} --set topics.exclude=_schemas,dlq.jobs"))
    copier.stop()
    site.copier("--set topics=jobs,_schemas,dlq.jobs", "primary")
    odeon.run(f"mirror promote {source},_schemas,dlq.jobs --execute --wait 1m")
    assert odeon.run("consume jobs --queue fresh -n 5").split() == list("01234")
    assert re.search(r"share.delivery.count.limit\W+9", odeon.run("group config busy"))


def lost_node(site: Site) -> None:
    """Before a failover, the target loses the only replica of a copy."""
    primary, odeon = Odeon(site, "primary"), Odeon(site, count=3)
    topics = {"intact": 1, "lost": 3}
    for topic in topics:
        primary.create(topic)
        primary.write(topic, range(10))
    copier = site.copier(source="primary")
    expect_copies(primary, odeon, topics)
    copier.stop()
    for topic, node in topics.items():
        odeon.run(f"partition reassign {topic} --replicas {node}")
    odeon.kill(3)
    eventually("the preview names the offline partition", lambda: "lost-0" in odeon.run("mirror failover"))
    assert "topics.exclude" in site.attempt("odeon mirror failover -b odeon:9092 --execute --timeout 5").stderr
    assert {topic["state"] for topic in odeon.json("mirror status")["topics"]} == {"copying"}
    odeon.run("mirror failover --execute --set topics.exclude=lost")
    odeon.write("intact", ["promoted"])
    shutil.rmtree(odeon.data(3))
    odeon.start(3)
    eventually("the preview names the loss", lambda: "records were lost" in odeon.run("mirror failover"))
    odeon.run("mirror failover --execute")


def rules(site: Site) -> None:
    """The target has no authorizer, then one that only logs, and then one from which the copier withholds a rule."""
    authorizer = SECURED[SECURED.index("authorizer"):SECURED.index("super.users")]
    authorizer += "allow.everyone.if.no.acl.found=true\n"
    primary, odeon = Odeon(site, "primary", settings=authorizer), Odeon(site)
    source = "--from primary:9092 --set sync.acls=true"
    primary.create("orders")
    primary.run("acl add eve write transactional-id:bank --deny")
    expect_remedy(odeon, "set authorizer.class.name", source)
    restart(site, odeon, f"{authorizer}odeon.acl.mode=log\n")
    site.copier("--set sync.acls=true", "primary")
    expect_remedy(odeon, "without odeon.acl.mode=log", source)
    restart(site, odeon, "odeon.acl.mode=enforce\n")
    primary.run("acl add alice read topic:__odeon_mirror")
    expect_remedy(odeon, "Read on __odeon_mirror at the source", source)
    primary.run("acl add ANONYMOUS read topic:__odeon_mirror")
    for group, remedy in (("first", lambda: odeon.run("acl add alice read group:first")),
                          ("second", lambda: restart(site, odeon, "super.users=User:ANONYMOUS\n"))):
        primary.run(f"acl add alice read group:{group}")
        expect_remedy(odeon, "super.users, or make the change there yourself", source)
        remedy()
        eventually("the status is good", lambda: odeon.run(f"mirror status {source}"))
    assert all(word in odeon.run("acl list") for word in ("eve", "first", "second"))


def corruption(site: Site) -> None:
    """Kafka serves a corrupt batch without checking it. One topic has an intact replica."""
    kafka, odeon = Kafka(site, 2, ""), Odeon(site)
    topics = {"single": [[1]], "replicated": [[1, 2]]}
    for topic, replicas in topics.items():
        kafka.create(topic, replicas, "min.insync.replicas=1")
        for value in (b"first", b"corrupt", b"last"):
            send(kafka, topic, [value])
        [segment] = kafka.data(1).glob(f"{topic}-0/*.log")
        with open(segment, "r+b") as file:
            file.seek(file.read().index(b"corrupt"))
            file.write(b"X")
    site.copier()
    eventually("both topics are stopped", lambda: all(map(odeon.error, topics)))
    expect_remedy(odeon, "make an intact replica the leader at the source, or delete the source's records")
    kafka.run("topic delete-records single --before 2 --execute")
    kafka.run("partition reassign replicated --replicas 2")
    for topic in topics:
        odeon.run(f"topic alter {topic} --unset odeon.mirror.error")
    expect_copies(kafka, odeon, topics)
