"""The speed of repair, on disque and on NATS."""
