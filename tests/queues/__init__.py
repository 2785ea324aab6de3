"""Work queues and webhooks on real nodes."""
