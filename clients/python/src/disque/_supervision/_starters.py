"""The two ways in which a supervisor starts a worker process. Each returns its PID.

The process leads a new session, and so a process group, which the subprocesses of its tasks join. Unlike a background
group in the terminal's session, it can still read the terminal, as a debugger does.
"""

import codecs
import os
import signal
import subprocess
import sys
import weakref
from collections.abc import Callable, Sequence

import redis

from .._worker import _child, _inherited
from .._worker._child import Channel, StopRequests, log
from .._worker._job_table import JobTable

Starter = Callable[[Channel, JobTable], int]


def spawning(command: Sequence[str]) -> Starter:
    """Each process runs the command anew, and so imports the application and opens its connections itself."""

    def start(channel: Channel, table: JobTable) -> int:
        descriptors = channel.reader, channel.writer, table.descriptor
        for descriptor in descriptors:
            os.set_inheritable(descriptor, True)
        environment = {**os.environ, _child.SUPERVISOR_VARIABLE: ",".join(map(str, (os.getpid(), *descriptors)))}
        # `os.posix_spawn` cannot start a session in a Python that was built for an old C library, as conda-forge's is.
        process = subprocess.Popen(command, env=environment, start_new_session=True, close_fds=False)
        process.returncode = 0  # Keeps `subprocess` from collecting the exit status, which the supervisor needs.
        return process.pid

    return start


def forking(work: Callable[[StopRequests], None]) -> Starter:
    """Each process is a copy of this one, without the application's connections."""
    _import_for_connections()
    _inherited.close_django_connections()
    if peers := _inherited.connections():
        log.warning(
            "worker processes cannot use the connections that are open now (to %s); each must open its own",
            ", ".join(sorted({str(peer) for peer in peers.values()})),
        )

    def start(channel: Channel, table: JobTable) -> int:
        requests = StopRequests(os.getpid(), channel, table)
        _child.flush()
        # A signal that arrives before the child has its own handlers must not be lost.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, requests.signals)
        try:
            if child := os.fork():
                return child
            status = 1
            try:
                os.setsid()
                status = _child.serve(work_alone, requests)
            finally:
                _child.exit_now(status)  # Returning would run the rest of the supervisor's program.
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def work_alone(requests: StopRequests) -> None:
        _disown_inherited_resources()
        _inherited.disconnect()
        work(requests)

    return start


def _import_for_connections() -> None:
    """Import now what the lease keeper's thread would at its first connection.

    A process that is forked during an import inherits the module's lock, and then hangs in each of its own connections.
    """
    codecs.lookup("idna")
    # This does not connect, but reads the version of redis-py from the package's metadata.
    redis.Connection()  # type: ignore[no-untyped-call, unused-ignore]


def _disown_inherited_resources() -> None:
    """At a child's exit, the standard library must not remove the supervisor's temporary files or end its processes."""
    for finalizer in list(getattr(weakref.finalize, "_registry", ())):
        finalizer.atexit = False
    getattr(sys.modules.get("multiprocessing.process"), "_children", set()).clear()
