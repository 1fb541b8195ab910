"""`utils/measure tasks`. It starts its clusters and its load with the code of the incident drills."""
