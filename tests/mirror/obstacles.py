"""Obstacles of `status`, `promote` and `failback`. Each must end with the remedy that it prints."""

import re
from contextlib import contextmanager

from applications import register_new
from clusters import SECURED, Cluster, Kafka, Odeon, Site, eventually
from copies import expect_copies, expect_positions
from machines import blocks
from remedies import restart
from sources import send

STATUS = "odeon mirror status mirror.properties"
FAILBACK = "odeon mirror failback mirror.properties"
FAILOVER = "odeon mirror failover mirror.properties --execute"
PLAINTEXT = "source.bootstrap.servers=primary:9092\ntarget.bootstrap.servers=odeon:9092\n"
OPEN = "allow.everyone.if.no.acl.found"
LOGIN = """\
{side}.bootstrap.servers={host}:9093
{side}.security.protocol=SASL_SSL
{side}.sasl.mechanism=SCRAM-SHA-512
{side}.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="mirror" password="p";
{side}.ssl.truststore.type=PEM
{side}.ssl.truststore.location={home}/keys/ca.pem
"""
LIMITS = """\
group.max.session.timeout.ms=60000
group.max.size=10
group.min.session.timeout.ms=9000
offsets.retention.minutes=60
producer.id.expiration.ms=600000
transaction.max.timeout.ms=60000
transactional.id.expiration.ms=600000
"""


def configure(site: Site, text: str) -> None:
    with open(site.directory / "mirror.properties", "a") as file:
        file.write(text)


def fill(source: Cluster) -> None:
    source.create("orders")
    source.write("orders", range(10))
    source.run("consume orders --from beginning -n 3 -g buyers")


def expect_orders(cluster: Cluster, count: int, position: int) -> None:
    assert [int(record.value()) for record in cluster.read("orders")] == list(range(count))
    assert cluster.positions("buyers") == {("orders", 0): position}


def secured(site: Site) -> tuple[Odeon, Odeon]:
    """Two clusters, in which the mirror has the rights that the manual lists."""
    primary, odeon = Odeon(site, "primary", settings=SECURED), Odeon(site, settings=SECURED)
    for side, cluster in (("source", primary), ("target", odeon)):
        cluster.run("user add mirror --password-file -", "p")
        configure(site, LOGIN.format(side=side, host=cluster.hosts[1], home=site.home))
    primary.run("acl add mirror read,describe-configs 'topic:*'")
    primary.run("acl add mirror describe,describe-configs 'group:*' cluster")
    odeon.run("acl add mirror alter,describe-configs cluster")
    odeon.run("acl add mirror all 'topic:*' 'group:*'")
    fill(primary)
    return primary, odeon


def start_copier(site: Site) -> None:
    site.start("copier", "odeon mirror run mirror.properties")
    eventually("the status is good", lambda: site.run(STATUS))


def fail_over(site: Site, primary: Odeon, odeon: Odeon) -> None:
    """The applications move to the standby, where they write and read two more records."""
    expect_positions(primary, odeon, "buyers")
    site.run(FAILOVER)
    odeon.write("orders", [10, 11])
    odeon.run("consume orders -n 2 -g buyers")


def fail_back(site: Site, primary: Odeon, odeon: Odeon, options: str = "--wait 1m") -> None:
    """The primary must get what `fail_over` has added, and the standby must follow it again."""
    site.run(f"{FAILBACK} --execute {options}")
    expect_orders(primary, 12, 5)
    primary.write("orders", [12])
    primary.run("consume orders -n 1 -g buyers")
    expect_copies(primary, odeon, ["orders"])
    expect_positions(primary, odeon, "buyers")


def expect_rejection(site: Site, primary: Odeon, odeon: Odeon) -> None:
    """The failback must fail before it changes a topic."""
    site.run(f"{FAILBACK} --execute", code=1)
    assert not primary.json("mirror status")["topics"] and odeon.state("orders") == "promoted"


