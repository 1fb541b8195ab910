"""The producer and the workers on NATS JetStream.

There are two work-queue streams, each with three replicas in files and one pull consumer. The last node is the target
of faults. It leads the stream `waiting`, as it owns the waiting jobs on disque. The first node leads the stream `load`,
so that the steady load has the target as a mere replica, as adds at disque's healthy nodes do.
"""

import argparse
import asyncio
import contextlib
import time

import nats
from nats.aio.client import Client
from nats.js import api

from ..ledger import Recorder, drill_folder, kind_of
from ..nats_run import FETCH_FILE, KINDS
from ..node import HOST
from ..run import WAITING
from .pace import produce

LOAD = "load"
PUBLISH_SECONDS = 5
# NATS drops a pull request while it has no leader, so the worker for the waiting jobs asks again this often.
PULL_SECONDS = 0.1
ERRORS = (nats.errors.Error, asyncio.TimeoutError)


async def connect(port: int) -> Client:
    """Connects to one node, and returns to it after a fault."""

    async def ignore(_: Exception) -> None:
        """Connections fail during every incident."""

    url = f"nats://{HOST}:{port}"
    return await nats.connect(url, error_cb=ignore, reconnect_time_wait=0.1, max_reconnect_attempts=-1)


async def create_stream(client: Client, name: str, leader: str) -> None:
    """Creates a stream and its consumer, and holds elections until the node with this name leads both."""
    manager = client.jetstream(timeout=2)
    while True:
        with contextlib.suppress(*ERRORS):
            retention = api.RetentionPolicy.WORK_QUEUE
            await manager.add_stream(name=name, subjects=[name], retention=retention, num_replicas=3)
            consumer = await manager.add_consumer(name, durable_name=name)
            groups = {
                f"STREAM.LEADER.STEPDOWN.{name}": (await manager.stream_info(name)).cluster,
                f"CONSUMER.LEADER.STEPDOWN.{name}.{name}": consumer.cluster,
            }
            if all(group and group.leader == leader for group in groups.values()):
                return
            for request, group in groups.items():
                if group and group.leader and group.leader != leader:
                    await client.request(f"$JS.API.{request}")
        await asyncio.sleep(0.3)


async def prepare(ports: list[int], waiting_jobs: int) -> None:
    client, recorder = await connect(ports[-1]), Recorder(drill_folder())
    await create_stream(client, LOAD, "node0")
    if waiting_jobs:
        await create_stream(client, WAITING, f"node{len(ports) - 1}")
    for number in range(waiting_jobs):
        name, began = f"{WAITING}-{number}", time.monotonic()
        await client.jetstream().publish(WAITING, name.encode(), timeout=30)
        recorder.add(name, began, ports[-1])
    await client.close()


async def add_jobs(ports: list[int], kinds: list[str], rate: float) -> None:
    streams = {port: (await connect(port)).jetstream() for port in ports}

    async def add(port: int, name: str) -> str | None:
        headers = {"Nats-Msg-Id": name} if kind_of(name) == "keyed" else None
        try:
            await streams[port].publish(LOAD, name.encode(), timeout=PUBLISH_SECONDS, headers=headers)
        except ERRORS as error:
            return type(error).__name__
        return None

    await produce(add, ports, kinds, rate)


async def work(port: int, stream: str) -> None:
    recorder = Recorder(drill_folder())
    subscription = await (await connect(port)).jetstream().pull_subscribe_bind(stream, stream)
    while stream == WAITING and not (drill_folder() / FETCH_FILE).exists():
        await asyncio.sleep(0.01)
    while True:
        try:
            for message in await subscription.fetch(1, timeout=PULL_SECONDS if stream == WAITING else 1):
                recorder.run(message.data.decode())
                await message.ack()
        except ERRORS:
            await asyncio.sleep(0.01)


async def work_at(ports: list[int]) -> None:
    await asyncio.gather(*(work(port, LOAD) for port in ports))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("role", choices=["prepare", "produce", "work", WAITING])
    parser.add_argument("--ports", type=int, nargs="+", required=True)
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--rate", type=float, default=1, help="jobs per second and kind")
    parser.add_argument("--waiting-jobs", type=int, default=0)
    options = parser.parse_args()
    if options.role == "prepare":
        asyncio.run(prepare(options.ports, options.waiting_jobs))
    elif options.role == "produce":
        asyncio.run(add_jobs(options.ports, options.kinds, options.rate))
    elif options.role == "work":
        asyncio.run(work_at(options.ports))
    else:
        asyncio.run(work(options.ports[0], WAITING))


if __name__ == "__main__":
    main()
