"""A document pipeline whose tasks share the limits of one API."""
