"""Nodes and workers as child processes on loopback, and their REST API."""

import argparse
import json
import os
import random
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

STRINGS = {
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, check: Callable[[], Any], seconds: float = 120, interval: float = 0.05) -> Any:
    """Polls until `check` returns something true."""
    deadline = time.monotonic() + seconds
    while not (result := check()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(interval)
    return result


def free_port_pair() -> int:
    """A free port whose successor is free too, below the range that clients' connections use."""
    while True:
        port = random.randrange(10_000, 30_000, 2)
        try:
            with socket.create_server(("127.0.0.1", port)), socket.create_server(("127.0.0.1", port + 1)):
                return port
        except OSError:
            continue


class Server:
    """A node or a worker, which can be killed and started again."""

    def __init__(self, lab: "Lab", name: str, command: list[str], rest: str) -> None:
        self.lab, self.name, self.command, self.rest = lab, name, command, rest
        self.start()

    def start(self) -> None:
        with open(self.lab.work / f"{self.name}.log", "ab") as log, open(self.output(), "wb") as output:
            self.process = self.lab.spawn(self.command, stdout=output, stderr=log)

    def output(self) -> Path:
        return self.lab.work / f"{self.name}.out"

    def ready(self) -> "Server":
        def is_ready() -> bool:
            assert self.process.poll() is None, f"{self.name} exited: see its log"
            if self.command[0] == "java":
                return self.request("GET", "/health")[0] == 200
            return b"\n" in self.output().read_bytes()

        until(f"{self.name} to start", is_ready)
        return self

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """The status and the parsed body. The status is 0 if there is no response."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", "Accept": "application/json"}
        request = urllib.request.Request(f"http://{self.rest}{path}", data, headers, method=method)
        try:
            response = HTTP.open(request, timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        except OSError:
            return 0, None
        with response:
            text = response.read()
        # Kafka's worker responds with HTML while it starts.
        return response.status, None if text[:1] in (b"", b"<") else json.loads(text)

    def put(self, name: str, config: dict[str, Any]) -> None:
        status, body = self.request("PUT", f"/connectors/{name}/config", config)
        assert status in (200, 201), body

    def task(self, name: str) -> dict[str, Any]:
        """The status of a connector's first task; empty if it has none."""
        status, body = self.request("GET", f"/connectors/{name}/tasks/0/status")
        return body if status == 200 else {}

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def megabytes(self, field: str) -> float:
        """`VmRSS`, or its peak `VmHWM`."""
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


class Lab:
    """A working directory, and the processes started in it."""

    def __init__(self, options: argparse.Namespace, work: Path) -> None:
        self.options, self.work, self.files = options, work, work / "odeon-files"
        self.files.mkdir(parents=True)
        self.children: list[subprocess.Popen[bytes]] = []
        self.bootstrap: str = options.bootstrap

    def spawn(self, command: list[str], **streams: Any) -> "subprocess.Popen[bytes]":
        self.children.append(subprocess.Popen(command, cwd=self.work, **{"stdin": subprocess.DEVNULL, **streams}))
        return self.children[-1]

    def kill_all(self) -> None:
        for child in reversed(self.children):
            child.kill()
            child.wait()

    def nodes(self, count: int, *settings: str, binary: Path | None = None) -> list[Server]:
        """Starts a cluster with default settings."""
        self.bootstrap = ",".join(f"127.0.0.1:{free_port_pair()}" for _ in range(count))
        nodes = []
        for number in range(1, count + 1):
            rest = f"127.0.0.1:{free_port_pair()}"
            place = ["--cluster", self.bootstrap, "--node", str(number)] if count > 1 else ["--listen", self.bootstrap]
            command = [str(binary or self.options.odeon), *place, "--console", "off", "--connect", rest, "--json"]
            nodes.append(Server(self, f"node-{number}", command + [f"--set={one}" for one in settings], rest))
        return [node.ready() for node in nodes]

    def worker(self, name: str, group: str, kafka: bool = False) -> Server:
        """Starts our worker or Kafka's, from the same kind of properties file."""
        rest = f"127.0.0.1:{free_port_pair()}"
        lines = [f"bootstrap.servers={self.bootstrap}", f"group.id={group}", f"listeners=http://{rest}"]
        lines += [f"{part}.converter=org.apache.kafka.connect.json.JsonConverter" for part in ("key", "value")]
        lines += ["offset.flush.interval.ms=1000", "plugin.discovery=service_load"]
        for kind in ("config", "offset", "status"):
            lines += [f"{kind}.storage.topic={group}-{kind}", f"{kind}.storage.replication.factor=1"]
        file = self.work / f"{name}.properties"
        file.write_text("\n".join(lines) + "\n")
        command = [str(self.options.odeon), "connect", "--config", str(file), "--json"]
        if kafka:
            # The heap and the collector are those of Kafka's start script.
            command = ["java", "-Xms256M", "-Xmx2G", "-XX:+UseG1GC", "-cp", f"{self.options.kafka_libs}/*"]
            command += ["org.apache.kafka.connect.cli.ConnectDistributed", str(file)]
        return Server(self, name, command, rest).ready()

    def odeon(self, *arguments: str) -> list[str]:
        return [str(self.options.odeon), *arguments, "--bootstrap", self.bootstrap]

    def consume(self, topic: str) -> Iterator[bytes]:
        """The committed values of a topic, each with a newline."""
        command = self.odeon("consume", topic, "--from", "beginning", "--until-end", "--committed")
        consumer = self.spawn(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert consumer.stdout
        yield from consumer.stdout
        assert consumer.wait() == 0, f"failed to consume {topic}"
