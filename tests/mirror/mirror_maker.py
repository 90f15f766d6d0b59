"""Apache Kafka's MirrorMaker 2: the manual's way back to Kafka, and a comparison of costs."""

import os
import re
import time
from pathlib import Path

from clusters import JAVA, SMALL_JAVA, Kafka, Odeon, Program, Site, eventually
from copies import catch_up, same
from cut_over import PROMOTE
from faults import transact
from machines import blocks, until
from sources import send

RECORDS, RECORD_BYTES = 1_000_000, 500
# The options of connect-mirror-maker.sh.
DEFAULT_JAVA = f"{JAVA} -Xms256M -Xmx2G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"


def manual() -> str:
    """The manual's settings, with its changes for a single broker."""
    prefixes = ("", "checkpoints.topic.", "offset-syncs.topic.", "config.storage.", "offset.storage.",
                "status.storage.")
    (properties,) = blocks("migrating.md", "The way back to Kafka")
    return properties + "".join(f"{x}replication.factor=1\n" for x in prefixes)


def start(site: Site, java: str, settings: str) -> Program:
    (site.directory / "mm2.properties").write_text(settings)
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    return site.start("mirror-maker", f"{java} -Dcompat.level=WARN {main} mm2.properties")


def way_back(site: Site) -> None:
    """The topic is a promoted copy, with Odeon's own settings. Its offsets are higher than they will be in Kafka."""
    kafka = Kafka(site, 1, "")
    kafka.create("orders")
    kafka.write("orders", range(1000, 1300))
    kafka.run("topic delete-records orders --before end --execute")
    kafka.write("orders", range(100))
    odeon, copier = Odeon(site), site.copier()
    catch_up(kafka, odeon, ["orders"])
    odeon.run(PROMOTE)
    copier.stop()
    kafka.reset()
    producer = odeon.producer(transactional_id="shop")
    producer.init_transactions()
    transact(producer, [("orders", 0, b"-1")], commit=False)
    odeon.write("orders", range(100, 200))
    seen = odeon.run("consume orders --from beginning --committed -n 150 -g billing").split()

    # The first exceeds a producer's default buffer, and the second fits its topic only when it is compressed.
    large = {"scans": os.urandom(34_000_000), "texts": b"text" * 500_000}
    odeon.create("scans", 1, "max.message.bytes=40000000")
    odeon.create("texts")
    for topic, value in large.items():
        send(odeon, topic, [value], message_max_bytes=40_000_000, compression_type="lz4")

    program = start(site, SMALL_JAVA, manual())
    eventually("the group has offsets in Kafka", lambda: kafka.positions("billing"), 400)
    until("Kafka has the records", lambda: len(kafka.read("orders")) >= 200)
    for topic, value in large.items():
        eventually(f"Kafka has {topic}", lambda: [record.value() for record in kafka.read(topic)] == [value])
    program.stop()
    same("the records in Kafka", [int(record.value()) for record in kafka.read("orders")], list(range(200)))
    seen += kafka.run("consume orders --from beginning -e -g billing").split()
    same("the group's records", sorted(set(map(int, seen))), list(range(200)))
    print(f"  the group read {len(seen) - 200} of 200 records again")


def usage(program: Program) -> tuple[float, float]:
    """The CPU time in seconds, and the peak resident memory in MB."""
    process = Path(f"/proc/{program.process.pid}")
    ticks = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
    peak = re.search(r"VmHWM:\s+(\d+)", (process / "status").read_text())[1]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), int(peak) * 1024 / 1e6


def measure(site: Site, name: str, launch) -> list[float]:
    """Copies `events` to a new node. The rate leaves out the time before the first record arrives."""
    odeon, program, begin = Odeon(site), launch(), time.monotonic()
    eventually(f"{name} copies", lambda: sum(odeon.offsets(["events"]).values()), 400)
    first, (start_cpu, _) = time.monotonic(), usage(program)
    until(f"{name} has copied everything", lambda: sum(odeon.offsets(["events"]).values()) >= RECORDS, 1200)
    end, (cpu, memory) = time.monotonic(), usage(program)
    rate = RECORDS * RECORD_BYTES / 1e6 / (end - first)
    print(f"  {name}: {cpu:.1f} s of CPU time ({start_cpu:.1f} s to start), {memory:.0f} MB of memory, "
          f"{rate:.0f} MB/s, {end - begin:.1f} s in all", flush=True)
    program.kill()
    odeon.kill()
    site.run("rm -r data-odeon")
    return [cpu, memory, rate]


def cost(site: Site, kafka: Kafka) -> None:
    """The first copy of 500 MB in six partitions, without compression or replication."""
    kafka.create("events", [[node] for node in kafka.hosts] * 2)
    site.run(f"seq -f %0{RECORD_BYTES}.0f {RECORDS} | odeon produce events -b kafka:9092")
    # Both copies then find a broker whose code is compiled, and whose files are cached.
    site.run("odeon consume events --from beginning -e -b kafka:9092 > /dev/null")
    ours = measure(site, "odeon mirror", site.copier)
    other = {"odeon": "kafka", "kafka": "odeon"}
    settings = re.sub(r"\b(odeon|kafka)(?=[.,:-]|$)(?!\.connect)", lambda name: other[name[0]], manual(), flags=re.M)
    # The manual's offset.lag.max=0 makes group offsets exact, but costs more than the default.
    theirs = measure(site, "MirrorMaker 2", lambda: start(site, DEFAULT_JAVA, settings + "offset.lag.max=100\n"))
    cpu, memory, rate = (own / its for own, its in zip(ours, theirs))
    print(f"  ratios: CPU time {cpu:.2f} and memory {memory:.2f} (goal: 0.2), rate {rate:.2f} (goal: 1 or more)")
