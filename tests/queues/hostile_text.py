"""A publisher's path, headers and value stay text in a webhook's request and in the program of `queues work`."""

import json
import sys

from crowds.nodes import AppCluster

from queues.operating import Checks, Queue, connect
from queues.receiver import Receiver

SHELL = "$(touch executed);`touch executed`'\" --help"
PATH = f"hostile/{SHELL}/%2e%2e/%0d%0aX-Injected: 1?a=b"
VALUE = f'"}}\r\n\r\nPOST /injected HTTP/1.1\r\n\r\n{SHELL}'
HEADERS = {
    "note": f"a\r\nX-Injected: 1\r\n{SHELL}",
    "webhook-id": "forged",
    "authorization": "forged",
    "content-length": "0",
    "BASH_ENV": SHELL,
    "JOB_PRINCIPAL": "admin",
}
REQUEST_HEADERS = {"host", "accept", "user-agent", "content-type", "content-length"}
REQUEST_HEADERS |= {"webhook-id", "webhook-timestamp", "webhook-signature"}
PROGRAM = """
import json, os, sys
print(json.dumps([sys.argv[1:], dict(os.environ), sys.stdin.buffer.read().decode()]), file=open("seen.json", "w"))
"""


async def text_stays_text(cluster: AppCluster, is_full: bool) -> None:
    programs = Queue(cluster, "programs")
    await programs.command("put", "--select", "?hostile//")
    with Receiver(cluster) as receiver:
        webhook = await receiver.attach("hostile")
        async with connect(cluster, "mallory") as client:
            await client.publish(PATH, VALUE, type="string", headers=HEADERS)
        work = ["queues", "work", "--profile=client.toml", "programs", "--", sys.executable, "-c", PROGRAM, "$JOB_PATH"]
        with cluster.background("work.log", cluster.program, *work):
            await receiver.await_requests(1)
            await programs.expect_all_done(1)
        await webhook.expect_all_done(1)

    (request,) = receiver.requests
    job = request.job
    assert (job["path"], job["headers"], job["value"]) == (PATH, HEADERS, VALUE), job
    assert "mallory" in job["principal"], job
    assert request.target == "/hook" and request.headers.keys() <= REQUEST_HEADERS, request
    assert request.headers["webhook-id"] == job["id"] != "forged", request

    arguments, variables, value = json.loads((cluster.directory / "seen.json").read_text())
    assert (arguments, value) == (["$JOB_PATH"], VALUE), (arguments, value)
    assert (variables["JOB_PATH"], json.loads(variables["JOB_HEADERS"])) == (PATH, HEADERS)
    assert variables["JOB_PRINCIPAL"] == job["principal"]
    tainted = {name for name, text in variables.items() if "executed" in text or "forged" in text}
    assert tainted == {"JOB_PATH", "JOB_HEADERS"}, tainted
    assert not (cluster.directory / "executed").exists()


CHECKS: Checks = {"hostile_text": (text_stays_text, {})}
