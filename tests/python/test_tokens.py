"""Token callbacks, and new credentials for an open client."""

import asyncio
import itertools
import time
from contextlib import AsyncExitStack
from unittest.mock import patch

import quorate
from dev_cluster import ClusterCase, next_value
from fake_node import URLS, FakeCase
from quorate._protocol import credentials


class Renewal(FakeCase):
    async def test_a_token_is_renewed_by_the_clock_of_the_cluster_and_after_failures(self) -> None:
        numbers = itertools.count(1)

        def token() -> str:
            if (number := next(numbers)) == 2:
                raise OSError("the provider is down")
            return f"token {number}"

        connecting = asyncio.ensure_future(quorate.connect(URLS["n1"], token=token))
        peer = await self.accept("n1")
        self.assertEqual((await peer.next())["hello"]["credentials"], {"token": "token 1"})
        await peer.welcome()
        self.addAsyncCleanup((await connecting).close)

        async def expect(query: object, answer: object) -> None:
            line = await peer.next()
            self.assertEqual(line["read"]["query"], query)
            await peer.answer(line["r"], answer)

        start = round(1000 * (time.time() + 86_400))  # The cluster's clock is a day ahead.
        with self.assertLogs("quorate", "WARNING") as logs:
            for seconds, queries in [
                (1, [("token 3", {"refused": {"code": 402}}), ("token 4", "configured")]),
                (3600, []),
            ]:
                times = {"$StartTime": str(start), "$ExpiryTime": str(start + 1000 * seconds)}
                await expect("session_info", {"session": {"principal": "ann", "properties": times}})
                for text, answer in queries:
                    await expect({"reauthenticate": {"token": text}}, answer)
        self.assertEqual(["provider is down" in line for line in logs.output], [True, False])
        await asyncio.sleep(0.5)
        self.assertTrue(peer.lines.empty())

    async def test_a_callback_that_hangs_or_is_cancelled_is_called_again(self) -> None:
        self.enterContext(patch.object(credentials, "CALLBACK_S_MIN", 0.1))
        numbers = itertools.count(1)

        async def token() -> str:
            if (number := next(numbers)) in (2, 3):
                pending = asyncio.Future[None]()
                if number == 3:
                    pending.cancel()
                await pending
            return f"token {number}"

        connecting = asyncio.ensure_future(quorate.connect(URLS["n1"], token=token, timeout=3600))
        peer = await self.accept("n1")
        await peer.next()
        await peer.welcome()
        self.addAsyncCleanup((await connecting).close)
        with self.assertLogs("quorate", "WARNING") as logs:
            times = {"$StartTime": "0", "$ExpiryTime": "500"}
            await peer.answer((await peer.next())["r"], {"session": {"principal": "ann", "properties": times}})
            self.assertEqual((await peer.next())["read"]["query"], {"reauthenticate": {"token": "token 4"}})
        self.assertRegex(" ".join(logs.output), "did not return.*was cancelled")

    async def test_a_change_of_credentials_waits_for_a_renewal_that_was_sent(self) -> None:
        connecting = asyncio.ensure_future(quorate.connect(URLS["n1"], token=lambda: "old"))
        peer = await self.accept("n1")
        await peer.next()
        await peer.welcome()
        self.addAsyncCleanup((client := await connecting).close)
        await peer.answer(
            (await peer.next())["r"],
            {"session": {"principal": "ann", "properties": {"$StartTime": "0", "$ExpiryTime": "0"}}},
        )
        renewal = await peer.next()
        changing = asyncio.create_task(client.reauthenticate(token="new"))
        await asyncio.sleep(0.2)
        self.assertTrue(peer.lines.empty())
        await peer.answer(renewal["r"], "configured")
        while (line := await peer.next())["read"]["query"] != {"reauthenticate": {"token": "new"}}:
            self.assertEqual(line["read"]["query"], "session_info")
            await peer.answer(line["r"], {"session": {"principal": "ann", "properties": {}}})
        await peer.answer(line["r"], "configured")
        await changing

    async def test_a_faulty_callback_fails_the_connect(self) -> None:
        with self.assertRaises(ZeroDivisionError):
            await quorate.connect(URLS["n1"], token=lambda: str(1 / 0))
        with self.assertRaisesRegex(TypeError, "must return a str"):
            await quorate.connect(URLS["n1"], token=lambda: b"secret")  # type: ignore[arg-type]
        with self.assertRaisesRegex(TimeoutError, "token callback"):
            await quorate.connect(URLS["n1"], token=lambda: asyncio.sleep(60, ""), timeout=0.2)


