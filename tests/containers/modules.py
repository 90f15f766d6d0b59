"""The Kafka modules of Testcontainers, with the programs of docs/testcontainers.md and variants of them."""

import json
import os
import re
import subprocess
import time
from pathlib import Path

from engine import HERE, ROOT, SERVERS, run

PAGE = (ROOT / "docs/testcontainers.md").read_text()
IMAGE = re.search(r"docker build -t (\S+)", PAGE)[1]
LIBRARIES = SERVERS / "testcontainers"
# The file and the command for each language of the page's code blocks.
PROGRAMS = {
    "java": ("Example.java", "java -XX:TieredStopAtLevel=1 -cp jars/*"),
    "go": ("example_test.go", "go test -v -count=1 -vet=off"),
    "python": ("example.py", "python/bin/python -u"),
    "js": ("example.mjs", "node/bin/node"),
}
ENVIRONMENT = {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    # The engine is in this network namespace, even if the tests themselves run in a container.
    "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
}
CONFLUENT = {'"apache/kafka"': '"confluentinc/cp-kafka"'}
DEPRECATED = {**CONFLUENT, "kafka.KafkaContainer": "containers.KafkaContainer"}


def download():
    run("", HERE / "modules/install.sh", LIBRARIES, timeout=3600)


def greets(language, changes=None, image=IMAGE):
    """Runs a program with some of its text replaced, and prints how long the module waited for its container."""
    (text,) = re.findall(rf"(?ms)^```{language}\n(.*?)^```", PAGE)
    for old, new in {IMAGE: image, **(changes or {})}.items():
        assert old in text, old
        text = text.replace(old, new)
    file, command = PROGRAMS[language]
    (LIBRARIES / file).write_text(text)
    run("docker tag odeon", image)
    start = time.time()
    with subprocess.Popen(
        ["timeout", "--kill-after=10", "600", *command.split(), file],
        cwd=LIBRARIES,
        env=os.environ | ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as program:
        times = {line: time.time() for line in program.stdout}
    assert program.returncode == 0 and "hello\n" in times, "".join(times)
    assert not run("docker ps -aq"), "the program has left its container"
    (ready,) = (at for line, at in times.items() if line.startswith("ready at "))
    events = f"docker events --since {start} --until {ready} -f type=container -f event=create"
    created = int(run(events, "--format={{.TimeNano}}")) / 1e9
    print(f"{language}: ready {ready - created:.1f} s after the container was created", flush=True)


def java():
    greets("java")


def java_confluent_class():
    greets("java", {**CONFLUENT, "KafkaContainer": "ConfluentKafkaContainer"})


def java_deprecated_class_in_both_modes():
    greets("java", DEPRECATED)
    greets("java", {**DEPRECATED, "(image)": "(image).withKraft()"})


def go():
    greets("go")


def python():
    greets("python")


def python_in_zookeeper_mode():
    greets("python", {".with_kraft()": ""}, "odeon:latest")


def node():
    greets("js")


def node_without_a_wait_strategy():
    greets("js", {".withWaitStrategy": "// .withWaitStrategy"})


def node_logs_in_with_scram_in_both_modes():
    """The module adds its user with `kafka-storage`, or below the tag 8.0.0 with `kafka-configs --zookeeper`."""
    subject = "-subj /CN=localhost -addext subjectAltName=DNS:localhost"
    run(f"openssl req -x509 -newkey rsa:2048 -nodes {subject} -keyout module.key -out module.crt")
    run("openssl pkcs12 -export -inkey module.key -in module.crt -passout pass:store -out module.pfx")
    listener = f"""{{
        port: 9096,
        sasl: {{ mechanism: "SCRAM-SHA-512", user: {{ name: "app", password: "secret" }} }},
        keystore: {{ content: Buffer.from("{Path("module.pfx").read_bytes().hex()}", "hex"), passphrase: "store" }},
    }}"""
    login = {
        "ssl": {"ca": Path("module.crt").read_text()},
        "sasl": {"mechanism": "scram-sha-512", "username": "app", "password": "secret"},
    }
    changes = {
        "9093": "9096",
        "[broker]": f"[broker], ...{json.dumps(login)}",
        ".start()": f".withSaslSslListener({listener}).start()",
    }
    for image in (IMAGE, "odeon:0.1.0"):
        greets("js", changes, image)


TESTS = [
    java,
    java_confluent_class,
    java_deprecated_class_in_both_modes,
    go,
    python,
    python_in_zookeeper_mode,
    node,
    node_without_a_wait_strategy,
    node_logs_in_with_scram_in_both_modes,
]
