"""Reads what producers before 0.14.0 have said with signs, since a job had no marker yet.

Nothing writes these signs any more, but queued jobs, stored results and outbox rows have them.
"""

import json
from collections.abc import Mapping
from typing import Any

#: Follows the body of a callback whose worker must check that all members have succeeded.
ONLY_IF_SUCCEEDED = b" only-if-succeeded"
#: How the key of an unset field ends.
_UNSET_KEY_END = b'" \t :'
#: Stands for that white space while the `json` module has the key.
_UNSET_SUFFIX = "\0unset by white space"
_DAY = 86_400
#: SHOW gives a job without a TTL more seconds than these.
_ENDLESS_TTL = 2**30


def has_unset_space(text: bytes) -> bool:
    return _UNSET_KEY_END in text


def with_unset_lists(text: bytes, list_key: str) -> bytes:
    """Return JSON in which each object lists its unset fields under `list_key`, instead of marking them with space."""

    def with_list(marked: dict[str, Any]) -> dict[str, Any]:
        fields = {key.removesuffix(_UNSET_SUFFIX): each for key, each in marked.items()}
        unset = [key for key in fields if key not in marked]
        return fields | {list_key: unset} if unset else fields

    if not has_unset_space(text):
        return text
    suffixed = text.replace(_UNSET_KEY_END, json.dumps(_UNSET_SUFFIX)[1:].encode() + b":")
    return json.dumps(json.loads(suffixed, object_hook=with_list)).encode()


def is_barrier(body: bytes) -> bool:
    """Whether the job marks the end of a group in its queue, and runs no function."""
    return len(body) < 32 and body.replace(b" ", b"") == b'{"$barrier":true}'


def is_body_of_task(body: bytes) -> bool:
    """Whether two spaces follow the data, which in a callback is within the envelope."""
    return body.endswith((b"  }", b"  }" + ONLY_IF_SUCCEEDED) if body.startswith(b'{"$after":') else b"  ")


def has_key_of_task(id: str, shown: Mapping[str, Any]) -> bool:
    """Whether the job has a generated key. If it could not be shown, a TTL above a day, or none, stands for that."""
    if shown:
        return bool(shown.get("key", b"").startswith(b"disque-resend:"))
    return int(id[-4:], 16) > _DAY // 60 + 1  # An ID ends with its TTL in minutes, rounded to odd or even.


def has_options_of_task(shown: Mapping[str, Any]) -> bool:
    """Whether the job has a delivery limit, or a TTL above a day."""
    return "max-deliveries" in shown or "default-max-deliveries" in shown or _DAY < shown["ttl"] < _ENDLESS_TTL
