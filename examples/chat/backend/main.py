"""The backend of the chat: `../run` starts it."""

import argparse
import asyncio
import contextlib
import signal
import threading
from functools import partial
from pathlib import Path

import quorate
from rooms import Rooms
from tickets import request_ticket
from web import web_server


async def main(data: Path, page: Path, port: int, proxy: str, nodes: list[str]) -> None:
    password = (data / "chat.password").read_text()
    loop = asyncio.get_running_loop()
    async with quorate.connect(*nodes, principal="chat", password=password) as client:
        ticket = partial(request_ticket, nodes, password)
        server = web_server(port, page, [proxy] if proxy else nodes, ticket)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(f"Open {proxy or f'http://127.0.0.1:{port}'} in two windows, with different names", flush=True)
        work = asyncio.create_task(Rooms(client).serve_requests())
        loop.add_signal_handler(signal.SIGTERM, work.cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await work


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--data", type=Path, required=True, help="the folder with the password")
    parser.add_argument("--page", type=Path, required=True, help="the folder with the built page")
    parser.add_argument("--port", type=int, default=8000)
    parser.add_argument("--proxy", default="", help="the address of a reverse proxy for the page and the nodes")
    parser.add_argument("nodes", nargs="+", help="the web addresses of the nodes")
    asyncio.run(main(**vars(parser.parse_args())))
