"""A job as a worker sees it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from .cancellation import Cancellation


@dataclass(frozen=True)
class End:
    """How a job ended, if it has."""

    id: str
    #: `done`, `open` while it is not over, or `unknown` if no node remembers it.
    state: str
    #: Why it is over: `acknowledged`, `expired`, `cancelled`, `dead` and others.
    reason: str = ""
    #: What its worker said came out.
    result: bytes | None = None


@dataclass(frozen=True)
class Job:
    """A job that was fetched."""

    id: str
    queue: str
    body: bytes
    #: How often a worker gave it back.
    nacks: int = 0
    #: How often it was delivered again for other reasons, such as a worker that died.
    additional_deliveries: int = 0
    #: What the producer said beside the body.
    attributes: Mapping[str, str] = field(default_factory=dict)
    #: Grows with each delivery in the job's group; 0 without a group.
    token: int = 0

    @property
    def attempt(self) -> int:
        """1 when it is delivered for the first time."""
        return 1 + self.nacks + self.additional_deliveries

    @property
    def cancellation(self) -> Cancellation:
        """Set by a worker when the handler should stop."""
        # Not a field, so that comparisons and `dataclasses.asdict` see only what the server sent.
        signal: Cancellation = self.__dict__.get("_cancellation") or self.__dict__.setdefault("_cancellation", Cancellation())
        return signal

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode()

    def json(self) -> Any:
        """The body as JSON."""
        return json.loads(self.body)
