"""The image with the variables of a service that runs beside Kafka. Each remedy runs as it is printed."""

import json
import re
from pathlib import Path

from engine import compose, fails, logs, run, until
from image import node, read, write

PROJECT = compose("companion.yaml")


def remedy(variable):
    """The indented lines of the error that a variable causes."""
    error = fails(f"docker run -e {variable}=kafka:9092 odeon", variable, "separate broker", timeout=60)
    return "".join(re.findall(r"(?m)^ {5}( {4}.*\n)", error))


def start_broker(lines=""):
    Path("companion.yaml").write_text(f"services:\n  kafka:\n    image: odeon\n{lines}")
    run(f"{PROJECT} up --wait")


def registry_exits_and_the_broker_takes_its_name():
    start_broker(remedy("SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS"))
    schema, url = "docker run -i --network test_default odeon schema", "--url http://schema-registry:8081"
    run(f"{schema} register orders-value - --type avro {url}", stdin='"string"')
    assert "orders-value" in run(f"{schema} list {url}")


def connect_and_debezium_exit_and_the_broker_runs_their_connectors():
    start_broker()
    run(f"{PROJECT} exec kafka sh -c 'mkdir -p odeon-files && echo a-line >odeon-files/in'")
    for name, variable in (("connect", "CONNECT_BOOTSTRAP_SERVERS"), ("debezium", "CONFIG_STORAGE_TOPIC")):
        config = {"connector.class": "FileStreamSource", "file": "in", "topic": name}
        Path("connector.json").write_text(json.dumps({"name": name, "config": config}))
        run("sh -ec", remedy(variable).replace("SERVICE", "kafka").replace("docker compose", PROJECT))
        consume = f"{PROJECT} exec kafka odeon consume {name} --from beginning --until-end"
        until(lambda consume=consume: "a-line" in run(consume))


def rest_proxy_exits_unless_the_node_has_data():
    options = "-v own:/var/lib/odeon -e KAFKA_REST_BOOTSTRAP_SERVERS=kafka:9092"
    for _ in range(2):
        fails(f"docker run {options} odeon", "no REST proxy", timeout=60)
    with node("-v own:/var/lib/odeon"):
        write("kept")
    with node(options):
        assert read() == ["kept"]
        assert re.search("WARN.*KAFKA_REST_BOOTSTRAP_SERVERS", logs("node"))


def companion_that_outlives_its_start_script_is_not_healthy():
    command = "bash -c '/etc/confluent/docker/run & sleep infinity'"
    run(f"docker run -d --name connect -e CONNECT_GROUP_ID=etl odeon {command}")
    until(lambda: "separate broker" in logs("connect"))
    fails("docker exec connect odeon-healthcheck")


TESTS = [
    registry_exits_and_the_broker_takes_its_name,
    connect_and_debezium_exit_and_the_broker_runs_their_connectors,
    rest_proxy_exits_unless_the_node_has_data,
    companion_that_outlives_its_start_script_is_not_healthy,
]
