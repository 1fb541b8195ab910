"""The Java package against JobRunr."""
