"""Login with JSON Web Tokens, which the program in `docs/secure/jwt.md` signs."""

import asyncio
import contextlib
import io
import re
import subprocess
import time
from typing import Any
from unittest.mock import patch

import quorate
from dev_cluster import ROOT, ClusterCase, next_value
from quorate._protocol import credentials


class WebTokens(ClusterCase):
    async def trust_the_signer(self) -> dict[str, Any]:
        """Runs the page's command and program, applies its rules, and returns the program's names."""
        page = (ROOT / "docs/secure/users.md").read_text() + (ROOT / "docs/secure/jwt.md").read_text()
        [command] = re.findall(r"`(openssl genpkey .*?)`", page)
        program = next(it for it in re.findall(r"```python\n(.*?)```", page, re.S) if "signing.pem" in it)
        rules = next(it for it in re.findall(r"```text\n(.*?)```", page, re.S) if "users/{$Principal}" in it)
        names: dict[str, Any] = {}
        with contextlib.chdir(self.cluster.directory), contextlib.redirect_stdout(io.StringIO()) as statement:
            await asyncio.to_thread(subprocess.check_call, command.split())
            exec(program, names)
        await self.cluster.add_rules(rules + statement.getvalue())
        return names

    async def test_a_token_is_renewed_and_a_refused_one_is_explained(self) -> None:
        signer = await self.trust_the_signer()

        def signed(seconds: float, audience: str = "quorate") -> str:
            claims = {"iss": "https://app.example", "aud": audience, "sub": "ann", "exp": int(time.time() + seconds)}
            return str(signer["jwt"].encode(claims, signer["KEY"], algorithm="EdDSA", headers={"kid": "1"}))

        def token() -> str:
            return signed(60) if is_first else str(signer["token"]("ann"))

        # The first token is renewed after a second, and leaves a busy machine a minute to do so.
        self.enterContext(patch.object(credentials, "RENEWAL_SHARE", 1 / 60))
        is_first, urls = True, self.cluster.urls
        async with self.cluster.connect() as admin, quorate.connect(*urls, token=token) as ann:

            async def expiries() -> dict[str, bool]:
                """For each of her sessions, whether it has the page's token of an hour."""
                sessions = await admin.sessions("$Principal is 'app:ann'")
                return {it.id: int(it.properties["$ExpiryTime"]) > 1000 * (time.time() + 600) for it in sessions}

            await ann.set("users/app:ann/note", "first", type="string")
            async with ann.subscribe("users/app:ann/note") as events:
                self.assertEqual((await next_value(events)).value, "first")
                before = await expiries()
                self.assertEqual(list(before.values()), [False])
                is_first = False
                while not all((after := await expiries()).values()):
                    await asyncio.sleep(0.1)
                self.assertEqual(after.keys(), before.keys())
                await ann.set("users/app:ann/note", "second", type="string")
                self.assertEqual((await next_value(events)).value, "second")
            with self.fails(401):
                await ann.set("users/app:bob/note", "foreign", type="string")

        with self.fails(408, r"has passed; request a new token"):
            await quorate.connect(*urls, token=signed(-120))
        with self.fails(402, r"^(?!.*password).*another audience \(aud\); request a token .* \(402\)"):
            await quorate.connect(*urls, token=signed(600, "other"))
