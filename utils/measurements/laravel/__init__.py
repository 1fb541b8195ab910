"""The Laravel driver, beside the Redis driver on Valkey."""