@contextmanager
def obstacle(site: Site, remedy: str, command: str = STATUS, accept: str = ""):
    """The command prints a remedy of this pattern. The block gets the matches, and must leave no obstacle."""
    found, key = [], "problems" if command == STATUS else "obstacles"

    def is_printed():
        done = site.attempt(command)
        found[:] = re.findall(remedy, " ".join((done.stdout + done.stderr).split()))
        # A note has the same text, but prevents nothing.
        return found and (done.returncode or site.json(command)[key])

    eventually(f"the remedy is: {remedy}", is_printed)
    yield found
    again = f"{command} --accept {accept}" if accept else command
    eventually(f"no obstacle is left after: {remedy}", lambda: not site.json(again)[key])


def rights(site: Site) -> None:
    """The mirror loses one right at a time."""
    primary, odeon = secured(site)
    start_copier(site)
    for cluster, right, remedy in (
        (primary, "read 'topic:*'", "grant the copier Read and DescribeConfigs at the source"),
        (primary, "read,describe-configs 'topic:*'", "grant it Read and DescribeConfigs on all topics there"),
        (primary, "describe cluster", "grant the mirror Describe on the source cluster"),
        (primary, "describe 'group:*'", "grant the mirror Describe on the group there"),
        (odeon, "alter cluster", "Alter on the target cluster"),
        (odeon, "describe-configs cluster", "grant the mirror DescribeConfigs on cluster"),
        (odeon, "all 'group:*'", "on the source's group, and all operations at the target"),
    ):
        cluster.run(f"acl remove mirror {right}")
        primary.write("orders", [right])
        primary.run("consume orders -n 1 -g buyers")
        with obstacle(site, remedy):
            cluster.run(f"acl add mirror {right}")
    primary.create("connect-offsets")
    with obstacle(site, "run `odeon (acl add USER .*?)` for its user in both clusters") as commands:
        for cluster in (primary, odeon):
            cluster.run(commands[0].replace("USER", "mirror"))
    expect_copies(primary, odeon, ["orders"])
    eventually("the group is copied", lambda: odeon.positions("buyers") == {("orders", 0): 10})


def failback_rights(site: Site) -> None:
    """The rights of an ordinary mirror suffice neither for quotas nor for the way back."""
    primary, odeon = secured(site)
    configure(site, "sync.quotas=true\n")
    start_copier(site)
    primary.run("quota set --user alice producer_byte_rate=1MiB")
    with obstacle(site, "AlterConfigs on the target cluster"):
        odeon.run("acl add mirror alter-configs cluster")
    assert "alice" in odeon.run("quota list")
    fail_over(site, primary, odeon)
    with obstacle(site, "Alter on that cluster, and all operations on its topics and groups", FAILBACK):
        primary.run("acl add mirror alter cluster")
        primary.run("acl add mirror all 'topic:*' 'group:*'")
    primary.run("acl remove mirror all 'topic:*'")
    primary.run("acl add mirror alter-configs 'topic:*'")
    primary.run("acl add mirror all topic:__odeon_mirror")
    with obstacle(site, "topic 'orders' at the primary.*grant it all operations on that topic", FAILBACK):
        primary.run("acl add mirror all topic:orders")
    odeon.run("quota set --user bob producer_byte_rate=1MiB")
    with obstacle(site, "grant the mirror AlterConfigs on that cluster", FAILBACK):
        primary.run("acl add mirror alter-configs cluster")
    fail_back(site, primary, odeon, "--wait 30s")
    assert "bob" in primary.run("quota list")


def failback_state(site: Site) -> None:
    """In each cluster in turn, the mirror may not change the groups, or may not read its reports."""
    primary, odeon = secured(site)
    primary.run("acl add mirror all 'topic:*' 'group:*' cluster")
    start_copier(site)
    fail_over(site, primary, odeon)
    # A primary has this topic after its first failback.
    primary.create("__odeon_mirror", 1, "cleanup.policy=compact")
    primary.write("__odeon_mirror", ["failback:started"], "-K :")
    for role, cluster in (("primary", primary), ("standby", odeon)):
        cluster.run("acl add mirror read,describe-configs 'group:*'")
        cluster.run("acl remove mirror all 'group:*'")
        with obstacle(site, f"the {role} would reject.*buyers.*all operations on its topics and groups", FAILBACK):
            expect_rejection(site, primary, odeon)
            cluster.run("acl add mirror all 'group:*'")
        cluster.run("acl add mirror all topic:orders")
        cluster.run("acl add mirror describe 'topic:*'")
        cluster.run(f"acl remove mirror {'all,read' if cluster is primary else 'all'} 'topic:*'")
        with obstacle(site, f"the {role}'s topic __odeon_mirror cannot be read.*all operations on it", FAILBACK):
            expect_rejection(site, primary, odeon)
            cluster.run("acl add mirror all topic:__odeon_mirror")
    fail_back(site, primary, odeon)


