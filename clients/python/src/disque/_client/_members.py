"""Lists the members of a callback with MEMBERS, one page at a time."""

from typing import Any, Literal, NamedTuple

from .._connection._protocol import Call, Word, to_text
from .._core import GLOBAL_WAIT, Core
from . import _ids, _lookup

MemberState = Literal["open", "succeeded", "failed", "cancelled", "unknown"]
STATES: tuple[MemberState, ...] = ("open", "succeeded", "failed", "cancelled", "unknown")

#: How many members one command asks for.
PAGE = 1000


class Row(NamedTuple):
    id: str
    state: MemberState
    #: The job that stands for the member: itself, a redrive or a successor. Its queue is empty if that is not known.
    latest_id: str
    queue: str


class Listing:
    """The position of one listing."""

    def __init__(self, id: str, state: MemberState | None, task: str | None) -> None:
        """If `task` is given, the job must belong to it."""
        if state is not None and state not in STATES:
            raise ValueError(f"the state of a member is one of {', '.join(STATES)}, not {state!r}")
        self._id, self._state, self._task = id, state, task
        self._cursor: Any = None

    @property
    def has_more(self) -> bool:
        return bool(self._cursor != b"0")

    def next_page(self, core: Core) -> Call[list[Row] | None]:
        """Return `None` if no node knows the callback."""
        if self._cursor is None:
            if not (_ids.is_id(self._id) and (job := (yield from _lookup.latest(core, self._id, needs_state=True)))):
                return None
            _lookup.refuse_other_task(job, self._task)
            self._id = _lookup.id_of(job, self._id)
        words: list[Word] = ["MEMBERS", self._id, self._cursor or 0, "COUNT", PAGE]
        words += ["STATE", self._state] if self._state else []
        if (reply := (yield from core.command(words, patience=GLOBAL_WAIT, repeatable=True))) is None:
            return None
        self._cursor, rows = reply
        return [Row._make(to_text(field or "") for field in row) for row in rows]
