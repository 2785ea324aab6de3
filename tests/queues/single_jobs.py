"""An operator lists, inspects, runs and deletes single jobs with the command line."""

import asyncio
import json

from crowds.nodes import AppCluster

from queues.operating import Checks, Queue


async def single_jobs(cluster: AppCluster, _is_full: bool) -> None:
    queue = Queue(cluster, "reminders")
    await queue.put()
    for name in ("ann", "bob", "eve"):
        value = ["set", f"reminders/{name}", json.dumps({"to": name}), "--add", "json"]
        await asyncio.to_thread(cluster.run, "topics", *value, "--header", "quorate-delay=2h")
    ann, bob, eve = map(json.loads, (await queue.command("jobs", "--json")).splitlines())
    assert (ann["state"], ann["value"], ann["attempt"]) == ("delayed", {"to": "ann"}, 0), ann
    assert 3_600_000 < ann["remaining_ms"] < 7_300_000, ann
    shown = await queue.command("jobs", eve["position"])
    assert '"eve"' in shown and "delayed" in shown, shown

    await queue.command("retry", ann["position"])
    await queue.command("drop", bob["position"])
    await queue.expect(waiting=1, delayed=1)
    for state, path in (("waiting", ann["path"]), ("delayed", eve["path"])):
        _, row = (await queue.command("jobs", "--state", state)).splitlines()
        assert row.split()[1:3] == [state, path], row


CHECKS: Checks = {"single_jobs": (single_jobs, {})}
