"""run.py ODEON JARS SCRIPTS [FILTER...]: runs cases.txt with Kafka's scripts and with Odeon's, on one Odeon cluster.

SCRIPTS is a list such as `acls,get-offsets`, or empty for all.
It needs a network namespace of its own, and a PID namespace that ends its processes.
"""

import base64
import difflib
import os
import re
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
ODEON, JARS = map(os.path.abspath, sys.argv[1:3])
SCRIPTS = {name.removeprefix("kafka-") for name in sys.argv[3].split(",") if name}
FILTERS = sys.argv[4:]
NODES = "127.0.0.1:9092,127.0.0.1:9094,127.0.0.1:9096"
BOOTSTRAP = ["--bootstrap-server", "127.0.0.1:9092"]
SECURE = "127.0.0.1:9192"
CLASSES = {
    "topics": "org.apache.kafka.tools.TopicCommand",
    "console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "configs": "kafka.admin.ConfigCommand",
    "broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "acls": "org.apache.kafka.tools.AclCommand",
    "get-offsets": "org.apache.kafka.tools.GetOffsetShell",
}
JAAS = "-Djava.security.auth.login.config=jaas.conf"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog4j2.level=OFF", JAAS, "-cp", f"{JARS}/*"]
DEPRECATION = re.compile(r"^(Option|Warning:) --\S+ is deprecated .*\n", re.MULTILINE)
STACK_TRACE = re.compile(r"^java\.\S+Exception\b.*\n\tat (?s:.*)", re.MULTILINE)
FILES = {
    "one-group.csv": 'orders,0,1\norders,2,99\n"a-rather-long-topic-name",3,0\n',
    "groups.csv": 'billing,orders,1,0\n"a,b",log,0,2\n',
    "topic.properties": "retention.ms=5000000\r\ncleanup.policy=compact,delete\r\n",
    "lines.properties": "parse.key=true\nprint.key=true\nkey.separator=|\n",
    "short.properties": "default.api.timeout.ms=1000\nrequest.timeout.ms=1000\n",
}

Result = tuple[int, str]


def parse(command: str) -> tuple[str, list[str], str]:
    """Returns the script, its arguments and its input."""
    command = command.replace("ADMIN", "SECURE --command-config tls/admin.properties")
    command, _, text = command.replace("SECURE", f"--bootstrap-server {SECURE}").partition(" <<< ")
    script, *arguments = shlex.split(command)
    bootstrap = [] if "--bootstrap" in command else BOOTSTRAP
    return script, bootstrap + arguments, text.encode("latin-1").decode("unicode_escape")


def odeon(command: str) -> Result:
    script, arguments, text = parse(command)
    line = [f"bin/kafka-{script}.sh", *arguments]
    done = subprocess.run(line, input=text.encode(), capture_output=True, timeout=120, check=False)
    return done.returncode, done.stdout.decode()


class Kafka:
    def __init__(self) -> None:
        line, pipe = [*JAVA, str(HERE / "ToolHost.java")], subprocess.PIPE
        self.host = subprocess.Popen(line, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL)

    def __call__(self, command: str) -> Result:
        script, arguments, text = parse(command)
        assert self.host.stdin and self.host.stdout
        words = [base64.b64encode(word.encode()) for word in [text, CLASSES[script], *arguments]]
        self.host.stdin.write(b" ".join(words) + b"\n")
        self.host.stdin.flush()
        status, output = self.host.stdout.readline().split(b" ")
        return int(status), STACK_TRACE.sub("", DEPRECATION.sub("", base64.b64decode(output).decode()))


def spawn(*line: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def start() -> list[subprocess.Popen[bytes]]:
    """Starts three nodes, and a separate one with TLS, SCRAM and ACLs."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for words in (["install-scripts", "bin"], ["secure", "init", "--dir", "tls", "--hosts", SECURE]):
        subprocess.run([ODEON, *words], check=True, capture_output=True)
    admin = Path("tls/admin.properties").read_text()
    login = re.findall("sasl.jaas.config=(.*)", admin)[0]
    derived = {
        "jaas.conf": f"KafkaClient {{ {login} }};",
        "no-login.properties": re.sub("sasl.jaas.config=.*", "", admin),
        "bob.properties": re.sub("username=.*", 'username="bob" password="secret";', admin),
    }
    for name, text in (FILES | derived).items():
        Path(name).write_text(text)
    os.environ["KAFKA_OPTS"] = JAAS
    spawn(ODEON, "--config", "tls/node-1/server.properties", "--data", "secure-data")
    settings = ["--set", "group.initial.rebalance.delay.ms=0", "--set", "offsets.topic.num.partitions=3"]
    nodes = [spawn(ODEON, "--cluster", NODES, "--node", node, *settings) for node in "123"]
    subprocess.run(["cub", "kafka-ready", "-b", NODES, "3", "120"], executable=ODEON, check=True)
    return nodes


def transcript(tool: Callable[[str], Result], kafka: Kafka, command: str, clauses: list[str]) -> list[str]:
    """Runs one side of a case."""

    def values(keyword: str) -> list[str]:
        return [value for key, _, value in (clause.partition(" ") for clause in clauses) if key == keyword]

    for step in values("before"):
        kafka(step)
    results = [tool(command), *map(kafka, values("after"))]
    text = "".join(f"{output}[exit {status}]\n" for status, output in results)
    for pattern in values("mask"):
        text = re.sub(pattern, "", text)
    lines = text.split("\n")
    # kafka-acls puts a space before whichever entry comes first.
    return sorted(re.sub("^ \t", "\t", line) for line in lines) if values("unordered") else lines


def await_output(pattern: str, command: str) -> None:
    deadline = time.monotonic() + 90
    while not re.search(pattern, (result := odeon(command))[1]):
        assert time.monotonic() < deadline, (command, result)
        time.sleep(0.2)


def measure() -> None:
    java = ["java", "-Xmx256M", "-cp", f"{JARS}/*", CLASSES["topics"]]
    for name, line in [("Odeon", ["bin/kafka-topics"]), ("Java", java)]:
        seconds, cpu = [], sum(os.times()[2:4])
        for _ in range(5):
            started = time.monotonic()
            subprocess.run([*line, *BOOTSTRAP, "--list"], check=True, capture_output=True)
            seconds.append(time.monotonic() - started)
        cpu = (sum(os.times()[2:4]) - cpu) / 5
        print(f"kafka-topics --list, {name}: median {statistics.median(seconds):.3f} s, mean CPU time {cpu:.3f} s")


def main() -> int:
    if unknown := SCRIPTS - CLASSES.keys():
        sys.exit(f"no such script: {', '.join(sorted(unknown))}; the scripts are {', '.join(CLASSES)}")
    kafka, nodes, passed, failed = Kafka(), start(), 0, 0
    text = (HERE / "cases.txt").read_text().replace("\\\n", "")
    for entry in re.findall(r"^[a-z].*(?:\n  .*)*", text, re.MULTILINE):
        command, *clauses = entry.split("\n  ")
        keyword, _, rest = command.partition(" ")
        if keyword == "given":
            assert (result := kafka(rest))[0] == 0, (rest, result)
        elif keyword == "spawn":
            script, arguments, _ = parse(rest)
            spawn(f"bin/kafka-{script}", *arguments)
        elif keyword == "await":
            await_output(*rest.split(" in ", 1))
        elif keyword == "stop":
            nodes[int(rest) - 1].terminate()
            nodes[int(rest) - 1].wait()
        elif (SCRIPTS and keyword not in SCRIPTS) or (FILTERS and not any(part in command for part in FILTERS)):
            continue
        elif keyword == "measure":
            measure()
        else:
            expected = transcript(kafka, kafka, command, clauses)
            actual = transcript(odeon, kafka, command, clauses)
            differences = list(difflib.unified_diff(expected, actual, "Kafka", "Odeon", n=1, lineterm=""))
            verdict = "FAIL" if differences else "ok"
            print(f"{verdict} {command} ({len(expected) - 1} lines)", *differences, sep="\n    ", flush=True)
            passed, failed = passed + (not differences), failed + bool(differences)
    print(f"{passed} passed, {failed} failed")
    return int(failed > 0 or passed == 0)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        os.chdir(home)
        sys.exit(main())
