"""The incident drills of `utils/measure incidents`. Start with run.py, then read a drill in drills/nodes.py."""
