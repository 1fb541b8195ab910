"""A private network of machines, whose links have a delay and a limited bandwidth, and can be cut. Needs root.

Each machine is a network namespace. The drill's process moves into a further one, which is their router, so that the
drill's clients reach every machine directly. Packets between two machines pass through programs/links.py. The drill
also gets an /etc/hosts of its own. All of this ends with the process, and the real network is never touched.
"""

import itertools
import json
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .namespaces import enter_new_network, isolate_mounts
from .processes import DrillError

# The TUN device that programs/links.py serves.
DEVICE = "links"
# As in data centres. Large packets also leave programs/links.py less to do.
MTU = 9000


class Network:
    def __init__(self, size: int, folder: Path) -> None:
        self.addresses = [f"10.0.{machine}.2" for machine in range(size)]
        self._namespaces = [enter_new_network() for _ in range(size)]
        enter_new_network()
        isolate_mounts()
        self._hosts = folder / "hosts"
        self.update_names()
        _shell(f"""
            mount --bind '{self._hosts}' /etc/hosts
            echo 1 >/proc/sys/net/ipv4/ip_forward
            for each in all default; do echo 0 >/proc/sys/net/ipv4/conf/$each/rp_filter; done
            ip link set lo up
            ip tuntap add dev {DEVICE} mode tun
            ip link set {DEVICE} mtu {MTU} txqueuelen 10000 up
            ip route add default dev {DEVICE} table 1
            nft 'add table ip drill; add chain ip drill cuts {{ type filter hook forward priority 0; }}'
        """)
        for machine, namespace in enumerate(self._namespaces):
            _shell(f"""
                ip link add name m{machine} mtu {MTU} type veth peer name eth0 mtu {MTU} netns {namespace}
                ip address add 10.0.{machine}.1/24 dev m{machine}
                ip link set m{machine} up
                ip rule add iif m{machine} table 1
            """)
            self._configure(machine)

    def launcher(self, machine: int) -> list[str]:
        """Returns a command that runs a program on a machine."""
        return ["nsenter", f"--net={self._namespaces[machine]}"]

    def name(self, machine: int) -> str:
        return f"queue-{machine}"

    def update_names(self) -> None:
        """Makes the machines' names resolve to their present addresses."""
        lines = [f"{address} {self.name(machine)}\n" for machine, address in enumerate(self.addresses)]
        self._hosts.write_text("".join(["127.0.0.1 localhost\n", *lines]))

    def readdress(self, machine: int) -> None:
        """Gives a machine a new address. Its name keeps the old one until `update_names`."""
        subnet, _, host = self.addresses[machine].rpartition(".")
        self.addresses[machine] = f"{subnet}.{int(host) + 1}"
        self._configure(machine)

    def limit_socket_buffers(self, size: int) -> None:
        for machine, setting in itertools.product(range(len(self.addresses)), ("tcp_rmem", "tcp_wmem")):
            _shell(f"echo 4096 {size} {size} >/proc/sys/net/ipv4/{setting}", self.launcher(machine))

    def cut(self, machine: int, others: Sequence[int], action: str = "drop") -> None:
        self.partition([machine], others, action)

    def partition(self, machines: Sequence[int], others: Sequence[int], action: str = "drop") -> None:
        """Applies an nftables verdict to all packets between these machines and the others, until `heal`."""
        pairs = [*itertools.product(machines, others), *itertools.product(others, machines)]
        rules = [f"add rule ip drill cuts iif m{source} ip daddr 10.0.{to}.0/24 {action}" for source, to in pairs]
        _shell(f"nft '{'; '.join(rules)}'")

    def heal(self) -> None:
        _shell("nft flush chain ip drill cuts")

    def unplug(self, machine: int) -> None:
        """Makes a machine vanish for good: packets to it get no answer, not even an error."""
        _shell(f"tc qdisc add dev m{machine} root pfifo limit 0")
        _shell(f"ip neighbour replace {self.addresses[machine]} dev m{machine} lladdr 02:00:00:00:00:01")

    def bytes_carried(self) -> int:
        """Returns the size of all packets that machines have sent to each other."""
        [device] = json.loads(_shell(f"ip -json -statistics link show {DEVICE}"))
        return int(device["stats64"]["tx"]["bytes"])

    def _configure(self, machine: int) -> None:
        script = f"""
            ip link set lo up
            ip link set eth0 up
            ip -4 address flush dev eth0
            ip address add {self.addresses[machine]}/24 dev eth0
            ip route replace default via 10.0.{machine}.1
        """
        _shell(script, self.launcher(machine))


def _shell(script: str, launcher: Sequence[str] = ()) -> str:
    finished = subprocess.run([*launcher, "sh", "-ec", script], capture_output=True, text=True)
    if finished.returncode != 0:
        raise DrillError(f"the network cannot be configured: {finished.stderr.strip()}")
    return finished.stdout
