"""Failover through Sentinel mode, beside Valkey."""
