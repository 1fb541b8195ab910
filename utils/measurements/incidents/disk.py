"""A private ext4 file system on a loop device, which can hang, be slow, fill up or turn read-only. Needs root."""

import contextlib
import errno
import fcntl
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from .namespaces import isolate_mounts
from .processes import DrillError

# The image is sparse, so it takes only as much space as the server writes.
IMAGE_BYTES = 512 << 20
# The requests of ioctl(2) that freeze and thaw a file system, from linux/fs.h.
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878

# This script thaws and unmounts the file system when its standard input closes. That also happens if the drill is
# killed, so no frozen file system can be left behind.
UNMOUNT_SCRIPT = """
trap '' INT TERM HUP
read -r _
if mountpoint --quiet "$1"; then
    fsfreeze --unfreeze "$1" 2>/dev/null
    umount --lazy "$1"
fi
"""


def missing_requirement() -> str | None:
    if os.geteuid() != 0 or not os.path.exists("/dev/loop-control"):
        return "root and loop devices"
    return next((tool for tool in ("mkfs.ext4", "fsfreeze", "mountpoint") if not shutil.which(tool)), None)


class Disk:
    """Mounts a new file system at `path`, until `close`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._image = path.with_suffix(".ext4")
        isolate_mounts()
        path.mkdir()
        with self._image.open("xb") as image:
            image.truncate(IMAGE_BYTES)
        _run("mkfs.ext4", "-q", "-m", "0", self._image)
        self._unmounter = subprocess.Popen(
            ["sh", "-c", UNMOUNT_SCRIPT, "sh", path], stdin=subprocess.PIPE, start_new_session=True
        )
        _run("mount", "-o", "loop", self._image, path)

    def close(self) -> None:
        self._unmounter.communicate()
        self._image.unlink()

    @contextlib.contextmanager
    def hung(self) -> Iterator[None]:
        """Blocks every write."""
        with self._root() as root:
            try:
                fcntl.ioctl(root, FIFREEZE)
                yield
            finally:
                fcntl.ioctl(root, FITHAW)

    @contextlib.contextmanager
    def slow(self, stall_seconds: float, pause_seconds: float) -> Iterator[None]:
        """Blocks writes for `stall_seconds` at a time, and lets them through for `pause_seconds` in between."""
        is_over = threading.Event()

        def stall_repeatedly() -> None:
            while not is_over.wait(pause_seconds):
                with self.hung():
                    is_over.wait(stall_seconds)

        thread = threading.Thread(target=stall_repeatedly)
        thread.start()
        try:
            yield
            if not thread.is_alive():
                raise DrillError("the disk could not be slowed down")
        finally:
            is_over.set()
            thread.join()

    @contextlib.contextmanager
    def full(self, spare_bytes: int = 0) -> Iterator[None]:
        """Takes all free space but `spare_bytes`, as another program might."""
        with self._root() as root:
            filler = os.open("filler", os.O_WRONLY | os.O_CREAT, dir_fd=root)
            try:
                try:
                    os.posix_fallocate(filler, 0, IMAGE_BYTES)
                except OSError as error:
                    # ext4 keeps the space that it had allocated before it ran out.
                    if error.errno != errno.ENOSPC:
                        raise
                if spare_bytes:
                    os.ftruncate(filler, os.fstat(filler).st_size - spare_bytes)
                yield
            finally:
                os.close(filler)
                os.unlink("filler", dir_fd=root)

    def turn_read_only(self) -> None:
        """Aborts the file system, as ext4 does after an I/O error. Writes fail with EROFS until `remount`."""
        self._verify(os.stat(self.path))
        _run("mount", "-o", "remount,abort", self.path)

    def remount(self) -> None:
        self._verify(os.stat(self.path))
        _run("umount", self.path)
        _run("mount", "-o", "loop", self._image, self.path)

    @contextlib.contextmanager
    def _root(self) -> Iterator[int]:
        root = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._verify(os.fstat(root))
            yield root
        finally:
            os.close(root)

    def _verify(self, status: os.stat_result) -> None:
        """Ensures that `path` is on this image. If it were unmounted, a fault would hit the machine's own disk."""
        backing_file = Path(f"/sys/dev/block/{os.major(status.st_dev)}:{os.minor(status.st_dev)}/loop/backing_file")
        if not backing_file.exists() or Path(backing_file.read_text().strip()) != self._image.resolve():
            raise DrillError(f"{self.path} is not the drill's own file system")


def _run(*words: str | Path) -> None:
    finished = subprocess.run(words, capture_output=True, text=True)
    if finished.returncode != 0:
        raise DrillError(f"{words[0]} failed: {finished.stderr.strip()}")
