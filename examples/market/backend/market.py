"""Publishes prices, and turns the requests of visitors into orders."""

import asyncio
import random
import re
import time

import quorate

PRICES = {"gold": 1943.50, "silver": 23.10, "copper": 3.75}
ORDER_ID = re.compile(r"[0-9a-f-]{36}")
UNSATISFIED_CONSTRAINT = 306
DEADLINE = 506


class Market:
    def __init__(self, client: quorate.Client) -> None:
        self._client = client
        self._prices = dict(PRICES)

    async def publish_prices(self) -> None:
        while True:
            for metal, price in self._prices.items():
                self._prices[metal] = round(price * random.uniform(0.995, 1.005), 2)
                try:
                    await self._client.set(f"prices/{metal}", self._prices[metal], type="double")
                except quorate.QuorateError as error:
                    # The next price replaces one that was lost in an outage.
                    if error.code != DEADLINE and not error.outcome_unknown:
                        raise
            await asyncio.sleep(0.5)

    async def take_orders(self) -> None:
        async with self._client.handle("buy", properties=["$Principal"]) as requests:
            async for request in requests:
                try:
                    # The cluster says who has sent the request. The value is whatever the visitor likes.
                    await self._order(request.properties["$Principal"], request.value)
                except (ValueError, quorate.QuorateError) as error:
                    request.reject(str(error))
                else:
                    request.respond(True)

    async def _order(self, principal: str, wish: object) -> None:
        issuer, _, user = principal.partition(":")
        if issuer != "market":
            raise ValueError("only visitors can buy")
        match wish:
            case {"id": str(order), "metal": str(metal)} if ORDER_ID.fullmatch(order) and metal in self._prices:
                value = {"metal": metal, "price": self._prices[metal], "time": round(1000 * time.time())}
            case _:
                raise ValueError("an order needs an identifier and the name of a metal")
        path = f"orders/{user}/{order}"
        await self._client.add(path)
        try:
            await self._client.set(path, value, if_version=None)
        except quorate.QuorateError as error:
            # The page repeats a request whose reply was lost. The first one counts.
            if error.code != UNSATISFIED_CONSTRAINT:
                raise