class Tokens(ClusterCase):
    async def expiries(self, client: quorate.Client, team: str) -> list[int]:
        return [int(session.properties.get("$ExpiryTime", 0)) for session in await client.sessions(f"team is '{team}'")]

    async def test_a_client_and_its_subscription_outlive_their_first_tokens_without_a_gap(self) -> None:
        self.enterContext(patch.object(credentials, "RENEWAL_SHARE", 0.3))  # A busy machine needs more time to renew.
        async with self.cluster.connect() as admin:
            lifetimes = itertools.repeat(10_000)

            async def token() -> str:
                query = {"add_token": {"principal": "admin", "valid_ms": next(lifetimes)}}
                return str((await admin._session.read(query, 30))["token"])

            await admin.add("renewed", "json", {"CONFLATION": "off"})
            url = admin._session.search.current.removesuffix("/v1/ws")
            async with self.cluster.connect(url, principal=None, token=token, properties={"team": "a"}) as client:
                async with client.subscribe("renewed") as events:
                    lifetimes = itertools.repeat(3_600_000)
                    expired = time.time() + 11
                    for number in itertools.count():
                        await client.set("renewed", number)
                        self.assertEqual((await next_value(events)).value, number)
                        if time.time() > expired:
                            break
                        await asyncio.sleep(0.1)
                    self.assertEqual(
                        [expiry > 1000 * (expired + 60) for expiry in await self.expiries(admin, "a")], [True]
                    )

    async def test_new_credentials_last_when_the_client_subscribes_again(self) -> None:
        token = await self.cluster.command("security", "add-token", "admin")
        async with self.cluster.connect(properties={"team": "b"}) as client, client.subscribe("a"):
            with self.fails(402):
                await client.reauthenticate(principal="admin", password="wrong")
            self.assertEqual(await self.expiries(client, "b"), [0])
            await client.reauthenticate(token=token)
            async with client.subscribe("b"):
                self.assertEqual([expiry > 0 for expiry in await self.expiries(client, "b")], [True])

    async def test_a_login_waits_for_a_handler_that_is_away(self) -> None:
        await self.cluster.add_rules('set authentication handlers ["system" "late"]')
        self.addAsyncCleanup(self.cluster.add_rules, 'set authentication handlers ["system"]')
        with self.fails(0, r"within 1 s.*\(506\)"):
            await self.cluster.connect(principal="ann", password="right", timeout=1)
        waiting = asyncio.ensure_future(self.cluster.connect(principal="ann", password="right"))
        await asyncio.sleep(1)
        async with self.cluster.connect() as server, server.authenticator("late") as logins:
            while not await (await anext(logins)).allow():
                pass
            await (await waiting).close()

    async def test_two_clients_serve_as_one_handler_and_name_the_owners_of_tokens(self) -> None:
        await self.cluster.add_rules('set authentication handlers ["system" "app"]')

        async def serve(logins: quorate.Stream[quorate.LoginRequest]) -> None:
            async for login in logins:
                with self.assertRaisesRegex(ValueError, "principal"):
                    await login.allow()
                await login.allow(principal=f"owner of {login.token}", properties={"seen": login.properties["wish"]})

        urls = self.cluster.urls[:2]
        async with asyncio.timeout(120), asyncio.TaskGroup() as tasks, AsyncExitStack() as stack:
            for url in urls:
                server = await stack.enter_async_context(self.cluster.connect(url))
                tasks.create_task(serve(await stack.enter_async_context(server.authenticator("app"))))
            for url in urls:
                await stack.enter_async_context(quorate.connect(url, token="key", properties={"wish": "tea"}))
            found = await server.sessions("seen is 'tea'")
        self.assertEqual([session.principal for session in found], ["owner of key"] * 2)
