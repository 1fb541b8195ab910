"""The deadline of a call, which all its commands share: for connecting, failing over and the replies."""

import math
import time
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass

from ._context import Assignment

#: Seconds beyond a call's timeout, in which the server's own refusal for that timeout still arrives.
SLACK = 0.25
#: Seconds after which a call with a deadline gives up a node that does not answer, if it has another to try.
SILENCE = 1.5
#: A deadline ends a call only once no reply has come for so many seconds. Otherwise a burst of calls, or a blocked
#: event loop, would make calls fail although the cluster is healthy.
LEAST_SILENCE = 1.0
#: A wait for a connection is made in steps of so many seconds. A step that takes far longer shows a blocked process.
STEP = 0.1


class Deadline:
    __slots__ = ("at", "is_of_task", "length_class")

    def __init__(self, seconds: float, *, is_of_task: bool = False) -> None:
        #: On the monotonic clock.
        self.at = time.monotonic() + seconds
        #: A task's call fails at once while the nodes refuse connections. Other calls try them all several times.
        self.is_of_task = is_of_task
        #: Calls share a pipeline only with those of a similar length, so that none waits long behind another.
        #: Each doubling of the length spans four classes.
        self.length_class = round(4 * math.log2(seconds))

    def remaining(self) -> float:
        return self.at - time.monotonic()


@dataclass
class Budget:
    """The time in which one command or pipeline must find a node and get its replies."""

    #: On the monotonic clock.
    until: float = math.inf
    is_of_task: bool = False
    #: The budget from which this one was split off, for one node. An extension applies to both.
    whole: Budget | None = None

    @property
    def is_limited(self) -> bool:
        return self.until < math.inf

    def remaining(self) -> float:
        return self.until - time.monotonic()

    def extend(self, seconds: float) -> None:
        self.until += seconds
        if self.whole:
            self.whole.extend(seconds)

    def for_one_of_several(self) -> Budget:
        """Return the shorter budget for a node after which another remains to be tried."""
        return Budget(min(self.until, time.monotonic() + SILENCE), whole=self) if self.is_limited else self


UNLIMITED = Budget()
_UNCHANGED = nullcontext()

#: The deadline of the running call, if it has one.
current: ContextVar[Deadline | None] = ContextVar("deadline", default=None)


def within(timeout: float, *, is_of_task: bool = False) -> AbstractContextManager[None]:
    """Give the commands in the block one deadline, unless they have one. A timeout of 0 is none, as for the server."""
    if current.get() or not 0 < timeout < math.inf:
        return _UNCHANGED
    return Assignment(current, Deadline(timeout + SLACK, is_of_task=is_of_task))
