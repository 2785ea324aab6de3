"""Three pods of the manifests are replaced under load, with changing addresses: stateful_set.py PROGRAM SCRATCH."""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

from counter_load import CounterLoad
from manifests import DEPLOY, DOMAIN, PLAIN, Manifests
from pods import Network, Pod

from testkit.reporting import say
from testkit.waiting import wait

# How long names lead to former addresses.
STALE_SECONDS = 2
# Longer than a silent connection between nodes lasts.
UNPLUGGED_SECONDS = 7


def follow_page(program: Path, scratch: Path) -> None:
    """Makes the secret and the profile as docs/operate/kubernetes.md says."""
    page = (DEPLOY.parent / "operate/kubernetes.md").read_text()
    script, profile = (re.findall(f"```{language}\n(.*?)```", page, re.DOTALL)[0] for language in ["sh", "toml"])
    (scratch / "bin").mkdir()
    (scratch / "bin/quorate").symlink_to(program)
    environment = {"PATH": f"{scratch / 'bin'}:{os.defpath}"}
    subprocess.run(["sh", "-ec", script], cwd=scratch, env=environment, stdout=subprocess.DEVNULL, check=True)
    shutil.copytree(scratch / "secret", scratch / "secrets/quorate")
    (scratch / "client.toml").write_text(profile)


class StatefulSet:
    def __init__(self, program: Path, scratch: Path, manifests: Manifests) -> None:
        self.program, self.profile = program, scratch / "client.toml"
        self.manifests, self.network = manifests, Network(scratch)
        self.pods = [Pod(name, self.manifests, program, self.network, scratch) for name in self.manifests.names]

    def create(self) -> None:
        """The last pod first. Until all are there, each is alive and not ready."""
        assert self.manifests.set["podManagementPolicy"] == "Parallel"
        for host, pod in enumerate(reversed(self.pods), 1):
            for waiting in (other for other in self.pods if other.process):
                assert waiting.probe("livenessProbe") and not waiting.probe("readinessProbe"), waiting.name
            self.start({pod: host})
        self.await_ready()

    def start(self, hosts: dict[Pod, int]) -> None:
        for pod, host in hosts.items():
            pod.start(host)
        wait("the pods have started", lambda: all(pod.probe("startupProbe") for pod in hosts))
        time.sleep(STALE_SECONDS)
        self.network.publish(self.pods)

    def await_ready(self) -> None:
        wait("all pods are ready", lambda: all(pod.probe("readinessProbe") for pod in self.pods))
        self.network.publish(self.pods)
        wait("all nodes are connected and have equal states", self.is_whole)
        assert all(pod.probe("livenessProbe") for pod in self.pods)

    def is_whole(self) -> bool:
        status = json.loads(
            subprocess.check_output([self.program, "cluster", "status", "--json", "--profile", self.profile])
        )
        hashes = {node["state_hash"] for node in status["nodes"]}
        is_connected = status["quorum"]["live"] == len(self.pods) and not status["missing_links"]
        return is_connected and len(hashes) == 1 and None not in hashes

    def end_bootstrap(self) -> None:
        """For pods that start from now on."""
        (expect,) = (found for found in self.manifests.container["env"] if found["name"] == "QUORATE_CLUSTER_EXPECT")
        expect["value"] = "0"


def check_web(scratch: Path, count: int) -> None:
    """The service for browsers answers, and so does each address that it names."""
    tls = ssl.create_default_context(cafile=scratch / "secret/ca.pem")

    def nodes_of(address: str) -> list[str]:
        with urllib.request.urlopen(f"{address}/v1/nodes", context=tls, timeout=10) as page:
            return sorted(node["web"] for node in json.load(page))

    nodes = nodes_of(f"https://quorate-web.{DOMAIN}:7403")
    assert len(nodes) == count and all(nodes_of(node) == nodes for node in nodes), nodes


def main(program: Path, scratch: Path) -> None:
    follow_page(program, scratch)
    cluster = StatefulSet(program, scratch, Manifests(PLAIN.read_text()))
    cluster.create()
    cluster.end_bootstrap()
    load = CounterLoad(program, cluster.profile, "counter", scratch, cluster.manifests.names)
    load.await_progress()
    for first_host, stop in [(11, Pod.delete), (21, Pod.kill)]:
        for host, pod in enumerate(reversed(cluster.pods), first_host):
            stop(pod)
            load.await_progress()
            cluster.start({pod: host})
            cluster.await_ready()
            say(f"{stop.__name__} {pod.name}: back at {pod.address}")
    for pod in cluster.pods:
        pod.kill()
    # Each gets the former address of another, so outdated names lead to the wrong node.
    cluster.start(dict(zip(cluster.pods, [22, 21, 23])))
    cluster.await_ready()
    # Each of two finds itself under the name of the other.
    first, second, _ = cluster.pods
    first.kill()
    second.kill()
    cluster.start({first: 21, second: 22})
    cluster.await_ready()
    say("kill all: back with exchanged addresses")
    # Now they need those names to find each other again.
    first.unplug(UNPLUGGED_SECONDS)
    cluster.await_ready()
    say(f"unplug {first.name}: connected again")
    load.await_progress()
    check_web(scratch, len(cluster.pods))
    print(f"ok: {load.finish()}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
