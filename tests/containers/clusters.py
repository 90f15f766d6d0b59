"""The project's Compose file, and the Helm chart's pods as containers."""

import contextlib
import functools
import itertools
import json
import os
import re
import secrets
from pathlib import Path

from engine import HERE, ROOT, SERVERS, SUBNET, attempt, await_health, compose, inspect, process, run, until

PACKAGING = ROOT / "broker/packaging"
# render.sh gives this address, and the keys, to tiered storage.
STORE = f"{SUBNET}.1:9000"
HEALTH = "cluster health --wait 2m --ignore disk_almost_full"
CURL = "curl -sS --fail-with-body"
ADDRESSES = (f"{SUBNET}.{host}" for host in itertools.count(10))


def on_host(options):
    return lambda line, stdin="": run("", os.environ["ODEON_BINARY"], *f"{line} {options}".split(), stdin=stdin)


def inside(container):
    return lambda line, stdin="": run(f"docker exec -i {container} odeon {line}", stdin=stdin)


@contextlib.contextmanager
def store():
    run("mkdir -p minio/lake minio/tiers")
    settings = {"ROOT_USER": "testkey", "ROOT_PASSWORD": "testsecret", "UPDATE": "off", "BROWSER": "off"}
    environment = {"HOME": os.getcwd()} | {f"MINIO_{name}": value for name, value in settings.items()}
    with process("minio", [SERVERS / "minio/bin/minio", "server", "--address", STORE, "minio"], env=environment):
        until(lambda: attempt(f"{CURL} http://{STORE}/minio/health/cluster").returncode == 0)
        yield


def replace_nodes(names, start, odeon):
    """Replaces the containers one by one, and then kills all. A group must read every record."""
    start(names)
    odeon(HEALTH)
    odeon("topic create orders -p 1")
    for name in names:
        run("docker stop -t 60", name)
        assert inspect(name)["State"]["ExitCode"] == 0, name
        run("docker rm", name)
        odeon("produce orders", name)
        start([name])
        odeon(HEALTH)
    run("docker rm -f", *names)
    start(names)
    odeon(HEALTH)
    assert odeon("consume orders --group readers --from beginning --until-end").split() == names


def register_schema(url, options=""):
    line = f"{CURL} {options} {url}/subjects/counts-value/versions -H Content-Type:application/json -d"
    until(lambda: json.loads(run(line, json.dumps({"schema": '"long"'})))["id"] == 1)


def run_sinks(names, odeon):
    source = "--set topics=orders --set value.converter=StringConverter"
    odeon(f"connector create copy --class FileStreamSink {source} --set file=out.txt")
    odeon(
        f"connector create archive --class S3 {source} --set s3.bucket.name=lake --set s3.region=us-east-1 "
        f"--set store.url=http://{STORE} --set aws.access.key.id=testkey --set aws.secret.access.key=testsecret "
        f"--set format.class=JsonFormat --set flush.size=1 --set topics.dir={names[0]}"
    )
    until(lambda: any(names[0] in attempt(f"docker exec {name} cat odeon-files/out.txt").stdout for name in names))
    until(Path("minio/lake", names[0], "orders").exists)


@store()
def compose_file():
    os.environ["ODEON_CLUSTER_SECRET"] = secrets.token_hex(32)
    names = [f"test-odeon-{node}-1" for node in (1, 2, 3)]
    for name in names:
        run("docker tag odeon", name.removesuffix("-1"))
    up = f"{compose(PACKAGING / 'compose.yaml')} up --wait --no-build"
    odeon = on_host("-b 127.0.0.1:9092,127.0.0.1:9094,127.0.0.1:9096")
    replace_nodes(names, lambda _: run(up), odeon)

    run("docker network disconnect test_default", names[2])
    await_health(names[2], "unhealthy")
    odeon("produce orders", "disconnected")
    run("docker network connect --alias odeon-3 test_default", names[2])
    await_health(names[2])
    odeon(HEALTH)
    run("docker rm -f", names[1])
    run("docker volume rm test_data-2")
    run(up)
    odeon(HEALTH)
    assert odeon("consume orders --from beginning --until-end").split() == [*names, "disconnected"]

    assert "orders" in run(f"{CURL} http://127.0.0.1:9644/api/v1/topics")
    register_schema("http://127.0.0.1:8081")
    address = inspect(names[1])["NetworkSettings"]["Networks"]["test_default"]["IPAddress"]
    register_schema("http://odeon-2:8081", f"--connect-to ::{address}:")
    run_sinks(names, inside(names[0]))


