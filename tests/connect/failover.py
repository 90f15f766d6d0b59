"""Rotating files flow through a topic into a file, while the processes that run the tasks are killed."""

import random
import statistics
import subprocess
import threading
import time

import corpus
from processes import STRINGS, Lab, Server, until

LOGS = 4
SECONDS_PER_KILL = 2.5


class Writer(threading.Thread):
    """Appends to several logs in pieces that end anywhere in a line, and rotates them by renaming."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(daemon=True)
        self.lab, self.text = lab, corpus.lines(lab.options.home)
        self.rate = lab.options.megabytes * 1e6 / (lab.options.kills * SECONDS_PER_KILL)
        self.may_stop = False
        self.bytes = self.next_line = 0
        # The lines of each file, by its first column.
        self.files: dict[bytes, list[bytes]] = {}

    def line(self, name: bytes) -> bytes:
        self.next_line += 1
        lines = self.files.setdefault(name, [])
        lines.append(b"%b %d %b\n" % (name, len(lines), self.text[self.next_line % len(self.text)]))
        return lines[-1]

    def run(self) -> None:
        chance, started = random.Random(1), time.monotonic()
        generations, unwritten = [0] * LOGS, [b""] * LOGS
        paths = [self.lab.files / f"app-{log}.log" for log in range(LOGS)]
        while not (self.may_stop and self.bytes >= self.lab.options.megabytes * 1e6):
            log = chance.randrange(LOGS)
            name = b"%d.%d" % (log, generations[log])
            data = unwritten[log] + b"".join(self.line(name) for _ in range(chance.randrange(1, 600)))
            rotates = chance.random() < 0.02
            cut = len(data) if rotates else chance.randrange(len(data) + 1)
            with open(paths[log], "ab") as file:
                self.bytes += file.write(data[:cut])
            unwritten[log] = data[cut:]
            if rotates:
                paths[log].rename(f"{paths[log]}.{generations[log]}")
                generations[log] += 1
            time.sleep(max(0, started + self.bytes / self.rate - time.monotonic()))
        for path, rest in zip(paths, unwritten):
            with open(path, "ab") as file:
                self.bytes += file.write(rest)


def kill_worker_of(connector: str, servers: list[Server]) -> float:
    """Kills the server that runs a connector's task, and starts it again. Returns when the task ran elsewhere."""

    def runs_on(observer: Server) -> Server | None:
        task = observer.task(connector)
        return next((one for one in servers if task.get("state") == "RUNNING" and task["worker_id"] == one.rest), None)

    victim = until(f"{connector} to run", lambda: runs_on(servers[0]))
    survivor = next(one for one in servers if one is not victim)
    killed = time.monotonic()
    victim.kill()
    until(f"{connector} to move", lambda: runs_on(survivor) not in (None, victim), interval=0.01)
    took = time.monotonic() - killed
    victim.start()
    victim.ready()
    return took


def summary(seconds: list[float]) -> str:
    return f"median {statistics.median(seconds):.2f} s, longest {max(seconds):.2f} s, {len(seconds)} kills"


def run(lab: Lab, servers: list[Server]) -> None:
    writer, output, api = Writer(lab), lab.files / "out.txt", servers[0]
    subprocess.run(lab.odeon("topic", "create", "lines", "--partitions", "3"), check=True)
    api.put("reader", {"connector.class": "FileSource", "path": "app-*.log", "topic": "lines", "key": "name", **STRINGS})
    api.put("writer", {"connector.class": "FileStreamSink", "topics": "lines", "file": "out.txt", **STRINGS})
    writer.start()
    until("the output file", output.exists)
    moves = []
    for kill in range(lab.options.kills):
        # The kills are spread over the whole text.
        due = (kill + random.random()) / (lab.options.kills + 1) * lab.options.megabytes * 1e6
        until("the writer", lambda: writer.bytes >= due)
        size = output.stat().st_size
        until("data to flow", lambda: output.stat().st_size > size)
        connector = "writer" if kill % 3 == 2 else "reader"
        moves.append(kill_worker_of(connector, servers))
        print(f"kill {kill + 1}: {connector} ran elsewhere after {moves[-1]:.2f} s; {writer.bytes / 1e6:.0f} MB", flush=True)
    writer.may_stop = True
    writer.join()

    total = sum(map(len, writer.files.values()))
    until("the topic to be complete", lambda: sum(1 for _ in lab.consume("lines")) >= total, 180, 2)
    until("the sink to catch up", lambda: api.request("GET", "/odeon/connectors/writer")[1].get("lag") == 0, 180, 0.5)
    topic: dict[bytes, list[bytes]] = {}
    for line in lab.consume("lines"):
        topic.setdefault(line.partition(b" ")[0], []).append(line)
    assert topic.keys() == writer.files.keys(), "the topic has other files than were written"
    for name, lines in writer.files.items():
        assert topic[name] == lines, f"file {name!r} has {len(lines)} lines; the topic has {len(topic[name])}, or others"
    with open(output, "rb") as file:
        stored = file.readlines()
    missing = {line for lines in writer.files.values() for line in lines}.difference(stored)
    assert not missing, f"the sink misses {len(missing)} lines"
    print(f"{total} lines, {writer.bytes / 1e6:.0f} MB in {len(topic)} files: each is in the topic once and in order")
    print(f"the sink misses none, and has {len(stored) - total} twice")
    print(f"from kill -9 until the task runs elsewhere: {summary(moves)}")


def of_nodes(lab: Lab) -> None:
    run(lab, lab.nodes(3))


def of_workers(lab: Lab) -> None:
    run(lab, [lab.worker(f"worker-{number}", "failover") for number in range(3)])
