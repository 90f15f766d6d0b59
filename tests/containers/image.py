"""The image alone: its commands, health check, users and volumes. Each remedy runs as it is printed."""

import contextlib
import json
import os
import re
import shlex
import shutil
from pathlib import Path

from engine import ROOT, attempt, await_health, build, compose, fails, inspect, logs, run, until


@contextlib.contextmanager
def node(options, command="", image="odeon"):
    run(f"docker run -d --name node --health-interval 1s {options} {image} {command}")
    if image == "odeon":
        await_health("node")
    else:
        until(lambda: "is ready" in logs("node"))
    yield
    run("docker stop -t 60 node")
    assert inspect("node")["State"]["ExitCode"] == 0, logs("node")
    run("docker rm -v node")


def write(record):
    run("docker exec -i node odeon produce orders", stdin=record)


def read():
    return run("docker exec node odeon consume orders --from beginning --until-end").split()


def bind(directory, target):
    return shlex.quote(f"--volume={os.path.abspath(directory)}:{target}")


def run_remedy(error, *volumes):
    """Runs the Compose command of an error message, for a service with these volumes."""
    service = {"image": "odeon", "volumes": volumes}
    Path("remedy.json").write_text(json.dumps({"services": {"kafka": service}, "volumes": {"own": {"name": "own"}}}))
    command = re.search("`docker compose (.*?)`", error)[1].replace("SERVICE", "kafka")
    run(f"{compose('remedy.json')} {command}")


def kafka_directory(path):
    """Lays out the directory of a broker in ZooKeeper mode, around a segment that Odeon wrote in Kafka's format."""
    segment = "orders-0/00000000000000000000.log"
    if not os.path.exists("source"):
        with node(f"--user root {bind('source', '/var/lib/kafka/data')}"):
            write("from-kafka")
    Path(path, "orders-0").mkdir(parents=True)
    shutil.copy(f"source/{segment}", f"{path}/{segment}")
    Path(path, "meta.properties").write_text("version=0\nbroker.id=1\n")
    Path(path, ".lock").touch()


def commands_and_labels():
    version = inspect("odeon")["Config"]["Labels"]["org.opencontainers.image.version"]
    for command in ("--version", "odeon --version", "bash -c 'odeon --version'", "/bin/sh -c 'odeon --version'"):
        assert run(f"docker run odeon {command}").split()[1] == version
    assert "principal" in run("docker run odeon whoami --help")
    assert run("docker run odeon id -u") == "999\n"
    fails("docker run odeon redpanda start", "redpanda")


def build_context_omits_what_the_manual_writes():
    for file in (".gitignore", ".dockerignore"):
        for name in ("odeon-data*", "odeon-files", "odeon-remote", "odeon-secure", "new-ca", ".env"):
            assert f"**/{name}" in (ROOT / file).read_text().split(), (file, name)


def health_check_follows_the_command():
    for command in ("start --console off", "--listen 127.0.0.1:1234 --console 0.0.0.0:4321"):
        with node("--read-only", command):
            assert "is ready" in logs("node")
    run("docker run -d --name tools odeon sleep infinity")
    await_health("tools")
    fails("docker exec -e KAFKA_LISTENERS=PLAINTEXT://:9092 tools odeon-healthcheck")
    run("docker run -d --name waiting odeon --cluster 127.0.0.1:9092,127.0.0.1:9094 --node 1")
    until(lambda: "not ready" in logs("waiting"))
    fails("docker exec waiting odeon-healthcheck")


def any_user_starts_or_gets_a_remedy():
    for options in ("--user 1000", "--user 1000:1000 -v own:/var/lib/odeon"):
        with node(options):
            write("kept")
    error = fails("docker run -v own:/var/lib/odeon -v new:/kafka odeon", "owner uid 1000", "uid 999")
    run_remedy(error, "own:/var/lib/odeon")
    with node("-v own:/var/lib/odeon"):
        assert read() == ["kept"]
    for target in ("/var/lib/odeon", "/var/lib/kafka/data", "/bitnami"):
        directory = f"root-{Path(target).name}"
        error = fails(f"docker run {bind(directory, target)} odeon", "owner uid 0", "uid 999")
        run_remedy(error, f"./{directory}:{target}")
        with node(bind(directory, target)):
            assert any(Path(directory).rglob("meta.properties"))
    fails("docker run -v own:/var/lib/odeon:ro odeon", "read-only")
    error = fails("docker run -e KAFKA_LOG_DIRS=/data/logs odeon", "No volume")
    with node("-e " + re.search("KAFKA_LOG_DIRS=[^,]*", error)[0]):
        write("accepted")


