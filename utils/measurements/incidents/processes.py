"""The child processes of a drill. None outlives the drill, even if that is killed."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

STOP_SECONDS = 60


class DrillError(Exception):
    """The drill could not be carried out."""


class Process:
    """A program that can be started repeatedly. Its output is appended to `log`."""

    def __init__(self, words: Sequence[object], log: Path, environment: Mapping[str, str] | None = None) -> None:
        self.log = log
        # Whether the drill starts the program again if it exits by itself, as a service manager would.
        self.restarts = False
        # None from the moment at which the drill begins to stop or kill the program.
        self.started_at: float | None = None
        self._words = [str(word) for word in words]
        self._environment = {**os.environ, **(environment or {})}
        self._child: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        assert self._child, "the program is not running"
        return self._child.pid

    def start(self) -> None:
        self.kill()
        with self.log.open("ab") as log:
            self._child = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *self._words],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.log.parent,
                env=self._environment,
                start_new_session=True,
            )
        self.started_at = time.monotonic()

    def exit_code(self) -> int | None:
        """Returns None while the program runs, and after the drill has stopped or killed it."""
        return self._child.poll() if self._child else None

    def stop(self) -> None:
        """Sends SIGTERM and waits for the exit."""
        self.started_at = None
        if self._child:
            self._child.terminate()
            try:
                self._child.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                raise DrillError(f"{self.log.stem} did not exit within {STOP_SECONDS} s of SIGTERM") from None
        self.kill()

    def kill(self) -> None:
        """Sends SIGKILL to the program and to the processes that it started."""
        self.started_at = None
        if self._child:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._child.pid, signal.SIGKILL)
            self._child.wait()
            self._child = None

    def freeze(self) -> None:
        os.kill(self.pid, signal.SIGSTOP)
        # Until all its threads have stopped, a server could still answer.
        os.waitid(os.P_PID, self.pid, os.WSTOPPED)

    def thaw(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def last_output(self) -> str:
        lines = self.log.read_text(errors="replace").splitlines()
        return lines[-1][:200] if lines else "no output"
