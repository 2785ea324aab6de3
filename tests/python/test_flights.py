"""One client writes the flights data and two follow it, while every node is killed in turn.

The test uses the first quarter of the data. Set QUORATE_FULL=1 for all of it.
"""

import asyncio
import gzip
import json
import os
import time
from collections import Counter, deque
from collections.abc import AsyncIterator
from typing import Any

import quorate
from dev_cluster import ROOT, ClusterCase, next_value

# More than a node takes, so that some wait in the client at each kill.
UNANSWERED = 1_500
UPDATES = 82_717 if os.environ.get("QUORATE_FULL") == "1" else 20_000
KILLS = {UPDATES * number // 4: f"n{number}" for number in (1, 2, 3)}


class Flights(ClusterCase):
    async def test_each_update_arrives_once_and_in_order(self) -> None:
        with gzip.open(ROOT / "tests/data/flights-2013-01.ndjson.gz") as file:
            updates = [(line["topic"], line["value"]) for line in map(json.loads, file)][:UPDATES]
        # An update that repeats the value of its topic is acknowledged, but not published.
        newest: dict[str, Any] = {}
        published = []
        for path, value in updates:
            if newest.get(path) != value:
                published.append((path, value))
            newest[path] = value
        self.assertIn(len(published), (UPDATES - 1, UPDATES))

        options = {"properties": {"$Conflation": "off"}}
        with self.assertLogs("quorate") as logs:
            async with (
                self.cluster.connect(write_timeout=None, **options) as writer,
                self.cluster.connect(*reversed(self.cluster.urls), **options) as other,
                writer.subscribe("?.*//") as first,
                other.subscribe("?.*//") as second,
            ):
                start = time.monotonic()
                followers = self.follow(first, published), self.follow(second, published)
                acknowledged, *received = await asyncio.gather(self.write(writer, updates), *followers)
        self.assertTrue(all(versions == acknowledged for versions in received))
        order = [tuple(map(int, version.split("."))) for version in acknowledged]
        self.assertTrue(order == sorted(set(order)))
        arrivals = Counter(record.getMessage().split()[1] for record in logs.records if record.levelname == "INFO")
        moves = [count - 1 for count in arrivals.values()]
        self.assertEqual([count > 0 for count in moves], [True] * 2)
        print(f"\n{len(order)} updates once and in order in {time.monotonic() - start:.0f} s; moves: {moves}")

    async def write(self, client: quorate.Client, updates: list[tuple[str, Any]]) -> list[str]:
        unanswered: deque[asyncio.Task[str | None]] = deque()
        versions = []
        for number, (path, value) in enumerate(updates):
            unanswered.append(asyncio.create_task(client.set(path, value)))
            if number in KILLS:
                await asyncio.sleep(0.002)
                self.cluster.crash(KILLS[number])
            if len(unanswered) > UNANSWERED:
                versions.append(await unanswered.popleft())
        versions += await asyncio.gather(*unanswered)
        await client.set("end", True)
        return [version for version in versions if version]

    async def follow(self, events: AsyncIterator[quorate.Event], published: list[tuple[str, Any]]) -> list[str]:
        versions = []
        for update in [*published, ("end", True)]:
            event = await next_value(events)
            self.assertEqual((event.path, event.value), update)
            versions.append(event.version)
        return versions[:-1]
