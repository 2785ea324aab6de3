"""Transactions, and the batches in which subscribers receive them."""

import asyncio
from typing import Any

import quorate
import quorate.sync
from dev_cluster import ClusterCase
from fake_node import URLS, FakeCase, Peer
from quorate import Check, Remove, Set

UNCONFLATED = {"CONFLATION": "off"}


def values(batch: list[quorate.Event]) -> list[Any]:
    return [event.value for event in batch if event.kind == "value"]


class Transactions(ClusterCase):
    def test_a_blocking_client_applies_all_steps_or_none(self) -> None:
        password = self.cluster.password()
        client = self.enterContext(quorate.sync.connect(*self.cluster.urls, principal="admin", password=password))
        client.transact([Set("shop/stock", 12, type="int64"), Set("shop/cart", {"lamps": 1})])
        [stock] = client.fetch("shop/stock")
        events = client.subscribe("?shop/")
        steps = [
            Check("shop/closed", if_missing=True, lock=client.lock("shop")),
            Set("shop/stock", 11, type="int64", if_version=stock.version, if_value=12),
            Remove("shop/cart", if_value={"lamps": 1}),
        ]
        version = client.transact([Set("shop/first", b"x", if_missing=True), *steps])
        with self.assertRaises(quorate.QuorateError) as raised:
            client.transact([Set("shop/second", b"x", if_missing=True), *steps])
        self.assertEqual((raised.exception.code, raised.exception.step, raised.exception.path), (306, 3, "shop/stock"))
        self.assertEqual([(it.value, it.version) for it in client.fetch("?shop/")], [(b"x", version), (11, version)])
        with events.batches() as batches:
            self.assertEqual([values(batches.next(10)) for _ in range(2)], [[{"lamps": 1}, 12], [b"x", 11]])
            self.assertRaises(TimeoutError, batches.next, 0.05)
            self.assertRaises(RuntimeError, events.next)
        self.assertEqual(list(batches), [])
        self.assertRaises(ValueError, client.transact, [Check("shop/stock")])

    async def test_steps_take_the_type_of_their_topic_and_add_missing_topics(self) -> None:
        async with self.cluster.connect() as client:
            version = await client.set("typed/int", 1, type="int64", properties=UNCONFLATED)
            await client.set("typed/text", "a", type="string")
            await client.transact(
                [Set("typed/int", 5, if_version=version), Set("typed/new", 1), Check("typed/text", if_value="a")]
            )
            found = [(it.type, it.value) for it in await client.fetch("?typed/")]
            self.assertEqual(found, [("int64", 5), ("json", 1), ("string", "a")])
            for value in ("x", 1.5, [1]):
                with self.assertRaisesRegex(quorate.QuorateError, "typed/int.*int64|int64.*typed/int"):
                    await client.transact([Set("typed/int", value)])
            with self.fails(301, "typed/none"):
                await client.transact([Set("typed/none", 1, add=False)])
            self.assertRaises(ValueError, Remove, "typed/int", if_missing=False)

    async def test_a_batch_may_exceed_what_a_node_sends_without_a_confirmation(self) -> None:
        async with self.cluster.connect() as client, client.subscribe("?large/") as events:
            batches = events.batches()
            await anext(batches)
            steps = [Set(f"large/{number}", bytes(3900)) for number in range(257)]
            with self.fails(325, "257 steps"):
                await client.transact(steps)
            await client.transact(steps[1:])
            self.assertEqual(len(values(await anext(batches))), 256)

    async def test_transactions_are_applied_once_when_the_node_is_killed(self) -> None:
        paths, count = ("bank/a", "bank/b", "unselected"), 300
        async with self.cluster.connect() as client:
            await client.transact(Set(path, 0, properties=UNCONFLATED) for path in paths)
            async with client.subscribe("?bank/") as events:
                node = client._session.search.welcome["node"]

                def send(numbers: range) -> list[asyncio.Task[str]]:
                    steps = ([Set(path, old + 1, if_value=old) for path in paths] for old in numbers)
                    return [asyncio.create_task(client.transact(each)) for each in steps]

                sent = send(range(count // 2))
                await sent[0]
                self.cluster.crash(node)
                await asyncio.gather(*sent, *send(range(count // 2, count)))
                batches = events.batches()
                for number in range(count + 1):
                    self.assertEqual(values(await anext(batches)), [number, number])


class Batches(FakeCase):
    async def greet(self, name: str, verdict: Any = "fresh", last: int = 0) -> Peer:
        peer = await self.accept(name)
        await peer.next()
        await peer.welcome(verdict, last)
        return peer

    async def test_a_batch_continues_after_a_reconnect_and_includes_a_whole_reset(self) -> None:
        client, peer = await asyncio.gather(self.enterAsyncContext(quorate.connect(URLS["n1"])), self.greet("n1"))
        subscribing = asyncio.create_task(self.enterAsyncContext(client.subscribe("?.*")))
        await peer.next()

        async def send_initial(position: str, request: int, value: int) -> None:
            await peer.send(p=position, initial={"request": request, "bulk": 1})
            for path in "ab":
                await peer.send(item={"t": path, "path": path, "type": "json"}, version=position, v=value)
            await peer.send(bulk_end={"count": 2})

        await peer.send(ok=[1, 1, "1.0"])
        await peer.send(p="1.0", events={"lineage": "9"})
        await send_initial("1.0", 1, 1)
        batches = (await subscribing).batches()
        await peer.send(p="2.0", t="a", v=2)
        await peer.socket.close()
        peer = await self.greet("n2", {"continuous": {"position": "1.0"}}, 1)
        await peer.send(p="1.0", events={"lineage": "9"})
        for position, path, value in [("2.0", "a", 2), ("2.0.1", "b", 2), ("3.0", "a", 3)]:
            await peer.send(p=position, t=path, v=value)
        await peer.send(p="9.0", reset={"reason": "purged", "lineage": "9"})
        await send_initial("9.0", 0, 9)
        self.assertEqual([values(await anext(batches)) for _ in range(3)], [[1, 1], [2, 2], [3, 9, 9]])
