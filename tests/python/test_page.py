"""The examples of the manual's Python page have correct types, and print what the page shows."""

import asyncio
import os
import re
import shlex
import subprocess
import sys
import textwrap

from dev_cluster import BASE_PORT, PROGRAM, ROOT, ClusterCase


class Page(ClusterCase):
    def test_examples(self) -> None:
        page = (ROOT / "docs/clients/python.md").read_text()
        page = re.sub(r"http://127\.0\.0\.1:74(\d)3", lambda found: self.cluster.urls[int(found[1])], page)
        frame, *examples = re.findall(r"```python\n(.*?)```", page, re.S)
        outputs = re.findall(r"```text\n(.*?)```", page, re.S)
        self.assertEqual(len(examples), 21)
        folder = self.cluster.directory.parent
        (folder / "quorate").symlink_to(PROGRAM)
        environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
        environment["QUORATE_PROFILE"] = str(self.cluster.directory / "client.toml")
        [rule] = re.findall(r"`(set authentication handlers .*?)`", page)
        self.cluster.apply(rule)
        [put] = re.findall(r"`quorate (queues put .*?)`", page)
        asyncio.run(self.cluster.command(*shlex.split(put)))
        for number, (example, output) in enumerate(zip(examples, outputs, strict=True)):
            file = folder / f"example_{number}.py"
            is_program = "quorate.sync" in example
            file.write_text(example if is_program else frame.replace("    ...\n", textwrap.indent(example, "    ")))
            ran = subprocess.run(
                [sys.executable, file], cwd=folder, env=environment, capture_output=True, text=True, timeout=60
            )
            # The client whose session an example closes may log that.
            errors = re.sub(r"session \w+ has ended: .*\(221\)\n", "", ran.stderr)
            self.assertEqual((errors, ran.stdout, ran.returncode), ("", output, 0))
        (folder / "mypy.ini").write_text(
            "[mypy]\n[mypy-pandas]\nignore_missing_imports = true\nfollow_imports = skip\n"
        )
        subprocess.run([sys.executable, "-m", "mypy", "--strict", *folder.glob("*.py")], cwd=folder, check=True)

    async def test_the_mqtt_worker_finishes_a_job(self) -> None:
        [example] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/mqtt/workers.md").read_text(), re.S)
        await self.cluster.command("queues", "put", "readings", "--select", "?meters//")
        await self.cluster.command("topics", "set", "meters/7", "1250", "--add", "string")
        command = [sys.executable, "-c", example.replace("7404", str(BASE_PORT + 4))]
        worker = await asyncio.create_subprocess_exec(
            *command, cwd=self.cluster.directory.parent, stdout=subprocess.PIPE
        )
        try:
            while not re.search('"done":1,.*"name":"readings"', await self.cluster.command("queues", "list", "--json")):
                self.assertIsNone(worker.returncode)
        finally:
            if worker.returncode is None:
                worker.kill()
            output, _ = await worker.communicate()
        self.assertEqual(output, b"meters/7 1250\n")
