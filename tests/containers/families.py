"""Compose files that are written for Kafka's images, with only the image changed."""

import os

from engine import HERE, await_health, compose, fails, logs, run, until

KCAT = "kcat -q -b 127.0.0.1:19092"


def serves(name):
    """The file's topic exists, and its records and a group's offsets survive `down` and `up`."""
    project = compose(HERE / f"families/{name}.yaml")
    for records in (["a", "b", "c"], ["d", "e", "f"]):
        run(f"{project} down")
        run(f"{project} up --wait kafka")
        if "setup" in run(f"{project} config --services"):
            run(f"{project} run --rm setup")
        run(f"{KCAT} -P -t orders -X transactional.id=writer", stdin="\n".join(records))
        assert "with 4 partitions" in run(f"{KCAT} -L -t orders")
        assert sorted(run(f"{KCAT} -G billing -e -X auto.offset.reset=earliest orders").split()) == records
    assert sorted(run(f"{KCAT} -C -e -t orders").split()) == list("abcdef")


def apache():
    serves("apache")


def bitnami():
    serves("bitnami")


def bitnami_with_zookeeper():
    serves("bitnami-zookeeper")


def confluent():
    serves("confluent")
    odeon = "docker exec -e ODEON_BOOTSTRAP=kafka:29092 test-kafka-1 odeon"
    run(f"{odeon} acl allow alice --consume orders --group billing")
    until(lambda: fails(f"{odeon} consume orders --until-end", "TOPIC_AUTHORIZATION_FAILED"))


def wurstmeister():
    serves("wurstmeister")
    assert "compact" in run("", os.environ["ODEON_BINARY"], "topic", "describe", "stock", "-b", "127.0.0.1:19092")


def zookeeper_cluster_is_rejected_and_runs_with_the_named_variables():
    old = "-e KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181"
    error = fails(f"docker run {old} -e KAFKA_BROKER_ID=2 odeon", "KAFKA_BROKER_ID=2")
    for sign in (
        "KAFKA_ADVERTISED_HOST_NAME=kafka2",
        "KAFKA_DEFAULT_REPLICATION_FACTOR=2",
        "KAFKA_CREATE_TOPICS=a:1:2",
    ):
        fails(f"docker run {old} -e {sign} odeon", "KAFKA_CONTROLLER_QUORUM_VOTERS")
    for node in (1, 2):
        named = {
            "KAFKA_NODE_ID": node,
            "KAFKA_PROCESS_ROLES": "broker,controller",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka1:9093,2@kafka2:9093",
            "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
            "KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
            "KAFKA_ODEON_CLUSTER_SECRET": "0123456789abcdef" * 2,
        }
        assert all(name in error for name in named), error
        without_secret = " ".join(f"-e {name}={value}" for name, value in named.items() if "SECRET" not in name)
        fails(f"docker run {without_secret} odeon", "KAFKA_ODEON_CLUSTER_SECRET")
        run(
            f"docker run -d --name kafka{node} --network pods {old} -e KAFKA_BROKER_ID={node} "
            f"-e KAFKA_ADVERTISED_HOST_NAME=kafka{node} -e KAFKA_CREATE_TOPICS=orders:1:2",
            *(f"--env={name}={value}" for name, value in named.items()),
            "odeon",
        )
    await_health("kafka1")
    await_health("kafka2")
    assert '"replication_factor":2' in run("docker exec kafka1 odeon topic list --json").replace(" ", "")
    assert "cluster of its own" not in logs("kafka2")


TESTS = [
    apache,
    bitnami,
    bitnami_with_zookeeper,
    confluent,
    wurstmeister,
    zookeeper_cluster_is_rejected_and_runs_with_the_named_variables,
]
