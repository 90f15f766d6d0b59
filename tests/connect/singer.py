"""A real Singer tap resumes from its committed state after its node is killed."""

import collections
import json
import subprocess
import sys

from processes import Lab, until

REQUIREMENTS = ["tap-jsonfile==0.1.2", "singer-sdk==0.54.9"]
FILES, RECORDS_PER_FILE = 80, 1000


def resume(lab: Lab) -> None:
    venv, total = lab.options.home / "taps", FILES * RECORDS_PER_FILE
    if not (venv / "bin/tap-jsonfile").exists():
        subprocess.run([sys.executable, "-m", "venv", venv], check=True)
        subprocess.run([venv / "bin/pip", "install", "--quiet", *REQUIREMENTS], check=True)
    for file in range(FILES):
        ids = range(file * RECORDS_PER_FILE, (file + 1) * RECORDS_PER_FILE)
        (lab.files / f"{file:03}.json").write_text(json.dumps([{"id": one, "text": "größe 日本"} for one in ids]))

    [node] = lab.nodes(1, f"odeon.connect.programs.jsonfile={venv}/bin/tap-jsonfile")
    config = {"connector.class": "SingerSource", "program": "jsonfile", "topic": "tap"}
    config |= {"value.converter": "JsonConverter", "value.converter.schemas.enable": "false"}
    node.put("tap", {**config, "tap.config": json.dumps({"paths": [f"{lab.files}/*.json"]})})
    until("a state with finished files", lambda: "000.json" in str(node.request("GET", "/connectors/tap/offsets")[1]))
    before = sum(1 for _ in lab.consume("tap"))
    node.kill()
    assert before < total, "the tap had finished before the kill"
    node.start()
    node.ready()

    def counts() -> "collections.Counter[int] | None":
        found = collections.Counter(json.loads(line)["id"] for line in lab.consume("tap"))
        return found if len(found) == total else None

    found = until("all records", counts, interval=1)
    assert found[0] == 1, "the tap started again from the beginning"
    print(f"killed after {before} of {total} records; all arrived, and {found.total() - total} after the state twice")
