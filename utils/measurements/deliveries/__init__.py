"""Deliveries beside a node that stalls briefly, on disque and on NATS."""
