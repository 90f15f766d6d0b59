"""A reader of the manual, who types its commands into terminals in one directory."""

import itertools
import os
import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

from machines import DOCS, code, until

# `cargo run` in the checkout stands for the binary under test.
CARGO_RUN = re.compile(r"cargo run( --release)?( --(?= ))?")


class Terminal:
    """Commands that run in the background. Any of them that fails ends the rest."""

    def __init__(self, script: str, log: Path, directory: Path, environment: dict[str, str]) -> None:
        self.script, self.log = script, log
        with open(log, "w") as output:
            self.process = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", CARGO_RUN.sub("odeon", script)], cwd=directory, env=environment,
                stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)

    def __str__(self) -> str:
        return f"this:\n{self.script}\nprinted in {self.log}:\n{self.log.read_text()[-3000:]}"

    def shows(self, *patterns: str) -> bool:
        return all(re.search(pattern, self.log.read_text(), re.MULTILINE) for pattern in patterns)

    def wait_for(self, *patterns: str) -> None:
        until(f"{self.log} has {patterns}", lambda: self.process.poll() is not None or self.shows(*patterns))
        assert self.process.poll() is None and self.shows(*patterns), f"expected {patterns}, but {self}"

    def stop(self) -> None:
        os.killpg(self.process.pid, signal.SIGTERM)
        self.process.wait(120)
        until(f"the processes of {self.log} have ended", self.has_no_orphans)

    def has_no_orphans(self) -> bool:
        """As the namespace's first process, this one inherits the commands of a shell that has ended."""
        try:
            os.waitpid(-self.process.pid, os.WNOHANG)
        except ChildProcessError:
            return True
        return False


class Reader:
    def __init__(self, odeon: Path, root: Path) -> None:
        shutil.rmtree(root, ignore_errors=True)
        self.root, self.directory, self.numbers = root, root / "checkout", itertools.count(1)
        self.directory.mkdir(parents=True)
        shutil.copy(DOCS.parent / "README.md", self.directory)
        (root / "odeon").symlink_to(odeon)
        self.environment = {key: value for key, value in os.environ.items() if not re.match("ODEON_|KAFKA_", key)}
        self.environment |= {"PATH": f"{root}:{os.environ['PATH']}", "ODEON_CONFIG_DIR": str(root / "profiles")}
        self.page, self.nodes = "", []

    def block(self, text: str, page: str = "") -> str:
        """The first code block of a page, by default the current one, that has `text`."""
        found = [body for _, _, body in code(page or self.page) if text in body]
        assert found, f"{page or self.page} has no code with {text!r}"
        return found[0]

    def options(self, text: str) -> str:
        """The settings of a block as options of a node."""
        return "".join(f" --set {shlex.quote(line)}" for line in self.block(text).splitlines())

    def open(self, script: str) -> Terminal:
        log = self.root / f"{next(self.numbers):03}-{Path(self.page).stem}.log"
        return Terminal(script, log, self.directory, self.environment)

    def run(self, script: str, *patterns: str) -> None:
        """Runs commands to their end, and checks their output."""
        terminal = self.open(script)
        assert terminal.process.wait(300) == 0 and terminal.shows(*patterns), f"expected {patterns}, but {terminal}"

    def follow(self, script: str, *patterns: str) -> None:
        """Runs commands whose last one does not end, until they have printed the patterns."""
        terminal = self.open(script)
        terminal.wait_for(*patterns)
        terminal.stop()

    def watch(self, command: str, *patterns: str) -> None:
        """Repeats a command until it prints the patterns."""
        self.follow(f"while sleep 0.5; do {command} || true; done", *patterns)

    def add_nodes(self, *commands: str) -> None:
        started = [self.open(command) for command in commands]
        self.nodes += started
        for node in started:
            node.wait_for("^Odeon .* is ready")

    def serve(self, *commands: str) -> None:
        """Replaces the running nodes with these."""
        while self.nodes:
            self.nodes.pop().stop()
        self.add_nodes(*commands)
