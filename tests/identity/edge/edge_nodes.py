"""Starts nodes whose web port and second MQTT port use TLS."""

from collections.abc import Iterator
from contextlib import contextmanager

from testkit.cluster import Cluster

PASSWORD = "a password"


@contextmanager
def started(program: str, first_port: int, count: int, **settings: str) -> Iterator[Cluster]:
    """Runs a cluster with further settings, named as in variables."""
    with Cluster.temporary(program, first_port, count) as nodes:
        nodes.create(password=PASSWORD)
        for name in nodes.names:
            nodes.configure(name, web_plain="false", mqtt_tls_listen=nodes.address("mqtt_tls", name), **settings)
        nodes.start()
        nodes.ready()
        yield nodes
