"""Adds at a healthy node while one of its peers is throttled."""
