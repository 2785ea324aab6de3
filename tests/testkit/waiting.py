"""Polls for conditions."""

import os
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# The time limit of whatever normally takes a moment. It is long, because the machine may be busy.
PATIENCE_S = int(os.environ.get("PATIENCE", "60"))


def within(seconds: float, condition: Callable[[], T], pause_s: float = 0.05) -> T | None:
    """Returns the first true result of `condition`, or None when the time is over."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() >= deadline:
            return None
        time.sleep(pause_s)
    return found


def wait(what: str, condition: Callable[[], T], seconds: float = PATIENCE_S) -> T:
    """Returns the first true result of `condition`. It may raise meanwhile, because a node may not answer yet."""
    last_error: Exception | None = None

    def attempt() -> T | None:
        nonlocal last_error
        try:
            return condition()
        except Exception as error:
            last_error = error
            return None

    if (found := within(seconds, attempt, 0.1)) is None:
        raise TimeoutError(f"not in time: {what}" + (f" ({last_error})" if last_error else ""))
    return found
