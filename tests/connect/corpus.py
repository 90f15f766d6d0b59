"""Real text in several scripts: Debian's translated manual pages."""

import gzip
import subprocess
from pathlib import Path

PACKAGES = ["manpages-de", "manpages-el", "manpages-ja", "manpages-ru", "manpages-vi", "manpages-zh"]


def lines(home: Path) -> list[bytes]:
    """The lines of the pages, without line ends. The packages are downloaded once and not installed."""
    corpus = home / "corpus.txt"
    if not corpus.exists():
        pages = home / "manpages"
        pages.mkdir(exist_ok=True)
        download = ["apt-get", "download", "-qq", *PACKAGES]
        if subprocess.run(download, cwd=pages).returncode != 0:
            subprocess.run(["apt-get", "update", "-qq"], check=True)
            subprocess.run(download, cwd=pages, check=True)
        for package in pages.glob("*.deb"):
            subprocess.run(["dpkg", "-x", package, pages], check=True)
        # Sorting by name mixes the languages.
        files = sorted((one for one in pages.glob("usr/share/man/**/*.gz") if not one.is_symlink()), key=lambda one: one.name)
        text = "".join(gzip.decompress(one.read_bytes()).decode(errors="ignore") for one in files)
        prose = (line for line in text.replace("\r", "").split("\n") if line and line[0] not in ".'")
        corpus.write_bytes("\n".join(prose).encode())
    return corpus.read_bytes().split(b"\n")
