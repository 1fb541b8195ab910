"""The pipeline's tasks. As a program, it enqueues their jobs, and prints how many those are and their tokens."""

import contextlib
import dataclasses
import http.client
import json
import os
import random
from http import HTTPStatus

import disque

PIECES = {"acme": 1000, "brix": 700, "cora": 500, "dune": 300, "echo": 150, "fern": 60}
DOCUMENTS_PER_CUSTOMER = 5

worker = disque.Worker(os.environ["NODES"])
client = disque.Disque(os.environ["NODES"])


@dataclasses.dataclass
class Piece:
    tokens: int


def call_api(task: str, tokens: int) -> None:
    request = {"task": task, "job_ids": [job.id for job in disque.current_jobs()], "tokens": tokens}
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", int(os.environ["API_PORT"]))) as connection:
        connection.request("POST", "/", json.dumps(request))
        response = connection.getresponse()
    if response.status == HTTPStatus.TOO_MANY_REQUESTS:
        client.pause_for("llm", seconds := int(response.headers["Retry-After"]))
        raise disque.Snooze("rate limited", delay=seconds)


@worker.task(chunk=32, chunk_cost=8000, partitioned=True, cost=lambda piece: piece.tokens)
def embed(pieces: list[Piece]) -> None:
    call_api("embed", sum(piece.tokens for piece in pieces))


@worker.task(partitioned=True, cost=lambda tokens: tokens)
def summarize(tokens: int) -> None:
    call_api("summarize", tokens)


@worker.task(partitioned=True, cost=lambda tokens: tokens)
def classify(tokens: int) -> None:
    call_api("classify", tokens)


def enqueue_all() -> list[int]:
    """Return the tokens of each job."""
    rng, costs = random.Random(1), list[int]()
    for customer, pieces in PIECES.items():
        costs += (sizes := [rng.randint(20, 200) for _ in range(pieces)])
        embed.using(partition=customer).enqueue_many(map(Piece, sizes))
        for task, least, most in ((summarize, 400, 1400), (classify, 100, 200)):
            costs += (sizes := [rng.randint(least, most) for _ in range(DOCUMENTS_PER_CUSTOMER)])
            task.using(partition=customer).enqueue_many((size,) for size in sizes)
    return costs


if __name__ == "__main__":
    all_costs = enqueue_all()
    print(len(all_costs), sum(all_costs))
