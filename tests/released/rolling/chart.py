"""Checks the Helm chart and the manifests: chart.py PROGRAM SCRATCH. Needs helm and kubernetes-validate."""

import json
import subprocess
import sys
import urllib.request
from pathlib import Path

import kubernetes_validate
import yaml
from chart_values import CHART, check_released_values
from kit import records
from manifests import DOMAIN, PLAIN, Manifests
from stateful_set import StatefulSet, follow_page

from testkit.waiting import wait

# The oldest that the chart allows, and a recent one.
KUBERNETES = ["1.26", "1.35"]


def render(*arguments: str | Path) -> str:
    command = ["helm", "template", "quorate", CHART, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def validate(text: str) -> int:
    objects = list(yaml.safe_load_all(text))
    for version in KUBERNETES:
        for resource in objects:
            kubernetes_validate.validate(resource, version, strict=True)
    return len(objects)


def check_settings(program: Path, text: str) -> None:
    """The values arrive in the program, and every variable is a setting."""
    environment = Manifests(text).environment("quorate-4")
    found = json.loads(subprocess.check_output([program, "config", "print", "--json"], env=environment))
    for name in environment:
        if name.startswith("QUORATE_"):
            section, _, key = name.removeprefix("QUORATE_").lower().partition("_")
            assert section in found and (not key or key in found[section]), f"{name} is no setting"
    assert found["cluster"]["expect"] == 0
    assert found["client"]["rebalance"] is False
    assert found["limits"]["connections"] == 1_000_000
    assert found["web"]["advertise"] == "https://quorate-4.example"
    assert found["web"]["origins"] == ["https://a.example", "https://b.example"]
    assert (found["mqtt"]["listen"], found["mqtt"]["tls_listen"]) == ("0.0.0.0:1883", "0.0.0.0:8883")
    assert found["node"]["workers"] == 1
    assert (found["backup"]["url"], found["backup"]["snapshot_interval"]) == ("s3://backups/prod", "6h")


def check_stop(plain: str, changed: str) -> None:
    """The hook waits until it is safe to stop, within the grace period."""
    drain = ["/usr/bin/quorate", "node", "drain", "/var/lib/quorate/node"]
    for text, options, grace in [
        (plain, ["--wait-safe", "120s"], 150),
        (changed, ["--wait-safe", "45s"], 600),
        (render("--set", "waitSafeSeconds=0,terminationGracePeriodSeconds=30"), [], 30),
    ]:
        manifests = Manifests(text)
        assert manifests.container["lifecycle"]["preStop"]["exec"]["command"] == drain + options
        assert manifests.pod["terminationGracePeriodSeconds"] == grace


def check_mqtt(plain: str, changed: str) -> None:
    service = f"quorate-mqtt.{DOMAIN}"
    assert service not in Manifests(plain).host_names("quorate-0", is_ready=True)
    assert service in Manifests(changed).host_names("quorate-0", is_ready=True)
    encrypted = Manifests(render("--set", "mqtt.enabled=true"))
    assert service in encrypted.host_names("quorate-0", is_ready=True)
    assert "QUORATE_MQTT_LISTEN" not in encrypted.environment("quorate-0")


def check_issuer_ca(plain: str, changed: str) -> None:
    assert "SSL_CERT_FILE" not in Manifests(plain).environment("quorate-0")
    assert Manifests(changed).environment("quorate-0")["SSL_CERT_FILE"] == "/etc/quorate/issuer-ca.pem"


def check_backup(changed: str) -> None:
    manifests = Manifests(changed)
    assert manifests.container["envFrom"] == [{"secretRef": {"name": "backup-key"}}]
    assert manifests.environment("quorate-0")["AWS_ENDPOINT_URL"] == "http://127.0.0.1:9000"


def check_webhooks(plain: str, changed: str) -> None:
    """The nodes get the files without access for other users, and the restore Job does not get them."""
    assert "webhooks" not in plain
    manifests = Manifests(changed)
    folder = manifests.environment("quorate-0")["QUORATE_DIR"] + "/webhooks"
    assert {"name": "webhooks", "mountPath": folder, "readOnly": True} in manifests.container["volumeMounts"]
    (secret,) = (volume["secret"] for volume in manifests.pod["volumes"] if volume["name"] == "webhooks")
    assert (secret["secretName"], secret["defaultMode"]) == ("receivers", 0o440)
    restoring = render("--set", "webhooks.secret=receivers,restore.from=/backup,restore.claim=saved")
    (job,) = (found for found in yaml.safe_load_all(restoring) if found["kind"] == "Job")
    assert "receivers" not in json.dumps(job)


def check_remotes() -> None:
    for values in ["remotes.secret=paris", "remotes.secret=paris,webhooks.secret=receivers"]:
        manifests = Manifests(render("--set", values))
        folder = manifests.environment("quorate-0")["QUORATE_DIR"] + "/remotes"
        assert {"name": "remotes", "mountPath": folder, "readOnly": True} in manifests.container["volumeMounts"]
        (secret,) = (volume["secret"] for volume in manifests.pod["volumes"] if volume["name"] == "remotes")
        assert (secret["secretName"], secret["defaultMode"]) == ("paris", 0o440)


def check_pods_load_webhooks(program: Path, scratch: Path) -> None:
    """Nodes start on new volumes although the Secret is mounted in their data directories, and they accept its file."""
    follow_page(program, scratch)
    file = scratch / "secrets/receivers/crm.toml"
    file.parent.mkdir()
    file.write_text(f'url = "http://127.0.0.1:9/"\nsecrets = ["whsec_{"A" * 32}"]\n')
    cluster = StatefulSet(program, scratch, Manifests(render("--set", "webhooks.secret=receivers")))
    cluster.create()
    options = ["--select", "?orders//", "--webhook", "--when-full", "refuse"]
    subprocess.run([program, "queues", "put", "crm", *options, "--profile", cluster.profile], check=True)

    def has_file(address: str) -> bool:
        with urllib.request.urlopen(f"http://{address}:{cluster.manifests.port('http')}/metrics", timeout=10) as page:
            return b'quorate_webhook_configured{queue="crm"} 1' in page.read()

    wait("all nodes have loaded the webhook", lambda: all(has_file(pod.address) for pod in cluster.pods))


def check_service_account(plain: str, changed: str) -> None:
    for text, used, created in [
        (plain, None, {}),
        (changed, "nodes", {"nodes": {"example.com/role": "backup"}}),
        (render("--set", "serviceAccount.create=true"), "quorate", {"quorate": None}),
        (render("--set", "serviceAccount.name=existing"), "existing", {}),
    ]:
        manifests = Manifests(text)
        accounts = [found["metadata"] for found in manifests.objects if found["kind"] == "ServiceAccount"]
        assert {account["name"]: account.get("annotations") for account in accounts} == created
        assert manifests.pod.get("serviceAccountName") == used


def check_workers() -> None:
    for value, workers in [
        ("resources.requests.cpu=2500m", "3"),
        ("resources.requests.cpu=1.5", "2"),
        ("resources.requests.cpu=4", "4"),
        ("resources.requests.cpu=0", None),
        ("resources=null", None),
        ("resources.limits.cpu=8", None),
        (r"settings.node\.workers=6", "6"),
    ]:
        found = Manifests(render("--set", value)).environment("quorate-0").get("QUORATE_NODE_WORKERS")
        assert found == workers, f"{value}: {found} workers"


def check_memory_limit() -> None:
    for value, limits in [
        ("replicas=3", {"memory": "1Gi"}),
        ("resources=null", {"memory": "1Gi"}),
        ("resources.requests.memory=8Gi", {"memory": "8Gi"}),
        ("resources.limits.memory=2Gi", {"memory": "2Gi"}),
        ("resources.limits.cpu=8", {"cpu": 8, "memory": "1Gi"}),
        (r"settings.limits\.memory_bytes=4GiB", None),
    ]:
        found = Manifests(render("--set", value)).container["resources"].get("limits")
        assert found == limits, f"{value}: {found}"


def check_reused_values(plain: str) -> None:
    """`helm upgrade --reuse-values` leaves out the values that the installed release did not have."""
    for path in records(Path(__file__).with_name("values"), "*.json"):
        later = yaml.safe_load((CHART / "values.yaml").read_text()).keys() - json.loads(path.read_text())["values"]
        assert render(*(f"--set={key}=null" for key in later)) == plain, path.stem


def check_refusals(text: str) -> None:
    for right, wrong in [("readinessProbe", "readynessProbe"), ("replicas: 3", "replicas: three")]:
        try:
            validate(text.replace(right, wrong))
        except kubernetes_validate.ValidationError:
            continue
        raise AssertionError(f"the schema accepts {wrong}")
    for value in ["replicas=2", "replica=3", "settings.log.retain_age=1d", "waitSafeSeconds=140", "backup.url=s3://b"]:
        try:
            render("--set", value)
        except subprocess.CalledProcessError:
            continue
        raise AssertionError(f"the chart accepts {value}")


def main(program: Path, scratch: Path) -> None:
    subprocess.run(["helm", "lint", "--strict", "--quiet", CHART], check=True)
    plain, changed = render(), render("--values", Path(__file__).with_name("all-values.yaml"))
    assert Manifests(plain).objects == Manifests(PLAIN.read_text()).objects, f"helm template quorate {CHART} > {PLAIN}"
    version = subprocess.check_output([program, "--version"], text=True).split()[1]
    assert Manifests(plain).container["image"] == f"quorate:{version}", f"set appVersion of the chart to {version}"
    assert render("--is-upgrade") == render("--set", "bootstrap=false") != plain
    count = validate(plain) + validate(changed)
    check_settings(program, changed)
    check_stop(plain, changed)
    check_mqtt(plain, changed)
    check_issuer_ca(plain, changed)
    check_backup(changed)
    check_webhooks(plain, changed)
    check_remotes()
    check_service_account(plain, changed)
    check_workers()
    check_memory_limit()
    check_refusals(plain)
    check_reused_values(plain)
    check_released_values()
    check_pods_load_webhooks(program, scratch)
    print(f"ok: {count} objects are valid for Kubernetes {' and '.join(KUBERNETES)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]))
