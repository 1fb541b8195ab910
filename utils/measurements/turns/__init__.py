"""The wait of urgent jobs beside busy workers, on one node and on three."""
