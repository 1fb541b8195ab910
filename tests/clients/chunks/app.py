"""The application of test_chunks.py, like app.mjs. WORKER says whether it has threads or asyncio."""

import asyncio
import contextlib
import ctypes
import dataclasses
import functools
import os
import time

import disque
import disque.asyncio
import psycopg

IS_ASYNC = os.environ["WORKER"] == "asyncio"
worker = (disque.asyncio if IS_ASYNC else disque).Worker(os.environ["NODES"], grace=5)
INSERT = "INSERT INTO docs SELECT * FROM unnest(%s::int[], %s::text[]) ON CONFLICT DO NOTHING"


@dataclasses.dataclass
class Doc:
    id: int
    text: str = ""


def note(*words):
    with open("notes", "a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


def columns(docs):
    return [doc.id for doc in docs], [doc.text for doc in docs]


@functools.cache
def database():
    """Each process has one connection, which runs one statement at a time."""
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def insert(docs: list[Doc]) -> None:
    database().execute(INSERT, columns(docs))


async def ainsert(docs: list[Doc]) -> None:
    await asyncio.to_thread(insert, docs)


def trouble(docs: list[Doc]) -> list[int]:
    note("call", len(docs))
    texts = {doc.text for doc in docs}
    if "crash" in texts or ("crash once" in texts and len(docs) == 32):
        os._exit(1)
    if "block" in texts and len(docs) > 1:
        ctypes.PyDLL(None).sleep(600)  # It holds the GIL.
    if "hang" in texts and len(docs) > 1:
        time.sleep(600)
    return [job.failures for job in disque.current_jobs()]


async def atrouble(docs: list[Doc]) -> list[int]:
    if len(docs) > 1 and any(doc.text == "hang" for doc in docs):
        note("call", len(docs))
        while True:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(600)
    return trouble(docs)


def on_final_failure(fields, error):
    note("final", fields["id"])


worker.task(queue="insert", chunk=100, lease=10)(ainsert if IS_ASYNC else insert)
for queue, options in {
    "crashes": {"chunk": 32, "chunk_wait": 1},
    "limited": {"chunk": 3, "time_limit": 1, "chunk_wait": 600},
}.items():
    worker.task(queue=queue, on_final_failure=on_final_failure, **options)(atrouble if IS_ASYNC else trouble)
