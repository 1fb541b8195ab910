"""One worker process: it fetches jobs, runs them, renews their leases and reports their outcomes."""
