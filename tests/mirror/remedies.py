"""Targets that hold less than their source, and the remedies that the commands print for them."""

from clusters import Odeon, Site, eventually
from confluent_kafka import TopicPartition
from copies import expect_copies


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

    def restart(settings: str) -> None:
        odeon.nodes[1].stop()
        with open(site.directory / "odeon.properties", "a") as file:
            file.write(settings)
        odeon.start()

    def expect_obstacle(setting: str) -> None:
        eventually(f"the status names {setting}", lambda: setting in odeon.run("mirror status", code=3))
        assert setting in odeon.run("mirror promote --from primary:9092")
        assert setting in odeon.run("mirror promote --from primary:9092 --execute", code=1)

    commit("first")
    expect_obstacle("offset.metadata.max.bytes")
    restart("offset.metadata.max.bytes=16384\nodeon.limit.groups.bytes=5000\n")
    eventually("the first group is copied", lambda: odeon.positions("first"))
    commit("second")
    expect_obstacle("odeon.limit.groups.bytes")
    restart("odeon.limit.groups.bytes=1000000\n")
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
