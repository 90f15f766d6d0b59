"""Connect's suites with real processes. `cargo xtask connect SUITE` runs them."""

import argparse
import shutil
from pathlib import Path

import bench
import failover
import isolation
import rest
import singer
from processes import Lab

SUITES = {
    "failover": failover.of_nodes,
    "kafka": failover.of_workers,
    "rest": rest.compare,
    "singer": singer.resume,
    "isolation": isolation.measure,
    "bench": bench.measure,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("--odeon", type=Path, required=True)
    parser.add_argument("--home", type=Path, required=True, help="keeps downloads, and the logs of a failed run")
    parser.add_argument("--kafka-libs", type=Path)
    parser.add_argument("--bootstrap", help="a running Apache Kafka")
    parser.add_argument("--kills", type=int, default=30)
    parser.add_argument("--megabytes", type=int, default=200)
    options = parser.parse_args()
    work = options.home / options.suite
    shutil.rmtree(work, ignore_errors=True)
    lab = Lab(options, work)
    print(f"logs are in {work} until the suite has passed", flush=True)
    try:
        SUITES[options.suite](lab)
    finally:
        lab.kill_all()
    shutil.rmtree(work)
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main()
