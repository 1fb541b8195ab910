"""Typed tasks: their options, their arguments and results, and how they are enqueued."""
