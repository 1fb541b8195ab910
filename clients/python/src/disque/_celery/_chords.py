"""Runs the callback of a chord when the last task of its header ends.

The servers have no counter, so each task appends to a log. An entry is a job whose key holds its position, and
DEDUP gives a position to one writer. The task that finds every part in the log claims the callback, also with DEDUP.
Entries name their task, so a repeated delivery is not counted twice.
"""

import logging
import uuid
from typing import Any, Protocol

from celery import states
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.result import GroupResult, allow_join_result

log = logging.getLogger("disque.celery")

#: If a worker dies with the claim, a redelivery of its task can take over after this many seconds.
CLAIM_TTL = 30
#: Seconds for which the end of a run is recorded. The servers cannot evict that record, so it must go soon.
DONE_TTL = 600
#: The state in an entry of `add_to_chord`.
ADDED = "ADDED"

#: Where this process last appended to the log of each chord, which shortens the next search.
_last_positions: dict[str, int] = {}


class Store(Protocol):
    def get(self, key: bytes) -> bytes | None: ...

    def put(self, key: bytes, value: str | bytes, ttl: float) -> None: ...

    def put_if_absent(self, key: bytes, value: str | bytes, ttl: float) -> bool: ...

    def delete(self, key: bytes) -> None: ...

    def delete_if_equal(self, key: bytes, value: bytes) -> None: ...


class Chord:
    """The stored state of one chord.

    A frozen chord can run several times with one group ID. Each run has a token, and its own part of the log.
    """

    def __init__(self, backend: Any, store: Store, group_id: str, ttl: float) -> None:
        self._backend = backend
        self._store = store
        self._id = group_id
        self._ttl = ttl

    def set_size(self, size: int) -> None:
        self._store.put(self._key("size"), f"{size} {uuid.uuid4().hex}", self._ttl)

    def add(self, task_id: str) -> None:
        self._append([task_id, ADDED, None, None])

    def on_part_return(self, request: Any, state: str, result: object) -> None:
        entry = [request.id, state, request.group_index, self._backend.encode_result(result, state)]
        start, end = self._append(entry)
        size, token = self._read_pair("size")
        if not token or end - start < size:
            return
        entries = self._read_entries(start)
        # A frozen signature has one task ID, even if it is in the header twice.
        parts = {(entry[0], entry[2]): entry for entry in entries if entry[1] != ADDED}
        if len(parts) < size + len({entry[0] for entry in entries if entry[1] == ADDED}):
            return
        if not self._claim(token) or self._read_pair("done")[1] == token:
            return
        self._run_callback(maybe_signature(request.chord, app=self._backend.app), list(parts.values()))
        self._store.put(self._key("done"), f"{start + len(entries)} {token}", min(DONE_TTL, self._ttl))
        # The next run may have set its own size already.
        self._store.delete_if_equal(self._key("size"), f"{size} {token}".encode())
        for position in range(start, start + len(entries)):
            self._store.delete(self._key(position))

    def _claim(self, token: str) -> bool:
        key, me = self._key(f"claim-{token}"), uuid.uuid4().hex.encode()
        # After a lost reply, the repeated command finds its own job.
        return self._store.put_if_absent(key, me, CLAIM_TTL) or self._store.get(key) == me

    def _append(self, entry: list[Any]) -> tuple[int, int]:
        """Return where this run's log starts, and the position after the new entry."""
        value = self._backend.encode(entry)
        start, previous_token = self._read_pair("done")
        if start:
            # This run's part of the log begins where the previous run ended, so that record must last as long.
            self._store.put(self._key("done"), f"{start} {previous_token}", self._ttl)
        hint = _last_positions.get(self._id, -1)
        is_useful = hint > start and self._store.get(self._key(hint)) is not None
        position = self._first_free(hint + 1 if is_useful else start)
        while not self._store.put_if_absent(self._key(position), value, self._ttl):
            position = self._first_free(position + 1)
        if len(_last_positions) >= 1000:
            _last_positions.clear()
        _last_positions[self._id] = position
        if (new_start := self._read_pair("done")[0]) > position:
            # The previous run ended meanwhile, and this took the place of one of its entries.
            self._store.delete(self._key(position))
            return self._append(entry)
        return new_start, position + 1

    def _first_free(self, low: int) -> int:
        """Exponential search, then bisection."""
        high, step = low, 1
        while self._store.get(self._key(high)) is not None:
            low, high, step = high + 1, high + step, step * 2
        while low < high:
            middle = (low + high) // 2
            low, high = (low, middle) if self._store.get(self._key(middle)) is None else (middle + 1, high)
        return low

    def _read_entries(self, start: int) -> list[list[Any]]:
        entries: list[list[Any]] = []
        while (value := self._store.get(self._key(start + len(entries)))) is not None:
            entries.append(self._backend.decode(value))
        return entries

    def _run_callback(self, callback: Any, parts: list[list[Any]]) -> None:
        problem = "Join error"
        try:
            results = self._results(parts)
            problem = "Callback error"
            callback.delay(results)
        except Exception as error:
            log.exception("chord %s failed", self._id)
            failure = error if isinstance(error, ChordError) else ChordError(f"{problem}: {error!r}")
            self._backend.chord_error_from_stack(callback, failure)

    def _results(self, parts: list[list[Any]]) -> list[Any]:
        backend = self._backend
        # A header is saved if it has nested groups, whose structure the callback expects.
        if (header := GroupResult.restore(self._id, backend=backend, app=backend.app)) is not None:
            with allow_join_result():
                nested: list[Any] = header.join_native(timeout=backend.app.conf.result_chord_join_timeout)
                return nested
        results = []
        for task_id, state, _, value in sorted(parts, key=lambda part: (part[2] is None, part[2] or 0)):
            if state in states.EXCEPTION_STATES:
                value = backend.exception_to_python(value)
            if state in states.PROPAGATE_STATES:
                raise ChordError(f"Dependency {task_id} raised {value!r}") from value
            results.append(value)
        return results

    def _read_pair(self, name: str) -> tuple[int, str]:
        number, _, token = (self._store.get(self._key(name)) or b"0").decode().partition(" ")
        return int(number), token

    def _key(self, name: object) -> bytes:
        key: bytes = self._backend.get_key_for_chord(self._id, f".{name}")
        return key
