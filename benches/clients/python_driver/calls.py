"""The values, and the rows that are one call with the same arguments in the asyncio and the blocking client."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from row import Row

Call = Callable[[int], Any]


def values(row: Row) -> Call:
    data = Path(row.noise).read_bytes()
    text = data.decode()

    def value_of(number: int) -> Any:
        start = number * row.stride % row.span
        return (
            data[start : start + row.size] if row.binary else {"n": number, "text": text[start : start + row.letters]}
        )

    return value_of


def calls(row: Row, client: Any, step_type: Callable[[str, Any], object]) -> dict[str, Call]:
    value_of, first = values(row), f"{row.branch}/0"
    return {
        "write": lambda n: client.set(f"{row.branch}/{n % row.topics}", value_of(n)),
        "get": lambda n: client.get(f"{row.branch}/{n % row.topics}"),
        "patch": lambda n: client.patch(first, [{"op": "replace", "path": "/n", "value": n}]),
        "append": lambda n: client.append(first, value_of(n)),
        "session": lambda _: client.session(client.session_id),
        "ask": lambda n: client.request("echo", value_of(n)),
        "transact": lambda n: client.transact(
            [
                step_type(f"{row.branch}/{(n + step) % row.topics}", value_of(n + step * 1000))
                for step in range(row.steps)
            ]
        ),
    }


def login(row: Row, number: int = 0) -> dict[str, Any]:
    if row.users:
        return {"token": row.tokens[number % len(row.tokens)]}
    return {"principal": "admin", "password": row.password}
