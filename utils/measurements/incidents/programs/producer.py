"""The steady load on disque. It sends what a typed task's `enqueue` sends, but to nodes of its own choice."""

import argparse
import asyncio
import json
import zlib
from collections import defaultdict

from resp import Word, encode

from ..ledger import kind_of
from .pace import produce

TASK_OPTIONS: list[Word] = [5000, "KEEP", 3600, "MAXDELIVERIES", 5]
GROUPS = 100


class Producer:
    def __init__(self, nodes: list[str], queues: list[str]) -> None:
        self.hosts = {int(port): host for host, port in (node.split(":") for node in nodes)}
        # A queue's kind is its name up to the first dot.
        self.queues = {queue.partition(".")[0]: queue for queue in queues}
        self._idle: dict[int, list[tuple[asyncio.StreamReader, asyncio.StreamWriter]]] = defaultdict(list)

    async def add(self, port: int, name: str) -> str | None:
        kind = kind_of(name)
        options: dict[str, list[Word]] = {
            "keyed": ["DEDUP", name],
            "grouped": ["GROUP", zlib.crc32(name.encode()) % GROUPS],
        }
        words = ["ADDJOB", self.queues[kind], json.dumps({"name": name}), *TASK_OPTIONS, *options.get(kind, [])]
        reader, writer = await self._connection(port)
        try:
            writer.write(encode(words))
            reply = await reader.readline()
            if reply.startswith(b"$"):
                reply = await reader.readline()
        except BaseException:
            writer.close()
            raise
        self._idle[port].append((reader, writer))
        if not reply:
            return "the connection was closed"
        return reply[1:].decode().strip() if reply.startswith(b"-") else None

    async def _connection(self, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        while self._idle[port]:
            reader, writer = self._idle[port].pop()
            if not (reader.at_eof() or writer.is_closing()):
                return reader, writer
            writer.close()
        return await asyncio.open_connection(self.hosts[port], port)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=float, required=True, help="jobs per second and queue")
    parser.add_argument("--nodes", nargs="+", required=True, metavar="HOST:PORT", help="no two with the same port")
    parser.add_argument("--queues", nargs="+", required=True)
    options = parser.parse_args()
    producer = Producer(options.nodes, options.queues)
    asyncio.run(produce(producer.add, list(producer.hosts), list(producer.queues), options.rate))


if __name__ == "__main__":
    main()