def offline(site: Site) -> None:
    """A node of the primary is down. It has one of a topic's replicas, and the only one of another topic."""
    primary, odeon = Odeon(site, "primary", 3), Odeon(site)
    configure(site, f"{PLAINTEXT}replication.factor=1\ntopic.config.min.insync.replicas=1\n")
    fill(primary)
    primary.create("single", [[3]], "min.insync.replicas=1")
    start_copier(site)
    fail_over(site, primary, odeon)
    odeon.write("single", ["later"])
    primary.nodes[3].stop()
    remedies = ("'orders' has an offline replica at the primary; start its node.*replicas:orders.*"
                "'single' has a partition without a leader.*start its nodes, or add it to topics.exclude")
    with obstacle(site, remedies, FAILBACK):
        expect_rejection(site, primary, odeon)
        primary.start(3)
    primary.wait_in_sync()
    primary.nodes[3].stop()
    fail_back(site, primary, odeon, "--wait 1m --accept replicas:orders --set topics.exclude=single")
    primary.start(3)
    primary.wait_in_sync()
    site.run(f"{FAILBACK} --execute --wait 1m")
    assert [record.value() for record in primary.read("single")] == [b"later"]
    expect_orders(primary, 13, 6)


def overtaken(site: Site) -> None:
    """A failover at the primary ends a failback that waits for a consumer to leave the standby."""
    primary, odeon = Odeon(site, "primary"), Odeon(site)
    configure(site, PLAINTEXT)
    fill(primary)
    primary.create("stock")
    primary.write("stock", ["kept"])
    start_copier(site)
    fail_over(site, primary, odeon)
    consumer = odeon.consumer("buyers", enable_auto_commit=False)
    consumer.subscribe(["orders"])
    assert consumer.poll(60).value() == b"5"
    failback = site.start("failback", f"{FAILBACK} --execute")
    failback.wait_for("move:")
    expect_positions(odeon, primary, "buyers")
    primary.run("mirror failover --execute")
    assert failback.process.wait(120) == 1 and failback.shows("has ended this failback.*--keep-primary"), str(failback)
    assert "promoted already; add --keep-primary" in site.run(f"{FAILBACK} --execute 2>&1", code=1)
    with obstacle(site, "the standby is in use.*stop its applications", f"{FAILBACK} --keep-primary"):
        consumer.close()
    odeon.write("stock", ["stranded"])
    with obstacle(site, "'stock' cannot follow.*delete it there", f"{FAILBACK} --keep-primary"):
        odeon.run("topic delete stock")
    fail_back(site, primary, odeon, "--keep-primary")
    expect_copies(primary, odeon, ["stock"])
    assert [record.value() for record in odeon.read("stock")] == [b"kept"]


def hidden_authorizer(site: Site) -> None:
    """Kafka hides the value of the setting that lets an application without ACLs read."""
    kafka, odeon = Kafka(site, 1, f"{SECURED}{OPEN}=true\n"), Odeon(site, settings=SECURED)
    configure(site, PLAINTEXT.replace("primary", "kafka"))
    fill(kafka)
    site.copier()
    expect_positions(kafka, odeon, "buyers")
    promote = "odeon mirror promote mirror.properties --execute"
    with obstacle(site, f"the source does not reveal {OPEN}.*ACLs, and then accept this", accept="hidden:authorizer"):
        assert "hidden:authorizer" in site.run(promote, code=1) and odeon.state("orders") == "copying"
        odeon.run("acl allow shop --consume orders --group buyers")
    site.run(f"{promote} --wait 1m --accept hidden:authorizer")
    assert odeon.run("acl explain shop read topic:orders").startswith("Allowed")
    odeon.write("orders", [10])
    expect_orders(odeon, 11, 3)


