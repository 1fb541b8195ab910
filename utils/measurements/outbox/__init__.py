"""`utils/measure outbox`."""
