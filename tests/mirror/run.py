"""Runs the scenarios of `odeon mirror`. Usage: run.py ODEON HOME [SCENARIO...]

Each scenario starts with an empty Kafka, and leaves its logs in the directory of its name in HOME.
"""

import logging
import shutil
import sys
import time
import traceback
from pathlib import Path

import access
import cut_over
import drill
import faults
import mirror_maker
import obstacles
import remedies
import sources
import standby
from applications import Repeating
from clusters import HOSTS, Kafka, Site
from machines import name_hosts

SCENARIOS = {
    "migration": cut_over.migration,
    "queues": cut_over.queues,
    "kills": faults.kills,
    "starts": faults.starts,
    "compaction": faults.compaction,
    "divergence": faults.divergence,
    "monitoring": standby.monitoring,
    "failover": standby.failover,
    "capture": standby.capture,
    "old-node": access.old_node,
    "cost": mirror_maker.cost,
}
# These start a source of their own, after the shared brokers have stopped.
SINGLE = {
    "from-3.0": sources.zookeeper,
    "from-tiered-3.7": sources.tiered,
    "secure": access.secure,
    "many-groups": sources.many_groups,
    "small-target": remedies.small_target,
    "replicas": remedies.replicas,
    "rejections": remedies.rejections,
    "dependencies": remedies.dependencies,
    "lost-node": remedies.lost_node,
    "rules": remedies.rules,
    "corruption": remedies.corruption,
    "rights": obstacles.rights,
    "failback-rights": obstacles.failback_rights,
    "failback-state": obstacles.failback_state,
    "offline": obstacles.offline,
    "overtaken": obstacles.overtaken,
    "hidden-authorizer": obstacles.hidden_authorizer,
    "differences": obstacles.differences,
    "withheld": obstacles.withheld,
    "schemas": obstacles.schemas,
    "take-over": standby.take_over,
    "drill": drill.drill,
    "old-mirror": drill.old_mirror,
    "mirror-maker": mirror_maker.way_back,
}


def prepare(odeon: Path, home: Path) -> None:
    name_hosts(home, HOSTS)
    (Site(home, "bin").directory / "odeon").symlink_to(odeon)
    shutil.rmtree(home / "keys", ignore_errors=True)
    Site(home, "kafka").run(f"odeon secure init --hosts {','.join(HOSTS)} --dir {home}/keys")


def passes(name: str, home: Path, kafka: Kafka | None = None) -> bool:
    site, start = Site(home, name), time.monotonic()
    logging.basicConfig(filename=site.directory / "scenario.log", level=logging.INFO, force=True,
                        format="%(asctime)s %(message)s")
    try:
        if kafka:
            kafka.reset()
            SCENARIOS[name](site, kafka)
        else:
            SINGLE[name](site)
    except Exception:
        print(f"FAILED: {name}; see {site.directory}\n{traceback.format_exc()}", flush=True)
        return False
    finally:
        while Repeating.running:
            Repeating.running.pop().stopping.set()
        site.close()
    for data in site.directory.glob("data-*"):
        shutil.rmtree(data)
    print(f"ok: {name} ({time.monotonic() - start:.0f} s)", flush=True)
    return True


def main() -> None:
    known, home, failed = SCENARIOS | SINGLE, Path(sys.argv[2]), []
    selected = sys.argv[3:] or [name for name in known if name != "cost"]
    if unknown := [name for name in selected if name not in known]:
        sys.exit(f"there is no scenario {unknown[0]}; there are {', '.join(known)}")
    prepare(Path(sys.argv[1]), home)
    if sharing := [name for name in selected if name in SCENARIOS]:
        kafka = Kafka(Site(home, "kafka"))
        failed += [name for name in sharing if not passes(name, home, kafka)]
        kafka.site.close()
        shutil.rmtree(kafka.site.directory / "store")
        for node in kafka.hosts:
            shutil.rmtree(kafka.data(node))
    failed += [name for name in selected if name in SINGLE and not passes(name, home)]
    if failed:
        sys.exit(f"to rerun the failed scenarios: cargo xtask mirror {' '.join(failed)}")


if __name__ == "__main__":
    main()
