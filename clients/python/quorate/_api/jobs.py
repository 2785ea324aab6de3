"""The jobs of work queues: `docs/reference/jobs.md`."""

import math
from typing import Any

from .._protocol.encoding import Json, decode, time_of
from .._values import TopicType
from .base import Base

BATCH_JOBS_MAX = 256
ERROR_LETTERS_MAX = 256
DELAY_MS_MAX = 30 * 24 * 3_600_000


class JobFields:
    """`id` is the same in all attempts, which count from 1. `error` is the reason why an earlier attempt has failed."""

    def __init__(self, fields: Json) -> None:
        self.id: str = fields["id"]
        self.receipt: str = fields["receipt"]
        self.path: str = fields["path"]
        self.type: TopicType = fields["type"]
        self.value: Any = decode(self.type, fields["value"])
        self.removed: bool = fields["removed"]
        self.headers: dict[str, str] = fields["headers"]
        self.principal: str = fields["principal"]
        self.position: str = fields["position"]
        self.time = time_of(fields["timestamp_ms"])
        self.attempt: int = fields["attempt"]
        self.lease: float = fields["lease_ms"] / 1000
        self.error: str | None = fields.get("error")

    def __repr__(self) -> str:
        return f"Job(id={self.id!r}, path={self.path!r}, attempt={self.attempt})"


class Job(JobFields):
    """A leased job. Times are in seconds. Each method returns False if the receipt is no longer valid."""

    def __init__(self, client: Base, queue: str, fields: Json) -> None:
        super().__init__(fields)
        self._client = client
        self._queue = queue
        self._fields = fields
        self._own_report: Json | None = None  # The first result. A worker repeats it unless it has been answered.
        self._is_settled = False

    async def done(self) -> bool:
        return await self._settle("done")

    async def retry(self, error: object = None, delay: float | None = None) -> bool:
        """Reports a failed attempt. `delay` replaces the backoff."""
        return await self._settle("retry", error, delay)

    async def reject(self, error: object = None) -> bool:
        """Moves the job to the dead list."""
        return await self._settle("reject", error)

    async def extend(self, duration: float | None = None) -> bool:
        return await self._settle("extend", None, duration)

    async def release(self, delay: float | None = None) -> bool:
        """Returns the job without using an attempt."""
        return await self._settle("release", None, delay)

    async def _settle(self, result: str, error: object = None, delay: float | None = None) -> bool:
        report = self._report(result, error, delay)
        # An invalid report would make the node refuse the worker's whole command.
        if result != "extend" and 0 <= report.get("delay_ms", 0) <= DELAY_MS_MAX:
            self._own_report = self._own_report or report
        answer = await self._client._write({"take_jobs": {"queue": self._queue, "settle": [report]}})
        self._is_settled |= result != "extend"
        return not answer["reply"]["jobs"]["stale"]

    def _report(self, result: str, error: object = None, delay: float | None = None) -> Json:
        report: Json = {"receipt": self.receipt, "result": result}
        if error is not None:
            report["error"] = str(error)[:ERROR_LETTERS_MAX].encode(errors="replace").decode()
        if delay is not None:
            report["delay_ms"] = math.ceil(1000 * delay)
        return report
