"""Job IDs. The server writes their middle part in base64, and also reads it in base64url."""

import base64
import hashlib
import re

_ID = re.compile(r"D-[0-9a-f]{8}-[A-Za-z0-9+/_-]{24}-[0-9a-f]{4}")


def is_id(text: object) -> bool:
    return isinstance(text, str) and _ID.fullmatch(text) is not None


def for_server(id: str) -> str:
    return id[:11] + id[11:35].replace("-", "+").replace("_", "/") + id[35:] if is_id(id) else id


def of_dead_letter(id: str) -> str:
    """The ID that the server gives the job's dead letter. Its derivation is the same in every release."""
    return _derive(id, b"dead-letter")


def _derive(id: str, cause: bytes) -> str:
    _, node, random, minutes = for_server(id).split("-")
    packed = bytes.fromhex(node) + base64.b64decode(random) + bytes.fromhex(minutes)
    digest = hashlib.sha256(b"disque/derive\0" + packed + cause + b"\0").digest()
    return f"D-{node}-{base64.b64encode(digest[:18]).decode()}-{'fffe' if is_at_most_once(id) else 'ffff'}"


def is_at_most_once(id: str) -> bool:
    """The ID of a job with `retry=0` ends in an even number."""
    return int(id[-1], 16) % 2 == 0
