"""Checks the option `rerun`, so that a capture and an outbox refuse what the server would."""

from collections.abc import Mapping
from typing import Any

from ._options import seconds

#: The server puts this before the key of a job whose own key is taken.
SECOND_KEY_PREFIX = b"disque-rerun:1:"
LONGEST_KEY = 1024 - len(SECOND_KEY_PREFIX)


def check(options: Mapping[str, Any]) -> None:
    if options.get("key") is None:
        raise ValueError("rerun needs a key")
    if len(key_of(options)) > LONGEST_KEY:
        raise ValueError(f"with rerun, a key may have at most {LONGEST_KEY} bytes")
    conflicts = [name for name in ("window", "prepared") if options.get(name) is not None]
    conflicts += [name for name in ("after", "barrier", "asynchronous") if options.get(name)]
    conflicts += ["a lease of 0"] if options.get("retry") is not None and not seconds(options["retry"]) else []
    if conflicts:
        raise ValueError(f"rerun cannot be combined with {conflicts[0]}")


def key_of(options: Mapping[str, Any]) -> bytes:
    return key if isinstance(key := options["key"], bytes) else str(key).encode()
