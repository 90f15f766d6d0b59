"""A healthy connector and a producer, both at full speed, with and without connectors that misbehave."""

import statistics
import subprocess
import time

from processes import STRINGS, Lab, Server, until

FAULTS = ["panic", "block", "spin", "hang"]
SECONDS = 6
PANICS = 7


def end_offset(lab: Lab, topic: str) -> int:
    command = lab.odeon("consume", topic, "--from=-2", "--max=1", "--format", "%o")
    return int(subprocess.run(command, capture_output=True, check=True).stdout)


def phase(lab: Lab, node: Server, name: str) -> None:
    topics, latencies = ("healthy", "produced"), []
    before, started = [end_offset(lab, topic) for topic in topics], time.monotonic()
    while time.monotonic() < started + SECONDS:
        sent = time.monotonic()
        assert node.task("healthy")["state"] == "RUNNING"
        latencies.append(time.monotonic() - sent)
        time.sleep(0.1)
    took = time.monotonic() - started
    rates = [(end_offset(lab, topic) - start) / took for topic, start in zip(topics, before)]
    assert min(rates) > 0
    print(f"{name:44}{rates[0]:12.0f}{rates[1]:12.0f}{max(latencies) * 1e3:16.0f}", flush=True)


def measure(lab: Lab) -> None:
    [node] = lab.nodes(1, "log.retention.bytes=2000000000", binary=lab.options.odeon.with_name("odeon-unruly"))
    node.put("relapse", {"connector.class": "Unruly", "behaviour": "relapse"})
    until("the panics", lambda: len(node.output().read_text().splitlines()) > PANICS, 120, 0.5)
    node.request("DELETE", "/connectors/relapse")
    recoveries = [float(line) for line in node.output().read_text().splitlines()[1:]]
    print(f"from a panic to the next poll: median {statistics.median(recoveries):.0f} ms, longest {max(recoveries):.0f} ms")

    subprocess.run(lab.odeon("topic", "create", "produced"), check=True, capture_output=True)
    node.put("healthy", {"connector.class": "Unruly", "behaviour": "healthy", **STRINGS})
    lines = lab.spawn(["timeout", "300", "yes", "x" * 100], stdout=subprocess.PIPE)
    lab.spawn(lab.odeon("produce", "produced"), stdin=lines.stdout, stderr=subprocess.DEVNULL)
    until("the healthy connector", lambda: node.task("healthy").get("state") == "RUNNING")
    time.sleep(3)
    print(f"{'records per second':44}{'connector':>12}{'producer':>12}{'slowest REST ms':>16}")
    phase(lab, node, "alone")
    for fault in FAULTS:
        config = {"connector.class": "Unruly", "behaviour": fault, "errors.retry.delay.max.ms": 500}
        node.put(fault, {**config, "odeon.call.timeout.ms": (SECONDS + 1) * 1000})
    phase(lab, node, "beside the four, before their deadline")
    until("three abandoned threads", lambda: all("3 threads" in node.task(one).get("trace", "") for one in ("block", "spin")), 120, 0.5)
    phase(lab, node, "beside the four, six threads abandoned")
    for fault in FAULTS:
        task = node.task(fault)
        assert task["state"] == "FAILED"
        print(f"{fault}: {task['state']}: {task['trace']}")
