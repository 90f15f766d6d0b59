#!/usr/bin/env python3
"""Runs a command with real file systems on models of cloud volumes, which are kept in memory. Needs Linux and root.

The command finds volume N, from 1, in the directory $VOLUMES/N:

  files     the mounted file system
  stat      the kernel's counters of the block device
  control   a pipe that takes these lines:
              mb-s N, iops N, flush-us N, latency-us N   change a limit
              limits 0, limits 1                         lift all limits, and apply them again
              stall, resume                              complete no request, and continue
              cache                                      keep writes volatile until they are flushed
              cut P                                      lose each volatile block with probability P, and fail
                                                         all requests until `resume`

Example: volume.py --fs xfs sh -c 'odeon --data $VOLUMES/1/files/data'
"""

import argparse
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

# With the kernel's default, a short run that never syncs would measure the page cache.
DIRTY_BYTES = 256 * 2**20
CLONE_NEWNS = 0x20000
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
MKFS_OPTIONS = {"ext4": ["-E", "lazy_itable_init=0,lazy_journal_init=0"], "xfs": []}
PACKAGES = {"cc": "build-essential", "ip": "iproute2", "mkfs.ext4": "e2fsprogs", "mkfs.xfs": "xfsprogs"}


def run(*command: str | Path, **options: Any) -> str:
    return subprocess.check_output(command, text=True, **options).strip()


def stop(process: subprocess.Popen) -> None:
    process.kill()
    process.wait()


def start(stack: ExitStack, *command: str | Path, **options: Any) -> subprocess.Popen:
    """Starts a process that ends with the stack, or with this process."""
    process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **options)
    stack.callback(stop, process)
    return process


def exit_on_signals() -> None:
    """Makes the first signal unwind the stack, and ignores those that would interrupt the cleanup."""

    def leave(number: int, _frame: object) -> None:
        for each in SIGNALS:
            signal.signal(each, signal.SIG_IGN)
        sys.exit(128 + number)

    for each in SIGNALS:
        signal.signal(each, leave)


def install() -> None:
    """Checks that this machine can run volumes, and installs the missing tools."""
    if sys.platform != "linux" or os.geteuid() != 0:
        sys.exit("error: a volume needs Linux and root, because it mounts a loop device")
    for device in ("/dev/fuse", "/dev/loop-control"):
        if not os.path.exists(device):
            sys.exit(f"error: a volume needs {device}; a container must be privileged")
    if missing := [package for program, package in PACKAGES.items() if not shutil.which(program)]:
        if not shutil.which("apt-get"):
            sys.exit(f"error: a volume needs the equivalents of Debian's {', '.join(missing)}")
        print("installing", *missing, file=sys.stderr)
        run("apt-get", "update", "-q")
        run("apt-get", "install", "-y", "-q", *missing)


