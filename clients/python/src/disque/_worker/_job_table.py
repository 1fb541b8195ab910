"""Memory that a worker process shares with its supervisor: which jobs it holds, and when it was last responsive.

The supervisor can read it after a crash, and while the process is frozen. A job costs no message and no system call.

| Offset | Contents |
| --- | --- |
| 0 | four doubles: the heartbeat, the number of cells ever used, the cell on the event loop, and the last activity |
| 1024 * n | cell n, from 1: a byte that says whether it is in use, and then a `Record` |
"""

import itertools
import math
import mmap
import os
import struct
import tempfile
from typing import NamedTuple

_CELL = 1024
#: Only the cells in use take memory. A job that finds none returns after its lease if its process dies.
_CELLS = 65_536
#: The fields of `Record`, in their order. The ID has 64 bytes, and the queue's name 880.
_RECORD = struct.Struct("=64s880sqqqdddQ?")
_HEARTBEAT, _CELLS_USED, _ON_LOOP, _ACTIVE_AT = range(4)

#: The ID and the token of a job.
Key = tuple[str, int]


class Record(NamedTuple):
    """What the supervisor knows of one job. Times are on the monotonic clock."""

    id: str
    queue: str
    token: int
    nacks: int
    additional_deliveries: int
    fetched_at: float
    #: Finite while the job's code runs.
    started_at: float
    deadline: float
    #: The system's ID of the thread that runs the job's code. 0 for a coroutine.
    thread: int
    is_suspect: bool

    @property
    def key(self) -> Key:
        return self.id, self.token

    @property
    def is_running(self) -> bool:
        return self.started_at < math.inf


class JobTable:
    """The jobs of a worker process, in memory that its supervisor reads.

    Only the worker process writes. Its threads need no lock, since each cell belongs to one job.
    """

    def __init__(self, descriptor: int | None = None) -> None:
        """Open the table in the file `descriptor`, or else a new one."""
        self.descriptor = _new_file(_CELL * _CELLS) if descriptor is None else descriptor
        os.set_inheritable(self.descriptor, False)
        self._memory = mmap.mmap(self.descriptor, _CELL * _CELLS)
        self._header = memoryview(self._memory)[:32].cast("d")
        self._free: list[int] = []
        self._unused = itertools.count(1)

    @property
    def heartbeat(self) -> float:
        """0 until the process is ready."""
        return self._header[_HEARTBEAT]

    def beat(self, now: float) -> None:
        self._header[_HEARTBEAT] = now

    @property
    def active_at(self) -> float:
        """When a fetch or a job has last ended, or a job has reported progress."""
        return self._header[_ACTIVE_AT]

    def set_active_at(self, moment: float) -> None:
        self._header[_ACTIVE_AT] = moment

    def allocate(self) -> int:
        """Return a free cell, or 0 if there is none. The caller must hold a lock."""
        if self._free:
            return self._free.pop()
        if (cell := next(self._unused)) >= _CELLS:
            return 0
        self._header[_CELLS_USED] = cell
        return cell

    def write(self, cell: int, record: Record) -> None:
        start = cell * _CELL
        data = _RECORD.pack(record.id.encode(), record.queue.encode(errors="surrogateescape"), *record[2:])
        self._memory[start + 1 : start + 1 + _RECORD.size] = data
        # The flag comes last, since the process can die at any moment.
        self._memory[start] = 1

    def free(self, cell: int) -> None:
        self._memory[cell * _CELL] = 0
        self._free.append(cell)

    def set_on_loop(self, cell: int) -> None:
        """Record the cell of the job whose coroutine the event loop is running, or 0 for none."""
        self._header[_ON_LOOP] = cell

    def on_loop(self) -> Record | None:
        return self._read(cell) if (cell := int(self._header[_ON_LOOP])) else None

    def records(self) -> list[Record]:
        return [record for cell in range(1, int(self._header[_CELLS_USED]) + 1) if (record := self._read(cell))]

    def _read(self, cell: int) -> Record | None:
        if not self._memory[cell * _CELL]:
            return None
        id, queue, *others = _RECORD.unpack_from(self._memory, cell * _CELL + 1)
        return Record._make([*(text.rstrip(b"\0").decode(errors="surrogateescape") for text in (id, queue)), *others])


def _new_file(size: int) -> int:
    if hasattr(os, "memfd_create"):  # It needs no writable directory.
        descriptor = os.memfd_create("disque-jobs")
    else:
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.ftruncate(descriptor, size)
    return descriptor
