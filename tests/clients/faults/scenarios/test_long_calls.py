"""A scenario for a burst of calls that spans a fault."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor

from distant_proxy import DistantProxy
from processes import wait_until
from stage import Stage, scenario
from test_producers import enqueue_eventually

BURST = 6000


@scenario("rust")
def test_frozen_node_in_burst(stage: Stage) -> None:
    """A node freezes halfway through a burst. Every call succeeds, even past its deadline, and adds one job."""
    stage.start({"mail": {}}, nodes=3, enqueue_timeout=1)
    node = stage.nodes[0]
    proxy = stage.enter_context(DistantProxy(node.port))
    stage.new_producer(url=proxy.url)
    enqueue_eventually(stage, "probe")
    began = time.monotonic()
    with ThreadPoolExecutor(1) as thread:
        burst = thread.submit(stage.call, "enqueue_at_once", str(BURST), "mail", "mail", "ok")
        wait_until(lambda: burst.done() or node.ask("QLEN", "mail") >= BURST / 2, "half of the jobs are added")
        half = time.monotonic() - began
        # A key may get a second job if its only replica stalls, so the node first replicates the jobs that it has.
        proxy.is_silent = True
        wait_until(lambda: not node.ask("JSCAN", "BUSYLOOP", "STATE", "wait-repl")[1], "the jobs are replicated")
        node.process.send_signal(signal.SIGSTOP)
        assert int(burst.result()) == BURST
    node.process.send_signal(signal.SIGCONT)
    wait_until(lambda: all(each.sees(2) for each in stage.nodes), "the node is back")
    wait_until(lambda: len({id for each in stage.nodes for id in each.unfinished("mail")}) == BURST, "each has one job")
    print(f"the first half took {half:.1f} s")
