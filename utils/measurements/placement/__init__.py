"""Where replicas go in larger clusters, and what that costs."""
