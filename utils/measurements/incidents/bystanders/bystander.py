"""The loop and the counts that all bystanders share."""

import threading
import time
import traceback

from ..node import REQUEST_ERRORS, DisqueNode
from ..result import Symptom
from ..run import Run

RETRY_SECONDS = 1


class Bystander:
    """Plays short, independent rounds in a thread. An error reply or a lost connection ends only that round."""

    name: str
    symptom: Symptom
    # The time between two rounds.
    pause_seconds: float = 1

    def __init__(self, run: Run[DisqueNode], node: DisqueNode) -> None:
        self.run = run
        self.node = node
        self.checks = 0
        self.violations: list[str] = []
        # How many violations the manual allows in this drill.
        self.allowed: float = 0
        self.longest_pause: float | None = None
        self.errors = 0
        self.last_error = "no reply"
        self.rounds_begun = self.last_whole_round = 0

    @property
    def queue(self) -> str:
        """The name changes after an error, so that no round meets the jobs that an earlier one left."""
        return f"bystander.{type(self).__name__}.{self.errors}"

    def prepare(self) -> None:
        """Runs once, on the new cluster."""

    def play_round(self) -> None:
        raise NotImplementedError

    def check(self, holds: bool, violation: str) -> None:
        self.checks += 1
        if not holds:
            self.violations.append(violation)
            self._log(f"violation: {violation}")

    def repeat(self, is_over: threading.Event) -> None:
        pause = 0.0
        while not is_over.wait(pause):
            self.rounds_begun += 1
            pause = RETRY_SECONDS
            try:
                if self.node.process.started_at:
                    self.play_round()
                    self.last_whole_round, pause = self.rounds_begun, self.pause_seconds
            except REQUEST_ERRORS as error:
                self.errors += 1
                self.last_error = str(error)
                if not is_over.is_set():
                    self._log(repr(error))
            except Exception as error:
                traceback.print_exc()
                self.run.result.fail(Symptom.ERROR, f"the bystander '{self.name}': {error!r}")
                return

    def _log(self, text: str) -> None:
        with (self.run.folder / "bystanders.log").open("a") as log:
            print(time.strftime("%T", time.gmtime()), f"{self.name}: {text}", file=log)
