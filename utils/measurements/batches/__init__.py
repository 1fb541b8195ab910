"""A nested batch on real nodes."""
