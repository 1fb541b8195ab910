"""The memory of a finished task, beside Valkey."""
