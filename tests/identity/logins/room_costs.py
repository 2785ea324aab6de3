"""Compares a node's CPU time per delivery under membership lists with that under one rule for all rooms.

Each user is an MQTT client in 20 rooms, and must receive exactly the messages of those. It needs Linux, openssl, a release
build and an idle machine, and fails if a ratio is above 1.3.
"""

import argparse
import asyncio
import random
import resource
import statistics
import sys
import time
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from crowds.clients import Mqtt
from crowds.nodes import AppCluster, started

from testkit import mqtt_packets as p

ROOMS_PER_USER = 20
RATIO_MAX = 1.3
RULES = """map issuer "app" claim "/rooms" to list "Rooms"
isolate path "rooms"
set "BACKEND" path "rooms" permissions [UPDATE_TOPIC MODIFY_TOPIC]"""
FOR_ALL = 'path "rooms"'
BY_LIST = 'template "rooms/{$Each Rooms}"'
# The rule, and whether a user subscribes to `rooms/#` instead of each room.
MODES = {"one rule": (FOR_ALL, False), "lists": (BY_LIST, False), "lists, wildcard": (BY_LIST, True)}


def cpu_ns(cluster: AppCluster) -> int:
    """Reads the node's process CPU clock, whose identifier Linux derives from the process ID."""
    return time.clock_gettime_ns(~cluster.running["n1"].pid << 3 | 2)


async def measure(cluster: AppCluster, users: dict[str, list[int]], is_wide: bool, rounds: int) -> list[float]:
    """Returns the microseconds per delivery of each round. A round sends one message to each room."""
    logins = asyncio.Semaphore(32)

    async def join(name: str) -> Mqtt:
        filters = ["rooms/#"] if is_wide else [f"rooms/{room}/#" for room in users[name]]
        without_retained = 0x20
        async with logins:
            client = await Mqtt(cluster, name).log_in()
            for text in filters:
                await client.ask(p.subscribe((text, without_retained)), p.SUBACK)
        return client

    clients = await asyncio.gather(*map(join, users))
    backend = await Mqtt(cluster, "backend").log_in()
    costs = []
    for _ in range(1 + rounds):
        stamp = time.monotonic_ns()
        before = cpu_ns(cluster)
        for room in set().union(*users.values()):
            await backend.publish(f"rooms/{room}/last", b"%d %d" % (room, stamp))
        for client in clients:
            expected = Counter(b"%d %d" % (room, stamp) for room in users[client.name])
            assert Counter([await client.receive() for _ in expected]) == expected, client.name
        costs.append((cpu_ns(cluster) - before) / 1000 / len(users) / ROOMS_PER_USER)
    for client in (*clients, backend):
        client.close()
    # The first round adds the topics and fills caches.
    return costs[1:]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--users", type=int, default=5000)
    parser.add_argument("--rooms", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--port", type=int, default=24400, help="the first of six ports")
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    dice = random.Random(1)
    users = {f"user{number}": dice.sample(range(options.rooms), ROOMS_PER_USER) for number in range(options.users)}
    medians = []
    with started(options.program, options.port, 1, {"client_proxies": "127.0.0.1"}) as cluster:
        cluster.apply(RULES)
        for name, rooms in users.items():
            cluster.secret(name, rooms=rooms)
        for mode, (place, is_wide) in MODES.items():
            cluster.apply(f'set "USER" {place} permissions [SELECT_TOPIC READ_TOPIC]')
            costs = asyncio.run(asyncio.wait_for(measure(cluster, users, is_wide, options.rounds), 600))
            medians.append(statistics.median(costs))
            spread = f"{min(costs):.2f} to {max(costs):.2f}"
            print(
                f"{mode}: {medians[-1]:.2f} µs per delivery ({spread}), ratio {medians[-1] / medians[0]:.2f}",
                flush=True,
            )
            cluster.until(lambda: not cluster.sessions("hasRoles ['USER']"))
            cluster.apply(f'remove "USER" permissions for {place}')
    if max(medians) > RATIO_MAX * medians[0]:
        raise SystemExit(f"a ratio is above {RATIO_MAX}")


if __name__ == "__main__":
    main()
