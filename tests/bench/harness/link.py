"""A distant link in front of some loopback ports, for TCP and UDP alike.

Routing rules send those ports' packets to a TUN device, from which a process returns them later. The kernel needs no
netem, and the rules exist only in the script's own network namespace.
"""

import contextlib
import ctypes
import fcntl
import multiprocessing
import os
import random
import select
import struct
import subprocess
import time
from collections import deque
from pathlib import Path

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
DEVICE = "distant"
MAX_PORTS = 8


def ip(arguments: str) -> None:
    """Runs iproute2."""
    subprocess.run(["ip", *arguments.split()], check=True)


def sysctl(name: str, value: object) -> None:
    """Sets one of the namespace's IPv4 parameters."""
    Path("/proc/sys/net/ipv4", name).write_text(str(value))


class Link:
    """Moves this process into a new network namespace. Each direction has a drop-tail queue, then loss and delay."""

    def __init__(self, round_trip_s: float, mbit_per_s: float, queue_s: float) -> None:
        if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
            raise SystemExit("error: cannot create a network namespace; run as root, or under `unshare -r`")
        self._delay_s, self._byte_s, self._queue_s = round_trip_s / 2, 8e-6 / mbit_per_s, queue_s
        self.loss = multiprocessing.RawValue("d", 0)
        """The probability that a packet is lost."""
        self._ports = multiprocessing.RawArray("H", MAX_PORTS)
        self._device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self._device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
        for name, value in {"route_localnet": 1, "accept_local": 1, "rp_filter": 0}.items():
            sysctl(f"conf/all/{name}", value)
            sysctl(f"conf/{DEVICE}/{name}", value)
        ip("link set lo up mtu 1500")
        ip(f"link set {DEVICE} up txqueuelen 20000")
        ip("rule add pref 100 lookup local")
        ip("rule del pref 0")
        self.use_tcp("cubic")
        multiprocessing.get_context("fork").Process(target=self._forward, daemon=True).start()

    @staticmethod
    def use_tcp(algorithm: str) -> None:
        """Sets the congestion control of new TCP connections over the link."""
        ip(f"route replace 127.0.0.1 dev {DEVICE} src 127.0.0.1 table 10 congctl {algorithm}")

    def add_port(self, protocol: str, port: int) -> None:
        """Puts a `tcp` or `udp` port behind the link."""
        self._ports[list(self._ports).index(0)] = port
        for end in ("sport", "dport"):
            ip(f"rule add pref 10 iif lo ipproto {protocol} {end} {port} lookup 10")

    def _forward(self) -> None:
        draws, idle_at = random.Random(1), [0.0, 0.0]
        lines = [deque[tuple[float, bytes]]() for _direction in idle_at]
        while True:
            due = min((line[0][0] for line in lines if line), default=time.monotonic() + 1)
            select.select([self._device], [], [], max(0, due - time.monotonic()))
            with contextlib.suppress(BlockingIOError):
                while packet := os.read(self._device, 2048):
                    now, direction = time.monotonic(), int.from_bytes(packet[22:24]) in self._ports[:]
                    if idle_at[direction] - now <= self._queue_s:
                        idle_at[direction] = max(idle_at[direction], now) + len(packet) * self._byte_s
                        if draws.random() >= self.loss.value:
                            lines[direction].append((idle_at[direction] + self._delay_s, packet))
            for line in lines:
                while line and line[0][0] <= time.monotonic():
                    os.write(self._device, line.popleft()[1])
