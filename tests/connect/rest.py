"""The same requests to Kafka Connect's worker and to ours must give the same status codes and JSON shapes."""

from typing import Any

from processes import STRINGS, Lab, Server, until

# Objects whose keys are data.
MAPS = {"config"}


def shape(value: Any, path: str = "") -> set[str]:
    """Every path in a JSON value. A null stands for any scalar, so scalars' types are listed apart."""
    if isinstance(value, dict) and path.rpartition(".")[2] not in MAPS:
        return {path + "{}"}.union(*(shape(inner, f"{path}.{key}") for key, inner in value.items()))
    if isinstance(value, list):
        return {path + "[]"}.union(*(shape(inner, path + "[]") for inner in value))
    return {path} | (set() if value is None else {f"{path}: {type(value).__name__}"})


def walk(lab: Lab, worker: Server) -> list[tuple[str, int, set[str]]]:
    results = []

    def send(method: str, path: str, body: Any = None, keys_are_data: bool = False) -> None:
        status, response = worker.request(method, path, body)
        results.append((f"{method} {path}", status, shape(response, "config" if keys_are_data else "")))

    def wait(path: str, text: str) -> None:
        until(f"{text} in {path} of {worker.name}", lambda: text in str(worker.request("GET", path)[1]))

    (lab.files / "rest.txt").write_text('{"a":1}\nnot JSON\n')
    source = {"connector.class": "FileStreamSource", "file": str(lab.files / "rest.txt"), "topic": worker.name, **STRINGS}
    sink = {"connector.class": "FileStreamSink", "file": str(lab.files / worker.name), "topics": worker.name}
    sink |= {"value.converter": "JsonConverter", "value.converter.schemas.enable": "false"}
    sink |= {"consumer.override.group.id": f"{worker.name}-out"}
    for path in ("/", "/health", "/connectors", "/connector-plugins", "/connector-plugins/FileStreamSource/config"):
        send("GET", path)
    for path in ("/connectors/in/nothing", "/connectors/in", "/connectors/in/status", "/connector-plugins/Nothing/config"):
        send("GET", path)
    send("GET", "/admin/loggers", keys_are_data=True)
    for name in ("FileStreamSink", "Nothing"):
        send("PUT", f"/connector-plugins/{name}/config/validate", {"connector.class": name})
        send("POST", "/connectors", {"name": "in", "config": {"connector.class": name}})
    send("POST", "/connectors", {"name": "in", "config": source})
    wait("/connectors/in/offsets", "position")
    send("POST", "/connectors", {"name": "in", "config": source})
    send("PUT", "/connectors/in/config", source)
    send("PUT", "/connectors/in/config", {**source, "name": "other"})
    send("GET", "/connectors/in/config", keys_are_data=True)
    for path in ("", "/status", "/tasks", "/tasks/0/status", "/tasks/9/status", "/offsets", "/topics"):
        send("GET", f"/connectors/in{path}")
    send("GET", "/connectors?expand=status&expand=info")

    send("PUT", "/connectors/out/config", sink)
    wait("/connectors/out/status", "FAILED")
    send("GET", "/connectors/out/status")
    send("POST", "/connectors/out/restart?includeTasks=true&onlyFailed=true")
    send("PATCH", "/connectors/out/config", {"errors.tolerance": "all"})
    wait("/connectors/out/offsets", "'kafka_offset': 2")
    send("GET", "/connectors/out/offsets")
    for path in ("/restart", "/tasks/0/restart", "/tasks/9/restart"):
        send("POST", f"/connectors/out{path}")
    send("DELETE", "/connectors/out/offsets")
    for path in ("/pause", "/resume", "/topics/reset", "/stop"):
        send("PUT", f"/connectors/out{path}")
    wait("/connectors/out/status", "'tasks': []")
    send("GET", "/connectors/out/status")
    offset = {"partition": {"kafka_topic": worker.name, "kafka_partition": 0}, "offset": {"kafka_offset": 1}}
    for offsets in ([offset], [], [{"partition": {"kafka_topic": "t"}, "offset": None}]):
        send("PATCH", "/connectors/out/offsets", {"offsets": offsets})
    send("DELETE", "/connectors/out/offsets")
    for name in ("in", "out", "out"):
        send("DELETE", f"/connectors/{name}")
    return results


def compare(lab: Lab) -> None:
    lab.nodes(1, "odeon.connect.enable=false")
    kafka, odeon = (walk(lab, lab.worker(name, name, kafka=name == "kafka")) for name in ("kafka", "odeon"))
    differences = 0
    for (request, expected, their_shape), (_, status, our_shape) in zip(kafka, odeon, strict=True):
        # Kafka lists no tasks in the response to a creation, because it has not started them yet.
        is_exempt = status == 201 and expected == 201
        differing = sorted(one for one in their_shape ^ our_shape if not (is_exempt and one.startswith(".tasks[]")))
        if status != expected or differing:
            differences += 1
            print(f"{request}: Kafka {expected}, Odeon {status}; only one has {differing}")
    print(f"{len(kafka) - differences} of {len(kafka)} responses have the same status and shape")
    assert differences == 0