def differences(site: Site) -> None:
    """The target's limits and authorizer differ from the source's."""
    primary, odeon = secured(site)
    start_copier(site)
    restart(site, odeon, LIMITS)
    with obstacle(site, r"restart the target's nodes with (\S+=\d+)") as settings:
        assert len(settings) == len(LIMITS.split()), settings
        restart(site, odeon, "\n".join(settings) + "\n")
    for change in ("topic alter orders --set unclean.leader.election.enable=true",
                   "cluster config set producer.id.expiration.ms=600000",
                   "cluster config set producer.id.expiration.ms=600000 --node 1"):
        odeon.run(change)
        with obstacle(site, "run `odeon ((?:topic alter|cluster config) .*?)`") as commands:
            odeon.run(commands[0].replace("ID", "1"))

    restart(site, odeon, f"{OPEN}=true\n")
    with obstacle(site, f"the source has ({OPEN}=false).*the settings of the source's authorizer") as settings:
        restart(site, odeon, f"{settings[0]}\n")
    restart(site, primary, f"{OPEN}=true\n")
    with obstacle(site, "its rights with `odeon acl allow`, and then accept this", accept="access:closed"):
        odeon.run("acl allow shop --produce orders")
    restart(site, primary, f"{OPEN}=false\nsuper.users=User:ANONYMOUS;User:shop\n")
    with obstacle(site, "has the right access at the target, and then accept this", accept="access:User:shop"):
        assert odeon.run("acl explain shop write topic:orders").startswith("Allowed")


def withheld(site: Site) -> None:
    """ACLs change in one cluster after a partial promotion, and then after a failover."""
    primary, odeon = secured(site)
    primary.run("acl add mirror all 'topic:*' 'group:*' cluster")
    primary.create("moved")
    for rule in ("shop read topic:moved", "audit read topic:orders"):
        primary.run(f"acl add {rule}")
    configure(site, "sync.acls=true\n")
    start_copier(site)
    site.run("odeon mirror promote mirror.properties --topic moved --execute --wait 1m")
    primary.run("acl remove shop --all")
    with obstacle(site, "make the change at the target yourself"):
        odeon.run("acl remove shop --all")
    for cluster, verb in ((odeon, "add"), (primary, "remove")):
        odeon.run("acl remove audit read topic:orders")
        with obstacle(site, "remove it at the source too; otherwise add it at the target"):
            cluster.run(f"acl {verb} audit read topic:orders")
    site.run(FAILOVER)
    odeon.run("acl add shop write topic:orders")
    primary.run("acl add shop write topic:orders --deny")
    with obstacle(site, "to keep it, accept acls:PRINCIPAL; to remove it, use `odeon acl remove`", FAILBACK):
        assert not site.json(f"{FAILBACK} --accept acls:User:shop")["obstacles"]
        primary.run("acl remove shop write topic:orders --deny")
    site.run(f"{FAILBACK} --execute --wait 1m")
    assert primary.run("acl explain shop write topic:orders").startswith("Allowed")
    assert "audit" not in primary.run("acl list") + odeon.run("acl list")


def schemas(site: Site) -> None:
    """The records' schemas are in a third registry. They go to the target, or to a source that has `_schemas`."""
    Odeon(site, "standby")
    value = b"\0" + register_new(site, "standby").to_bytes(4) + b"\x0ahello"
    primary, odeon = Odeon(site, "primary"), Odeon(site)
    configure(site, PLAINTEXT)
    primary.create("orders")
    start_copier(site)
    send(primary, "orders", [value])

    def import_to(host: str) -> None:
        site.run(f"OLD=http://standby:8081 NEW=http://{host}:8081\n{blocks('registry.md', 'Migrating')[1]}")

    with obstacle(site, "import its schemas into the target's"):
        import_to("odeon")
    assert "new" in site.run("curl -fsS http://odeon:8081/schemas/ids/1")
    odeon.run("topic alter _schemas --unset odeon.registry.owner")
    odeon.run("topic delete _schemas")
    site.run("odeon schema compatibility --set full --url http://primary:8081")
    with obstacle(site, "register them there with their ids in IMPORT mode"):
        import_to("primary")
    eventually("the target serves the schema", lambda: "new" in site.run("curl -fsS http://odeon:8081/schemas/ids/1"))
