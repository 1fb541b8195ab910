"""The Python application that is measured, with the outbox and with Procrastinate. It prints JSON."""

import json
import logging
import os
import random
import sys
import time
from collections.abc import Iterable

import procrastinate
from disque import Worker
from disque.sqlalchemy import Outbox
from sqlalchemy import MetaData, create_engine, text

URL = os.environ["DATABASE_URL"]
# Procrastinate warns of an application in the main module.
logging.getLogger("procrastinate").setLevel(logging.ERROR)


def record(number: int) -> None:
    os.write(1, f"[{number}, {time.time()}]\n".encode())


engine, metadata = create_engine(URL.replace("postgresql:", "postgresql+psycopg:")), MetaData()
worker = Worker(os.environ["NODES"].split(","))
outbox, task = Outbox(worker, engine, metadata), worker.task(record)
peer = procrastinate.App(connector=procrastinate.SyncPsycopgConnector(conninfo=URL))
peer_task = peer.task(name="record")(record)


def transact(queue: str, numbers: Iterable[int], group: str | None = None) -> float:
    """Returns how long the transaction has taken."""
    began = time.perf_counter()
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO orders DEFAULT VALUES"))
        for number in numbers:
            if queue == "outbox":
                outbox.enqueue(connection, task.using(group=group) if group else task, number)
            elif queue == "peer":
                peer_task.configure(connection=connection.connection.driver_connection).defer(number=number)
    return time.perf_counter() - began


def main(action: str, queue: str, count: int) -> object:
    match action:
        case "migrate":
            metadata.create_all(engine)
            with peer.open():
                peer.schema_manager.apply_schema()
        case "fill" | "fill-group":
            transact(queue, range(count), "group" if action == "fill-group" else None)
        case "trickle":
            commits = []
            for number in range(count):
                time.sleep(random.uniform(0.05, 0.25))
                transact(queue, [number])
                commits.append(time.time())
            return commits
        case "time":
            times: dict[str, list[float]] = {"none": [], "outbox": [], "peer": []}
            for each in [*times] * count:
                times[each].append(transact(each, [0]))
            return times
        case "flush":
            began = time.perf_counter()
            outbox.flush()
            return time.perf_counter() - began
        case "work" if queue == "outbox":
            record(-1)
            worker.run()
        case "work":
            record(-1)
            with peer.replace_connector(procrastinate.PsycopgConnector(conninfo=URL)):
                peer.run_worker(concurrency=10)
    return None


if __name__ == "__main__":
    print(json.dumps(main(sys.argv[1], sys.argv[2], int(sys.argv[3]))))
