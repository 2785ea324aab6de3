"""Delays TCP on loopback, as tests/manual/timing/relay.py delays UDP: `tcp_relay.py NETWORK LISTEN:TARGET…`.

The file NETWORK has the time of one way in milliseconds, and may change while the relays run.
"""

import asyncio
import os
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

HOST = "127.0.0.1"


class Relays:
    delay = 0.0

    async def run(self, network: Path, pairs: list[str]) -> None:
        parent, servers = os.getppid(), []
        for listen, target in (map(int, pair.split(":")) for pair in pairs):
            servers.append(await asyncio.start_server(partial(self.accept, target), HOST, listen))
        while os.getppid() == parent:
            self.delay = float(network.read_text()) / 1000
            await asyncio.sleep(0.1)

    async def accept(self, target: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection(HOST, target)
            await asyncio.gather(self.copy(reader, far_writer), self.copy(far_reader, writer))
        writer.close()

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        held: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def release() -> None:
            while True:
                due, data = await held.get()
                await asyncio.sleep(due - time.monotonic())
                if not data:
                    return writer.close()
                writer.write(data)

        releasing = asyncio.create_task(release())
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                held.put_nowait((time.monotonic() + self.delay, data))
        held.put_nowait((time.monotonic() + self.delay, b""))
        await releasing


if __name__ == "__main__":
    asyncio.run(Relays().run(Path(sys.argv[1]), sys.argv[2:]))
