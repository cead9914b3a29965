"""Joins network namespaces through a switch that delays every packet.

The switch is this script, on TUN devices, because some kernels lack `netem`.
"""

from __future__ import annotations

import collections
import contextlib
import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections.abc import Iterator

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000

# The place of the last byte of the destination in an IPv4 packet.
DESTINATION = 19


def address(host: int) -> str:
    return f"10.77.0.{host + 1}"


def switch(devices: list[int], delay: float) -> None:
    queue = collections.deque[tuple[float, bytes]]()
    while True:
        timeout = max(queue[0][0] - time.monotonic(), 0) if queue else None
        for device in select.select(devices, [], [], timeout)[0]:
            queue.append((time.monotonic() + delay, os.read(device, 1 << 16)))
        while queue and queue[0][0] <= time.monotonic():
            packet = queue.popleft()[1]
            if packet[0] >> 4 == 4 and 1 <= packet[DESTINATION] <= len(devices):
                os.write(devices[packet[DESTINATION] - 1], packet)


@contextlib.contextmanager
def hosts(count: int, round_trip: float) -> Iterator[list[list[str]]]:
    """Gives the words that run a command on each host. Host 0 is the namespace of this process."""
    with contextlib.ExitStack() as stack:
        devices, enter = [], []
        for host in range(count):
            name, words = f"slow{host}", []
            devices.append(os.open("/dev/net/tun", os.O_RDWR))
            stack.callback(os.close, devices[-1])
            request = struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI)
            fcntl.ioctl(devices[-1], TUNSETIFF, request)
            if host > 0:
                command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
                pipe = subprocess.PIPE
                holder = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
                assert holder.stdout and holder.stdout.readline()
                subprocess.run(["ip", "link", "set", name, "netns", str(holder.pid)], check=True)
                words = ["nsenter", "--net", "--target", str(holder.pid)]
            lines = f"link set lo up\nlink set {name} mtu 65000 txqueuelen 10000 up\n"
            lines += f"address add {address(host)}/24 dev {name}\n"
            subprocess.run([*words, "ip", "-batch", "-"], input=lines, text=True, check=True)
            enter.append(words)
        fork = multiprocessing.get_context("fork")
        process = fork.Process(target=switch, args=(devices, round_trip / 2))
        process.start()
        stack.callback(process.join)
        stack.callback(process.kill)
        yield enter
