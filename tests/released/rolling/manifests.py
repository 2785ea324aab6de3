"""What Kubernetes derives from the manifests: names of pods, their environment, ports and host names."""

import re
from pathlib import Path

import yaml

DEPLOY = Path(__file__).resolve().parents[3] / "docs/deploy"
PLAIN = DEPLOY / "kubernetes/quorate.yaml"
NAMESPACE = "default"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"


class Manifests:
    def __init__(self, text: str) -> None:
        self.objects = list(yaml.safe_load_all(text))
        (stateful_set,) = (found for found in self.objects if found["kind"] == "StatefulSet")
        self.set = stateful_set["spec"]
        self.pod = self.set["template"]["spec"]
        (self.container,) = self.pod["containers"]
        self.names = [f"{stateful_set['metadata']['name']}-{number}" for number in range(self.set["replicas"])]

    def environment(self, pod: str) -> dict[str, str]:
        """`$(NAME)` refers to a variable before it."""
        fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
        found: dict[str, str] = {}
        for variable in self.container["env"]:
            text = variable["value"] if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            found[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], text)
        return found

    def port(self, name: str, protocol: str = "TCP") -> int:
        return {(port["name"], port["protocol"]): port["containerPort"] for port in self.container["ports"]}[
            name, protocol
        ]

    def host_names(self, pod: str, is_ready: bool) -> list[str]:
        """The names that lead to a pod. That of a service does so directly here, without a virtual address."""
        names = []
        for service in (found for found in self.objects if found["kind"] == "Service"):
            name, spec = service["metadata"]["name"], service["spec"]
            assert spec["selector"].items() <= self.set["template"]["metadata"]["labels"].items(), name
            assert all(port["port"] == self.port(port["targetPort"], port["protocol"]) for port in spec["ports"]), name
            if is_ready or spec.get("publishNotReadyAddresses"):
                names_pods = name == self.set["serviceName"] and spec.get("clusterIP") == "None"
                names.append(f"{pod}.{name}.{DOMAIN}" if names_pods else f"{name}.{DOMAIN}")
        return names
