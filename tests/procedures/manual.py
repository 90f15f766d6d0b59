"""Follows the README and then the manual's index, in one directory. Usage: manual.py ODEON HOME

The commands come from the pages. This file adds what they leave to the reader in prose, and checks the results. Each
page finds the data that the pages before it have left.
"""

import http.server
import re
import sys
import threading
from pathlib import Path

from machines import DOCS, code, name_hosts, until
from reader import Reader

README = "../README.md"
ODEON, HOME = map(Path, sys.argv[1:])


def one_node(reader: Reader, options: str = "") -> None:
    reader.serve(reader.block("cargo run", README).splitlines()[0].split("#")[0] + options)


def readme(reader: Reader) -> None:
    one_node(reader)
    reader.run(reader.block("produce hello"), "^it works$")
    reader.run(reader.block("connector create"))
    reader.watch("cmp README.md odeon-files/out.txt && echo same", "^same$")
    reader.watch("odeon group describe connect-writer", r"^\s*lines +0 +(\d+) +\1 +0\b")
    reader.serve(*reader.block("--cluster").splitlines())
    reader.run("odeon cluster health --wait 1m")
    reader.run(reader.block("produce hello"), "^it works$")
    one_node(reader)


def applications(reader: Reader) -> None:
    reader.run(reader.block("topic create"))
    programs = {
        "Java": ("App.java", "java -XX:TieredStopAtLevel=1 -cp 'jars/*'"),
        "Python": ("app.py", f"{sys.executable} -u"),
        "Go": ("app.go", "go run"),
        "Node": ("app.mjs", "node"),
    }
    greetings = []
    for language, (file, command) in programs.items():
        (HOME / "clients" / file).write_text(reader.block(f"hello from {language}"))
        greetings.append(f"^hello from {language}$")
        reader.follow(f"cd '{HOME}/clients' && {command} {file}", *greetings)


def console(reader: Reader) -> None:
    address = re.search(r"<(http://127[^>]*)>", (DOCS / reader.page).read_text())[1]
    reader.run(f"curl -fsSL {address} {address}/topics", "greetings")


def records(reader: Reader) -> None:
    reader.run(reader.block("topic create"))
    reader.run(reader.block("--field"), '^{"id":7,')
    reader.run(reader.block("--import"), "^2 records.* sent to sales-copy$")


def everyday(reader: Reader) -> None:
    reader.run(reader.block("topic create"), "retention.ms = 604800000")
    reader.run(reader.block("group list"), "Total lag: ")
    reader.run(reader.block("delete-offsets"), r"^invoices +0 +0 +yes")


def queues(reader: Reader) -> None:
    reader.follow(reader.block("topic create emails"), '^{"to":"ann@example.com"}$')
    reader.run(reader.block("topic create dlq"))


def registry(reader: Reader) -> None:
    start, requests = reader.block("odeon start").split("\n", 1)
    reader.serve(start)
    reader.run(requests, '"id":1,', '"subject":"orders-value"')
    reader.run(reader.block("schema register"), '^{"id": ?1}$')


def connect(reader: Reader) -> None:
    reader.follow(reader.block("connector create"), "^a note\none more line$")
    reader.run(reader.block("/status"), '"state":"RUNNING"', '"errors.tolerance":"all"')


def files(reader: Reader) -> None:
    reader.run(reader.block("logs/app.log"))
    reader.watch("cat odeon-files/copy.txt", "^hello$")
    reader.run(reader.block("format=csv"))
    pages = "curl -s 127.0.0.1:9644/connectors"
    for status in ("odeon connector describe sales", pages, pages + "/sales"):
        reader.watch(status, r"waiting for a file that matches .*sales.*\*\.csv")


