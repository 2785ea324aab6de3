"""The clusters of Quorate and NATS, and their data."""
