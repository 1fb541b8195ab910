"""Carries the packets between the machines of network.py. It stands in for netem, which not every kernel has.

Each direction between two machines is a link with its own queue, which drops packets when it is full.
"""

import argparse
import fcntl
import heapq
import os
import select
import struct
import time
from collections import defaultdict

from ..network import DEVICE, MTU

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
QUEUE_SECONDS = 0.1
# The source and the destination in an IPv4 header.
ADDRESSES = slice(12, 20)


def carry(delay_seconds: float, bytes_per_second: float) -> None:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    under_way: list[tuple[float, bytes]] = []
    busy_until: dict[bytes, float] = defaultdict(float)
    while True:
        timeout = max(0, under_way[0][0] - time.monotonic()) if under_way else None
        if select.select([device], [], [], timeout)[0]:
            packet, now = os.read(device, MTU), time.monotonic()
            link = packet[ADDRESSES]
            if busy_until[link] < now + QUEUE_SECONDS:
                busy_until[link] = max(busy_until[link], now) + len(packet) / bytes_per_second
                heapq.heappush(under_way, (busy_until[link] + delay_seconds, packet))
        while under_way and under_way[0][0] <= time.monotonic():
            os.write(device, heapq.heappop(under_way)[1])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("round_trip_ms", type=float)
    parser.add_argument("megabits_per_second", type=float)
    options = parser.parse_args()
    carry(options.round_trip_ms / 2000, options.megabits_per_second * 1e6 / 8)


if __name__ == "__main__":
    main()
