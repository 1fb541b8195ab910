"""Decides which version of an application sets the schedules of a queue: the newest one that is running.

A version is a hash of its declarations, and the later the cluster has first seen it, the newer it is. The owner keeps
renewing a record, which is a delayed job in `QUEUE.schedules`. An older version takes over once that has stopped.
"""

import json
import time
from contextlib import suppress
from dataclasses import dataclass

from .._connection._protocol import Call, Word, to_fields
from .._core import Core

#: The version of a worker that declares nothing for the queue. It is the oldest, since it leaves no record of itself.
EMPTY = ""
KEY = "owner"
#: Seconds for which a record is delayed, so that no worker gets it. It expires just after that.
RECORD_DELAY = 7 * 86_400
RECORD_TTL = RECORD_DELAY + 1
#: Seconds after which the owner writes its record again.
RENEW_AFTER = 4
#: Seconds without a new record after which its owner counts as gone.
TAKE_OVER_AFTER = 30.0
#: Seconds that the server gets to replicate a record.
ADD_TIMEOUT = 1
#: How many versions a record remembers.
VERSIONS = 20


@dataclass(frozen=True)
class Record:
    id: bytes
    #: Seconds since it was written.
    age: float
    owner: str
    #: By version, in Unix milliseconds.
    first_seen: dict[str, int]


class Ownership:
    """One worker's knowledge of one queue. It outlasts a server that loses its data."""

    def __init__(self, queue: str, version: str) -> None:
        self._queue = f"{queue}.schedules"
        self.version = version
        #: As last seen. `None` if no version is known to have set the schedules.
        self.owner: str | None = None
        self._first_seen: dict[str, int] = {}
        self._record: Record | None = None
        #: Since when the record has not changed, on the monotonic clock. `None` before the first reading.
        self._unchanged_since: float | None = None

    def read(self, core: Core) -> Call[None]:
        record = _parse((yield from core.command(["SHOW", "KEY", self._queue, KEY], repeatable=True)))
        new_id = record.id if record else None
        old_id = self._record.id if self._record else None
        if self._unchanged_since is None:
            self._unchanged_since = time.monotonic() - (record.age if record else 0)
        elif new_id != old_id:
            self._unchanged_since = time.monotonic()
        self._record = record
        if record:
            self.owner = record.owner
            for version, since in record.first_seen.items():
                self._first_seen[version] = min(since, self._first_seen.get(version, since))
        if self.version != EMPTY and self.version not in self._first_seen:
            latest = max(self._first_seen.values(), default=0)
            self._first_seen[self.version] = max(latest + 1, int(time.time() * 1000))

    def note_outage(self) -> None:
        """The owner could not renew its record either, so the wait for it begins again."""
        if self._unchanged_since is not None:
            self._unchanged_since, self._record = time.monotonic(), None

    def has_newer_owner(self) -> bool:
        return self.owner is not None and self._rank(self.owner) > self._rank(self.version)

    def may_lead(self) -> bool:
        is_silent = time.monotonic() - (self._unchanged_since or 0) >= TAKE_OVER_AFTER
        return is_silent or not self.has_newer_owner()

    def claim(self, core: Core) -> Call[None]:
        """Write the record, unless another worker of this version just has."""
        if (record := self._record) and record.owner == self.version and record.age < RENEW_AFTER:
            return
        newest = sorted(self._first_seen, key=self._rank)[-VERSIONS:]
        self._first_seen = {name: at for name, at in self._first_seen.items() if name in (*newest, self.version)}
        body = json.dumps({"owner": self.version, "first_seen": self._first_seen})
        options: list[Word] = ["DEDUP", KEY, "REPLACE", "DELAY", RECORD_DELAY, "TTL", RECORD_TTL]
        command: list[Word] = ["ADDJOB", self._queue, body, ADD_TIMEOUT * 1000, *options]
        yield from core.command(command, patience=ADD_TIMEOUT, repeatable=True)
        self.owner = self.version

    def release(self, core: Core) -> Call[None]:
        yield from core.command(["CANCEL", "KEY", self._queue, KEY], repeatable=True)
        self.owner = None

    def _rank(self, version: str) -> tuple[int, str]:
        return self._first_seen.get(version, 0), version


def _parse(reply: list[object] | None) -> Record | None:
    fields = to_fields(reply)
    with suppress(AttributeError, KeyError, TypeError, ValueError):  # There is none, or it is some other job.
        content = json.loads(fields["body"])
        first_seen = {version: int(since) for version, since in content["first_seen"].items()}
        return Record(fields["id"], RECORD_TTL - fields["ttl"], str(content["owner"]), first_seen)
    return None
