"""Secured clusters, and a target that cannot take copies yet."""

import os
import time

from clusters import SECURED, Kafka, Odeon, Site, eventually
from copies import expect_copies, expect_positions
from machines import blocks
from sources import Migration

PASSWORD = "mirror-password"


def secure(site: Site) -> None:
    """Both clusters require TLS and SCRAM, and the user has only the rights that the manual lists."""
    kafka, odeon = Kafka(site, 1, SECURED), Odeon(site, settings=SECURED)
    for cluster in (kafka, odeon):
        cluster.run("user add mirror --password-file - --mechanism SCRAM-SHA-512", PASSWORD)
    kafka.run("acl add mirror read,describe-configs 'topic:*'")
    kafka.run("acl add mirror describe 'group:*'")
    odeon.run("acl add mirror alter cluster")
    odeon.run("acl add mirror all 'topic:*' 'group:*'")
    (text,) = blocks("mirroring.md", "The file")
    text += f"source.ssl.truststore.type=PEM\nsource.ssl.truststore.location={site.home}/keys/ca.pem\n"
    target = text.replace("source.", "target.").replace("kafka:", "odeon:").replace("${env:SOURCE_PASSWORD}", PASSWORD)
    file = site.directory / "mirror.properties"
    file.write_text((text + target).replace("target.bootstrap.servers=odeon:9092\n", ""))
    for topic in ("stock", "private", "test-data"):
        kafka.create(topic, 2)
        kafka.write(topic, range(100))
    kafka.run("consume stock --from beginning -n 40 -g buyers")

    site.environment["SOURCE_PASSWORD"] = "wrong"
    site.run("timeout 100 odeon mirror run mirror.properties", code=1)
    site.environment["SOURCE_PASSWORD"] = PASSWORD
    copier = site.start("copier", "odeon mirror run mirror.properties")
    expect_copies(kafka, odeon, ["stock", "private"])
    copier.wait_for("CLUSTER_AUTHORIZATION_FAILED")
    odeon.run("acl add mirror describe-configs cluster")
    expect_positions(kafka, odeon, "buyers")
    assert "hidden:acls" in site.run("odeon mirror status mirror.properties", code=3)
    kafka.run("acl add mirror describe,describe-configs cluster")
    eventually("the status is good", lambda: site.run("odeon mirror status mirror.properties"))

    kafka.run("acl add mirror all topic:private --deny")
    eventually("the status names the denied topic", lambda: "private" in odeon.run("mirror status", code=3))
    for topic in ("stock", "private"):
        kafka.write(topic, range(100))
    expect_copies(kafka, odeon, ["stock"])
    assert not odeon.error("private"), "lost rights must not stop a topic"
    kafka.run("acl remove mirror all topic:private --deny")
    expect_copies(kafka, odeon, ["private"])
    copier.stop()
    move_with_rules(site, kafka, odeon)
    assert odeon.state("stock") == "promoted" and "test-data" not in odeon.topics()
    assert PASSWORD not in copier.log.read_text() + odeon.run("consume __odeon_mirror --from beginning -e")


def move_with_rules(site: Site, kafka: Kafka, odeon: Odeon) -> None:
    def lists(command: str, word: str) -> bool:
        return word in odeon.run(f"{command} list")

    def status_names(word: str) -> None:
        eventually(f"status names {word}", lambda: word in site.run("odeon mirror status mirror.properties", code=3))

    kafka.run("user add alice --password-file -", PASSWORD)
    kafka.run("acl add alice read,write 'topic:*'")
    kafka.run("acl add alice read topic:private --deny")
    kafka.run("acl add former read topic:stock")
    kafka.run("quota set --default-user producer_byte_rate=1MiB")
    kafka.run("quota set --user former consumer_byte_rate=1MiB")
    odeon.run("acl add local read topic:stock")
    status_names("deny User:alice")
    assert "deny User:alice" in site.run("odeon mirror promote mirror.properties --execute", code=1)

    odeon.run("acl add mirror alter-configs cluster")
    with open(site.directory / "mirror.properties", "a") as file:
        file.write(blocks("mirroring.md", "ACLs, quotas and users")[0])
    copier = site.start("copier", "odeon mirror run mirror.properties")
    eventually("the rules are copied", lambda: lists("acl", "former") and lists("quota", "former"))
    assert lists("quota", "odeon-mirror"), "the default quota must not throttle the copier"
    copier.stop()
    kafka.run("acl remove former --all")
    kafka.run("quota unset --user former --all")
    migration = Migration(site, kafka, odeon, "mirror.properties")
    eventually("the removals are copied", lambda: not lists("acl", "former") and not lists("quota", "former"))
    kafka.run("acl add '*' write topic:stock --deny")
    status_names("lock out")
    kafka.write("stock", range(100))
    expect_copies(kafka, odeon, ["stock"])
    kafka.run("acl remove '*' write topic:stock --deny")
    assert site.json(migration.status)["missing_users"] == ["alice"]
    odeon.run("user add alice --password-file -", PASSWORD)

    migration.cut_over()
    kafka.run("acl add alice write 'topic:*' --deny")
    denied = time.time() * 1000
    eventually("the copier has had time for two comparisons",
               lambda: odeon.json("mirror status")["copiers"][0]["time_ms"] > denied + 12_000)
    status = site.json(migration.status)
    assert status["healthy"] and not status["missing_acls"] + status["missing_quotas"] + status["missing_users"], status
    for access, verdict in (("alice write topic:stock", "Allowed"), ("alice read topic:private", "Denied"),
                            ("local read topic:stock", "Allowed")):
        assert site.attempt(f"odeon acl explain {access} -b odeon:9092").stdout.startswith(verdict), access


def old_node(site: Site, kafka: Kafka) -> None:
    """An old node would ignore the tags of a mirror's writes, and store the records at other offsets."""
    kafka.create("orders", 3)
    kafka.write("orders", range(100))
    odeon = Odeon(site, count=3, binary=os.environ["ODEON_RELEASED_BINARY"])
    odeon.binary = "odeon"

    def upgrade(node: int) -> None:
        odeon.nodes[node].stop()
        odeon.start(node)
        odeon.run("cluster health --wait 2m")

    upgrade(1)
    upgrade(2)
    odeon.run("cluster upgrade", code=1)
    copier = site.copier()
    assert copier.process.wait(120) == 1 and copier.shows("odeon cluster upgrade"), copier
    assert not {"orders", "__odeon_mirror"} & odeon.topics().keys()
    upgrade(3)
    odeon.run("cluster upgrade")
    site.copier()
    expect_copies(kafka, odeon, ["orders"])
