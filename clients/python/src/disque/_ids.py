"""The two spellings of a job ID: the server's, whose middle part is base64, and the URL-safe one with base64url."""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Sequence

from ._protocol import Word

_ID = re.compile(r"D-[0-9a-f]{8}-[A-Za-z0-9+/_-]{24}-[0-9a-f]{4}")
#: The commands whose first arguments are job IDs.
_COMMANDS = {"ACKJOB", "CANCEL", "DELJOB", "DEQUEUE", "ENQUEUE", "FASTACK", "NACK", "SHOW", "WORKING"}


def is_id(text: object) -> bool:
    return isinstance(text, str) and _ID.fullmatch(text) is not None


def url_safe(id: str) -> str:
    return id.replace("+", "-").replace("/", "_") if is_id(id) else id


def for_server(id: str) -> str:
    return id[:11] + id[11:35].replace("-", "+").replace("_", "/") + id[35:] if is_id(id) else id


def command_for_server(words: Sequence[Word]) -> Sequence[Word]:
    """Respell the IDs that a command acts on. A body, result or reason that looks like an ID stays as it is."""
    if words[0] == "WAITJOB":
        return [for_server(word) if isinstance(word, str) else word for word in words]
    if not isinstance(words[0], str) or words[0].upper() not in _COMMANDS:
        return words
    respelled = list(words)
    for position, word in enumerate(words[1:], 1):
        if not (isinstance(word, str) and is_id(word)):
            break
        respelled[position] = for_server(word)
    return respelled


def of_dead_letter(id: str) -> str:
    """The ID that the server gives the job's dead letter. Its derivation is the same in every release."""
    _, node, random, minutes = for_server(id).split("-")
    packed = bytes.fromhex(node) + base64.b64decode(random) + bytes.fromhex(minutes)
    digest = hashlib.sha256(b"disque/derive\0" + packed + b"dead-letter\0").digest()
    return f"D-{node}-{base64.b64encode(digest[:18]).decode()}-{'fffe' if is_at_most_once(id) else 'ffff'}"


def is_at_most_once(id: str) -> bool:
    """The ID of a job with `retry=0` ends in an even number."""
    return int(id[-1], 16) % 2 == 0
