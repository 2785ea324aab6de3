"""The clusters of Quorate, NATS and etcd, and their data."""
