"""The driver for the Python clients of Quorate and NATS."""
