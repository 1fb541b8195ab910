"""The commands of both clients, and their options."""
