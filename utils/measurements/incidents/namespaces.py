"""Moves a drill's process into namespaces of its own, which end with it. Needs root."""

import ctypes
import functools
import os
import subprocess

from .processes import DrillError

# The flags of unshare(2), from linux/sched.h.
CLONE_NEWNS, CLONE_NEWNET = 0x00020000, 0x40000000


@functools.cache
def isolate_mounts() -> None:
    """Hides later mounts from other processes. Another drill's namespace would otherwise keep them from unmounting."""
    _unshare(CLONE_NEWNS)
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def enter_new_network() -> str:
    """Moves this thread into a new network namespace. Returns a path for it that is valid until the process ends."""
    _unshare(CLONE_NEWNET)
    return f"/proc/{os.getpid()}/fd/{os.open('/proc/thread-self/ns/net', os.O_RDONLY)}"


def _unshare(flag: int) -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(flag) != 0:
        raise DrillError(f"cannot create a namespace: {os.strerror(ctypes.get_errno())}")
