"""Runs the container of the manifests as a kubelet would: as process 1 in separate namespaces, with the user, the
volumes and a read-only root that has only the program and its libraries. Names come from a file of hosts."""

import os
import re
import shutil
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

from manifests import Manifests

from testkit.exact_json import Json

NETWORK = "10.77.0"
HOSTS_BYTES = 2048


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


class Network:
    """A bridge and the host names. It changes mounts, so the process must have private namespaces."""

    def __init__(self, scratch: Path) -> None:
        assert os.getpid() == 1, "start this test through tests/released/rolling/check"
        self.etc = scratch / "etc"
        self.etc.mkdir()
        for name, text in [("hosts", ""), ("nsswitch.conf", "hosts: files\n"), ("host.conf", "multi on\n")]:
            (self.etc / name).write_text(text)
            run("mount", "--bind", self.etc / name, f"/etc/{name}")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
        run("ip", "address", "add", f"{NETWORK}.254/24", "dev", "pods")

    def publish(self, pods: list["Pod"]) -> None:
        """Until the next call, names keep leading to the present addresses, as cached answers do."""
        lines = [
            f"{pod.address} {name}\n"
            for pod in pods
            if pod.process
            for name in pod.manifests.host_names(pod.name, pod.probe("readinessProbe"))
        ]
        # In place and in one write, because it is mounted and being read.
        with open(self.etc / "hosts", "r+") as file:
            file.write("".join(lines).ljust(HOSTS_BYTES, "\n"))


class Pod:
    def __init__(self, name: str, manifests: Manifests, program: Path, network: Network, scratch: Path) -> None:
        self.name, self.manifests = name, manifests
        self.root, self.log = scratch / name / "root", scratch / f"{name}.log"
        self.address = ""
        self.process: subprocess.Popen[bytes] | None = None
        security = manifests.pod["securityContext"]
        self.user = [f"--setuid={security['runAsUser']}", f"--setgid={security['runAsGroup']}"]
        (self.root / "proc").mkdir(parents=True)
        run("mount", "--bind", self.root, self.root)
        self.mount(program, "/usr/bin/quorate")
        for library in re.findall(r"/\S+", subprocess.check_output(["ldd", program], text=True)):
            self.mount(Path(library), library)
        for file in network.etc.iterdir():
            self.mount(file, f"/etc/{file.name}")
        for mount in manifests.container["volumeMounts"]:
            self.mount(self.source(mount, scratch), mount["mountPath"], mount.get("readOnly", False))
        if manifests.container["securityContext"]["readOnlyRootFilesystem"]:
            run("mount", "-o", "remount,bind,ro", self.root)

    def source(self, mount: Json, scratch: Path) -> Path:
        """The kubelet creates a missing `subPath` as root, with the mode of the volume."""
        volume = self.root.with_name(mount["name"])
        if not volume.exists():
            volume = self.volume(mount["name"], scratch)
        path = volume / str(mount.get("subPath", ""))
        if not path.exists():
            path.mkdir()
            path.chmod(volume.stat().st_mode)
        return path

    def volume(self, name: str, scratch: Path) -> Path:
        """A copy of a secret of `scratch/secrets`, or an empty claim. It belongs to root and to `fsGroup`."""
        path, group = self.root.with_name(name), self.manifests.pod["securityContext"]["fsGroup"]
        if any(claim["metadata"]["name"] == name for claim in self.manifests.set["volumeClaimTemplates"]):
            path.mkdir()
        else:
            (secret,) = (volume["secret"] for volume in self.manifests.pod["volumes"] if volume["name"] == name)
            shutil.copytree(scratch / "secrets" / secret["secretName"], path)
            for file in path.iterdir():
                os.chown(file, 0, group)
                file.chmod(secret["defaultMode"])
        os.chown(path, 0, group)
        path.chmod(0o2775)
        return path

    def mount(self, source: Path, place: str, is_read_only: bool = True) -> None:
        target = self.root / place.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            target.mkdir(exist_ok=True)
        else:
            target.touch()
        run("mount", "--bind", "-o", "ro" if is_read_only else "rw", source, target)

    def start(self, host: int) -> None:
        """`host` is the last number of its address."""
        self.address = f"{NETWORK}.{host}"
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "up", "master", "pods", "type", "veth", "peer", "eth0", "netns", self.name)
        run("ip", "-n", self.name, "address", "add", f"{self.address}/24", "dev", "eth0")
        run("ip", "-n", self.name, "link", "set", "eth0", "address", f"02:00:00:00:00:{host:02x}", "up")
        run("ip", "-n", self.name, "link", "set", "lo", "up")
        network = ["nsenter", f"--net=/run/netns/{self.name}"]
        container = ["unshare", "--pid", "--fork", "--mount-proc", f"--root={self.root}", *self.user]
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(
                [*network, *container, *self.manifests.container["command"]],
                env=self.manifests.environment(self.name),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def probe(self, kind: str) -> bool:
        probe = self.manifests.container[kind]
        url = f"http://{self.address}:{self.manifests.port(probe['httpGet']['port'])}{probe['httpGet']['path']}"
        try:
            with urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]):
                return True
        except OSError:
            return False

    def pid(self) -> int:
        return int(subprocess.check_output(["pgrep", "--parent", str(self.process.pid)]))

    def delete(self) -> None:
        """The hook, then SIGTERM; both have to succeed within the grace period."""
        half = self.manifests.pod["terminationGracePeriodSeconds"] / 2
        hook = self.manifests.container["lifecycle"]["preStop"]["exec"]["command"]
        enter = ["nsenter", f"--target={self.pid()}", "--net", "--pid", "--mount", "--root", "--wd", *self.user]
        environment = self.manifests.environment(self.name)
        subprocess.run([*enter, *hook], env=environment, stdout=subprocess.DEVNULL, timeout=half, check=True)
        assert self.probe("livenessProbe") and not self.probe("readinessProbe"), f"{self.name} after its hook"
        os.kill(self.pid(), signal.SIGTERM)
        assert self.process.wait(half) == 0, f"exit code of {self.name}"
        self.remove()

    def kill(self) -> None:
        os.kill(self.pid(), signal.SIGKILL)
        self.process.wait()
        self.remove()

    def unplug(self, seconds: float) -> None:
        run("ip", "link", "set", self.name, "nomaster")
        time.sleep(seconds)
        run("ip", "link", "set", self.name, "master", "pods")

    def remove(self) -> None:
        self.process = None
        run("ip", "link", "delete", self.name)
        run("ip", "netns", "delete", self.name)