def http_sink(reader: Reader) -> None:
    bodies = []

    class Endpoint(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response_only(204)
            self.end_headers()

    server = http.server.HTTPServer(("127.0.0.1", 8080), Endpoint)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    reader.serve("odeon" + reader.options("http.hosts="))
    reader.run(reader.block("connector create"))
    until("the sink has sent an order", lambda: any(b'"orderid"' in body for body in bodies))


def streams(reader: Reader) -> None:
    """Only the topics, which the pages before must have left free. The program is a doctest."""
    reader.run("\n".join(re.findall("odeon topic create .*", reader.block("topic create"))))


def durability(reader: Reader) -> None:
    reader.run(reader.block("topic create"))
    reader.run("odeon topic describe clicks", "page-cache")


def cluster(reader: Reader) -> None:
    reader.serve(*reader.block("--node 3").splitlines())
    reader.run(reader.block("topic create"), "healthy")
    reader.add_nodes(reader.block("--join"))
    reader.run(reader.block("rebalance"), r"alive +127\.0\.0\.1:9098")


def operations(reader: Reader) -> None:
    for text in ("node drain", "node undrain", "node decommission"):
        reader.run(reader.block(text))
    reader.run("odeon cluster health --wait 1m")


def monitoring(reader: Reader) -> None:
    reader.run(reader.block("/metrics"), "^# TYPE odeon_")
    reader.run(reader.block("log-level"), "odeon_actors::group")


def tiered_storage(reader: Reader) -> None:
    reader.serve(reader.block("--tiered-storage"))
    reader.run(reader.block("topic create"))
    reader.watch("odeon topic describe history", r"LOCAL START.*\n +0 +[1-9]")
    reader.run(reader.block("odeon consume"), "^100000$")


def balancer(reader: Reader) -> None:
    reader.run(reader.block("balancer.mode"))
    reader.watch("odeon cluster balancer", "^mode balance")


def security(reader: Reader) -> None:
    reader.serve(reader.block("secure init"))
    for text in ("odeon produce", "user add", "secure issue", "connector create"):
        reader.run(reader.block(text))
    reader.watch("cat odeon-files/orders.txt", "^hello$")
    reader.run("! odeon topic list --timeout 1", "TLS")


def logins(reader: Reader) -> None:
    """Only SCRAM. Kerberos needs another build and a KDC, and the HTTP example prompts for a password."""
    start, add_user = reader.block("--add-scram").split("&\n")
    reader.serve(start)
    reader.run(add_user, "alice")


def access(reader: Reader) -> None:
    """This page and those after it need the secured node and its administrator."""
    reader.serve(reader.block("secure init", "security.md").splitlines()[-1])
    reader.environment["ODEON_COMMAND_CONFIG"] = "odeon-secure/admin.properties"
    reader.run(reader.block("acl allow"), "User:bob")
    reader.run(reader.block("quota set"), "consumer_byte_rate")


PROCEDURES = "it needs several machines, and `xtask procedures` runs it"
SERVER = "it needs a server, against which `xtask connectors` tests the connector"

# The steps of each page, or the reason why there are none.
PAGES = {
    "install.md": "it installs Odeon; see `xtask package`",
    "containers.md": "it needs containers; see `xtask containers`",
    "testcontainers.md": "it needs containers; see `xtask containers`",
    "concepts.md": lambda reader: reader.run(reader.block("produce hello"), "^it works$"),
    "applications.md": applications,
    "console.md": console,
    "everyday.md": everyday,
    "troubleshooting.md": "its addresses are examples",
    "records.md": records,
    "queues.md": queues,
    "registry.md": registry,
    "connect/running.md": connect,
    "connect/writing.md": "it compiles a crate, whose code is a doctest",
    "connect/files.md": files,
    "connect/datagen.md": lambda reader: reader.follow(reader.block("connector create"), '"orderid"'),
    "connect/http.md": http_sink,
    "connect/singer.md": "it installs a tap in /opt; see `xtask connect singer`",
    **{f"connect/{name}.md": SERVER for name in ("sql", "search", "s3", "mqtt")},
    **{f"connect/{name}.md": SERVER for name in ("copy", "postgres", "mysql", "pipeline")},
    "connect/cdc.md": "its commands need a database, and some a running Debezium",
    "client.md": "its command builds documentation",
    "embedding.md": lambda reader: reader.follow(reader.block("--ephemeral"), '"bootstrap":'),
    **{f"durable-{name}.md": "its commands need a compiled host" for name in ("actors", "calls")},
    "streams/getting-started.md": streams,
    "durability.md": durability,
    "cluster.md": cluster,
    "migrating.md": "it needs Kafka; see `xtask mirror` and `xtask adopt`",
    "mirroring.md": "it needs two clusters; see `xtask mirror`",
    "failback.md": "it needs two clusters; see `xtask mirror drill`",
    "operations.md": operations,
    "profiles.md": "its addresses are examples",
    "apply.md": "the suite cli::apply runs its commands",
    "monitoring.md": monitoring,
    "tiered-storage.md": tiered_storage,
    "maintenance.md": PROCEDURES,
    "balancer.md": balancer,
    "upgrading.md": lambda reader: reader.run(reader.block("cluster upgrade")),
    "backup.md": PROCEDURES,
    "security.md": security,
    "security/logins.md": logins,
    "security/access.md": access,
    "security/rotation.md": PROCEDURES,
    "security/worker.md": lambda reader: reader.run(reader.block("acl add"), "etl"),
}


def main() -> None:
    text = (DOCS / "README.md").read_text()
    index = list(dict.fromkeys(re.findall(r"\]\(([\w/-]+\.md)[#)]", text)))
    guide = [page for page in index if f"]({page})" in text.split("\n## Reference")[0]]
    with_commands = {page for page in guide if any(language == "sh" for _, language, _ in code(page))}
    assert not (missing := with_commands - PAGES.keys()), f"add steps or a reason to PAGES for {missing}"
    assert not (stale := PAGES.keys() - index), f"PAGES has pages that the index lacks: {stale}"
    name_hosts(HOME)
    reader = Reader(ODEON, HOME / "manual")
    for reader.page, steps in [(README, readme), *((page, PAGES[page]) for page in index if page in PAGES)]:
        print(reader.page if callable(steps) else f"{reader.page} is not run: {steps}", flush=True)
        if callable(steps):
            steps(reader)
    reader.serve()


if __name__ == "__main__":
    main()