@functools.cache
def render():
    run("bash", HERE / "render.sh", PACKAGING, SERVERS)


def start_pod(spec, name):
    """Runs a pod of a stateful set, at an address that none has had before."""
    container, security = spec["containers"][0], spec["securityContext"]
    host, address = name.split(".")[0], next(ADDRESSES)
    fields = {"metadata.name": host, "metadata.labels['apps.kubernetes.io/pod-index']": host.split("-")[-1]}
    values = {}
    for variable in container["env"]:
        if "valueFrom" in variable:
            values[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        else:
            values[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], variable["value"])
    options = [f"--env={key}={value}" for key, value in values.items()]
    for mount in container["volumeMounts"]:
        source = os.path.abspath("secrets" if mount["name"] == "secrets" else f"{host}-{mount['name']}")
        run(f"install -d -m 2775 -g {security['fsGroup']}", source)
        options.append(f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
    run(
        f"docker run -d --name {name} --hostname {host} --network pods --ip {address} --cap-drop ALL "
        f"--user {security['runAsUser']}:{security['runAsGroup']} "
        f"--read-only={container['securityContext']['readOnlyRootFilesystem']}",
        *options,
        container["image"],
        *container["args"],
    )
    others = [line for line in Path("hosts").read_text().splitlines() if not line.endswith(name)]
    Path("hosts").write_text("\n".join([*others, f"{address} {name}\n"]))


def chart(release, login=""):
    render()
    stateful_set = json.loads(Path(f"{release}.json").read_text())["spec"]
    spec, domain = stateful_set["template"]["spec"], f"{stateful_set['serviceName']}.test.svc.cluster.local"
    names = [f"{release}-{index}.{domain}" for index in range(stateful_set["replicas"])]
    ready, live = spec["containers"][0]["readinessProbe"]["httpGet"], spec["containers"][0]["livenessProbe"]

    def start(pods):
        for name in pods:
            start_pod(spec, name)
        for name in pods:
            await_health(name)
            until(functools.partial(run, f"{CURL} http://{name}:{ready['port']}{ready['path']}"))
            run("bash -c", f": </dev/tcp/{name}/{live['tcpSocket']['port']}")

    replace_nodes(names, start, on_host(f"-b {','.join(names)} {login}"))
    return names


@store()
def plain_chart():
    pods = chart("plain")
    for name in ("plain", "plain.test.svc.cluster.local", "own.example.com"):
        register_schema(f"http://{name}:8081", f"--connect-to ::{pods[1]}:")
    odeon = inside(pods[0])
    run_sinks(pods, odeon)
    odeon("topic create history -p 1 -c remote.storage.enable=true -c segment.ms=100")

    def is_uploaded():
        odeon("produce history", "old")
        return any(Path("minio/tiers").rglob("*.log"))

    until(is_uploaded)
    odeon("profile set local --bootstrap 127.0.0.1:9092")


@store()
def secured_chart():
    login = "--command-config admin.properties"
    pods = chart("secured", login)
    service = f"--connect-to ::{pods[1]}: --cacert secrets/ca.crt"
    register_schema("https://secured:8081", f"{service} --user admin:{Path('secrets/admin-password').read_text()}")
    for path in ("8081/subjects", "8083/connectors"):
        assert run(f"curl -sS -o /dev/null -w %{{http_code}} {service} https://secured:{path}") == "401"
    run_sinks(pods, on_host(f"{login} --url https://{pods[0]}:8083"))


def chart_upgrades():
    python, commits = SERVERS / "kubernetes-schemas/bin/python", os.environ["ODEON_RELEASED_CHARTS"].split()
    print(run("", python, HERE / "upgrades.py", ROOT, SERVERS, *commits, timeout=None), end="")
