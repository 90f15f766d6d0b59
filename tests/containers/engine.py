"""A private Docker engine, images that are made without a registry, and helpers to run containers."""

import contextlib
import json
import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
SERVERS = Path(os.environ["ODEON_SERVERS_DIR"])
# The network of the chart's pods. MinIO and Kubernetes' API server use its gateway, which is this namespace.
SUBNET = "192.0.2"
COPY_BINARY = "mkdir -p target/dist && cp /opt/odeon target/dist/odeon"
# The `cargo` that the Dockerfile's first stage finds, for each value of --compile.
CARGO = {
    "nothing": COPY_BINARY,
    "all": 'exec /opt/rust/bin/cargo "$@"',
}


def attempt(line, *words, stdin="", timeout=300):
    words = [*shlex.split(line), *map(str, words)]
    return subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=timeout)


def run(line, *words, **options):
    """Returns the output of a command that must succeed. `line` is split as in a shell, and `words` are not."""
    done = attempt(line, *words, **options)
    assert done.returncode == 0, f"{done.args}: {done.stdout}{done.stderr}"
    return done.stdout


def fails(line, *expected, **options):
    """Returns the error output of a command that must fail with the expected texts."""
    done = attempt(line, **options)
    assert done.returncode and all(text in done.stderr for text in expected), done
    return done.stderr


def until(check):
    """Repeats a check until its result is true."""
    deadline = time.monotonic() + 120
    while True:
        try:
            assert check()
            return
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


@contextlib.contextmanager
def process(name, words, **options):
    with open(f"{name}.log", "w") as log, subprocess.Popen(words, stdout=log, stderr=log, **options) as child:
        try:
            yield
        finally:
            child.terminate()


def debian(name, packages):
    """Returns a root file system of Debian 12. The first call needs the network."""
    root = SERVERS / name
    if not (root / ".installed").exists():
        shutil.rmtree(root, ignore_errors=True)
        mirror = run("apt-get indextargets --format $(REPO_URI) 'Codename: bookworm'").split()[:1]
        run(f"debootstrap --variant=minbase --include={packages} bookworm", root, *mirror, timeout=3600)
        (root / ".installed").touch()
    return root


def base_roots(compiled):
    slim = debian("debian-slim", "ca-certificates")
    return slim, slim if compiled == "nothing" else debian("debian-gcc", "ca-certificates,gcc,libc6-dev,make")


def download(compiled):
    """Fetches what the base images need, because the engine's namespace has no network."""
    base_roots(compiled)
    if compiled != "nothing":
        run("cargo vendor --locked stand-in/opt/vendor --manifest-path", ROOT / "Cargo.toml", timeout=3600)
        sysroot = Path(run("env -C", ROOT, "rustc", "--print", "sysroot").strip())
        for part in ("bin", "lib"):
            shutil.copytree(sysroot / part, f"stand-in/opt/rust/{part}")
        Path("stand-in/.cargo").mkdir()
        Path("stand-in/.cargo/config.toml").write_text(
            'source.crates-io.replace-with = "vendor"\nsource.vendor.directory = "/opt/vendor"\n'
            'build.rustc = "/opt/rust/bin/rustc"\n'
        )


def import_image(tag, root):
    run("bash -o pipefail -c", f'tar -c --exclude="*.deb" -C "$0" . | docker import - {tag}', root)


def build(tag, context, binary, compiled="nothing"):
    """Builds the unchanged Dockerfile of `context`, on a local image in place of Rust's."""
    cargo = Path("stand-in/usr/bin/cargo")
    run("mkdir -p stand-in/opt", cargo.parent)
    run("strip -o stand-in/opt/odeon", binary)
    cargo.write_text(f"#!/bin/sh\n{CARGO[compiled]}\n")
    cargo.chmod(0o755)
    rust = Path(context, "Dockerfile").read_text().split()[1]
    base = "debian:bookworm-slim"
    if compiled != "nothing":
        base = "debian-gcc"
        import_image(base, base_roots(compiled)[1])
    Path("stand-in/Dockerfile").write_text(f"FROM {base}\nCOPY . /\n")
    run(f"docker build -t {rust} stand-in", timeout=3600)
    shutil.rmtree("stand-in")
    Path(f"{tag}-build.log").write_text(run(f"docker build --network none -t {tag}", context, timeout=None))


@contextlib.contextmanager
def engine():
    """Runs dockerd. The caller is in private network and mount namespaces, where /run hides any other engine."""
    for name, text in (("resolv.conf", "nameserver 127.0.0.1\n"), ("hosts", "127.0.0.1 localhost\n")):
        Path(name).write_text(text)
        run(f"mount --bind {name} /etc/{name}")
    for line in ("mount -t tmpfs none /run", "mount --make-rshared /", "ip link set lo up"):
        run(line)
    for name in list(os.environ):
        if name.startswith(("DOCKER_", "COMPOSE_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    tools = [str(SERVERS / path) for path in ("docker/usr/bin", "docker/usr/sbin")]
    os.environ.update(
        PATH=":".join([*tools, os.environ["PATH"]]),
        DOCKER_HOST="unix:///run/docker.sock",
        DOCKER_CONFIG=os.path.abspath("client"),
        DOCKER_API_VERSION="1.41",
    )
    settings = {"data-root": os.path.abspath("engine"), "ip-masq": False, "deprecated-key-path": "/run/key.json"}
    Path("daemon.json").write_text(json.dumps(settings))
    try:
        with process("dockerd", ["dockerd", "--config-file", "daemon.json"]):
            until(lambda: run("docker info"))
            import_image("debian:bookworm-slim", base_roots("nothing")[0])
            run(f"docker network create --subnet {SUBNET}.0/24 pods")
            yield
    finally:
        for directory in ("engine", "stand-in"):
            shutil.rmtree(directory, ignore_errors=True)


def compose(file):
    """The start of a Compose command for a file."""
    return shlex.join([str(SERVERS / "container-tools/bin/docker-compose"), "-p", "test", "-f", str(file)])


def inspect(name):
    return json.loads(run("docker inspect", name))[0]


def logs(name):
    done = attempt("docker logs", name)
    return done.stdout + done.stderr


def await_health(name, status="healthy"):
    until(lambda: not (state := inspect(name)["State"])["Running"] or state["Health"]["Status"] == status)
    assert inspect(name)["State"]["Running"], logs(name)


def clean_up(test):
    """Saves the containers' logs, and removes all containers and volumes."""
    for name in run("docker ps -a --format {{.Names}}").split():
        Path(f"{test}-{name}.log").write_text(logs(name))
        run("docker rm -f", name)
    run("docker volume prune -f")
