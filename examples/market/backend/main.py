"""The backend of the example: `../run` starts it."""

import argparse
import asyncio
import contextlib
import os
import signal
import threading
from pathlib import Path

import quorate
from market import Market
from tokens import Signer
from web import web_server

# Tokens are short-lived. The page asks for the next one in time.
TOKEN_SECONDS = int(os.environ.get("MARKET_TOKEN_SECONDS", "300"))


async def main(data: Path, page: Path, port: int, nodes: list[str]) -> None:
    signer = Signer(data / "signing-key.pem")
    password = (data / "backend.password").read_text()
    server = web_server(port, page, nodes, lambda user: signer.token(user, TOKEN_SECONDS))
    async with quorate.connect(*nodes, principal="backend", password=password) as client:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(f"Open http://127.0.0.1:{port} in two windows, with different names", flush=True)
        market = Market(client)
        work = asyncio.gather(market.publish_prices(), market.take_orders())
        for stop in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(stop, work.cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await work


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--data", type=Path, required=True, help="the folder with the key and the password")
    parser.add_argument("--page", type=Path, required=True, help="the folder with the built page")
    parser.add_argument("--port", type=int, default=8000)
    parser.add_argument("nodes", nargs="+", help="the web addresses of the nodes")
    asyncio.run(main(**vars(parser.parse_args())))
