"""The application of the Python workers. As a program, it enqueues so many jobs."""

import asyncio
import dataclasses
import os
import sys
import time
from typing import Any

import disque
import disque.asyncio

IS_ASYNC, CHUNK = os.environ["WORKER"] == "asyncio", int(os.environ["CHUNK"])
CALL_SECONDS = float(os.environ["CALL_MS"]) / 1000
worker = disque.asyncio.Worker(os.environ["NODES"], tasks=10) if IS_ASYNC else disque.Worker(os.environ["NODES"])
calls = os.open("calls", os.O_WRONLY | os.O_APPEND)


@dataclasses.dataclass
class Doc:
    id: int
    text: str


def single(id: int, text: str) -> int:
    time.sleep(CALL_SECONDS)
    return id


async def single_async(id: int, text: str) -> int:
    await asyncio.sleep(CALL_SECONDS)
    return id


def chunked(docs: list[Doc]) -> list[int | Exception]:
    os.write(calls, b"%d\n" % len(docs))
    time.sleep(CALL_SECONDS)
    return [doc.id for doc in docs]


async def chunked_async(docs: list[Doc]) -> list[int | Exception]:
    os.write(calls, b"%d\n" % len(docs))
    await asyncio.sleep(CALL_SECONDS)
    return [doc.id for doc in docs]


if CHUNK:
    with_chunks = worker.task(queue="index", time_limit=60, chunk=CHUNK, chunk_wait=0.2)
    task: Any = with_chunks(chunked_async) if IS_ASYNC else with_chunks(chunked)
else:
    task = worker.task(queue="index", time_limit=60)(single_async if IS_ASYNC else single)

if __name__ == "__main__":
    producer = disque.Worker(os.environ["NODES"]).task(queue="index")(single)
    for first in range(0, count := int(sys.argv[1]), 5000):
        producer.enqueue_many([(id, "some text") for id in range(first, min(first + 5000, count))])
