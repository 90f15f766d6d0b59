"""Runs the manual's procedures under load. Usage: run.py ODEON HOME [PROCEDURE...]

The commands and settings come from the manual. This file adds only what the manual leaves to the reader in prose,
such as swapping a disk or restarting clients, and checks the results.
"""

import contextlib
import json
import logging
import os
import socket
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path

from load import Load
from machines import Machines, blocks, name_hosts, until

SECURITY, ROTATION, MAINTENANCE, BACKUP = "security.md", "security/rotation.md", "maintenance.md", "backup.md"


def alice(machines: Machines, port: int) -> dict[str, str]:
    return {
        "bootstrap.servers": ",".join(f"{host}:{port}" for host in "abc"),
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "alice",
        "sasl.password": (machines.operator / "alice.password").read_text().strip(),
        "ssl.ca.location": str(machines.operator / "odeon-secure/ca.pem"),
    }


def expect_voters(machines: Machines, expected: list[int]) -> None:
    machines.run("odeon cluster status --json > status")
    quorum = json.loads((machines.operator / "status").read_text())["quorum"]
    assert sorted(quorum["voters"]) == expected, quorum


def secure(machines: Machines) -> None:
    machines.run(blocks("cluster.md", "Several machines")[0], "for host in a b c; do scp cluster.secret $host:; done")
    machines.configure(blocks("cluster.md", "With a properties file")[0])
    machines.start()
    load = Load(machines, {"bootstrap.servers": "a:9092,b:9092,c:9092"})
    load.check("start an open cluster")

    def roll(step: str, properties: str) -> None:
        machines.configure(properties)
        machines.restart()
        load.check(step)

    stores, listener, users, links, acls, closing = blocks(SECURITY, "Move to TLS, logins and ACLs")
    machines.run(stores)
    roll("add a secured listener", listener)
    machines.run(users)
    load.restart(alice(machines, 9094))
    roll("move the links", links.replace("change-me", (machines.operator / "connect.password").read_text()))
    machines.run(acls)
    roll("close the old ways in", closing)
    machines.run("! odeon topic list -b a:9092 --timeout 1")
    machines.run("ODEON_USER=alice ODEON_PASSWORD=$(<alice.password) odeon user list 2> denial || true",
                 "grep AUTHORIZATION_FAILED denial")

    secret, both = blocks(ROTATION, "Replace the cluster secret")
    machines.run(secret)
    roll("add a cluster secret", both)
    machines.run("for host in a b c; do ssh $host sed -i /secret.previous/d server.properties; done")
    roll("remove the old secret", "")
    load.finish()


def start_secured(machines: Machines) -> Load:
    machines.run(blocks(SECURITY, "Three nodes")[0])
    (machines.prelude,) = blocks(MAINTENANCE, "Maintaining a cluster")
    machines.configure("log.dirs=odeon-data-3,disk-2\n", "c")
    machines.start()
    machines.run("openssl rand -hex 16 > alice.password; odeon user add alice --password-file alice.password",
                 "odeon acl allow alice --produce orders --consume orders --group billing")
    load = Load(machines, alice(machines, 9092))
    load.check("start a secured cluster")
    return load


def is_issued_by(host: str, authority: Path) -> bool:
    context = ssl.create_default_context(cafile=authority)
    try:
        with socket.create_connection((host, 9092), 30) as plain, context.wrap_socket(plain, server_hostname=host):
            return True
    except ssl.SSLCertVerificationError:
        return False


def replace_ca(machines: Machines, load: Load) -> None:
    trust, issue, retire = blocks(ROTATION, "Replace the certificate authority")
    machines.run(trust)
    load.restart()
    machines.run(issue)
    authority = machines.operator / "new-ca/ca.pem"
    until("the nodes have reloaded their stores", lambda: all(is_issued_by(host, authority) for host in "abc"))
    machines.run(retire, "odeon connector restart copy")
    load.restart()
    # The other nodes and their workers, which have not restarted, must now connect to this one again.
    machines.run("ssh b systemctl restart odeon; odeon cluster health --wait 2m")
    load.check("replace the certificate authority")


def replace_disk(machines: Machines, load: Load) -> None:
    stop, start = blocks(MAINTENANCE, "Replace a disk")
    for directory in ("disk-2", "odeon-data-3"):
        machines.run(stop)
        machines.empty("c", directory)
        machines.run(start)
        expect_voters(machines, [1, 2, 3])
        load.check(f"replace the disk of {directory}")


def recover(machines: Machines, load: Load) -> None:
    machines.kill("bc")
    for host, directory in (("b", "odeon-data-2"), ("c", "odeon-data-3"), ("c", "disk-2")):
        machines.empty(host, directory)
    machines.run(*blocks(BACKUP, "Recover from a survivor"), *blocks(BACKUP, "After a recovery"))
    expect_voters(machines, [1, 2, 3])
    load.check("recover from the loss of two nodes' disks")


def restore(machines: Machines, load: Load) -> None:
    """The clients pause, because a restore gives up whatever is written after the backup."""
    load.stop()
    machines.run(*blocks(BACKUP, "Back up"), *blocks(BACKUP, "Read a backup"), *blocks(BACKUP, "Restore a backup"))
    machines.empty("c", "disk-2")
    machines.run(*blocks(BACKUP, "Recover from a survivor"), *blocks(BACKUP, "After a recovery"))
    # The backup was taken while the node was drained.
    machines.run("odeon node undrain 1")
    load.start(load.settings)
    load.check("restore a backup")


def replace_node(machines: Machines, load: Load) -> None:
    machines.run(*blocks(MAINTENANCE, "Add a node"))
    expect_voters(machines, [1, 2, 3, 4])
    load.check("add a node")
    machines.run(*blocks(MAINTENANCE, "Remove a voter"))
    expect_voters(machines, [1, 2, 4])
    load.check("remove a voter")
    machines.kill("b")
    load.check("survive a failure with the new voters")


# These run on one cluster, in this order.
SECURED = {
    "replace-ca": replace_ca,
    "replace-disk": replace_disk,
    "recover": recover,
    "restore": restore,
    "replace-node": replace_node,
}


@contextlib.contextmanager
def cluster(odeon: Path, root: Path, config: str) -> Iterator[Machines]:
    machines = Machines(odeon, root, config)
    logging.basicConfig(filename=root / "clients.log", format="%(asctime)s %(message)s", force=True)
    try:
        yield machines
    finally:
        machines.kill("abcd")
        # As the namespace's first process, this one has inherited the nodes.
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass


def main() -> None:
    odeon, home, selected = Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:] or ["secure", *SECURED]
    name_hosts(home)
    if "secure" in selected:
        with cluster(odeon, home / "open", "server.properties") as machines:
            secure(machines)
    if procedures := [procedure for name, procedure in SECURED.items() if name in selected]:
        with cluster(odeon, home / "secured", "odeon-secure/node-{}/server.properties") as machines:
            load = start_secured(machines)
            for procedure in procedures:
                procedure(machines, load)
            load.finish()


if __name__ == "__main__":
    main()
