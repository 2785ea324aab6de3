"""Checks of buckets with special rules, of failing downloads, and of encryption."""

from __future__ import annotations

import base64
import hashlib
import os
import random
import subprocess
import time
from dataclasses import replace

from store_proxy import Request, Response, refusal
from store_scene import Scene

from testkit.waiting import PATIENCE_S, wait

RETENTION = (
    b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    b"<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)


def random_values(count: int, size: int) -> dict[str, str]:
    """No compression makes a value smaller than `size` bytes."""
    return {f"random/{n}": base64.b64encode(random.Random(n).randbytes(size)).decode() for n in range(count)}


def back_up_in_parts(scene: Scene) -> None:
    cluster, values = scene.start(), random_values(18, 500_000)
    scene.await_record()
    scene.write(values)
    (snapshot,) = cluster.json("cluster", "upload-snapshot")
    parts = [it.query["partNumber"] for it in scene.proxy.accepted("PUT") if "partNumber" in it.query]
    scene.equal(f"the parts of snapshot {snapshot['entry']}", ["1", "2"], parts)
    scene.equal("failures", 0, scene.metric("failures_total"))
    scene.equal("the exit code", {"n1": 0}, cluster.stop())
    # A reader of the whole store could replace a bad snapshot with the entries before it.
    file = scene.directory / "parts.backup"
    file.write_bytes(scene.s3("GET", max(it for it in scene.objects() if it.endswith(".backup"))).body)
    scene.equal("the snapshot has all values", True, scene.values(str(file)) == values)
    scene.equal("the restored topics", len(values), scene.restore()["topics"])


def object_lock(scene: Scene) -> None:
    def demand_checksums(request: Request) -> Response | None:
        if request.method == "PUT":
            digest = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
            if request.headers.get("x-amz-checksum-sha256") != digest:
                return refusal(400, "InvalidRequest")
            # S3 accepts the checksum alone, but moto looks only for this header of the AWS SDKs.
            request.headers["x-amz-sdk-checksum-algorithm"] = "SHA256"
            response = scene.proxy.forward(request)
            return replace(response, headers={**response.headers, "x-amz-checksum-sha256": digest})
        if "uploads" in request.query and request.headers.get("x-amz-checksum-algorithm") != "SHA256":
            return refusal(400, "InvalidRequest")
        if request.body.count(b"<Part>") != request.body.count(b"<ChecksumSHA256>"):
            return refusal(400, "InvalidPart")
        return None

    scene.create_bucket({"x-amz-bucket-object-lock-enabled": "true"})
    scene.s3("PUT", f"/{scene.bucket}?object-lock", body=RETENTION)
    scene.proxy.rule = demand_checksums
    back_up_in_parts(scene)
    versions = scene.s3("GET", f"/{scene.bucket}?versions").body
    scene.equal("the status has several versions", True, versions.count(b"status.json</Key>") > 1)


def server_side_encryption(scene: Scene) -> None:
    wanted = {"x-amz-server-side-encryption": "aws:kms", "x-amz-server-side-encryption-aws-kms-key-id": "backup-key"}
    os.environ.update(AWS_SERVER_SIDE_ENCRYPTION="aws:kms", AWS_SSE_KMS_KEY_ID="backup-key")

    def check_headers(request: Request) -> Response | None:
        found = {name: value for name, value in request.headers.items() if name in wanted}
        if "uploads" in request.query or (request.method == "PUT" and "partNumber" not in request.query):
            return None if found == wanted else refusal(403, "AccessDenied")
        # S3 refuses these headers in a download or a part.
        return refusal(400, "InvalidArgument") if found and request.method in ("GET", "PUT") else None

    scene.create_bucket()
    scene.proxy.rule = check_headers
    back_up_in_parts(scene)
    for name in scene.objects():
        headers = {key.lower(): value for key, value in scene.s3("HEAD", name).headers.items()}
        scene.equal(f"the encryption of {name}", wanted, {key: headers.get(key) for key in wanted})
    del os.environ["AWS_SERVER_SIDE_ENCRYPTION"], os.environ["AWS_SSE_KMS_KEY_ID"]
    scene.equal("a reader needs no variables", True, scene.restore()["topics"] > 0)


def back_up_until_expiry(scene: Scene) -> None:
    scene.create_bucket()
    cluster = scene.start(snapshot_interval="1s", retain="1s")
    scene.await_record()

    def has_expired() -> bool:
        scene.write({"kept": 1})
        return not any(name.endswith(".start.backup") for name in scene.objects())

    wait("the first snapshot has expired", has_expired)
    scene.equal("failures", 0, scene.metric("failures_total"))
    scene.equal("the exit code", {"n1": 0}, cluster.stop())
    scene.equal("the values", {"kept": 1}, scene.values())
    cluster.run("backups", "verify", scene.url)


def no_checksums(scene: Scene) -> None:
    scene.proxy.rule = lambda it: refusal(400, "InvalidArgument") if "checksum" in " ".join(it.headers) else None
    back_up_until_expiry(scene)


def no_bulk_deletion(scene: Scene) -> None:
    scene.proxy.rule = lambda it: refusal(501, "NotImplemented") if "delete" in it.query else None
    back_up_until_expiry(scene)
    scene.equal("objects were deleted one by one", True, bool(scene.proxy.accepted("DELETE")))


def failing_downloads(scene: Scene) -> None:
    scene.create_bucket()
    cluster = scene.start()
    scene.await_record()
    scene.write(random_values(2, 100_000))
    cluster.run("cluster", "upload-snapshot")
    scene.write(random_values(3, 50_000))
    cluster.stop()
    expected = scene.restore()["state_hash"]

    # The empty suffix matches the first request, which is a listing.
    for suffix in ("", ".backup", ".entries"):
        refused: list[float] = []

        def slow_down(request: Request) -> Response | None:
            if time.monotonic() < refused[0] + 3 if refused else request.path.endswith(suffix):
                refused.append(time.monotonic())
                return refusal(503, "SlowDown")
            return None

        scene.proxy.rule = slow_down
        scene.equal(f"the state after status 503 for *{suffix}", expected, scene.restore()["state_hash"])
        scene.equal("requests were refused", True, len(refused) > 1)

    def cut(request: Request) -> Response:
        response = scene.proxy.forward(request)
        return replace(response, is_cut=not request.query and len(response.body) > 5_000)

    scene.proxy.rule = cut
    scene.equal("the state after repeated cuts", expected, scene.restore()["state_hash"])
    resumed = {it.path.rpartition(".")[2] for it in scene.proxy.accepted("GET") if "range" in it.headers}
    scene.equal("downloads continue at the cut", {"backup", "entries"}, resumed)


def through_age(scene: Scene) -> None:
    scene.use_directory()
    cluster, values = scene.start(), random_values(3, 100_000)
    scene.write(values)

    def shell(script: str) -> int:
        variables = {**os.environ, "Q": scene.program, "QUORATE_PROFILE": str(cluster.profile)}
        command = ["bash", "-eo", "pipefail", "-c", script]
        return subprocess.run(command, cwd=scene.directory, env=variables, timeout=PATIENCE_S).returncode

    scene.equal("age-keygen", 0, shell("age-keygen -o key; age-keygen -o wrong; age-keygen -y key > recipients"))
    scene.equal("the backup", 0, shell('"$Q" backup - | gzip | age -R recipients > whole'))
    scene.equal("verify", 0, shell('age -d -i key whole | "$Q" backups verify -'))
    for source in ("cat whole", "age -d -i wrong whole", "head -c 200000 whole | age -d -i key"):
        code = shell(f'{{ {source} | "$Q" restore - restored --name n1; }} 2>> refusals')
        scene.equal(f"{source} is refused", (1, False), (code, (scene.directory / "restored").exists()))
    scene.equal("the restore", 0, shell('age -d -i key whole | "$Q" restore - restored --name n1'))
    scene.equal("all values are restored", True, scene.values(str(scene.directory / "restored")) == values)


CHECKS = [object_lock, server_side_encryption, failing_downloads, no_checksums, no_bulk_deletion, through_age]
