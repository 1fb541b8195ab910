"""Producers and workers that go on while nodes are killed and started, and check that no job is refused or lost."""

import contextlib
import itertools
import threading
from collections.abc import Callable, Iterator

from servers import wait_for

from resp import Client, ConnectionClosed, ServerError

QUEUE = "load"
# Producers stay at most so many jobs ahead of the workers.
AHEAD = 2000
RECONNECT_SECONDS = 0.02


class Load:
    def __init__(self) -> None:
        self.confirmed: set[bytes] = set()
        self.delivered: set[bytes] = set()
        self.refusals: list[str] = []
        self.numbers = itertools.count()
        self.has_enough = threading.Event()
        self.is_over = threading.Event()

    def produce(self, connection: Client) -> None:
        if len(self.confirmed) > len(self.delivered) + AHEAD:
            self.has_enough.wait(RECONNECT_SECONDS)
            return
        body = str(next(self.numbers))
        try:
            connection.call("ADDJOB", QUEUE, body, 1000, "REPLICATE", 2, "RETRY", 2, "TTL", 600)
        except ConnectionClosed:
            raise
        except ServerError as error:
            if not str(error).startswith("LOADING"):
                self.refusals.append(str(error))
        else:
            self.confirmed.add(body.encode())

    def work(self, connection: Client) -> None:
        jobs = connection.call("GETJOB", "TIMEOUT", 100, "COUNT", 20, "FROM", QUEUE) or []
        self.delivered.update(body for _, _, body in jobs)
        connection.acknowledge([job_id for _, job_id, _ in jobs])


def repeat(step: Callable[[Client], None], port: int, stop: threading.Event) -> None:
    while not stop.is_set():
        with contextlib.suppress(OSError, ServerError), contextlib.closing(Client(port)) as connection:
            while not stop.is_set():
                step(connection)
        stop.wait(RECONNECT_SECONDS)


@contextlib.contextmanager
def steady_load(ports: list[int], finish: Callable[[], None]) -> Iterator[None]:
    """One producer and one worker at each port. At the end the workers go on until `finish` has returned."""
    load = Load()
    roles = [(load.produce, load.has_enough), (load.work, load.is_over)]
    threads = [
        threading.Thread(target=repeat, args=(step, port, stop), daemon=True) for step, stop in roles for port in ports
    ]
    for thread in threads:
        thread.start()
    try:
        yield
        load.has_enough.set()
        for producer in threads[: len(ports)]:
            producer.join()
        finish()
        wait_for(lambda: load.confirmed <= load.delivered)
    finally:
        load.has_enough.set()
        load.is_over.set()
    assert load.confirmed, "no job was confirmed"
    assert not load.refusals, f"{len(load.refusals)} jobs were refused: {set(load.refusals)}"
    print(f"ok: none was refused, and all {len(load.confirmed)} confirmed jobs were delivered", flush=True)
