"""The tests of bystanders with asyncio. In a module of their own, they run beside those with threads."""

import disque.asyncio
import test_bystanders
from servers import PATIENCE, eventually

BLOCKER = """
@task
def block(name):
    note("waiting")
    yield from until("block")
    note("started", name, os.getpid())
    while not os.path.exists(name):
        time.sleep(0.01)
    yield 0
"""


class Asyncio(test_bystanders.Threads):
    package = disque.asyncio

    def test_a_job_whose_lease_ends_unread_behind_a_blocked_loop_runs_only_elsewhere(self):
        # The open GETJOB outlasts a slow test.
        self.command(code=BLOCKER + "disque._worker._async_slots.WAIT = 15\ndisque._worker._process.WAIT = 0.5")
        blocker = self.enqueue("block", "a")
        self.line("waiting")
        eventually(lambda: (self.disque.queue("report") or {}).get("blocked"), "GETJOB is open")
        self.release("block")
        self.line("started a")
        late = self.enqueue("report", "late", max_attempts=5, lease=1)
        [job] = self.disque.fetch("report", timeout=PATIENCE)
        self.disque.ack(job.id)
        self.release("a")
        blocker.result(PATIENCE)
        self.line(f"the lease of job {late.id} has ended")
        self.enqueue("pid").result(PATIENCE)
        self.assertEqual(self.matching("started late"), [])
        self.process.kill()
