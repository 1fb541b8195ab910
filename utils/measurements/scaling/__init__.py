"""The scenarios of utils/measure scaling. Every module in this package is loaded; frame.py shows how to write one."""