def existing_data_wins_and_two_sets_stop_the_start():
    for name, target in (("own", "/var/lib/odeon"), ("other", "/var/lib/kafka/data")):
        with node(f"-v {name}:{target}"):
            write(name)
    both = "-v own:/var/lib/odeon -v other:/var/lib/kafka/data"
    fails(f"docker run {both} odeon", "/var/lib/odeon/odeon-data", "/var/lib/kafka/data", "KAFKA_LOG_DIRS")
    for options, command, expected in (
        (f"{both} -e KAFKA_LOG_DIRS=/var/lib/kafka/data", "", "other"),
        ("-v other:/var/lib/kafka/data", "start", "other"),
        ("-v own:/var/lib/odeon -v own:/kafka", "", "own"),
        ("-v own:/bitnami", "", "own"),
    ):
        with node(options, command):
            assert read() == [expected], options


def kafkas_files_stop_a_new_node_until_they_are_adopted():
    kafka_directory("kafka/kafka-logs-0a1b")
    confluent = bind("kafka/kafka-logs-0a1b", "/var/lib/kafka/data")
    for options in (confluent, f"{confluent} -e KAFKA_LOG_DIRS=/var/lib/kafka/data", bind("kafka", "/kafka")):
        error = fails(f"docker run {options} odeon", "topic adopt")
    run_remedy(error, "./kafka:/kafka", "own:/var/lib/odeon")
    with node(f"{options} -v own:/var/lib/odeon"):
        assert read() == ["from-kafka"]


def unsupported_requests_stop_a_new_node():
    for variable in (
        "HOSTNAME_COMMAND=hostname",
        "BROKER_ID_COMMAND=true",
        "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://_{HOSTNAME_COMMAND}:9092",
        "KAFKA_ADVERTISED_PORT=many",
        "KAFKA_CREATE_TOPICS=orders:many:1",
        "KAFKA_CREATE_TOPICS=orders:1:3",
        "KAFKA_CREATE_TOPICS=a.b:1:1,a_b:1:1",
    ):
        fails(f"docker run -e {variable} odeon", variable.split("=")[0])
    file = ROOT / "broker/packaging/server.properties"
    fails(f"docker run {bind(file, '/docker-entrypoint-initdb.d/a.sh:ro')} odeon", "does not run the scripts")
    mount = bind(file, "/mnt/shared/config/server.properties:ro")
    with node(mount, re.search("`(.*)`", fails(f"docker run {mount} odeon"))[1]):
        assert "/var/lib/odeon/data" in logs("node")


def leftover_variables_apply_with_one_warning_each():
    file = "-e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 -e KAFKA_ZOOKEEPER_CONNECT=zookeeper"
    leftovers = "-e KAFKA_CREATE_TOPICS=jobs:3:1:delete:1000 -e KAFKA_CFG_NUM_PARTITIONS=5"
    with node(f"{file} -e KAFKA_BROKER_ID=1001 {leftovers}"):
        write("a")
        describe = "docker exec node kafka-topics --bootstrap-server localhost:9092 --describe --topic"
        assert "PartitionCount: 3" in run(describe, "jobs")
        assert "PartitionCount: 5" in run(describe, "orders")
        for text in ("topics of KAFKA_CREATE_TOPICS", '"1000"', "KAFKA_CFG_NUM_PARTITIONS", "ZOOKEEPER_CONNECT"):
            assert len(re.findall(f"WARN.*{text}", logs("node"))) == 1, text
        assert "[KafkaServer id=1001] started" in logs("node")


