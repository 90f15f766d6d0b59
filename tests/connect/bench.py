"""File to topic to file on Kafka Connect and on our worker, with the same broker and the same connector JSON."""

import filecmp
import itertools
import time

import corpus
import failover
from processes import STRINGS, Lab, Server, until

FAILOVERS = 10


def copy(lab: Lab, broker: Server, name: str, records: int) -> dict[str, float]:
    source, output = lab.files / "in.txt", lab.files / f"{name}.txt"
    worker = lab.worker(name, name, kafka=name == "kafka")
    idle = worker.megabytes("VmRSS")
    started, cpu, broker_cpu = time.monotonic(), worker.cpu_seconds(), broker.cpu_seconds()
    files = "org.apache.kafka.connect.file.FileStream"
    worker.put(f"{name}-in", {"connector.class": f"{files}SourceConnector", "file": str(source), "topic": name, **STRINGS})
    worker.put(f"{name}-out", {"connector.class": f"{files}SinkConnector", "file": str(output), "topics": name, **STRINGS})
    until("the copy", lambda: output.exists() and output.stat().st_size >= source.stat().st_size, 900)
    figures = {
        "records per second": records / (time.monotonic() - started),
        "records per CPU-second of the worker": records / (worker.cpu_seconds() - cpu),
        "CPU seconds of the broker": broker.cpu_seconds() - broker_cpu,
        "idle memory, MB": idle,
        "peak memory, MB": worker.megabytes("VmHWM"),
    }
    worker.kill()
    assert filecmp.cmp(source, output, shallow=False), f"{name} did not reproduce the file"
    return figures


def measure(lab: Lab) -> None:
    records = 0
    with open(lab.files / "in.txt", "wb") as file:
        for line in itertools.cycle(corpus.lines(lab.options.home)):
            file.write(line + b"\n")
            records += 1
            if records % 1000 == 0 and file.tell() >= lab.options.megabytes * 1e6:
                break
    [broker] = lab.nodes(1, "odeon.connect.enable=false")
    kafka, odeon = (copy(lab, broker, name, records) for name in ("kafka", "odeon"))
    print(f"{records} lines, {lab.options.megabytes} MB\n{'':40}{'Odeon':>12}{'Kafka':>12}{'ratio':>8}")
    for figure in odeon:
        print(f"{figure:40}{odeon[figure]:12.1f}{kafka[figure]:12.1f}{odeon[figure] / kafka[figure]:8.3f}")

    (lab.files / "short.txt").write_text("one line\n")
    config = {"connector.class": "FileStreamSource", "file": "short.txt", "topic": "short"}
    for what in ("workers without a broker", "nodes"):
        servers = lab.nodes(3) if what == "nodes" else [lab.worker(f"worker-{number}", "moves") for number in range(3)]
        servers[0].put("short", config)
        moves = []
        for _ in range(FAILOVERS):
            # The last victim's replicas catch up.
            time.sleep(2)
            moves.append(failover.kill_worker_of("short", servers))
        print(f"failover among three {what}: {failover.summary(moves)}", flush=True)
        if what == "nodes":
            time.sleep(3)
            before = sum(one.cpu_seconds() for one in servers)
            time.sleep(10)
            print(f"CPU of a node with one idle connector: {(sum(one.cpu_seconds() for one in servers) - before) / 30:.1%}")
        lab.kill_all()
