"""Finds nodes, keeps connections to them, and sends requests within a deadline."""
