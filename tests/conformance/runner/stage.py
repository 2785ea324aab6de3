"""Three nodes behind relays, and the faults that scenarios inject."""

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path

from testkit.cluster import Cluster
from testkit.issuer import Issuer
from testkit.waiting import PATIENCE_S

from .network import HOST, Relay
from .scenario import Json

NODES = (1, 2, 3)
PASSWORD = "conformance-password"
RULES = f"""
add principal "desk" "{PASSWORD}" ["CLIENT"]
set "TRADER" path "inplay" permissions [SELECT_TOPIC READ_TOPIC]
set "CLIENT" path "inplay" permissions []
set "ADMINISTRATOR" path "inplay" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
"""


class Stage:
    """A scenario names a fault by its method, and a node by its number. The relays keep running during each of them."""

    def __init__(self, program: Path, folder: Path, port: int, drivers: list[str]) -> None:
        self.folder = folder
        self.cluster = Cluster(program, folder, port, len(NODES))
        self.issuer = Issuer("https://app.example", folder / "signing.pem")
        # Each driver has separate relays, so that its traffic can be counted.
        routes = [(name, node) for name in ["advertised", *drivers] for node in NODES]
        self.relays = {
            (name, node): Relay(port + 30 + at, self.cluster.port("client", f"n{node}"))
            for at, (name, node) in enumerate(routes)
        }
        self.settings: Sequence[str] = ()

    async def create(self) -> None:
        self.cluster.create(password=PASSWORD)
        self.usual_settings = {path: path.read_text() for path in self.folder.glob("n?/node.toml")}
        for node in NODES:
            advertised = f"{HOST}:{self.relays['advertised', node].port}"
            self.cluster.configure(f"n{node}", client_advertise=advertised, web_advertise=f"http://{advertised}")
        for relay in self.relays.values():
            await relay.start()
        await self.start()
        await asyncio.to_thread(self.cluster.apply, self.issuer.rule("app", "CLIENT") + RULES)

    def connection(self, driver: str, node: int) -> Json:
        """The default arguments of the call `connect`."""
        address = f"{HOST}:{self.relays[driver, node].port}"
        login = {"ca": str(self.folder / "ca.pem"), "principal": "admin", "password": PASSWORD}
        return {"addresses": [address], "urls": [f"http://{address}"], **login}

    def token(self, user: str, seconds: int) -> str:
        return self.issuer.token(user, iat=None, exp=int(time.time()) + seconds)

    async def run(self, *words: str) -> str:
        """Runs the command line, which bypasses the relays."""
        return (await asyncio.to_thread(self.cluster.run, *words, timeout=PATIENCE_S)).strip()

    async def start(self) -> None:
        for name in self.cluster.names:
            if name not in self.cluster.running:
                self.cluster.start(name)
        await asyncio.to_thread(self.cluster.ready)

    async def kill(self, nodes: Sequence[int] = NODES) -> None:
        for name in self.cluster.running.keys() & {f"n{node}" for node in nodes}:
            self.cluster.kill(name)

    async def mute(self) -> None:
        for relay in self.relays.values():
            relay.passes_answers = False

    async def cut(self) -> None:
        for relay in self.relays.values():
            relay.passes_requests = relay.passes_answers = False

    async def expire(self) -> None:
        await self.cut()
        async with asyncio.timeout(PATIENCE_S / 2):
            while len((await self.run("sessions", "list", "--json")).splitlines()) > 1:
                await asyncio.sleep(0.5)
        for relay in self.relays.values():
            relay.disconnect()

    async def reconnect(self) -> None:
        for relay in self.relays.values():
            relay.disconnect()
            relay.passes_requests = relay.passes_answers = True

    async def backup(self) -> None:
        (self.folder / "backup.gz").unlink(missing_ok=True)
        await self.run("backup", "backup.gz")

    async def restore(self, settings: Sequence[str] = ()) -> None:
        await asyncio.to_thread(self.cluster.restore, "backup.gz")
        for path, usual in self.usual_settings.items():
            path.write_text(usual + "\n".join(settings))
        self.settings = settings
        await self.start()

    async def recover(self) -> None:
        """Removes the faults and sessions of a scenario."""
        await self.reconnect()
        await (self.restore() if self.settings else self.start())
        await self.run("sessions", "close", "--filter", "all")
        for relay in self.relays.values():
            relay.forget_routes()
            relay.received_bytes = 0
