"""Measures the goals of tiered storage for `cargo xtask remote-bench`.

A proxy delays every request to the store. The store, the proxy and the consumer of the history stand in for other
machines, so they get only idle CPU time.
"""

import base64
import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path
from statistics import median
from typing import Any

ARGUMENTS = json.loads(sys.argv[1])
BOOTSTRAP = ARGUMENTS["bootstrap"]
LATENCY = 0.05
RECORD_BYTES = 10_000
SEGMENT_BYTES = 32 << 20
ROUNDS = 5


def forward_requests(client: socket.socket, store: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := client.recv(1 << 20):
            if re.match(rb"(GET|HEAD|PUT|POST|DELETE) /", data):
                time.sleep(LATENCY)
            store.sendall(data)
        store.shutdown(socket.SHUT_WR)


def forward(client: socket.socket) -> None:
    address, buffer = ("127.0.0.1", ARGUMENTS["store_port"]), memoryview(bytearray(1 << 18))
    with contextlib.suppress(OSError), client, socket.create_connection(address) as store:
        for side in client, store:
            side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=forward_requests, args=(client, store), daemon=True).start()
        while count := store.recv_into(buffer):
            client.sendall(buffer[:count])
        client.shutdown(socket.SHUT_RDWR)


def proxy() -> None:
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    listener = socket.create_server(("127.0.0.1", ARGUMENTS["proxy_port"]))
    while True:
        threading.Thread(target=forward, args=(listener.accept()[0],), daemon=True).start()


def odeon(line: str) -> Any:
    command = [ARGUMENTS["odeon"], *line.split(), "--json", "-b", BOOTSTRAP]
    done = subprocess.run(command, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done
    return json.loads(done.stdout)


def partition() -> Any:
    return odeon("topic describe history")[0]["partitions"][0]


def grow(megabytes: int) -> None:
    """Appends records, and waits until only the active segment is local."""
    lines = b"".join(base64.b64encode(os.urandom(RECORD_BYTES * 3 // 4)) + b"\n" for _ in range(100))
    command = [ARGUMENTS["odeon"], "produce", "history", "-b", BOOTSTRAP]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as producer:
        for _ in range(megabytes):
            producer.stdin.write(lines)
    assert producer.returncode == 0
    deadline = time.monotonic() + 120
    while (state := partition())["tiered"]["local_start_offset"] != state["tiered"]["remote_end_offset"] or (
        state["tiered"]["upload_lag_bytes"]
    ):
        assert time.monotonic() < deadline, state
        time.sleep(0.5)
    os.sync()


def consumer(count: int) -> subprocess.Popen[bytes]:
    line = f"chrt --idle 0 kcat -C -q -b {BOOTSTRAP} -t history -o beginning -c {count} -f %o\\n"
    return subprocess.Popen(line.split(), stdout=subprocess.PIPE, pipesize=1 << 20)


def read_history() -> tuple[float, float]:
    """Returns MB/s, and the leader's peak anonymous memory in MB."""
    count, peak = partition()["tiered"]["local_start_offset"], 0
    start, reader = time.monotonic(), consumer(count)
    while True:
        status = Path(f"/proc/{ARGUMENTS['pids'][0]}/status").read_text()
        peak = max(peak, int(status.split("RssAnon:")[1].split()[0]))
        with contextlib.suppress(subprocess.TimeoutExpired):
            offsets = reader.communicate(timeout=0.1)[0]
            break
    seconds = time.monotonic() - start
    assert list(map(int, offsets.split())) == list(range(count))
    return count * RECORD_BYTES / 1e6 / seconds, peak * 1024 / 1e6


def add_replica() -> float:
    start = time.monotonic()
    odeon("partition reassign history:0 --replicas 1,2 --no-wait")
    while len(partition()["isr"]) < 2:
        assert time.monotonic() < start + 60
        time.sleep(0.01)
    seconds = time.monotonic() - start
    odeon("partition reassign history:0 --replicas 1")
    return seconds


def local_megabytes() -> int:
    state = partition()
    return (state["end_offset"] - state["tiered"]["local_start_offset"]) * RECORD_BYTES // 10**6


def measure(passes: int) -> tuple[float, float, float]:
    # The tail has the same size in both measurements.
    grow((16 - local_megabytes()) % (SEGMENT_BYTES // 10**6))
    remote = partition()["tiered"]["remote_bytes"]
    rates, memories = zip(*(read_history() for _ in range(passes)), strict=True)
    seconds = median(add_replica() for _ in range(ROUNDS))
    print(
        f"{remote / 1e6:.0f} MB remote, {local_megabytes()} MB local: {median(rates):.0f} MB/s, "
        f"{max(memories):.0f} MB of memory, {seconds:.2f} s to add a replica",
        flush=True,
    )
    return median(rates), max(memories), seconds


def tail_p99() -> float:
    return odeon("bench --rate 1000 --duration 3s -p 2 -r 2")["end_to_end"]["latency_ms"]["p99"]


def main() -> None:
    threading.Thread(target=proxy, daemon=True).start()
    settings = f"-c remote.storage.enable=true -c segment.bytes={SEGMENT_BYTES} -c local.retention.bytes=1"
    odeon(f"topic create history -p 1 -r 1 {settings}")
    odeon("partition reassign history:0 --replicas 1")
    assert ARGUMENTS["megabytes"] >= 400, "a tenth of the history must exceed one segment"
    grow(ARGUMENTS["megabytes"] // 10)
    # Both measurements read the same number of bytes, so that only the size of the history differs.
    small = measure(10)
    grow(ARGUMENTS["megabytes"] * 9 // 10)
    large = measure(1)
    odeon("cluster config set remote.log.manager.fetch.max.bytes.per.second=100000000")
    alone, beside = [], []
    for _ in range(ROUNDS):
        alone.append(tail_p99())
        with consumer(1 << 30) as reader:
            # The quota allows a burst at first.
            time.sleep(1)
            beside.append(tail_p99())
            reader.kill()
    print(f"p99 of the tail in ms: {sorted(alone)} alone, {sorted(beside)} beside a consumer at 100 MB/s")
    goals = {
        "one consumer reads 100 MB/s": large[0] >= 100,
        "the tail's p99 rises by at most a fifth": median(beside) <= 1.2 * median(alone),
        "memory is the same, within a fifth": large[1] <= 1.2 * small[1],
        "adding a replica takes the same time, within a fifth or 0.1 s": large[2] - small[2] <= max(small[2] / 5, 0.1),
    }
    for goal, is_met in goals.items():
        print("met:" if is_met else "MISSED:", goal)


main()
