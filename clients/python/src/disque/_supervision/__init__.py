"""The supervisor, which starts, watches and replaces worker processes."""
