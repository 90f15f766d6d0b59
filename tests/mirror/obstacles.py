"""Missing rights, differing brokers and missing schemas. Each obstacle must end with the remedy that it prints."""

import re
from contextlib import contextmanager

from applications import register_new
from clusters import SECURED, Odeon, Site, eventually
from copies import expect_copies
from machines import blocks
from remedies import restart
from sources import send

STATUS = "odeon mirror status mirror.properties"
FAILBACK = "odeon mirror failback mirror.properties"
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
    primary.create("orders")
    primary.write("orders", range(10))
    primary.run("consume orders --from beginning -n 3 -g buyers")
    return primary, odeon


def start_copier(site: Site):
    copier = site.start("copier", "odeon mirror run mirror.properties")
    eventually("the status is good", lambda: site.run(STATUS))
    return copier


@contextmanager
def obstacle(site: Site, remedy: str, command: str = STATUS, accept: str = ""):
    """The command prints a remedy of this pattern. The block gets the matches, and must leave no obstacle."""
    found = []

    def is_printed():
        done = site.attempt(command)
        found.extend(re.findall(remedy, " ".join((done.stdout + done.stderr).split())))
        return found

    eventually(f"the remedy is: {remedy}", is_printed)
    yield found
    again = f"{command} --accept {accept}" if accept else command
    key = "problems" if command == STATUS else "obstacles"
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
    site.run("odeon mirror failover mirror.properties --execute")
    odeon.write("orders", ["later"])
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
    site.run(f"{FAILBACK} --execute --wait 30s")
    assert primary.read("orders")[-1].value() == b"later" and "bob" in primary.run("quota list")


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
    site.run("odeon mirror failover mirror.properties --execute")
    odeon.run("acl add shop write topic:orders")
    primary.run("acl add shop write topic:orders --deny")
    with obstacle(site, "to keep it, accept acls:PRINCIPAL; to remove it, use `odeon acl remove`", FAILBACK):
        assert not site.json(f"{FAILBACK} --accept acls:User:shop")["obstacles"]
        primary.run("acl remove shop write topic:orders --deny")


def schemas(site: Site) -> None:
    """The records' schemas are in a third registry. They go to the target, or to a source that has `_schemas`."""
    Odeon(site, "standby")
    value = b"\0" + register_new(site, "standby").to_bytes(4) + b"\x0ahello"
    primary, odeon = Odeon(site, "primary"), Odeon(site)
    configure(site, "source.bootstrap.servers=primary:9092\ntarget.bootstrap.servers=odeon:9092\n")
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
