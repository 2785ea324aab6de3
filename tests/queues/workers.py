"""A worker process for the queue `jobs`. Usage: workers.py KIND LIFETIME PASSWORD PORT...

It prints the number of each job before it acknowledges the job. After LIFETIME jobs, it kills itself while it holds the
next one, which is therefore lost unless the queue delivers it again.
"""

import asyncio
import itertools
import json
import os
import signal
import subprocess
import sys
import time
from typing import Any

# A node that is down refuses connections at once, so a worker without this pause would spin.
FAILURE_PAUSE_S = 0.1
BATCH = 16


class Worker:
    def __init__(self, lifetime: int, password: str, ports: list[int]) -> None:
        self.lifetime, self.password, self.ports = lifetime, password, ports

    def handle(self, value: str) -> None:
        if self.lifetime == 0:
            os.kill(os.getpid(), signal.SIGKILL)
        self.lifetime -= 1
        os.write(sys.stdout.fileno(), b"%d\n" % int(value))

    def curl(self) -> None:
        done: list[str] = []
        for port in itertools.cycle(self.ports):
            body = json.dumps({"max": BATCH, "wait": "5s", "done": done})
            url = f"http://127.0.0.1:{port}/v1/queues/jobs/take"
            options = ["--silent", "--noproxy", "*", "--user", f"backend:{self.password}", "--json", body]
            answer = subprocess.run(["curl", *options, "--write-out", "%{http_code}", url], stdout=subprocess.PIPE)
            if answer.returncode or answer.stdout.endswith((b"503", b"504")):
                time.sleep(FAILURE_PAUSE_S)
                continue
            assert answer.stdout.endswith(b"200"), answer.stdout
            jobs = json.loads(answer.stdout[:-3])["jobs"]
            for job in jobs:
                self.handle(job["value"])
            done = [job["receipt"] for job in jobs]

    def paho(self) -> None:
        from paho.mqtt.client import Client, MQTTMessage, MQTTv5
        from paho.mqtt.enums import CallbackAPIVersion

        def on_message(client: Client, _: Any, message: MQTTMessage) -> None:
            self.handle(message.payload.decode())
            client.ack(message.mid, message.qos)

        for port in itertools.cycle(self.ports):
            client = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5, manual_ack=True, reconnect_on_failure=False)
            client.username_pw_set("backend", self.password)
            client.on_connect = lambda client, *_: client.subscribe("$share/jobs/jobs/#", qos=1)
            client.on_message = on_message
            try:
                client.connect("127.0.0.1", port)
                client.loop_forever()
            except ConnectionError:
                pass
            time.sleep(FAILURE_PAUSE_S)

    def library(self) -> None:
        import quorate

        async def handle(job: quorate.Job) -> None:
            self.handle(job.value)

        async def work() -> None:
            addresses = [f"http://127.0.0.1:{port}" for port in self.ports]
            async with quorate.connect(*addresses, principal="backend", password=self.password, timeout=60) as client:
                await client.work("jobs", handle, concurrency=BATCH)

        asyncio.run(work())


if __name__ == "__main__":
    kind, lifetime, password, *ports = sys.argv[1:]
    getattr(Worker(int(lifetime), password, list(map(int, ports))), kind)()
