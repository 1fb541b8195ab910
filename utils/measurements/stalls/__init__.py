"""A producer beside a peer that stalls briefly, on disque and on NATS."""
