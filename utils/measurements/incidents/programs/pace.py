"""An open load: adds begin on schedule, however long earlier ones take, so that a stall shows in every percentile."""

import asyncio
import itertools
import signal
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

from ..ledger import Recorder, drill_folder

# An add without a reply after so long counts as refused. It is three times the timeout that the adds carry.
REPLY_SECONDS = 15
# A node with so many unanswered adds gets no further ones, which bounds the connections to a frozen node.
OUTSTANDING_MAX = 200

# Adds the job with this name at the node with this port, and returns the error, if any.
AddJob = Callable[[int, str], Awaitable[str | None]]


async def produce(add_job: AddJob, ports: Sequence[int], kinds: Sequence[str], rate: float) -> None:
    """Adds `rate` jobs of each kind per second, at the nodes in turn, until SIGTERM."""
    recorder, outstanding = Recorder(drill_folder()), Counter[int]()
    tasks: set[asyncio.Task[None]] = set()
    is_over = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, is_over.set)

    async def add(port: int, name: str) -> None:
        began = time.monotonic()
        outstanding[port] += 1
        try:
            error = await asyncio.wait_for(add_job(port, name), REPLY_SECONDS)
        except TimeoutError:
            error = f"no reply within {REPLY_SECONDS} s"
        except OSError as failure:
            error = type(failure).__name__
        outstanding[port] -= 1
        recorder.add(name, began, port, error)

    interval, due = 1 / (rate * len(kinds)), time.monotonic()
    for number in itertools.count():
        port = ports[number % len(ports)]
        for kind in kinds:
            # If this process was not scheduled for a while, it does not catch up in a burst.
            due = max(due + interval, time.monotonic())
            await asyncio.sleep(due - time.monotonic())
            if outstanding[port] < OUTSTANDING_MAX:
                task = asyncio.create_task(add(port, f"{kind}-{number}"))
                tasks.add(task)
                task.add_done_callback(tasks.discard)
        if is_over.is_set():
            break
    await asyncio.gather(*tasks)
