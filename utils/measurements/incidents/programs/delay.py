"""A TCP proxy on this machine that delays all bytes, in each direction. It stands in for a link between regions."""

import argparse
import asyncio
import contextlib
import time
from functools import partial

from ..node import HOST

# With so many chunks under way, the proxy stops reading.
CHUNKS_MAX = 10_000


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: float) -> None:
    chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_MAX)

    async def receive() -> None:
        with contextlib.suppress(OSError):
            while chunk := await reader.read(65_536):
                await chunks.put((time.monotonic() + seconds, chunk))
        await chunks.put((time.monotonic() + seconds, b""))

    receiver = asyncio.create_task(receive())
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while True:
            due, chunk = await chunks.get()
            await asyncio.sleep(due - time.monotonic())
            if not chunk:
                break
            writer.write(chunk)
            await writer.drain()
    receiver.cancel()


async def relay(port: int, seconds: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError), contextlib.closing(writer):
        far_reader, far_writer = await asyncio.open_connection(HOST, port)
        await asyncio.gather(forward(reader, far_writer, seconds), forward(far_reader, writer, seconds))


async def serve(ports: dict[int, int], seconds: float) -> None:
    servers = [await asyncio.start_server(partial(relay, to, seconds), HOST, port) for port, to in ports.items()]
    await asyncio.gather(*(server.serve_forever() for server in servers))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seconds", type=float)
    parser.add_argument("--listen", type=int, nargs="+", required=True, metavar="PORT")
    parser.add_argument("--to", type=int, nargs="+", required=True, metavar="PORT")
    options = parser.parse_args()
    asyncio.run(serve(dict(zip(options.listen, options.to, strict=True)), options.seconds))


if __name__ == "__main__":
    main()
