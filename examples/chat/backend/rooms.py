"""Decides who is in which room, and gives each session the rooms of its user."""

import re
from functools import partial

import quorate
from outages import persist

NAME = re.compile(r"[a-z0-9]{1,20}")
ROOMS_PER_USER = 100
SERIES = {"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 1000"}


class Rooms:
    def __init__(self, client: quorate.Client) -> None:
        self._client = client

    async def serve_requests(self) -> None:
        async with self._client.handle("membership", properties=["$Principal"]) as requests:
            async for request in requests:
                sender = request.properties["$Principal"].removeprefix("chat:")
                try:
                    await self._change(sender, request.value)
                except ValueError as error:
                    request.reject(str(error))
                except quorate.QuorateError as error:
                    request.reject(f"The backend could not finish the change: {error}")
                else:
                    request.respond(True)

    async def _change(self, sender: str, wish: object) -> None:
        match wish:
            case {"room": str(room), "user": str(user), "member": bool(joins)} if all(
                map(NAME.fullmatch, [room, user])
            ):
                path = f"rooms/{room}/members"
            case _:
                raise ValueError("A name has 1 to 20 lower-case letters and digits.")
        members = set(await self._client.get(path, [], read="linearizable"))
        if members and sender not in members:
            raise ValueError(f"The room {room} exists, and only its members can add you.")
        if not members:
            if user != sender:
                raise ValueError(f"There is no room {room}.")
            # Whoever names a room first is its first member, and must not see the remains of an interrupted deletion.
            await self._delete(room)
        rooms = set(await self._client.get(f"memberships/{user}", [], read="linearizable"))
        if joins and len(rooms) >= ROOMS_PER_USER:
            raise ValueError(f"{user} is in too many rooms.")
        await self._client.add(f"rooms/{room}/messages", properties=SERIES)
        # In this order, a room lists everybody who can read it, even if the backend stops in between.
        if joins:
            await persist(partial(self._client.set, path, sorted(members | {user})))
            await persist(partial(self._assign, user, sorted(rooms | {room})))
        else:
            await persist(partial(self._assign, user, sorted(rooms - {room})))
            await persist(partial(self._client.set, path, sorted(members - {user})))
            if members <= {user}:
                await self._delete(room)

    async def _delete(self, room: str) -> None:
        for selector in (f"?rooms/{room}//", f"?pictures/{room}//", f"?answers/{room}//", f"?read/.*/{room}"):
            await persist(partial(self._client.remove, selector))

    async def _assign(self, user: str, rooms: list[str]) -> None:
        """New sessions take their rooms from the topic, so it is written first."""
        await self._client.set(f"memberships/{user}", rooms)
        await self._client.change_sessions(filter=f'$Principal is "chat:{user}"', properties={"Rooms": rooms})
