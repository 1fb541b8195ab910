"""Callbacks of batches. The server waits for the members. The body names them too, with their queues."""

import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .. import _earlier_releases, _markers
from .._client._options import check_member_count


class Member(NamedTuple):
    queue: str
    id: str


class Batch(NamedTuple):
    """What a callback waits for."""

    members: Sequence[Member]
    only_if_succeeded: bool


def extend(batch: Batch | None, members: Sequence[Member], *, only_if_succeeded: bool) -> Batch:
    """Raises `ValueError` if the batch would have more members than the server takes."""
    if batch:
        members, only_if_succeeded = [*batch.members, *members], batch.only_if_succeeded or only_if_succeeded
    check_member_count(len({member.id for member in members}))
    return Batch(members, only_if_succeeded)


def hold(batch: Batch | None, options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the options of `Disque.add` with which the server holds the job until its batch has ended."""
    if batch is None:
        return options
    return with_members(options, [member.id for member in batch.members]) | {"if_succeeded": batch.only_if_succeeded}


def with_members(options: Mapping[str, Any], ids: Sequence[str]) -> dict[str, Any]:
    """A job has one batch, so the IDs in its option `after` are members too."""
    return {**options, "after": list(dict.fromkeys([*(options.get("after") or ()), *ids]))}


def wrap(batch: Batch | None, body: str) -> str:
    return f'{{"$after":{json.dumps(batch.members, separators=(",", ":"))},"$body":{body}}}' if batch else body


def unwrap(body: bytes) -> tuple[Sequence[Member], bytes]:
    """Return the members, which only the body of a callback has, and the task's own body."""
    if b'"$after"' not in body:
        return (), body
    try:
        envelope = _markers.loads(body.removesuffix(_earlier_releases.ONLY_IF_SUCCEEDED))
        members = [Member(str(queue), str(id)) for queue, id in envelope["$after"]]
        return members, _markers.dumps(envelope["$body"]).encode()
    except KeyError, TypeError, ValueError:
        return (), body
