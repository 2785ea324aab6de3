"""Certificates of a CA that is not the cluster's, for workloads and for mock providers."""

import ssl

from testkit.cluster import Cluster


def certify(cluster: Cluster, name: str, alternative_names: str = "") -> None:
    """Writes NAME.pem and NAME.key: without alternative names a CA, and otherwise a certificate of the CA `root`."""
    request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /O={name} -keyout {name}.key -out {name}.pem"
    leaf = f" -CA root.pem -CAkey root.key -addext basicConstraints=CA:FALSE -addext subjectAltName={alternative_names}"
    cluster.run(*(request + leaf if alternative_names else request).split(), program="openssl")


def server_tls(cluster: Cluster) -> ssl.SSLContext:
    certify(cluster, "mock", "IP:127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cluster.directory / "mock.pem", cluster.directory / "mock.key")
    return tls