def binary_knows_every_linked_script():
    """Under a name that it does not know, the binary would start a node."""
    with node(""):
        own = run("docker exec node odeon --help").splitlines()[0]
        for name in (ROOT / "broker/packaging/image/script-names").read_text().split():
            done = attempt(f"docker exec node /opt/kafka/bin/{name}.sh --help")
            assert done.returncode in (0, 1) and name in done.stdout + done.stderr and own not in done.stdout, done


def kafka_storage_honours_or_rejects_its_options():
    assert re.fullmatch(r"\w[\w-]{21}\n", run("docker run odeon kafka-storage random-uuid"))
    for arguments in ("info", "format --release-version=3.9"):
        fails(f"docker run odeon kafka-storage {arguments}", "does not support", "odeon start")
    fails("docker run odeon kafka-storage format -t", "needs a value")

    def start_after(line):
        script = 'echo "$0" >>/etc/confluent/docker/ensure && exec /etc/confluent/docker/run'
        return shlex.join(["sh", "-c", script, line])

    user = "SCRAM-SHA-256=[name=alice,password=hunter2]"
    add = f"kafka-storage format -t other --add-scram={user}"
    error = fails(f"docker run odeon {add}", "CLUSTER_ID")
    variable = re.search(r"KAFKA_\w+", error)[0]
    for options, command in ((f"-e {variable}={user}", ""), ("--user 1000", start_after(f"{add}; {add}"))):
        with node(f"{options} -e CLUSTER_ID=chosen", command):
            assert "alice" in run("docker exec node odeon user list")
            assert "chosen" in run("docker exec node kafka-cluster cluster-id --bootstrap-server localhost:9092")
            assert "hunter2" not in error + logs("node")
    for option in ("--add-scram", "--feature"):
        fails(f"docker run odeon {start_after(f'kafka-storage format {option} a=b')}", option, timeout=60)


def clients_explain_an_unreachable_advertised_address():
    odeon = shlex.quote(os.environ["ODEON_BINARY"])
    with node("-p 127.0.0.1:19092:9092"):
        write("a")
        for command in (
            "produce orders",
            "consume orders --until-end",
            "consume orders -g g --until-end",
            "group list",
        ):
            line = f"{odeon} {command} -b 127.0.0.1:19092 --timeout 5"
            fails(line, "bootstrap address 127.0.0.1:19092", "advertises 127.0.0.1:9092", stdin="b")


def released_volumes_open():
    os.mkdir("released")
    dockerfile = run("git -C", ROOT, "show", f"{os.environ['ODEON_RELEASED_IMAGE']}:Dockerfile")
    Path("released/Dockerfile").write_text(dockerfile)
    build("released", "released", os.environ["ODEON_RELEASED_BINARY"])
    assert run("docker run --entrypoint id released") == run("docker run odeon id")
    kafka_directory("old-kafka")
    own = "-v own:/var/lib/odeon -e KAFKA_BROKER_ID=2 -e KAFKA_ZOOKEEPER_CONNECT=zookeeper -e KAFKA_CREATE_TOPICS=a:1:3"
    empty = "-v one:/var/lib/kafka/data -v two:/bitnami -v three:/kafka"
    with node(f"{own} {empty}", image="released"):
        write("old")
    os.mkdir("private", 0o700)
    for others in (
        empty,
        bind("old-kafka", "/var/lib/kafka/data"),
        bind("private", "/bitnami"),
        bind(ROOT / "broker/packaging/server.properties", "/mnt/shared/config/server.properties:ro"),
    ):
        with node(f"{own} {others}"):
            assert read() == ["old"], others
            assert re.search("is not used|is mounted but not read", logs("node"))


TESTS = [
    commands_and_labels,
    build_context_omits_what_the_manual_writes,
    health_check_follows_the_command,
    any_user_starts_or_gets_a_remedy,
    existing_data_wins_and_two_sets_stop_the_start,
    kafkas_files_stop_a_new_node_until_they_are_adopted,
    unsupported_requests_stop_a_new_node,
    leftover_variables_apply_with_one_warning_each,
    binary_knows_every_linked_script,
    kafka_storage_honours_or_rejects_its_options,
    clients_explain_an_unreachable_advertised_address,
]
