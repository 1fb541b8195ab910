"""Small clients that run beside every drill. Each uses queues of its own, and checks one promise of the manual."""

import threading

from ..node import DisqueNode
from ..result import Observations, Symptom
from ..run import SETUP_SECONDS, Run
from .bystander import Bystander
from .clients import BlockedWorker, Connection, LargeJobs, Order, PollingWorker, Results, Transaction
from .excuses import Excuse
from .probes import ReadyProbe, WaitProbe


class Bystanders:
    """The bystanders of one run. They use the first node, since faults hit the last."""

    def __init__(self, run: Run[DisqueNode]) -> None:
        self._run = run
        self._members: list[Bystander] = []

    def start(self) -> None:
        run, is_over = self._run, threading.Event()
        kinds = (BlockedWorker, PollingWorker, Order, Transaction, LargeJobs, Results, WaitProbe, ReadyProbe)
        self._members = [kind(run, run.nodes[0]) for kind in kinds] + [Connection(run, node) for node in run.nodes]
        run.cleanup.callback(is_over.set)
        for member in self._members:
            member.prepare()
        for member in self._members:
            threading.Thread(target=member.repeat, args=[is_over], daemon=True).start()
        self.require_round()

    def of[B: Bystander](self, kind: type[B]) -> list[B]:
        return [member for member in self._members if isinstance(member, kind)]

    def excuse(self, *excuses: Excuse) -> None:
        for excuse in excuses:
            excuse.require_in_manual()
            for member in self.of(excuse.kind):
                if member.node is self._run.target or not excuse.is_for_target:
                    member.allowed += excuse.count

    def require_round(self) -> None:
        """Waits until each has played a whole round from now on, so that none can pass by doing nothing."""
        begun = {member: member.rounds_begun for member in self._members if member.node.process.started_at}
        self._run.wait(lambda: all(member.last_whole_round > begun[member] for member in begun), SETUP_SECONDS)
        for member in begun:
            if member.last_whole_round <= begun[member]:
                self._run.result.fail(Symptom.STALLED, f"the bystander '{member.name}': {member.last_error}")

    def finish(self) -> None:
        self.require_round()
        result = self._run.result
        for member in self._members:
            seen, count = result.bystanders.setdefault(member.name, Observations()), len(member.violations)
            seen.checks += member.checks
            seen.violations += count
            seen.errors += member.errors
            seen.longest_pause = member.longest_pause
            if count > member.allowed:
                result.fail(member.symptom, f"{count:,} times, first: {member.violations[0]}")
