"""Runs the Job and the pods of docs/operate/kubernetes-restore.md: restore_job.py PROGRAM SCRATCH."""

import copy
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

from chart import render, validate
from manifests import DEPLOY, Manifests
from pods import Pod
from stateful_set import StatefulSet, follow_page

from testkit.cluster import Cluster
from testkit.reporting import say
from testkit.waiting import PATIENCE_S

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "backup"))
from s3_store import S3Store  # noqa: E402

USAGE = 2
PORT = 25_100
# Empty pods that may bootstrap do so within this time.
BOOTSTRAP_SECONDS = 5
FROM_FILE = "--set=restore.from=/backup/monday.backup,restore.claim=saved"


class Job(Pod):
    """It runs in the network of the test, where the store listens on loopback."""

    def __init__(self, name: str, text: str, cluster: StatefulSet, scratch: Path) -> None:
        validate(text)
        nodes = Manifests(text)
        assert nodes.names == [], "no node may run beside the Job"
        assert nodes.environment("quorate-0")["QUORATE_CLUSTER_EXPECT"] == "0"
        self.claims = {f"data-{pod.name}": pod.root.with_name("data") for pod in cluster.pods}
        claims = [found for found in nodes.objects if found["kind"] == "PersistentVolumeClaim"]
        assert [claim["metadata"]["name"] for claim in claims] == list(self.claims)
        for claim in claims:
            assert claim["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
            assert claim["spec"] == cluster.manifests.set["volumeClaimTemplates"][0]["spec"]
        (template,) = (found["spec"]["template"] for found in nodes.objects if found["kind"] == "Job")
        assert not nodes.set["selector"]["matchLabels"].items() <= template["metadata"]["labels"].items()
        job = copy.copy(nodes)
        job.pod, (job.container,) = template["spec"], template["spec"]["containers"]
        assert job.pod.get("serviceAccountName") == nodes.pod.get("serviceAccountName")
        super().__init__(name, job, cluster.program, cluster.network, scratch)

    def volume(self, name: str, scratch: Path) -> Path:
        (volume,) = (found for found in self.manifests.pod["volumes"] if found["name"] == name)
        if claim := volume.get("persistentVolumeClaim"):
            return (self.claims | {"saved": scratch / "saved"})[claim["claimName"]]
        return super().volume(name, scratch)

    def run(self, code: int, text: str) -> None:
        environment = self.manifests.environment(self.name)
        if self.manifests.container.get("envFrom") == [{"secretRef": {"name": "key"}}]:
            environment |= {name: os.environ[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
        command = [
            re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], word)
            for word in self.manifests.container["command"]
        ]
        container = ["unshare", "--pid", "--fork", "--mount-proc", f"--root={self.root}", *self.user]
        done = subprocess.run(
            [*container, *command], env=environment, capture_output=True, text=True, timeout=PATIENCE_S
        )
        assert done.returncode == code and text in done.stderr, done


def check_refusals() -> None:
    for text, *arguments in [
        ("only for helm install", FROM_FILE, "--is-upgrade"),
        ("second cluster", FROM_FILE, r"--set=settings.cluster\.expect=3"),
        ("needs credentials", "--set=restore.from=s3://backups"),
        ("set restore.claim", "--set=restore.from=/backup/monday.backup"),
    ]:
        try:
            render(*arguments)
        except subprocess.CalledProcessError as error:
            assert text in error.stderr, error.stderr
        else:
            raise AssertionError(f"the chart accepts {arguments}")


def back_up(program: Path, scratch: Path, store: S3Store) -> Cluster:
    """Leaves a file and a store with different values, from a cluster with another CA."""
    settings = f'\n[backup]\nurl = "{store.url}"\nname = "production"\n'
    lost = Cluster(str(program), str(scratch / "lost"), PORT, 1)
    lost.create(settings)
    lost.start()
    lost.ready()
    file = scratch / "saved/monday.backup"
    file.parent.mkdir()
    lost.run("topics", "set", "greeting", "file", "--add", "string")
    lost.run("backup", str(file))
    file.chmod(0o644)
    lost.run("topics", "set", "greeting", "store")
    assert lost.stop() == {"n1": 0}
    (scratch / "secret/admin.password").write_text(lost.password())
    return lost


def values_of_page(scratch: Path, store: S3Store) -> list[str]:
    page = (DEPLOY.parent / "operate/kubernetes-restore.md").read_text()
    (values,) = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    (scratch / "restore.yaml").write_text(values.replace("s3://my-bucket/quorate", store.url))
    access = f"backup.secret=key,backup.endpoint=http://127.0.0.1:{store.port},serviceAccount.create=true"
    return [f"--values={scratch}/restore.yaml", f"--set={access}"]


def main(program: Path, scratch: Path) -> None:
    check_refusals()
    follow_page(program, scratch)
    store = S3Store(PORT + 10)
    lost = back_up(program, scratch, store)
    cluster = StatefulSet(program, scratch, Manifests(render("--is-upgrade")))
    values, hosts = values_of_page(scratch, store), {pod: host for host, pod in enumerate(cluster.pods, 1)}

    def topics(*arguments: str) -> str:
        return lost.run("topics", *arguments, profile=str(cluster.profile)).strip()

    def kill_pods() -> None:
        for pod in cluster.pods:
            pod.kill()

    early = render(*values, "--set=restore.options={--at=2001-01-01}")
    Job("early", early, cluster, scratch).run(USAGE, "can be restored")
    cluster.start(hosts)
    time.sleep(BOOTSTRAP_SECONDS)
    assert all(pod.probe("livenessProbe") and not pod.probe("readinessProbe") for pod in cluster.pods)
    say("after a failed Job, the pods create no cluster")
    for source, arguments in [("file", [FROM_FILE]), ("store", values)]:
        kill_pods()
        job = Job(source, render(*arguments), cluster, scratch)
        for claim in job.claims.values():
            shutil.rmtree(claim / "node")
        job.run(0, "chosen: cluster")
        cluster.create()
        assert topics("get", "greeting") == source
        say(f"three pods serve the state of the {source}")
    # A rollback stops the nodes and runs the Job again.
    topics("set", "greeting", "newer")
    kill_pods()
    job.run(USAGE, "not empty")
    cluster.start(hosts)
    cluster.await_ready()
    assert topics("get", "greeting") == "newer"
    print("ok: a repeated Job and restarted pods keep the newer data")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
