"""A shell process that ends the worker processes if their supervisor is killed.

They normally notice that themselves, but cannot while a task blocks them or Ctrl-Z has suspended them.
"""

import math
import os
import subprocess
from collections.abc import Mapping
from contextlib import suppress

from .._connection import _fork
from .._worker._child import log

#: Each line of input has a word `GROUP:SECONDS` for each process group. The input ends with the supervisor. The groups
#: of the last line are then resumed, and killed if they still exist after their time.
_SCRIPT = """
while read -r line; do groups=$line; done
for word in $groups; do
    group=${word%:*} seconds=${word#*:}
    while kill -s CONT -- "-$group"; do
        if [ $((seconds -= 1)) -lt 0 ]; then kill -s KILL -- "-$group"; break; fi
        sleep 1 || break
    done &
done
"""
#: The shell cannot count down from infinity.
_MOST_SECONDS = 2**31 - 1


class Watchdog:
    def __init__(self) -> None:
        # The reading end stays open here too, so that a write cannot raise SIGPIPE.
        self._pipe = list(os.pipe())
        os.set_blocking(self._pipe[1], False)
        self._watched: Mapping[int, float] = {}
        self._shell: subprocess.Popen[bytes] | None = None
        if os.getpid() != 1:  # The kernel ends all other processes with that one.
            self._start_shell()
        # This comes last, because gevent's `Popen` runs the fork hooks.
        _fork.reset_in_child(self)

    def _start_shell(self) -> None:
        try:
            self._shell = subprocess.Popen(
                ["/bin/sh", "-c", 'eval "$SCRIPT"', "watchdog"],
                env={"SCRIPT": _SCRIPT, "PATH": os.pathsep.join([os.defpath, *os.get_exec_path()])},
                stdin=self._pipe[0],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            log.warning("a blocked worker process will outlive this one if this one is killed: %s", error)

    def watch(self, groups: Mapping[int, float]) -> None:
        """Set the process groups, each with the seconds that it gets to end by itself."""
        if groups != self._watched:
            self._watched = groups
            words = (f"{group}:{math.ceil(min(seconds, _MOST_SECONDS))}" for group, seconds in groups.items())
            with suppress(BlockingIOError):  # There is no shell that reads.
                os.write(self._pipe[1], f"{' '.join(words)}\n".encode())

    def close(self) -> None:
        self._close_pipe()
        if self._shell:
            # A process that C code has forked may keep the pipe open.
            with suppress(subprocess.TimeoutExpired):
                self._shell.wait(1)

    def _after_fork(self) -> None:
        self._close_pipe()

    def _close_pipe(self) -> None:
        while self._pipe:
            os.close(self._pipe.pop())
