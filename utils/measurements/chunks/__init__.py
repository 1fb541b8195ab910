"""Measures tasks that get many jobs at once."""
