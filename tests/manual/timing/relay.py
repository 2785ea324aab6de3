#!/usr/bin/env python3
"""Makes the network between processes of this machine long, and narrow if you like: relays on 127.0.0.1 for UDP datagrams.

    relay.py NETWORK LISTEN:TARGET [LISTEN:TARGET ...]

Whoever sends to 127.0.0.1:LISTEN reaches 127.0.0.1:TARGET later, and the answers are as late. The file NETWORK has the time of one way in
milliseconds, and after a comma, if you like, how many megabytes each relay passes on in a second in each direction; it drops what would
wait for more than 0.1 s for its turn. The file is read ten times a second, so the network can change while the relays run.

Three nodes 70 ms apart: give each `peer.listen` at TARGET, `peer.advertise` at LISTEN, seeds that name the LISTEN ports, and write 35 into
the file. On an idle machine a relay adds less than a millisecond, and takes some 10,000 datagrams a second. It ends with SIGTERM, or when
the process that has started it ends.
"""

from __future__ import annotations

import collections
import os
import pathlib
import selectors
import socket
import sys
import time

QUEUE_S = 0.1
READ_INTERVAL_S = 0.1
DATAGRAMS_PER_TURN = 64
Address = tuple[str, int]
Parcel = tuple[socket.socket, bytes, Address]


class Way:
    """One direction of a relay: datagrams in their order, each with the time at which it has passed the narrow place."""

    def __init__(self) -> None:
        self.held: collections.deque[tuple[float, Parcel]] = collections.deque()
        self.busy_until = 0.0

    def take(self, now: float, rate: float, parcel: Parcel) -> None:
        begins = max(now, self.busy_until)
        if begins - now < QUEUE_S:
            self.busy_until = begins + len(parcel[1]) / rate
            self.held.append((self.busy_until, parcel))


class Relays:
    """All relays of one network."""

    def __init__(self, network: pathlib.Path, pairs: list[str]) -> None:
        self.network = network
        self.delay, self.rate = 0.0, float("inf")
        self.ports = selectors.DefaultSelector()
        self.ways: dict[socket.socket, Way] = {}
        # The socket at LISTEN, and the address of TARGET.
        self.fronts: dict[socket.socket, Address] = {}
        # A sender at a front has a socket of its own that speaks to the target in its place.
        self.forward: dict[tuple[socket.socket, Address], socket.socket] = {}
        self.back: dict[socket.socket, tuple[socket.socket, Address]] = {}
        for pair in pairs:
            listen, target = map(int, pair.split(":"))
            self.fronts[self.udp(listen)] = ("127.0.0.1", target)

    def udp(self, port: int) -> socket.socket:
        made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
        made.bind(("127.0.0.1", port))
        made.setblocking(False)
        self.ports.register(made, selectors.EVENT_READ)
        self.ways[made] = Way()
        return made

    def look(self) -> None:
        """Reads the network's conditions; the former ones hold while the file is being written."""
        try:
            delay, _, rate = self.network.read_text().partition(",")
            self.delay, self.rate = float(delay) / 1000, float(rate) * 1e6 if rate.strip() else float("inf")
        except (OSError, ValueError):
            pass

    def deliver(self, now: float) -> float:
        """Sends what is due, and returns how long nothing else is."""
        wait = READ_INTERVAL_S
        for way in self.ways.values():
            while way.held and way.held[0][0] + self.delay <= now:
                port, datagram, receiver = way.held.popleft()[1]
                try:
                    port.sendto(datagram, receiver)
                except OSError:
                    pass  # Nobody listens there now.
            if way.held:
                wait = max(0.0, min(wait, way.held[0][0] + self.delay - now))
        return wait

    def receive(self, port: socket.socket) -> None:
        for _ in range(DATAGRAMS_PER_TURN):
            try:
                datagram, sender = port.recvfrom(65536)
            except OSError:
                return
            if port in self.back:
                front, receiver = self.back[port]
                self.ways[port].take(time.monotonic(), self.rate, (front, datagram, receiver))
                continue
            if (port, sender) not in self.forward:
                self.forward[port, sender] = self.udp(0)
                self.back[self.forward[port, sender]] = (port, sender)
            self.ways[port].take(time.monotonic(), self.rate, (self.forward[port, sender], datagram, self.fronts[port]))

    def run(self) -> None:
        parent, looked = os.getppid(), 0.0
        while os.getppid() == parent:
            now = time.monotonic()
            if now - looked > READ_INTERVAL_S:
                self.look()
                looked = now
            for key, _ in self.ports.select(self.deliver(now)):
                if isinstance(key.fileobj, socket.socket):
                    self.receive(key.fileobj)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    Relays(pathlib.Path(sys.argv[1]), sys.argv[2:]).run()
