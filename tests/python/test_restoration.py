"""A renewed session that gets its role from a control client, a moment after it has opened."""

import asyncio
from unittest.mock import patch

import quorate
from quorate._protocol import restoration
from test_subscriptions import SubscriptionCase, until

RULES = """
add principal "desk" "a long password" []
set "TRADER" path "book" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC]
set "TRADER" permissions [REGISTER_HANDLER AUTHENTICATE]
set "VIP" path "vip" permissions [SELECT_TOPIC READ_TOPIC]
"""


class LateRoles(SubscriptionCase):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.cluster.apply(RULES)

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.logs = self.enterContext(self.assertLogs("quorate", "WARNING"))
        await self.admin.transact(quorate.Set(path, 1) for path in ("book/0", "book/will", "vip"))
        self.desk = await self.connect(principal="desk", password="a long password", reconnect_timeout=3)
        await self.grant("TRADER", "VIP")

    async def grant(self, *roles: str) -> None:
        await self.admin.change_sessions(self.desk.session_id, add_roles=roles)
        while roles[0] not in (await self.desk._session.read("session_info", 30))["roles"]:
            await asyncio.sleep(0.05)

    async def renew(self) -> None:
        self.relay.cut()
        await self.admin.set("unrelated", self.desk.session_id)  # The next read then knows this session.
        await self.until_gone(f"test is '{self.id()}'")
        self.relay.mend()

    async def test_subscriptions_handlers_and_the_will_return_with_the_role(self) -> None:
        vip, book = await self.desk.subscribe("vip"), await self.desk.subscribe("book/0")
        requests = await self.enterAsyncContext(self.desk.handle("book"))
        logins = await self.enterAsyncContext(self.desk.authenticator("staff"))
        login = asyncio.ensure_future(anext(logins))
        events = await self.desk.events()
        await self.desk.set_will("book/will", "gone", delay=1)
        for stream in (vip, book, events):
            await until("initial", stream)
        for _ in range(2):
            await self.renew()
            for stream in (vip, book, events):
                self.assertEqual(await until("initial", stream), ["reset"])
        await self.admin.set("book/will", "here")
        await self.grant("TRADER")
        self.assertEqual(
            [(it.kind, it.value) for it in await anext(book.batches())], [("subscribed", None), ("value", 1)]
        )
        await self.admin.set("book/0", 2)
        self.assertEqual([it.value for it in await anext(book.batches())], [2])
        await vip.close()
        await asyncio.wait([self.desk._session.restoration._task or login])
        asking = asyncio.create_task(self.admin.request("book", 1))
        (await anext(requests)).respond("answer")
        self.assertEqual(await asking, "answer")
        self.assertFalse(login.done())
        login.cancel()
        await self.renew()
        self.assertEqual(await self.admin.get("book/will"), "gone")

    async def test_one_subscription_tries_for_all_until_the_last_round(self) -> None:
        self.enterContext(patch.object(restoration, "GRANT_S", 1))
        rows = [await self.desk.subscribe(f"book/{number}") for number in range(20)]
        outbox = self.desk._session.outbox
        submit = self.enterContext(patch.object(outbox, "submit", wraps=outbox.submit))
        await self.renew()
        for row in rows:
            with self.fails(401):
                await until("lagged", row)
        attempts = sum(call.args[0]["select"]["select"] for call in submit.call_args_list)
        self.assertIn(attempts - 2 * len(rows), range(1, 5))

    async def test_a_cleared_will_does_not_return(self) -> None:
        book = await self.desk.subscribe("book/0")
        await self.desk.set_will("book/will", "gone", delay=1)
        await until("initial", book)
        await self.renew()
        await until("initial", book)
        await self.desk.clear_will()
        await self.admin.set("book/will", "here")
        await self.grant("TRADER")
        await until("value", book)
        await self.renew()
        self.assertEqual(await self.admin.get("book/will"), "here")
