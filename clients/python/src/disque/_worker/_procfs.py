"""What Linux tells about processes and threads. On other systems, these functions find nothing."""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress

#: Indexes into the fields of a `stat` file that follow the program's name.
_STATE, _PARENT, _GROUP, _USER_TIME, _SYSTEM_TIME, _START_TIME = 0, 1, 2, 11, 12, 19


def cpu_time(pid: int, thread: int) -> float:
    """The seconds for which a thread has run."""
    fields = _stat(f"{pid}/task/{thread}")
    return _seconds(fields[_USER_TIME]) + _seconds(fields[_SYSTEM_TIME]) if fields else 0.0


def wake_ups(pid: int, thread: int) -> int:
    """How often a thread has waited for something."""
    _, found, rest = _read(f"{pid}/task/{thread}/status").partition(b"\nvoluntary_ctxt_switches:")
    return int(rest.split()[0]) if found else 0


def waits_for_lock(pid: int, thread: int) -> bool:
    return b"futex" in _read(f"{pid}/task/{thread}/wchan")


def group_members_since(started_at: float) -> list[int]:
    """The other processes of the group that this one leads, if they started after this time on the monotonic clock."""
    if sys.platform != "linux" or not os.path.isdir("/proc/self"):
        return []
    since_boot = time.clock_gettime(time.CLOCK_BOOTTIME) - (time.monotonic() - started_at) - _seconds(b"1")
    others = (int(name) for name in os.listdir("/proc") if name.isdigit() and int(name) != os.getpid())
    return [pid for pid in others if (fields := _live_member(pid)) and _seconds(fields[_START_TIME]) >= since_boot]


def ancestry(pid: int) -> Iterator[int]:
    """A process and its ancestors, as far as they are running in the group that this one leads."""
    while fields := _live_member(pid):
        yield pid
        pid = int(fields[_PARENT])


def resident_memory() -> int:
    """Bytes. Without /proc, the most that the process has used."""
    with suppress(OSError), open("/proc/self/statm") as statistics:
        return int(statistics.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    import resource  # Windows lacks it.

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def _live_member(pid: int) -> list[bytes]:
    fields = _stat(str(pid))
    return fields if fields and int(fields[_GROUP]) == os.getpid() and fields[_STATE] != b"Z" else []


def _stat(path: str) -> list[bytes]:
    return _read(f"{path}/stat").rpartition(b")")[2].split()


def _read(path: str) -> bytes:
    with suppress(OSError), open(f"/proc/{path}", "rb") as file:
        return file.read()
    return b""


def _seconds(ticks: bytes) -> float:
    return int(ticks) / os.sysconf("SC_CLK_TCK")