class Volume:
    """A file system on a loop device, whose backing file device.c serves."""

    def __init__(self, stack: ExitStack, home: Path, device: list[str], options: argparse.Namespace) -> None:
        self.home, self.files, self.options = home, home / "files", options
        self.files.mkdir(parents=True)
        (home / "image").touch()
        os.mkfifo(home / "control")
        fuse, self.pipe = (os.open(path, os.O_RDWR | os.O_NONBLOCK) for path in ("/dev/fuse", home / "control"))
        image = os.memfd_create("volume")
        os.ftruncate(image, options.gb * 2**30)
        run(f"mkfs.{options.fs}", "-q", *MKFS_OPTIONS[options.fs], f"/proc/self/fd/{image}", pass_fds=[image])
        mount = f"fd={fuse},rootmode=100000,user_id=0,group_id=0,allow_other"
        run("mount", "-in", "-t", "fuse", "-o", mount, "volume", home / "image", pass_fds=[fuse])
        stack.callback(run, "umount", "--lazy", "--no-canonicalize", home / "image")
        files = [fuse, image, self.pipe]
        start(stack, *device, *map(str, files), pass_fds=files, start_new_session=True)
        os.close(fuse)
        os.close(image)
        self.mounted = stack.enter_context(ExitStack())
        stack.callback(self.control, "limits 0", "resume")
        self.mount()
        self.control(f"mb-s {options.mb_s}", f"iops {options.iops}", f"flush-us {options.flush_us}")
        self.control(f"latency-us {options.latency_us}", "limits 1")

    def control(self, *lines: str) -> None:
        os.write(self.pipe, "".join(f"{line}\n" for line in lines).encode())

    def mount(self) -> None:
        # With direct I/O, the loop device submits a request without waiting for the last one.
        direct = "off" if self.options.serial else "on"
        loop = run("losetup", "--find", "--show", "--sector-size=512", f"--direct-io={direct}", self.home / "image")
        try:
            run("mount", "-t", self.options.fs, loop, self.files)
            self.mounted.callback(run, "umount", "--lazy", "--no-canonicalize", self.files)
        finally:
            # The kernel defers this until the file system is unmounted.
            run("losetup", "--detach", loop)
        block = Path("/sys/block") / Path(loop).name
        if not (block / "bdi/max_bytes").exists():
            sys.exit("error: a volume needs Linux 6.2, to limit its dirty pages")
        # These settings would outlive the attachment.
        self.mounted.callback((block / "bdi/max_ratio").write_text, "100")
        self.mounted.callback((block / "bdi/strict_limit").write_text, "0")
        (block / "bdi/max_bytes").write_text(str(DIRTY_BYTES))
        (block / "bdi/strict_limit").write_text("1")
        (self.home / "stat").symlink_to(block / "stat")
        self.mounted.callback((self.home / "stat").unlink)

    def reboot(self) -> None:
        """Drops the page cache after a `cut`, and mounts what the device has kept. No file may be open."""
        self.mounted.close()
        self.control("resume")
        self.mount()


@contextmanager
def volumes(options: argparse.Namespace) -> Iterator[list[Volume]]:
    """Moves this process, which must have one thread, into a new mount namespace, and mounts volumes there."""
    install()
    exit_on_signals()
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="volumes-")))
        run("cc", "-O1", "-Wall", "-o", home / "device", Path(__file__).with_name("device.c"), "-lm")
        # The devices stay outside. The last process of a namespace unmounts it, and a device would wait for itself.
        outside = stack.enter_context(open("/proc/self/ns/mnt")).fileno()
        device = ["nsenter", f"--mount=/proc/{os.getpid()}/fd/{outside}", "nice", "-n", "-15", f"{home}/device"]
        if ctypes.CDLL(None).unshare(CLONE_NEWNS):
            sys.exit("error: a volume needs a mount namespace; a container must be privileged")
        run("mount", "--make-rprivate", "/")
        yield [Volume(stack, home / str(number + 1), device, options) for number in range(options.count)]


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for flag, default, meaning in [
        ("--count", 1, "the number of volumes"),
        ("--gb", 10, "the size of each"),
        ("--mb-s", 125, "the bandwidth of reads and writes together"),
        ("--iops", 3000, "operations per second, of up to 256 KiB of adjacent data"),
        ("--flush-us", 1000, "the duration of a flush"),
        ("--latency-us", 0, "the time that is added to each read and write"),
    ]:
        parser.add_argument(flag, type=int, default=default, metavar="N", help=f"{meaning} [default: {default}]")
    parser.add_argument("--fs", choices=MKFS_OPTIONS, default="ext4", help="the file system [default: ext4]")
    parser.add_argument("--serial", action="store_true", help="serve one request at a time")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args(arguments)
    if min(options.count, options.gb, options.mb_s, options.iops) < 1 or min(options.flush_us, options.latency_us) < 0:
        parser.error("times must be at least 0, and other numbers at least 1")
    return options


def main() -> int:
    options = parse(sys.argv[1:])
    command = options.command[1:] if options.command[:1] == ["--"] else options.command
    if not command:
        sys.exit("error: no command was given; see --help")
    with volumes(options) as mounted, ExitStack() as stack:
        os.environ["VOLUMES"] = str(mounted[0].home.parent)
        # No process outlives the shell, which is the first of its namespace.
        isolated = ["unshare", "--pid", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit', "sh"]
        return start(stack, *isolated, *command).wait()


if __name__ == "__main__":
    sys.exit(main())
